//! Tests of [rebuilding](super::rebuild) a shard map from the fences that survive a forced layout.
//!
//! A *frozen* fence rejects all clients. A *move* transfers a key range from one shard to another.

use alloc::vec;
use alloc::vec::Vec;

use super::{Change, Fence, FrozenShard, KeySpan, RebuildContext, Rebuilt, ShardId, ShardMap};
use crate::flaw::Sound;
use crate::gate::GateState;
use crate::row::{BucketId, BucketState};
use crate::stamp::Stamp;

const BUCKET: BucketId = BucketId([5; 16]);
const KEYS: [&[u8]; 3] = [b"", b"g", b"p"];

/// All sequences of maps with this many finished or abandoned moves.
fn histories(moves: u8) -> Vec<Vec<ShardMap>> {
    if moves == 0 {
        return vec![vec![ShardMap::single(BUCKET)]];
    }
    let mut all_histories = Vec::new();
    for history in histories(moves - 1) {
        let last = history.last().unwrap();
        for from in KEYS {
            let new = BucketId([[7, 3, 6][usize::from(moves) - 1]; 16]);
            let next = last.shards().get(last.index_of(from) + 1).map(|shard| shard.id);
            let finished = vec![Change::Join(Stamp::ZERO), Change::Commit(None), Change::Finish];
            let abandoned = vec![Change::Abandon, Change::Finish];
            for (destination, rest) in [(Some(new), &finished), (Some(new), &abandoned), (next, &finished)] {
                let Some(destination) = destination else { continue };
                let start = Change::Start { from: from.into(), destination, now_ms: 0, bytes: 0, overlap: None };
                let mut history = history.clone();
                for change in [start].into_iter().chain(rest.iter().cloned()) {
                    let last = history.last().unwrap();
                    let map = last.changed::<Sound>(change, &BucketState::Active, GateState::default());
                    history.push(map.unwrap());
                }
                all_histories.push(history);
            }
        }
    }
    all_histories
}

/// The fences that a map sends to the shards of its move.
fn sent_fences(map: &ShardMap) -> Vec<Fence> {
    let shards = map.current_move().into_iter().flat_map(|moving| [moving.source, moving.destination]);
    shards.map(|shard| map.fence(shard)).collect()
}

/// Rebuilds `map` from frozen fences. Each shard in `filled` has a row for every key below its end.
fn rebuild(map: &ShardMap, frozen: &[Fence], filled: &[ShardId]) -> Rebuilt {
    let report = |fence: &Fence| FrozenShard {
        fence: fence.clone(),
        lowest_unclaimed: (filled.contains(&fence.shard) && fence.unclaimed().contains(b"")).then(Vec::new),
        is_damaged: false,
    };
    let context = RebuildContext { watermark: Stamp::ZERO, forced: None, gate: GateState::default(), now_ms: 0 };
    let new_shard = |_, keys: &KeySpan| BucketId([keys.from.first().copied().unwrap_or(99); 16]);
    map.rebuilt::<Sound>(&Vec::from_iter(frozen.iter().map(report)), context, new_shard)
}

#[test]
fn a_map_is_rebuilt_only_if_it_was_rolled_back() {
    for history in histories(3) {
        for (index, current) in history.iter().enumerate() {
            let fences: Vec<Fence> = history[..=index].iter().flat_map(sent_fences).collect();
            assert_eq!(current.frozen::<Sound>(&fences, false), None);
        }
    }
}

#[test]
fn a_bucket_without_a_move_regains_its_shards_without_copying_rows() {
    for history in histories(3) {
        let current = history.last().unwrap();
        let fences = Vec::from_iter(history.iter().flat_map(sent_fences));
        let frozen = history[0].frozen::<Sound>(&fences, false).unwrap();
        let Rebuilt { map, merges } = rebuild(&history[0], &frozen, &[]);
        assert_eq!(merges, []);
        assert!(KEYS.iter().all(|key| map.route::<Sound>(key) == current.route::<Sound>(key)));
        assert!(!fences.iter().chain(&frozen).any(|fence| map.is_contradicted_by(fence)));
    }
}

#[test]
fn every_row_reaches_its_owner_whichever_fences_survive() {
    for history in histories(2) {
        let all_fences: Vec<Fence> = history.iter().flat_map(sent_fences).collect();
        for subset in (0..1u32 << all_fences.len()).step_by(7) {
            let surviving = all_fences.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
            let surviving: Vec<Fence> = surviving.map(|(_, fence)| fence.clone()).collect();
            let Some(frozen) = history[0].frozen::<Sound>(&surviving, false) else {
                continue;
            };
            assert!(frozen.iter().all(Fence::is_frozen));
            // A rebuild that starts over freezes nothing new.
            assert_eq!(history[0].frozen::<Sound>(&frozen, false).as_ref(), Some(&frozen));
            let filled: Vec<ShardId> = frozen.iter().map(|fence| fence.shard).collect();
            let Rebuilt { map, merges } = rebuild(&history[0], &frozen, &filled);
            for (fence, key) in frozen.iter().flat_map(|fence| KEYS.map(|key| (fence, key))) {
                let has_row = fence.end.as_deref().is_none_or(|end| key < end);
                let owner = map.route::<Sound>(key).shard;
                if has_row && owner != fence.shard {
                    let mut covering = merges.iter().filter(|merge| merge.keys.contains(key));
                    assert!(covering.any(|merge| (&merge.source, merge.destination.shard) == (fence, owner)));
                    assert!(map.fence(fence.shard).removable_keys::<Sound>().unwrap().contains(key));
                }
            }
        }
    }
}
