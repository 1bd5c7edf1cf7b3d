//! Who looks at a partition's blocks, and for how long that pays.

use std::time::Duration;

use trellis_cluster::blocks::presence::{DiskScans, Scanned, Turn};
use trellis_spec::layout::Partition;

const HERE: Partition = Partition(1);

const SEVEN: Scanned = Scanned {
    references: 7,
    blocks: 14,
    bytes: 700,
};

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn look(looks: &DiskScans, from: u64, to: u64) {
    match looks.turn(HERE, at(from)) {
        Turn::Scan(looking) => looking.done(at(to), SEVEN),
        other @ (Turn::Seen(_) | Turn::Taken) => panic!("{other:?}"),
    }
}

#[test]
fn a_look_pays_the_longer_the_more_it_took() {
    let looks = DiskScans::default();
    look(&looks, 10, 12);
    let seen = |now| matches!(looks.turn(HERE, at(now)), Turn::Seen(SEVEN));
    assert!(seen(12) && seen(51) && !seen(52));
    let age = |partition, now| looks.age(partition, at(now));
    assert_eq!(
        (age(HERE, 50), age(HERE, 9), age(Partition(2), 50)),
        (at(40), at(0), at(0))
    );
    // One that took no time pays for none.
    look(&looks, 60, 60);
    assert!(!seen(60));
}

#[test]
fn one_looks_at_a_time_and_one_that_gives_up_leaves_the_turn() {
    let looks = DiskScans::default();
    let first = looks.turn(HERE, at(1));
    assert!(matches!(looks.turn(HERE, at(2)), Turn::Taken));
    assert!(matches!(looks.turn(Partition(2), at(2)), Turn::Scan(_)));
    drop(first);
    assert!(matches!(looks.turn(HERE, at(3)), Turn::Scan(_)));
}

#[test]
fn what_is_doubted_meanwhile_is_looked_at_again() {
    let looks = DiskScans::default();
    let Turn::Scan(first) = looks.turn(HERE, at(1)) else {
        panic!("nobody else looks")
    };
    looks.doubt(&[HERE]);
    let second = looks.turn(HERE, at(2));
    // The first one has no say any more, neither about the second one's turn.
    first.done(at(9), SEVEN);
    assert!(matches!(looks.turn(HERE, at(9)), Turn::Taken));
    drop(second);
    assert!(matches!(looks.turn(HERE, at(9)), Turn::Scan(_)));
}

#[test]
fn what_is_here_grows_with_the_references() {
    assert_eq!(
        (SEVEN.now(7), SEVEN.now(8), SEVEN.now(0)),
        ((14, 700), (16, 800), (0, 0))
    );
    assert_eq!(Scanned::default().now(3), (0, 0));
}
