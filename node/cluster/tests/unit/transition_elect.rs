//! Tests of `transition::elect`.

use trellis_cluster::transition::elect::{can_trust_electors, has_majority_without};
use trellis_spec::layout::{Knowledge, Layout, Member, View, initial};

#[test]
fn election_can_block_when_a_majority_of_an_older_layout_is_lost() {
    let member = |number: u8| Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40);
    let layout_with = |nodes: u8| initial((1..=nodes).map(member).collect(), 3, 1).unwrap();
    let first = layout_with(3);
    let second = Layout { version: first.version.next(), previous: first.hash(), ..layout_with(5) };
    let lo = second.version;
    let hi = second.version;
    let mut knowledge = Knowledge::of(first);
    knowledge.learn(second.clone()).unwrap();
    let lost = |numbers: &[u8]| numbers.iter().map(|number| member(*number).id).collect();
    assert!(has_majority_without(&knowledge, &second, &lost(&[1, 2])));
    assert!(!has_majority_without(&knowledge, &second, &lost(&[1, 2, 3])));
    assert!(can_trust_electors(&knowledge, &lost(&[1, 4])));
    assert!(!can_trust_electors(&knowledge, &lost(&[1, 2])));
    for partition in second.partitions() {
        knowledge.adopt_view(partition, View { lo, hi });
    }
    assert!(can_trust_electors(&knowledge, &lost(&[1, 2])), "the older layout is retired");
}
