//! The durable queue of *candidates*: the versions that have local dependents and may be dead.
//!
//! Only the rounds write the queue. Other tasks leave flags and notices, which a round moves into the queue before it
//! checks them, so a change during a check always causes another check.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_env::tags::garbage_record::{ADDED, ANNOTATED, CANDIDATES, DEPENDENTS};
use trellis_spec::row::{BlockName, VersionId};
use trellis_storage::{Batch, Change, SpaceClass};

use super::rate_limit::Speed;
use super::{Collector, STEP_ROWS, notices};
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::dependents::{ALL_QUEUED, record_key, version_in};
use crate::common::keyspace::{CellsError, end_of};
use crate::inventory::reclaimable::WaitReason;
use crate::wire::{decode, encode};

/// The number of candidates that are checked concurrently. A check takes up to three round trips.
const CONCURRENT_CHECKS: usize = 64;

/// An entry of the queue. The default is due immediately, and also replaces a corrupt entry.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Candidate {
    /// Whether a replica has reported the version as dropped, so that the local copy of its row is no evidence.
    pub is_dropped: bool,
    pub wait: Wait,
    /// The number of local blocks that are expected to be freed, and one of them.
    pub blocks: Option<(u64, BlockName)>,
    /// The size of those blocks. It is `None` in the entries of earlier releases.
    pub bytes: Option<u64>,
}

/// The fields of a [`Candidate`] that all releases store. The size follows them, where earlier releases ignore it.
type CommonFields = (bool, Wait, Option<(u64, BlockName)>);

impl Candidate {
    fn encode(&self) -> Bytes {
        let common: CommonFields = (self.is_dropped, self.wait, self.blocks);
        encode(&(common, self.bytes))
    }

    fn decode(stored: &[u8]) -> Self {
        let with_size = decode::<(CommonFields, Option<u64>)>(stored);
        let fields = with_size.or_else(|_| decode(stored).map(|common| (common, None)));
        let ((is_dropped, wait, blocks), bytes) = fields.unwrap_or_default();
        Candidate { is_dropped, wait, blocks, bytes }
    }
}

/// Why a candidate stays in the queue. The default is a [retry](super::undecided) of a failed check.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Wait {
    pub reason: WaitReason,
    /// The time of the next check.
    pub retry_us: u64,
    /// The expected end of the grace period, if that has started.
    pub grace_end_us: Option<u64>,
}

impl Collector {
    /// Queues the versions that have new dependents, and those in notices.
    #[boxed]
    pub(super) async fn admit_candidates(&mut self) -> Result<(), BlockStoreError> {
        let mut from = record_key(ADDED, &[]);
        let end = end_of(&from);
        loop {
            let keys = self.keys(&from, &end, STEP_ROWS)?;
            let Some(last) = keys.last() else { break };
            from = end_of(last);
            let versions = keys.iter().filter_map(|key| version_in(key)).collect();
            self.admit(keys, versions, false).await?;
        }
        notices::create(&self.coordinator).await?;
        let mut after = Bytes::new();
        while let Some((key, mut notice)) = notices::next_for(self.rows(), self.coordinator.me(), &after)? {
            self.sweep.covers_notices = false;
            if self.has_prefix(&record_key(ANNOTATED, &[]))? {
                notice.versions.append(&mut notice.inline);
            }
            self.admit(vec![key.clone()], notice.versions, true).await?;
            after = key;
        }
        Ok(())
    }

    /// Atomically replaces the records `sources` with candidates that are due.
    async fn admit(&self, sources: Vec<Bytes>, versions: Vec<VersionId>, is_dropped: bool) -> Result<(), CellsError> {
        let mut batch: Batch = sources.into_iter().map(|key| (key, Change::Remove)).collect();
        let permit = self.disk_permit().await;
        for version in versions {
            if !is_dropped || version == ALL_QUEUED || self.has_prefix(&record_key(DEPENDENTS, &version.0))? {
                let key = record_key(CANDIDATES, &version.0);
                let queued = || Some(Candidate::decode(&self.rows().get(&key).ok()?.value?));
                let candidate = Candidate {
                    is_dropped: is_dropped || queued().is_some_and(|queued| queued.is_dropped),
                    ..Candidate::default()
                };
                self.state.lock().undecided.remove(version);
                batch.push((key, Change::Put(candidate.encode())));
            }
        }
        drop(permit);
        self.apply(batch, SpaceClass::Upkeep).await?;
        self.throttle_removals(1).await;
        Ok(())
    }

    /// Checks the candidates that are due, and counts the space of those that remain.
    #[boxed]
    pub(super) async fn walk_candidates(&mut self) -> Result<(), BlockStoreError> {
        let are_all_due = self.has_prefix(&record_key(CANDIDATES, &ALL_QUEUED.0))?;
        let mut from = record_key(CANDIDATES, &[]);
        let end = end_of(&from);
        loop {
            let page = self.rows().scan(&from, &end, STEP_ROWS).map_err(CellsError::from)?.value;
            let Some((last, _)) = page.last() else { return Ok(()) };
            from = end_of(last);
            let mut updates = Vec::new();
            for (key, value) in page {
                let candidate = Candidate::decode(&value);
                updates.extend(version_in(&key).map(|version| self.update(version, candidate, are_all_due)));
            }
            let results: Vec<_> = stream::iter(updates).buffer_unordered(CONCURRENT_CHECKS).collect().await;
            let mut batch = Batch::new();
            for result in results {
                let (remaining, change) = result?;
                batch.extend(change);
                remaining.into_iter().for_each(|candidate| self.count_waiting(candidate));
            }
            self.apply(batch, SpaceClass::Upkeep).await?;
            self.throttle_removals(1 + self.take_steps()).await;
        }
    }

    /// Checks a candidate if it is due. Returns it if it stays in the queue, and the change to the queue.
    #[boxed]
    async fn update(&self, version: VersionId, old: Candidate, is_forced: bool) -> Result<Update, BlockStoreError> {
        let now_us = self.deadline_clock_us();
        // A time far ahead was set by a wrong clock.
        let has_expired = old.wait.retry_us <= now_us || self.coordinator.is_far_ahead(old.wait.retry_us);
        // While space is short, the grace period is shorter and starts earlier.
        let is_due = old.wait.reason != WaitReason::OpenUpload && (has_expired || self.speed == Speed::Urgent);
        let is_due = is_due && !self.state.lock().undecided.is_deferred(version);
        // An early check is safe, because the verdict tests every deadline itself.
        let is_unmeasured = old.blocks.is_some() && old.bytes.is_none();
        if !(is_due || is_forced || is_unmeasured) {
            return Ok((Some(old), None));
        }
        let key = record_key(CANDIDATES, &version.0);
        let Some(new) = self.collect_version(version, old).await? else {
            let mut state = self.state.lock();
            state.dead_since.remove(&version);
            state.replaced_since.remove(&version);
            state.undecided.remove(version);
            return Ok((None, Some((key, Change::Remove))));
        };
        if new.wait == Wait::default() {
            self.state.lock().undecided.record_failure(version)
        } else {
            self.state.lock().undecided.remove(version)
        }
        // Storing the result of every early check would use up the reserve of a full disk.
        let must_store = is_unmeasured || (has_expired && new != old);
        let change = must_store.then(|| (key, Change::Put(new.encode())));
        Ok((Some(new), change))
    }

    fn count_waiting(&mut self, Candidate { wait, bytes, .. }: Candidate) {
        if wait.reason != WaitReason::OpenUpload {
            self.idle_at = None;
        }
        if let Some(bytes) = bytes {
            let check_us = wait.retry_us.max(self.deadline_clock_us());
            let grace_end_us = wait.grace_end_us.unwrap_or(check_us.saturating_add(self.grace_us()));
            self.reclaimable.add_bytes(wait.reason, grace_end_us.max(check_us), bytes);
        }
    }

    pub(super) fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Bytes>, CellsError> {
        Ok(self.rows().keys(from, to, limit)?.value)
    }

    fn has_prefix(&self, prefix: &[u8]) -> Result<bool, CellsError> {
        Ok(!self.keys(prefix, &end_of(prefix), 1)?.is_empty())
    }

    pub(super) async fn apply(&self, batch: Batch, class: SpaceClass) -> Result<(), CellsError> {
        if !batch.is_empty() {
            self.rows().ready().await?;
            self.rows().apply_within(batch, class)?;
        }
        Ok(())
    }
}

type Update = (Option<Candidate>, Option<(Bytes, Change)>);
