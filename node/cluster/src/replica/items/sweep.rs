//! The replica's part in the garbage collection of K2V items.
//!
//! An item keeps an *early dot* if it learned that a write was replaced before that write arrived
//! (`docs/design/k2v.md`). *Pruning* removes those that are no longer needed.

use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_spec::causal::{Batch, ItemChange};
use trellis_spec::gate::contents_are_dead;
use trellis_spec::row::{BucketState, RowKey};
use trellis_spec::trace::items::{ReplicaEvent, Rule};
use trellis_storage::SpaceClass;

use super::ItemReplica;
use super::tables::{LoadedPage, Tables};
use crate::common::item_keys::bucket_in;
use crate::common::keyspace::CellsError;
use crate::permit::{Permit, Removal};
use crate::replica::fencing::{ReplicaError, RequestContext};

/// The number of items in one step.
const STEP_ITEMS: usize = 500;
/// Pruning restarts the syncs that read from this replica, so it waits until none has done so for this long.
const SYNC_IDLE: Duration = Duration::from_secs(60);

/// The candidates for removal in one page of items.
#[derive(Debug, Default)]
pub(crate) struct SweepPage {
    /// The items that have only old tombstones.
    pub deleted: Vec<RowKey>,
    /// Whether an item has an old tombstone beside a value. The other replicas may have purged it before that value.
    pub(crate) has_old_sibling: bool,
    /// The items whose bucket may have been deleted, because its gate is closed.
    pub(crate) gated: Vec<RowKey>,
    /// The start of the next page, if there is one.
    pub next: Option<RowKey>,
}

impl ItemReplica<'_> {
    /// Finds the candidates in the first page of a range, prunes its early dots, and records the items that a later
    /// sweep must examine.
    pub(crate) async fn sweep_items(
        &self,
        context: RequestContext,
        (from, to): (&[u8], &[u8]),
        before_ms: u64,
    ) -> Result<SweepPage, ReplicaError> {
        let find_candidates = |tables: Tables<'_>| -> Result<_, CellsError> {
            let mut page = SweepPage::default();
            let mut with_early_dots = Vec::new();
            let LoadedPage { items, next } = tables.page(from, Some(to), STEP_ITEMS)?.value;
            page.next = next;
            let mut last_gate = None;
            for (key, loaded) in items {
                let bucket = bucket_in(&key);
                let item = &loaded.rows.item;
                let gate = match last_gate {
                    Some((last, gate)) if last == bucket => gate,
                    Some(_) | None => self.item_gate(tables, bucket)?.value.gate,
                };
                last_gate = Some((bucket, gate));
                let is_old = (item.entries.values()).all(|entry| entry.length.is_none() && entry.time_ms < before_ms);
                let is_live = item.entries.values().any(|entry| entry.length.is_some());
                let tombstones = item.entries.values().filter(|entry| entry.length.is_none());
                let deletions_ms = tombstones.map(|entry| entry.time_ms);
                page.has_old_sibling |= is_live && deletions_ms.clone().any(|time_ms| time_ms < before_ms);
                let deleted_ms = match gate.is_closed() || !item.early.is_empty() {
                    true => Some(0),
                    false if is_live => deletions_ms.filter(|time_ms| *time_ms >= before_ms).min(),
                    false => deletions_ms.max(),
                };
                if deleted_ms.is_some() {
                    self.replica.cells.item_tombstones.record(tables.epoch.partition, &key, deleted_ms);
                }
                if gate.is_closed() {
                    page.gated.push(key.clone());
                } else if is_old && !item.entries.is_empty() {
                    page.deleted.push(key.clone());
                }
                if !item.early.is_empty() {
                    with_early_dots.push(key);
                }
            }
            Ok((page, with_early_dots))
        };
        let (page, with_early_dots) = self.replica.read(|| self.reading_items(context, find_candidates)).await?;
        for key in with_early_dots {
            self.replica.read(|| self.prune_item(context, &key)).await?;
        }
        Ok(page)
    }

    fn prune_item(&self, context: RequestContext, key: &RowKey) -> Result<(), ReplicaError> {
        self.writing_items(context, |writer| {
            let now = self.replica.env.clock.monotonic();
            if (writer.state.pulled_at).is_some_and(|pulled_at| now < pulled_at + SYNC_IDLE) {
                return Ok(());
            }
            let item = writer.tables.item(key)?.value.item;
            let batch = writer.state.replica.prune(key, &item);
            writer.record_rule(&writer.state.replica, &batch, || Rule::Prune(key.clone(), item));
            writer.commit(&batch, SpaceClass::Upkeep)
        })
    }

    /// Removes these items if their bucket, whose state a quorum has reported, is deleted.
    pub(crate) async fn discard_items(
        &self,
        permit: &Permit,
        context: RequestContext,
        keys: &[RowKey],
        state: &BucketState,
    ) -> Result<(), ReplicaError> {
        permit.assert_for(Removal::Rows);
        if !contents_are_dead::<NodeRules>(state) {
            return Ok(());
        }
        for key in keys {
            self.update_items(context, |writer| {
                let delete = writer.tables.rows_of(key)?.values.into_keys().collect();
                let (item, put) = Default::default();
                let items = vec![(key.clone(), ItemChange { item, put, delete })];
                writer.tracer.record(|| ReplicaEvent::Discarded(key.clone(), *state));
                writer.commit(&Batch { items, ..Batch::default() }, SpaceClass::Upkeep)
            })
            .await?;
        }
        Ok(())
    }
}
