//! Tests of shard maps, fences and moves. The [parent module](super) defines these terms.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use super::*;
use crate::flaw::Sound;
use crate::gate::GateState;
use crate::layout::{LayoutVersion, Pulled};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::register::{Accepted, Cell, Content};
use crate::row::{Address, BucketId, BucketState, Row, UploadId};
use crate::stamp::Stamp;
use crate::usage::Usage;

const BUCKET: BucketId = BucketId([1; 16]);
const SECOND: ShardId = BucketId([2; 16]);

fn apply(map: &ShardMap, change: Change) -> Result<ShardMap, Rejected> {
    map.changed::<Sound>(change, &BucketState::Active, GateState::default())
}

fn start(from: &str, destination: ShardId) -> Change {
    Change::Start { from: from.into(), destination, now_ms: 0, bytes: 0, overlap: None }
}

/// The map in each of the three stages of a move, and after the move has finished.
fn stages(map: &ShardMap, from: &str, destination: ShardId) -> [ShardMap; 4] {
    let mut map = map.clone();
    let watermark = Stamp::new(7, 0);
    [start(from, destination), Change::Join(watermark), Change::Commit(None), Change::Finish].map(|change| {
        map = apply(&map, change).unwrap();
        map.clone()
    })
}

#[test]
fn a_split_routes_the_upper_range_through_source_joint_and_destination() {
    let maps = stages(&ShardMap::single(BUCKET), "m", SECOND);
    let routes = |key: &[u8]| maps.each_ref().map(|map| map.route::<Sound>(key));
    assert_eq!(
        routes(b"m").map(|route| (route.shard, route.joint)),
        [(BUCKET, None), (BUCKET, Some(SECOND)), (SECOND, None), (SECOND, None)]
    );
    assert!(routes(b"l").iter().all(|route| route.shard == BUCKET && route.joint.is_none()));
    assert_eq!(routes(b"l").map(|route| route.end.is_some()), [false, true, true, true]);
    assert_eq!(maps[1].header::<Sound>(SECOND).watermark, Stamp::new(7, 0));
}

#[test]
fn fences_forbid_purges_during_a_move_and_release_the_range_after_it() {
    let [copying, joint, moved, finished] = stages(&ShardMap::single(BUCKET), "m", SECOND);
    for fence in [&copying, &joint].into_iter().flat_map(|map| [map.fence(BUCKET), map.fence(SECOND)]) {
        assert!(!fence.allows_purge::<Sound>(fence.version, b"x"));
        assert_eq!(fence.removable_keys::<Sound>(), None);
    }
    let source = moved.fence(BUCKET);
    let destination = moved.fence(SECOND);
    assert!(source.rejects::<Sound>(joint.fence(BUCKET).version));
    assert!(source.removable_keys::<Sound>().is_some_and(|keys| keys.contains(b"m") && !keys.contains(b"l")));
    assert!(destination.allows_purge::<Sound>(destination.version, b"x"));
    assert_eq!((finished.fence(BUCKET), finished.fence(SECOND)), (source, destination));
}

#[test]
fn a_merge_retires_the_source_and_cannot_be_abandoned_or_reversed() {
    let [.., split] = stages(&ShardMap::single(BUCKET), "m", SECOND);
    assert_eq!(apply(&split, start("m", BUCKET)), Err(Rejected::WrongDestination));
    let [copying, _, _, merged] = stages(&split, "", SECOND);
    assert_eq!(apply(&copying, Change::Abandon), Err(Rejected::WrongStage));
    assert_eq!(merged.shards().len(), 1);
    assert_eq!(merged.route::<Sound>(b"a").shard, SECOND);
    assert!(merged.fence(BUCKET).removable_keys::<Sound>().is_some_and(|keys| keys.contains(b"")));
    assert_eq!(merged.gates(), [BUCKET, SECOND]);
}

#[test]
fn an_abandoned_destination_is_retired() {
    let [copying, ..] = stages(&ShardMap::single(BUCKET), "m", SECOND);
    let abandoned = apply(&copying, Change::Abandon).unwrap();
    assert_eq!(abandoned.route::<Sound>(b"x").shard, BUCKET);
    assert!(abandoned.fence(SECOND).rejects::<Sound>(copying.fence(SECOND).version));
    assert!(abandoned.fence(SECOND).removable_keys::<Sound>().is_some_and(|keys| keys.contains(b"x")));
}

#[test]
fn the_map_of_an_inactive_or_full_bucket_does_not_change() {
    let deleted =
        ShardMap::single(BUCKET).changed::<Sound>(start("m", SECOND), &BucketState::Deleted, GateState::default());
    assert_eq!(deleted, Err(Rejected::Inactive));
    let long = "k".repeat(200 << 10);
    assert_eq!(apply(&ShardMap::single(BUCKET), start(&long, SECOND)), Err(Rejected::Full));
}

#[test]
fn row_bounds_order_rows_like_their_object_keys() {
    let keys: [&[u8]; 7] = [b"a", b"a\0", b"a\0\0", b"a\0b", b"a\x01", b"ab", b"b"];
    for key in keys {
        let rows = [
            Address::object(BUCKET, 1, key).key,
            Address::upload(BUCKET, 1, key, UploadId([0xff; 16])).key,
            BUCKET.uploads_after(key),
            BUCKET.versions_from(key),
        ];
        for row in rows {
            assert_eq!((shard_of_row(&row), object_key_of(&row)), (Some(BUCKET), key.to_vec()));
            for boundary in keys {
                assert_eq!(row >= row_bound(row[0], BUCKET, boundary), key >= boundary);
            }
        }
    }
    assert_eq!(shard_of_row(&Address::gate(BUCKET, 0).key), None);
}

#[test]
fn a_separator_is_short_and_valid_text() {
    assert_eq!(separator(b"photos/1234", b"photos/1301"), b"photos/13");
    assert_eq!(separator(b"a", b"abc"), b"ab");
    assert_eq!(separator("aäz".as_bytes(), "aöz".as_bytes()), "aö".as_bytes());
    assert_eq!(separator(b"a", "€1".as_bytes()), "€".as_bytes());
}

fn three_replicas() -> ReplicaSets {
    ReplicaSets::new(vec![vec![NodeId(1), NodeId(2), NodeId(3)]])
}

#[test]
fn a_node_in_both_shards_votes_separately_for_each() {
    let joint = joint_quorum::<Sound>(&three_replicas(), &three_replicas());
    let verdict = |voters: &[NodeId]| joint.verdict(|node| if voters.contains(&node) { Vote::Yes } else { Vote::No });
    let node1 = NodeId(1);
    let node2 = NodeId(2);
    assert_eq!(verdict(&[node1, node2]), Verdict::Impossible);
    let both = [node1, node2, destination_member(node1), destination_member(node2)];
    assert_eq!(verdict(&both), Verdict::Reached);
}

#[test]
fn only_rows_that_a_quorum_holds_without_a_higher_promise_are_copied() {
    let cell = |ballot, promised| Cell::<Row> {
        promised: Stamp::new(promised, 0),
        accepted: Some(Accepted::anonymous(Stamp::new(ballot, 0), Content::Tombstone)),
    };
    let page = |rows: Vec<(u8, Cell<Row>)>| Pulled { rows, bound: None, watermark: Stamp::ZERO };
    let first = page(vec![(1, cell(1, 1)), (2, cell(1, 5)), (3, cell(2, 2))]);
    let mut pages = BTreeMap::from([(NodeId(1), first)]);
    assert_eq!(transfer_page::<_, _, Sound>(&three_replicas(), &pages), None);
    pages.insert(NodeId(2), page(vec![(1, cell(1, 1)), (2, cell(1, 1))]));
    let transfer = transfer_page::<_, _, Sound>(&three_replicas(), &pages).unwrap();
    assert_eq!(transfer.copies, [(1, cell(1, 1).accepted.unwrap())]);
    assert_eq!(transfer.unsettled, [(2, Stamp::new(5, 0)), (3, Stamp::new(2, 0))]);
}

#[test]
fn a_new_owner_accepts_copies_only_after_its_sync() {
    let accepted = [1, 2, 3].map(|synced| accepts_copies::<Sound>(LayoutVersion(2), LayoutVersion(synced)));
    assert_eq!(accepted, [false, true, true]);
}

#[test]
fn usage_of_an_overlapping_shard_is_constant_while_its_rows_are_removed() {
    let usage = |objects| Usage { objects, ..Usage::default() };
    let shard = BUCKET;
    let range = usage(40);
    let rest = usage(60);
    let corrected = [100, 80, 60, 130, 50].map(|reported| Overlap { shard, range, rest }.correct(usage(reported)));
    assert_eq!(corrected, [60, 60, 60, 90, 50].map(usage));
}

#[test]
fn unstored_vote_counts_only_in_the_older_layout_of_its_shard() {
    let sets = ReplicaSets::new([[1, 2, 3], [2, 3, 4]].map(|nodes| nodes.map(NodeId).to_vec()).to_vec());
    let mut repair = JointRepair::new(sets.clone(), sets.clone());
    let full = [(NodeId(2), [3, 2, 3, 3]), (destination_member(NodeId(3)), [3, 2, 3, 2])];
    for (member, sizes) in full {
        let UnstoredVote::Restart(quorum) = repair.on_unstored::<Sound>(member) else {
            panic!("a majority has space");
        };
        assert!(quorum.iter().map(|set| set.nodes().len()).eq(sizes));
        assert!(quorum.iter().all(|set| set.quorum_size() == 2));
        assert_eq!(repair.on_unstored::<Sound>(member), UnstoredVote::Count);
    }
    let ordinary = joint_quorum::<Sound>(&sets, &sets);
    assert_eq!(repair.on_unstored::<Sound>(NodeId(4)), UnstoredVote::Abandon(ordinary));
}
