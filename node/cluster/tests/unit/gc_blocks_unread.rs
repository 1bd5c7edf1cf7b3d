//! Tests of `gc::blocks::unreadable`.

use trellis_cluster::gc::blocks::Version;
use trellis_cluster::gc::blocks::unreadable::{SHARED_MAX, UnreadableSince};
use trellis_spec::block::DropOutcome;
use trellis_spec::block::Mark;
use trellis_spec::row::BlockName;
use trellis_spec::row::{Address, BucketId, VersionId};

fn version(number: u8) -> Version {
    (Address::bucket(BucketId([1; 16])), VersionId([number; 16]))
}

#[test]
fn block_is_unread_only_since_its_last_version_is() {
    let (mut unread, block) = (UnreadableSince::default(), BlockName([7; 32]));
    unread.record(version(1), None, 100);
    unread.record(version(1), None, 150);
    assert_eq!(unread.block_since_us(&version(1), block, 900), 100);
    assert_eq!(
        unread.block_since_us(&version(2), block, 900),
        900,
        "the version is not tracked"
    );
    unread.dropped(block, 500, DropOutcome::Gone);
    assert_eq!(unread.block_since_us(&version(1), block, 900), 500);
    unread.dropped(block, 500, DropOutcome::Replaced(Mark { since_us: 500 }));
    assert_eq!(unread.block_since_us(&version(1), block, 900), 100);
    for number in 0..=SHARED_MAX {
        let mut name = [0; 32];
        name[..8].copy_from_slice(&number.to_le_bytes());
        unread.dropped(BlockName(name), 600, DropOutcome::Gone);
    }
    assert_eq!(unread.block_since_us(&version(1), block, 900), 600);
}

#[test]
fn version_not_seen_for_a_round_is_evicted() {
    let mut unread = UnreadableSince::default();
    unread.record(version(1), None, 100);
    unread.end_round();
    assert!(unread.touch(&version(1)));
    unread.end_round();
    assert_eq!(unread.since_us(&version(1)), Some(100));
    unread.end_round();
    assert_eq!(unread.since_us(&version(1)), None);
}
