//! Tests of `gc::blocks::unreadable`.

use trellis_cluster::gc::blocks::Version;
use trellis_cluster::gc::blocks::unreadable::{SHARED_MAX, UnreadableSince};
use trellis_spec::block::{DropOutcome, Mark};
use trellis_spec::row::{Address, BlockName, BucketId, VersionId};

fn version(number: u8) -> Version {
    (Address::bucket(BucketId([1; 16])), VersionId([number; 16]))
}

#[test]
fn block_is_unreadable_only_since_its_last_version_became_unreadable() {
    let (mut unreadable, block) = (UnreadableSince::default(), BlockName([7; 32]));
    unreadable.record(version(1), None, 100);
    unreadable.record(version(1), None, 150);
    assert_eq!(unreadable.block_since_us(&version(1), block, 900), 100);
    assert_eq!(
        unreadable.block_since_us(&version(2), block, 900),
        900,
        "the version is not tracked"
    );
    unreadable.record_drop(block, 500, DropOutcome::Gone);
    assert_eq!(unreadable.block_since_us(&version(1), block, 900), 500);
    unreadable.record_drop(block, 500, DropOutcome::Replaced(Mark { since_us: 500 }));
    assert_eq!(unreadable.block_since_us(&version(1), block, 900), 100);
    for number in 0..=SHARED_MAX {
        let mut name = [0; 32];
        name[..8].copy_from_slice(&number.to_le_bytes());
        unreadable.record_drop(BlockName(name), 600, DropOutcome::Gone);
    }
    assert_eq!(unreadable.block_since_us(&version(1), block, 900), 600);
}

#[test]
fn version_not_seen_for_a_round_is_evicted() {
    let mut unreadable = UnreadableSince::default();
    unreadable.record(version(1), None, 100);
    unreadable.end_round();
    assert!(unreadable.touch(&version(1)));
    unreadable.end_round();
    assert_eq!(unreadable.since_us(&version(1)), Some(100));
    unreadable.end_round();
    assert_eq!(unreadable.since_us(&version(1)), None);
}
