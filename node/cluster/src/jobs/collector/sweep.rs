//! The *sweep*: a slow pass over all local dependents, which queues the garbage that no notice has reported.
//!
//! It looks up the owners of a page in one replica each, with one request per node, and uses a quorum only for those
//! that it does not find. It also indexes the dependents that an earlier release has stored. Its position is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_env::tags::garbage_record::SWEEP;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::RowKey;
use trellis_storage::{Batch, Change, SpaceClass, WriteAdmission};

use super::notices::{self, Lookup, Request};
use super::rate_limit::Speed;
use super::removal::Stored;
use super::verdict::{Subject, Verdict};
use super::{CONCURRENCY, Collector, STEP_ROWS};
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::dependents::{Dependent, PART, record_key};
use crate::common::keyspace::CellsError;
use crate::coordinator::routing::place::Spread;
use crate::inventory::reclaimable::WaitReason;
use crate::wire::{decode, encode, encoded_bytes};

/// The tables of annotations, attempt logs, pages and parts.
const TABLES: [u8; 4] = *b"almp";
/// The maximum interval between two sweeps while space is short.
const URGENT_INTERVAL_S: u64 = 24 * 3600;
/// The number of dependents that count as one step of the rate limit.
const DEPENDENTS_PER_STEP: usize = 16;
/// The maximum number of lookups in one request.
const REQUEST_LOOKUPS: usize = 64;

/// The state of the sweeps.
#[derive(Default)]
pub(super) struct Sweep {
    progress: Progress,
    /// Whether the last round has used up its time for the sweep.
    pub is_behind: bool,
    /// Whether a sweep has started since the last notice, and since the start of the process.
    pub covers_notices: bool,
}

/// The durable part of the state. If it is missing or corrupt, a sweep starts.
#[derive(Default, Serialize, Deserialize)]
struct Progress {
    /// The number of the last start of a release that maintains the index.
    start: u64,
    /// Whether all dependents are in the index.
    is_indexed: bool,
    /// The time and the newest layout at the start of the last sweep.
    started_us: u64,
    layout: LayoutVersion,
    /// Whether that sweep had no space for the index.
    was_full: bool,
    /// Whether that sweep skipped versions because nodes were unreachable.
    has_gaps: bool,
    /// `None` between sweeps.
    next: Option<Cursor>,
}

#[derive(Clone, Serialize, Deserialize)]
enum Cursor {
    Rows(Partition, RowKey),
    References(Option<Vec<u8>>),
}

type Page = Vec<(Dependent, Stored)>;

impl Collector {
    /// Loads the progress, unless an earlier release has run since it was stored, and records this start.
    pub(super) fn load_sweep(&mut self) {
        let start = self.rows().starts();
        let stored = self.rows().get(&record_key(SWEEP, &[]));
        let progress = stored.ok().and_then(|stored| decode::<Progress>(&stored.value?).ok());
        let progress = progress.filter(|progress| matches!(start.checked_sub(progress.start), Some(0 | 1)));
        let is_outdated = progress.as_ref().is_some_and(|progress| progress.start != start);
        self.sweep.progress = Progress { start, ..progress.unwrap_or_default() };
        if is_outdated {
            // A failure only causes another sweep after the next start.
            let _ = self.rows().apply_within(self.progress_batch(), SpaceClass::Upkeep);
        }
    }

    fn progress_batch(&self) -> Batch {
        vec![(record_key(SWEEP, &[]), Change::Put(encode(&self.sweep.progress)))]
    }

    pub(super) fn start_sweep(&mut self) {
        self.sweep.covers_notices = true;
        let progress = &mut self.sweep.progress;
        progress.started_us = self.coordinator.due_us();
        progress.layout = self.coordinator.layouts().now().newest();
        (progress.was_full, progress.has_gaps) = (false, false);
        progress.next = Some(Cursor::Rows(Partition(0), Vec::new()));
    }

    /// Returns whether a sweep is in progress.
    pub(super) fn start_sweep_if_due(&mut self) -> bool {
        if self.sweep.progress.next.is_some() {
            return true;
        }
        let coordinator = &self.coordinator;
        let progress = &self.sweep.progress;
        let interval_s = match self.speed {
            Speed::Urgent => coordinator.limits.scrub_interval_s.min(URGENT_INTERVAL_S),
            Speed::Throttled(_) => coordinator.limits.scrub_interval_s,
        };
        // Without the index, only a sweep finds the dependents of a dropped version. A disk can stay too full for the
        // index for weeks, and is then swept only after deletions.
        let has_space = self.rows().write_admission() == WriteAdmission::Everything;
        let is_due = coordinator.replica.repairs().workers.is_sweep_requested.swap(false, Ordering::Relaxed)
            || (!progress.is_indexed && (has_space || !self.sweep.covers_notices))
            || coordinator.due_us().abs_diff(progress.started_us) / 1_000_000 >= interval_s
            // A removed node may have had undelivered notices, and a forced layout can lose rows.
            || progress.layout != coordinator.layouts().now().newest()
            || (progress.has_gaps && self.unreachable_nodes().is_empty());
        if is_due {
            self.start_sweep();
        }
        is_due
    }

    fn unreachable_nodes(&self) -> Vec<NodeId> {
        let nodes = self.coordinator.layouts().now().storage_nodes();
        self.coordinator.replica.unreachable(|node| nodes.contains(&node))
    }

    /// Continues a sweep in progress for about this time.
    #[boxed]
    pub(super) async fn continue_sweep(&mut self, time: Duration) -> Result<(), BlockStoreError> {
        let clock = self.coordinator.env.clock.clone();
        let partitions = self.coordinator.replica.partitions_of_rows();
        let end = clock.monotonic().saturating_add(time);
        while let Some(cursor) = self.sweep.progress.next.clone() {
            let permit = self.disk_permit().await;
            let (page, next) = self.read_page(cursor, &partitions)?;
            drop(permit);
            if !page.is_empty() {
                self.sweep_page(page).await?;
            }
            let progress = &mut self.sweep.progress;
            progress.is_indexed |= next.is_none() && !progress.was_full;
            progress.next = next;
            if progress.next.is_none() {
                tracing::debug!("garbage sweep finished");
            }
            if progress.next.is_none() || clock.monotonic() >= end {
                self.apply(self.progress_batch(), SpaceClass::Upkeep).await?;
                self.sweep.is_behind = self.sweep.progress.next.is_some();
                break;
            }
        }
        Ok(())
    }

    fn read_page(&self, cursor: Cursor, partitions: &[Partition]) -> Result<(Page, Option<Cursor>), CellsError> {
        let replica = &self.coordinator.replica;
        let (partition, from) = match cursor {
            Cursor::Rows(partition, from) => (partition, from),
            Cursor::References(from) => {
                let page = replica.block_store().references().walk(from.map(Into::into), STEP_ROWS)?;
                let found = page.found.into_iter().map(|(partition, reference)| {
                    (Dependent::of_reference(partition, &reference), Stored::Reference(reference))
                });
                return Ok((found.collect(), page.next.map(|next| Cursor::References(Some(next.to_vec())))));
            }
        };
        let table = TABLES.into_iter().find(|table| from.first() <= Some(table));
        let Some((table, epoch)) = table.zip(replica.epoch(partition)) else {
            let next = partitions.iter().find(|next| **next > partition);
            let next = next.map_or(Cursor::References(None), |next| Cursor::Rows(*next, Vec::new()));
            return Ok((Page::new(), Some(next)));
        };
        let from = from.max(vec![table]);
        let end = vec![table + 1];
        let max_bytes = replica.limits.scan_max_bytes;
        let range = replica.cells().scan_intact(epoch, &from, &end, STEP_ROWS, max_bytes)?;
        let found = (range.cells.into_iter())
            .filter_map(|(key, cell)| Some((Dependent::of_row(partition, &key, &cell)?, Stored::Row(cell.accepted?))));
        Ok((found.collect(), Some(Cursor::Rows(partition, range.bound.unwrap_or(end)))))
    }

    async fn sweep_page(&mut self, page: Page) -> Result<(), CellsError> {
        // The index comes first, so that it covers every notice that follows the check.
        if !self.sweep.progress.is_indexed {
            let mut entries = Batch::new();
            page.iter().for_each(|(dependent, _)| dependent.stage_entry(&mut entries));
            entries.retain(|(key, _)| !self.rows().get(key).is_ok_and(|entry| entry.value.is_some()));
            match self.apply(entries, SpaceClass::New).await {
                Err(error) if error.is_full() => self.sweep.progress.was_full = true,
                result => result?,
            }
        }
        let steps = page.len().div_ceil(DEPENDENTS_PER_STEP) as u64;
        let mut by_subject: BTreeMap<Subject, Vec<Dependent>> = BTreeMap::new();
        for (dependent, stored) in page {
            if let Some(subject) = self.subject_of(&dependent, &stored) {
                by_subject.entry(subject).or_default().push(dependent);
            }
        }
        let named = self.named_among(by_subject.keys().collect()).await;
        let is_outage = !self.unreachable_nodes().is_empty();
        let mut batch = Batch::new();
        let this = &*self;
        let mut checks = Vec::new();
        for (index, (subject, dependents)) in by_subject.into_iter().enumerate() {
            if named.contains(&index) {
                // The object may not use all parts. The check of a candidate reads its manifest once for all pages.
                if let Some(part) = dependents.iter().find(|dependent| dependent.table == PART && !is_outage) {
                    part.stage_addition(&mut batch);
                }
            } else {
                checks.push(async move { (this.verdict(&subject, false).await, dependents) });
            }
        }
        let verdicts: Vec<_> = stream::iter(checks).buffer_unordered(CONCURRENCY).collect().await;
        for (verdict, dependents) in verdicts {
            match verdict {
                Verdict::Alive => {}
                // An outage must not put all stored versions into the queue.
                Verdict::Undecided(wait) if is_outage && wait.reason == WaitReason::Quorum => {
                    self.sweep.progress.has_gaps = true;
                }
                Verdict::Dead(_) | Verdict::DeadUpload(_) | Verdict::Undecided(_) => {
                    dependents.iter().for_each(|dependent| dependent.stage_addition(&mut batch));
                }
            }
        }
        self.apply(batch, SpaceClass::Upkeep).await?;
        self.throttle_live_checks(steps + self.take_steps()).await;
        Ok(())
    }

    /// The positions of the subjects whose version one replica of an owner refers to.
    async fn named_among(&self, subjects: Vec<&Subject>) -> BTreeSet<usize> {
        let coordinator = &*self.coordinator;
        let unreachable = self.unreachable_nodes();
        let mut by_node: BTreeMap<NodeId, Vec<(usize, Lookup)>> = BTreeMap::new();
        for (index, subject) in subjects.into_iter().enumerate() {
            for (owner, version) in subject.owners() {
                let place = coordinator.place_at(&owner);
                let mut nodes = coordinator.place_of(place.partition, Spread::Majorities).sets.members();
                nodes.retain(|node| !unreachable.contains(node));
                let distance = |node: &NodeId| {
                    (*node != coordinator.me(), coordinator.calls.round_trip_to(*node).unwrap_or(Duration::MAX))
                };
                if let Some(node) = nodes.into_iter().min_by_key(distance) {
                    let lookup = (version, place.partition, place.stored_key(&owner.key));
                    by_node.entry(node).or_default().push((index, lookup));
                }
            }
        }
        let mut named = BTreeSet::new();
        for (node, lookups) in by_node {
            let (indices, lookups): (Vec<usize>, Vec<Lookup>) = lookups.into_iter().unzip();
            let found = self.look_up_at(node, &lookups).await;
            let results = indices.into_iter().zip(found);
            named.extend(results.filter_map(|(index, is_found)| is_found.then_some(index)));
        }
        named
    }

    /// The results of lookups on one node, in order. They end at the first request that fails.
    async fn look_up_at(&self, node: NodeId, lookups: &[Lookup]) -> Vec<bool> {
        let coordinator = &*self.coordinator;
        let mut found = Vec::new();
        while found.len() < lookups.len() {
            let end = lookups.len().min(found.len() + REQUEST_LOOKUPS);
            let chunk = &lookups[found.len()..end];
            let results = if node == coordinator.me() {
                let _permit = self.disk_permit().await;
                notices::look_up(&coordinator.replica, chunk).await
            } else {
                let request = Request::Lookups(chunk.to_vec());
                (coordinator.pace_background_to(node, encoded_bytes(&request) as u64)).await;
                notices::send(coordinator, node, request).await.unwrap_or_default()
            };
            if results.is_empty() {
                break;
            }
            found.extend(results);
        }
        found
    }
}
