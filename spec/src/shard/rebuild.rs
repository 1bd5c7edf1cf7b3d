//! Rebuilding a shard map after a forced layout has rolled back the bucket's row ([`crate::recovery`]).
//!
//! The surviving [fences](Fence) can stem from different maps, and do not show which moves were in progress. The
//! rebuild therefore does not depend on finding the true owner of a key. It selects an owner, and gives it the rows of
//! all other shards.
//!
//! 1. [Freeze](ShardMap::frozen) every shard, so that no request under any map changes its rows.
//! 2. A shard *claims* the keys from its start to its end. Of two overlapping claims, the newer one wins. Unclaimed
//!    keys go to a new shard. So do the keys of a shard that has rows below its start, because no fence can remove
//!    those.
//! 3. [Merge](Merge) all rows outside a shard's new range into their owners, where the higher ballot wins.
//! 4. Replace the map by compare-and-swap.
//!
//! The upper half of a version is its *era*, which is odd in a frozen fence. The lower half keeps its order during a
//! rebuild, so an interrupted or concurrent rebuild computes the same map.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::fence::Fence;
use super::keys::{KeySpan, ShardId};
use super::map::{Shard, ShardMap};
use super::moves::Stage;
use crate::flaw::{Flaw, Rules};
use crate::gate::GateState;
use crate::row::RowKey;
use crate::stamp::Stamp;

/// The number of versions in an era.
const ERA: u64 = 1 << 32;
/// A rebuilt map skips this many versions, so that its claims are also newer than those that only an unreachable
/// replica stores.
const SKIPPED_VERSIONS: u64 = 1000;

/// The state that a quorum of a frozen shard has reported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrozenShard {
    /// Its frozen fence.
    pub fence: Fence,
    /// The lowest of the fence's [unclaimed keys](Fence::unclaimed) for which it has a row.
    pub lowest_unclaimed: Option<RowKey>,
    /// Whether its partition may have been rolled back.
    pub is_damaged: bool,
}

/// The inputs of a rebuild that concern the whole bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RebuildContext {
    /// The highest [purge watermark](crate::tombstone) of the shards.
    pub watermark: Stamp,
    /// A stamp below all writes that followed the forced layout, if its date is known. Newer rows are merged even if
    /// they are below the watermark, so a wrong date can drop such rows, or let deleted objects return.
    pub forced: Option<Stamp>,
    /// The bucket's versioned [gate](crate::gate), which new shards need before they store a version.
    pub gate: GateState,
    /// The time, in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// A map that supersedes all surviving fences.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rebuilt {
    /// The map.
    pub map: ShardMap,
    /// The merges that must finish before it is proposed.
    pub merges: Vec<Merge>,
}

/// A range whose rows are copied from one frozen shard to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Merge {
    /// The shard that has the rows.
    pub source: Fence,
    /// The shard that owns them in the rebuilt map.
    pub destination: Fence,
    /// The range.
    pub keys: KeySpan,
    /// Rows with a ballot up to this one are skipped, because the owner may have deleted them and purged their
    /// tombstones.
    pub cutoff: Stamp,
}

/// A range of the rebuilt map, and the shard whose claim to it has won.
struct Range<'a> {
    keys: KeySpan,
    claimant: Option<&'a FrozenShard>,
}

impl Fence {
    /// Whether a rebuild has stored this fence. No map has such a version, so the shard rejects all clients. A replica
    /// therefore stores copies under it regardless of promises, and even before it is synced.
    pub fn is_frozen(&self) -> bool {
        is_frozen_version(self.version)
    }

    /// The keys that the shard does not claim, but for which a move may have brought it rows.
    pub fn unclaimed(&self) -> KeySpan {
        KeySpan { from: RowKey::new(), to: self.claim().map_or_else(|| self.end.clone(), |claim| Some(claim.from)) }
    }

    /// The keys that the shard claims. Returns `None` for a new destination, and for a first shard that moves as a
    /// whole, which has the same fence.
    fn claim(&self) -> Option<KeySpan> {
        let from = self.stable.from.clone();
        let to = self.end.clone();
        (self.stable != KeySpan::EMPTY).then_some(KeySpan { from, to })
    }

    /// The version without its era.
    fn sequence(&self) -> u64 {
        self.version % ERA
    }
}

/// Whether a fence of this version is [frozen](Fence::is_frozen).
pub const fn is_frozen_version(version: u64) -> bool {
    version / ERA % 2 == 1
}

impl ShardMap {
    /// Whether a fence stems from a later map, or from a different map with the same version. That is impossible if
    /// this map was read after the fence, unless the bucket's row was rolled back, possibly to a map that was proposed
    /// but not chosen.
    pub fn is_contradicted_by(&self, fence: &Fence) -> bool {
        let expected_fence = self.fence(fence.shard);
        fence.version >= expected_fence.version && *fence != expected_fence
    }

    /// The destination of a merge that has just started, and the keys below the moving range. A row there also
    /// contradicts the map: it stems from a rival merge of the same shards, whose fence in the destination is
    /// identical.
    pub fn rival_merge(&self) -> Option<(ShardId, KeySpan)> {
        let moving = self.moving.as_ref().filter(|moving| moving.stage == Stage::Copying)?;
        let from = RowKey::new();
        let to = Some(moving.keys.from.clone());
        let is_merge = self.shards.iter().any(|shard| shard.id == moving.destination);
        is_merge.then_some((moving.destination, KeySpan { from, to }))
    }

    /// The fences with which a rebuild starts, one for each shard; `None` if nothing contradicts this map.
    /// `has_rival_rows` is the result of searching the keys of [`Self::rival_merge`].
    pub fn frozen<R: Rules>(&self, surviving: &[Fence], has_rival_rows: bool) -> Option<Vec<Fence>> {
        let is_contradicted = has_rival_rows || surviving.iter().any(|fence| self.is_contradicted_by(fence));
        if !is_contradicted || R::has_flaw(Flaw::SurvivingFencesIgnored) {
            return None;
        }
        let era = self.frozen_era(surviving.iter());
        let mut fences = self.newest_fences(surviving);
        if !R::has_flaw(Flaw::RebuildWithoutFreeze) {
            for fence in &mut fences {
                fence.version = era + fence.sequence();
            }
        }
        Some(fences)
    }

    /// The map that replaces this one. `new_shard` returns an ID that depends only on the bucket and on its arguments,
    /// which are the first version of the era and the range.
    pub fn rebuilt<R: Rules>(
        &self,
        frozen: &[FrozenShard],
        context: RebuildContext,
        mut new_shard: impl FnMut(u64, &KeySpan) -> ShardId,
    ) -> Rebuilt {
        let fences = frozen.iter().map(|shard| &shard.fence);
        let era = self.frozen_era(fences.clone());
        let newest = fences.map(Fence::sequence).fold(self.version % ERA, u64::max);
        let version = era + ERA + newest + SKIPPED_VERSIONS;
        let watermark = self.watermark.max(context.watermark);
        // Earlier releases acknowledged writes under a rolled-back map, and the watermark may have passed those since.
        let cutoff = context.forced.map_or(watermark, |forced| forced.min(watermark));
        let mut shards = Vec::new();
        let mut merges = Vec::new();
        for range in ranges(frozen) {
            let is_usable =
                |shard: &&FrozenShard| shard.lowest_unclaimed.is_none() || R::has_flaw(Flaw::UnclaimedRowsKept);
            let destination = match range.claimant.filter(is_usable) {
                Some(shard) => shard.fence.clone(),
                None => Fence {
                    bucket: self.bucket,
                    shard: new_shard(era, &range.keys),
                    version: era,
                    stable: KeySpan::EMPTY,
                    end: range.keys.to.clone(),
                },
            };
            let sources = frozen.iter().filter(|source| source.fence.shard != destination.shard);
            merges.extend(sources.filter_map(|source| {
                let is_filtered = range.has_all_rows_of(source) && !R::has_flaw(Flaw::PurgedRowsMerged);
                Some(Merge {
                    keys: intersection(&source.stored_keys()?, &range.keys)?,
                    source: source.fence.clone(),
                    destination: destination.clone(),
                    cutoff: if is_filtered { cutoff } else { Stamp::ZERO },
                })
            }));
            let listed = self.shards.iter().find(|shard| shard.id == destination.shard);
            shards.push(Shard {
                id: destination.shard,
                start: range.keys.from,
                version,
                created_ms: listed.map_or(context.now_ms, |shard| shard.created_ms),
            });
        }
        merges.retain(|_| !R::has_flaw(Flaw::InterruptedMoveDropped));
        let map = ShardMap {
            bucket: self.bucket,
            version,
            shards,
            moving: None,
            watermark,
            gate: if context.gate.ballot > self.gate.ballot { context.gate } else { self.gate },
        };
        Rebuilt { map, merges }
    }

    /// The newest fence of each shard, according to the survivors and to this map. The move of this map may not have
    /// been chosen, so its source counts as not moving, and a new destination has version 0.
    pub fn newest_fences(&self, surviving: &[Fence]) -> Vec<Fence> {
        let mut newest: BTreeMap<ShardId, Fence> = BTreeMap::new();
        let without_move = ShardMap { moving: None, ..self.clone() };
        let counted = self.counted_ids();
        let map_fences = self.gates().into_iter().map(|shard| {
            if counted.contains(&shard) { without_move.fence(shard) } else { Fence { version: 0, ..self.fence(shard) } }
        });
        for fence in surviving.iter().cloned().chain(map_fences) {
            if newest.get(&fence.shard).is_none_or(|old| old.sequence() < fence.sequence()) {
                newest.insert(fence.shard, fence);
            }
        }
        newest.into_values().collect()
    }

    /// The first version of the era in which these fences are frozen.
    fn frozen_era<'a>(&self, fences: impl Iterator<Item = &'a Fence>) -> u64 {
        let newest = fences.map(|fence| fence.version).fold(self.version, u64::max);
        ((newest / ERA) | 1) * ERA
    }
}

impl FrozenShard {
    /// The keys for which the shard can have rows.
    fn stored_keys(&self) -> Option<KeySpan> {
        let from = (self.lowest_unclaimed.clone()).or_else(|| Some(self.fence.claim()?.from))?;
        let to = self.fence.end.clone();
        Some(KeySpan { from, to })
    }
}

impl Range<'_> {
    /// Whether the *claimant*, the shard that claims this range, has received every row that another shard had before
    /// the forced layout. The destination of its move can have rows that an earlier forced layout has removed from the
    /// claimant.
    fn has_all_rows_of(&self, source: &FrozenShard) -> bool {
        self.claimant.is_some_and(|FrozenShard { fence, is_damaged, .. }| {
            let may_be_destination = fence.stable.to != fence.end && source.fence.sequence() + 1 >= fence.sequence();
            !is_damaged && fence.shard != source.fence.shard && !may_be_destination
        })
    }
}

/// Divides all keys into ranges. Only the upper part of a shard moves, so a claim ends where the first newer one
/// overlaps it.
fn ranges(frozen: &[FrozenShard]) -> Vec<Range<'_>> {
    let rank = |shard: &FrozenShard| (shard.fence.sequence(), shard.fence.shard);
    let claims = Vec::from_iter(frozen.iter().filter_map(|shard| Some((shard, shard.fence.claim()?))));
    let mut winning = Vec::new();
    for (shard, claim) in &claims {
        let newer = claims.iter().filter(|(other, _)| rank(other) > rank(shard));
        let overlaps = newer.filter_map(|(_, other)| intersection(claim, other));
        let to = overlaps.map(|keys| keys.from).min().or_else(|| claim.to.clone());
        if is_below(&claim.from, to.as_ref()) {
            let from = claim.from.clone();
            let claimant = Some(*shard);
            let keys = KeySpan { from, to };
            winning.push(Range { keys, claimant });
        }
    }
    winning.sort_by(|first, other| first.keys.from.cmp(&other.keys.from));
    let unclaimed = |from, to| Range { keys: KeySpan { from, to }, claimant: None };
    let mut ranges = Vec::new();
    let mut covered = Some(RowKey::new());
    for range in winning {
        let gap = covered.filter(|covered| *covered < range.keys.from);
        ranges.extend(gap.map(|from| unclaimed(from, Some(range.keys.from.clone()))));
        covered = range.keys.to.clone();
        ranges.push(range);
    }
    ranges.extend(covered.map(|from| unclaimed(from, None)));
    ranges
}

fn intersection(first: &KeySpan, other: &KeySpan) -> Option<KeySpan> {
    let from = (&first.from).max(&other.from);
    let to = first.to.iter().chain(&other.to).min();
    is_below(from, to).then(|| KeySpan { from: from.clone(), to: to.cloned() })
}

/// Whether a key is below an end, which is `None` if it is unbounded.
fn is_below(key: &RowKey, end: Option<&RowKey>) -> bool {
    end.is_none_or(|end| key < end)
}
