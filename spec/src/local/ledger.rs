//! The *ledger*: a replica's record of its *confirmed* rows, which are known to be on a majority, and of its own
//! staleness. The [parent module](super) explains both.
//!
//! A *comparison* is one run of [anti-entropy](crate::digest::comparison) on the partition.

use alloc::collections::{BTreeMap, BTreeSet};
use core::mem;

use serde::{Deserialize, Serialize};

use crate::digest::comparison::DigestScope;
use crate::digest::leaves::{Leaf, LeafSet};
use crate::flaw::{Flaw, Rules};
use crate::register::Accepted;
use crate::row::RowKey;
use crate::shard::{Fence, ShardId, object_key_of, shard_of_row};
use crate::stamp::Stamp;

/// The number of confirmations in one generation. A confirmation that is discarded costs at most one quorum read.
const CONFIRMATIONS_MAX: usize = 8192;
/// The number of groups of rows whose changes are tracked separately.
const GROUPS: u32 = 64;

/// The fence versions of the shards in a partition. A shard that is not listed has version 0.
pub type Fences = BTreeMap<ShardId, u64>;

/// A replica's record of confirmed rows and staleness for one partition. Times are milliseconds on the replica's
/// monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ledger {
    /// The comparison in progress.
    running: Option<Comparison>,
    /// The last comparison that succeeded.
    finished: Option<Comparison>,
    /// The ballots that coordinators have confirmed: the current generation, and the previous one.
    confirmed: [BTreeSet<(RowKey, Stamp)>; 2],
}

/// One anti-entropy comparison, and the changes to the partition since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Comparison {
    started_ms: u64,
    /// The lowest ballot that each group of rows has accepted since the start. A row with a lower ballot is unchanged.
    lowest: BTreeMap<u32, Stamp>,
    /// The groups in which a tombstone has been purged since the start.
    purged: BTreeSet<u32>,
    /// The replica's fences at the start.
    fences: Fences,
    /// The leaves of the hash tree in which no quorum had the same rows as the replica.
    differing: LeafSet,
    /// The shards for which some other replica had a newer fence.
    moving: BTreeSet<ShardId>,
}

impl Ledger {
    /// Records that a row has accepted a new ballot. It must be called in the transaction that makes the change
    /// visible.
    pub fn record_change(&mut self, key: &[u8], ballot: Stamp) {
        let group = group_of(key);
        for comparison in self.running.iter_mut().chain(&mut self.finished) {
            let lowest = comparison.lowest.entry(group).or_insert(ballot);
            *lowest = ballot.min(*lowest);
        }
    }

    /// Records that a row's tombstone has been purged. It must be called in the transaction that removes the row.
    pub fn record_purge(&mut self, key: &[u8]) {
        for comparison in self.running.iter_mut().chain(&mut self.finished) {
            comparison.purged.insert(group_of(key));
        }
    }

    /// Records a coordinator's [confirmation](super::Request::Confirm). The row need not hold the ballot yet.
    pub fn confirm(&mut self, key: RowKey, ballot: Stamp) {
        if self.confirmed[0].len() >= CONFIRMATIONS_MAX {
            self.start_generation();
        }
        self.confirmed[0].insert((key, ballot));
    }

    /// Records the start of a comparison, before any digest is requested. It replaces one that has not finished.
    pub fn start_comparison(&mut self, now_ms: u64, fences: Fences) {
        self.running = Some(Comparison { started_ms: now_ms, fences, ..Comparison::default() });
    }

    /// Whether a comparison of such digests may be passed to [`finish_comparison`](Self::finish_comparison).
    ///
    /// If a digest omits a tombstone, its replica seems to agree with one that has no row. The tombstone may belong to
    /// a failed delete, and a replica without it can still accept the deleted value.
    pub fn is_renewed_by<R: Rules>(digests: DigestScope) -> bool {
        matches!(digests, DigestScope::ALL_ROWS | DigestScope::Everything)
            || R::has_flaw(Flaw::ComparedTombstoneConfirmed)
    }

    /// Whether a tombstone has been purged since the comparison in progress started.
    pub fn has_purged_during_comparison(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.purged.is_empty())
    }

    /// Records that the comparison which started at `started_ms` has succeeded, and that its `differing` leaves were
    /// repaired.
    ///
    /// `newest` has the newest fences that a quorum reported after the repair. They can be omitted if one quorum had
    /// the replica's root digest, because that digest includes the fences.
    pub fn finish_comparison<R: Rules>(&mut self, started_ms: u64, now_ms: u64, differing: LeafSet, newest: &Fences) {
        let Some(mut comparison) = self.running.take_if(|running| running.started_ms == started_ms) else {
            return;
        };
        if R::has_flaw(Flaw::StalenessFromComparisonEnd) {
            comparison.started_ms = now_ms;
        }
        // When a key range moves to another shard, the old shard removes its rows without tombstones. It may have done
        // so between two of the digests, so shards with a newer fence are recorded as moving.
        let is_newer = |(shard, version): &(&ShardId, &u64)| **version > comparison.fence(**shard);
        comparison.moving = newest.iter().filter(is_newer).map(|(shard, _)| *shard).collect();
        comparison.differing = differing;
        self.finished = Some(comparison);
        self.start_generation();
    }

    /// Whether the value that a row holds is known to be chosen.
    pub fn is_confirmed<V, R: Rules>(&self, key: &[u8], row: &Accepted<V>) -> bool {
        self.is_confirmed_by_comparison::<R>(key, row.ballot) || self.is_confirmed_by_coordinator::<R>(key, row.ballot)
    }

    /// Like [`is_confirmed`](Self::is_confirmed), for the current row of a versioned key together with the row of the
    /// version that it refers to. A version that is live only on a minority can still be aborted.
    pub fn is_version_confirmed<R: Rules>(&self, current: (&[u8], Stamp), version: (&[u8], Stamp)) -> bool {
        let is_live = || {
            self.is_confirmed_by_comparison::<R>(version.0, version.1) || R::has_flaw(Flaw::UnconfirmedVersionServed)
        };
        (self.is_confirmed_by_comparison::<R>(current.0, current.1) && is_live())
            || self.is_confirmed_by_coordinator::<R>(current.0, current.1)
    }

    /// Whether a missing row is known to have been missing since the last comparison started.
    pub fn is_absence_confirmed(&self, key: &[u8]) -> bool {
        (self.finished.as_ref()).is_some_and(|comparison| !comparison.purged.contains(&group_of(key)))
    }

    /// An upper bound on the age of any acknowledged write to this row that the replica is missing; `None` if there is
    /// no bound. `fence` is the replica's fence for the row's shard.
    pub fn staleness_ms<R: Rules>(&self, key: &[u8], fence: Option<&Fence>, now_ms: u64) -> Option<u64> {
        let comparison = self.finished.as_ref()?;
        if let Some(shard) = shard_of_row(key) {
            // A comparison covers only the keys that the shard served throughout.
            let is_same_fence = comparison.fence(shard) == fence.map_or(0, |fence| fence.version);
            let is_stable = fence.is_none_or(|fence| fence.stable.contains(&object_key_of(key)));
            let is_covered = (is_same_fence || R::has_flaw(Flaw::ComparisonOutlivesFence))
                && (is_stable || R::has_flaw(Flaw::MovingRangeServedLocally))
                && (!comparison.moving.contains(&shard) || R::has_flaw(Flaw::NewerFenceIgnored));
            if !is_covered {
                return None;
            }
        }
        Some(now_ms.saturating_sub(comparison.started_ms))
    }

    /// A small ledger that gives the same results as this one for these rows, each of which has a key and a ballot.
    pub fn excerpt(&self, rows: &[(RowKey, Stamp)]) -> Ledger {
        let has_group = |group: &u32| rows.iter().any(|(key, _)| group_of(key) == *group);
        let has_shard = |shard: &ShardId| rows.iter().any(|(key, _)| shard_of_row(key) == Some(*shard));
        let mut finished = self.finished.clone();
        if let Some(comparison) = &mut finished {
            comparison.lowest.retain(|group, _| has_group(group));
            comparison.purged.retain(has_group);
            comparison.fences.retain(|shard, _| has_shard(shard));
            comparison.moving.retain(has_shard);
        }
        let is_confirmed = |row: &&(RowKey, Stamp)| self.confirmed.iter().any(|generation| generation.contains(*row));
        Ledger {
            running: None,
            finished,
            confirmed: [rows.iter().filter(is_confirmed).cloned().collect(), BTreeSet::new()],
        }
    }

    /// Whether the last comparison found the row, as it is now, on a quorum.
    fn is_confirmed_by_comparison<R: Rules>(&self, key: &[u8], ballot: Stamp) -> bool {
        self.finished.as_ref().is_some_and(|comparison| {
            let is_unchanged = (comparison.lowest.get(&group_of(key))).is_none_or(|lowest| ballot < *lowest);
            let is_on_quorum = comparison.differing.is_empty() || !comparison.differing.has(Leaf::of(key));
            (is_unchanged || R::has_flaw(Flaw::ChangedRowConfirmed))
                && (is_on_quorum || R::has_flaw(Flaw::DifferingRowConfirmed))
        })
    }

    fn is_confirmed_by_coordinator<R: Rules>(&self, key: &[u8], ballot: Stamp) -> bool {
        if R::has_flaw(Flaw::ConfirmationIgnoresBallot) {
            return self.confirmed.iter().flatten().any(|(confirmed, _)| confirmed == key);
        }
        let entry = (key.to_vec(), ballot);
        self.confirmed.iter().any(|generation| generation.contains(&entry))
    }

    fn start_generation(&mut self) {
        self.confirmed[1] = mem::take(&mut self.confirmed[0]);
    }
}

impl Comparison {
    fn fence(&self, shard: ShardId) -> u64 {
        self.fences.get(&shard).copied().unwrap_or(0)
    }
}

/// The group of a row. A repair can give a row an old ballot, after which the last comparison confirms no newer row of
/// its group. Groups keep that from affecting the whole partition. Every write computes this, so the hash is the cheap
/// FNV-1a.
fn group_of(key: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    (key.iter().fold(0x811c_9dc5, step) >> 8) % GROUPS
}
