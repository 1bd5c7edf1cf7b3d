//! Tests of `transition::elect`.

use trellis_cluster::transition::elect::{are_welcome, elect, has_most};
use trellis_spec::layout::{Knowledge, Layout};
use trellis_spec::layout::{Member, View, initial};

#[test]
fn electors_may_be_silent_for_ever_when_most_of_an_older_layout_are_lost() {
    let member = |number: u8| Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40);
    let of = |nodes: u8| initial((1..=nodes).map(member).collect(), 3, 1).unwrap();
    let one = of(3);
    let two = Layout {
        version: one.version.next(),
        previous: one.hash(),
        ..of(5)
    };
    let (lo, hi) = (two.version, two.version);
    let mut knowledge = Knowledge::of(one);
    knowledge.learn(two.clone()).unwrap();
    let lost = |numbers: &[u8]| numbers.iter().map(|number| member(*number).id).collect();
    assert!(has_most(&knowledge, &two, &lost(&[1, 2])));
    assert!(!has_most(&knowledge, &two, &lost(&[1, 2, 3])));
    assert!(are_welcome(&knowledge, &lost(&[1, 4])));
    assert!(!are_welcome(&knowledge, &lost(&[1, 2])));
    for partition in two.partitions() {
        knowledge.hear(partition, View { lo, hi });
    }
    assert!(are_welcome(&knowledge, &lost(&[1, 2])), "nobody needs the older one");
}
