//! Tests of `gc::blocks::unread`.

use trellis_cluster::gc::blocks::Version;
use trellis_cluster::gc::blocks::unread::{SHARED_MAX, Unread};
use trellis_spec::block::Dropped;
use trellis_spec::block::Mark;
use trellis_spec::row::BlockName;
use trellis_spec::row::{Address, BucketId, VersionId};

fn version(number: u8) -> Version {
    (Address::bucket(BucketId([1; 16])), VersionId([number; 16]))
}

#[test]
fn a_block_is_unread_since_the_last_of_its_versions_was() {
    let (mut unread, block) = (Unread::default(), BlockName([7; 32]));
    unread.note(version(1), None, 100);
    unread.note(version(1), None, 150);
    assert_eq!(unread.block_since_us(&version(1), block, 900), 100);
    assert_eq!(unread.block_since_us(&version(2), block, 900), 900, "nothing is noted");
    unread.dropped(block, 500, Dropped::Gone);
    assert_eq!(unread.block_since_us(&version(1), block, 900), 500);
    unread.dropped(block, 500, Dropped::Replaced(Mark { since_us: 500 }));
    assert_eq!(unread.block_since_us(&version(1), block, 900), 100);
    for number in 0..=SHARED_MAX {
        let mut name = [0; 32];
        name[..8].copy_from_slice(&number.to_le_bytes());
        unread.dropped(BlockName(name), 600, Dropped::Gone);
    }
    assert_eq!(unread.block_since_us(&version(1), block, 900), 600);
}

#[test]
fn what_no_round_meets_is_forgotten() {
    let mut unread = Unread::default();
    unread.note(version(1), None, 100);
    unread.end_round();
    assert!(unread.meet(&version(1)));
    unread.end_round();
    assert_eq!(unread.since_us(&version(1)), Some(100));
    unread.end_round();
    assert_eq!(unread.since_us(&version(1)), None);
}
