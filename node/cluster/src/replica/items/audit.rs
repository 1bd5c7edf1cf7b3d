//! The audit of a partition's K2V items, which rebuilds lost item rows from their value rows, and corrects the *sums*:
//! the counts and digests that are stored for each partition key and bucket.
//!
//! It reads one page at a time while writes continue. The sums of the partition key and the bucket that it has only
//! partly read are kept in memory, and include the changes to the items that it has passed.
//!
//! An *offer* sends existing values to a replica (`docs/design/k2v.md`).

use std::collections::BTreeMap;

use bytes::Bytes;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::{BUCKET_ITEM_SUMS, PARTITION_KEY_SUMS};
use trellis_spec::causal::{self, Dot, ItemChange, ItemRows, Value};
use trellis_spec::row::{Blob, RowKey};
use trellis_spec::trace::items::ReplicaEvent;
use trellis_storage::{Batch, Change, SpaceClass, cold};

use super::ItemReplica;
use super::sums::{Sums, digest};
use super::tables::LoadedItem;
use super::writer::{ItemWriter, sums_row};
use crate::common::item_keys::{bucket_prefix_of, partition_prefix_of};
use crate::common::keyspace::{CellsError, PREFIX_BYTES};
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::wire::{decode, encode};

/// The number of items in one step.
const STEP_ITEMS: usize = 200;

/// The progress of an audit. The default is its start.
#[derive(Debug, Default)]
pub(super) struct Audit {
    /// The first item that has not been read.
    next: RowKey,
    /// The sums of the items before it, for the rows that have not been compared yet.
    sums: BTreeMap<(u8, RowKey), Sums>,
}

impl Audit {
    /// Records a change of an item's sums.
    pub(super) fn record(&mut self, key: &[u8], delta: Sums) {
        if *key < self.next[..] {
            for (table, prefix, contribution) in delta.shares(key) {
                if self.next.starts_with(prefix) {
                    self.add(table, prefix, contribution);
                }
            }
        }
    }

    fn add(&mut self, table: u8, prefix: &[u8], contribution: Sums) {
        let sums = self.sums.entry((table, prefix.to_vec())).or_default();
        *sums = sums.plus(contribution);
    }
}

/// The result of one step of an audit.
#[derive(Debug, Default)]
pub struct AuditStep {
    /// The items that have lost a value row, which only another replica can supply.
    pub incomplete: Vec<RowKey>,
    /// Whether an item row or a sum was missing or wrong.
    pub found_damage: bool,
    pub is_finished: bool,
}

impl ItemReplica<'_> {
    /// The values without which the corrupt row of an item cannot be rebuilt locally.
    pub(crate) async fn unreadable_values(
        &self,
        context: RequestContext,
        key: &RowKey,
    ) -> Result<Vec<Dot>, ReplicaError> {
        self.update_items(context, |writer| {
            (writer.corrupt_item(key)?).map_or(Ok(Vec::new()), |loaded| writer.unreadable_values(key, &loaded))
        })
        .await
    }

    /// Rebuilds the corrupt row of an item from its intact values and from these.
    pub(crate) async fn rebuild_item(
        &self,
        context: RequestContext,
        key: &RowKey,
        values: Vec<Value<Blob>>,
    ) -> Result<(), ReplicaError> {
        self.update_items(context, |writer| {
            (writer.corrupt_item(key)?).map_or(Ok(()), |loaded| writer.rebuild(key, &loaded, values.clone()))
        })
        .await
    }

    /// Audits the next page. `restart` abandons the audit in progress.
    pub async fn audit_items(&self, context: RequestContext, restart: bool) -> Result<AuditStep, ReplicaError> {
        // A later attempt finds the items that an earlier one has rebuilt intact.
        let mut found_damage = false;
        self.update_items(context, |writer| {
            if restart {
                writer.state.audit = Audit::default();
            }
            let step = writer.audit_page(&mut found_damage);
            writer.state.needs_sync |= found_damage;
            cold::check()?;
            step.inspect_err(|_| writer.state.audit = Audit::default())
        })
        .await
    }

    /// Repairs the missing and corrupt value rows of an item, given the values that a quorum has.
    pub(crate) async fn restore_values(
        &self,
        context: RequestContext,
        key: &RowKey,
        values: Vec<Value<Blob>>,
    ) -> Result<(), ReplicaError> {
        self.update_items(context, |writer| {
            let mut rows = writer.tables.rows_of(key)?;
            writer.tables.load_values(key, &mut rows, |_| true)?;
            let mut unrecoverable = Vec::new();
            for dot in rows.values.keys().filter(|dot| values.iter().all(|value| value.dot != **dot)) {
                if writer.tables.value(key, *dot)?.is_none() {
                    unrecoverable.push(*dot);
                }
            }
            writer.tables.preload(key);
            cold::check()?;
            // Both steps can be repeated, as they are after a crash.
            writer.offer(key, &rows, values.clone(), false)?;
            writer.remove_lost_values(key, &unrecoverable)
        })
        .await
    }

    /// Replaces a corrupt row of the vector from the copy in memory. Anti-entropy repair restores any dots that this
    /// copy lacks.
    pub(crate) async fn restore_vector(
        &self,
        context: RequestContext,
        physical_key: &[u8],
    ) -> Result<(), ReplicaError> {
        self.update_items(context, |writer| {
            writer.rewrite_vector()?;
            match writer.tables.rows.get(physical_key) {
                Ok(_) => Ok(()),
                Err(_) => writer.apply_in_chunks(&[(physical_key.to_vec().into(), Change::Remove)]),
            }
        })
        .await
    }
}

impl ItemWriter<'_> {
    /// The values of an item whose entries are lost both in its corrupt row and in their own rows.
    fn unreadable_values(&self, key: &RowKey, loaded: &LoadedItem) -> Result<Vec<Dot>, CellsError> {
        let mut dots = Vec::new();
        for dot in loaded.rows.lost().into_iter().filter(|_| loaded.is_corrupt) {
            dots.extend(self.tables.value(key, dot)?.is_none().then_some(dot));
        }
        cold::check()?;
        Ok(dots)
    }

    fn corrupt_item(&self, key: &RowKey) -> Result<Option<LoadedItem>, CellsError> {
        let mut page = self.tables.page(key, None, 1)?.value;
        Ok(page.items.remove(key).filter(|loaded| loaded.is_corrupt))
    }

    fn audit_page(&mut self, found_damage: &mut bool) -> Result<AuditStep, CellsError> {
        let from = self.state.audit.next.clone();
        let mut step = AuditStep::default();
        let mut page = self.tables.page(&from, None, STEP_ITEMS)?.value;
        for (key, loaded) in &page.items {
            if loaded.is_corrupt || !loaded.rows.lost().is_empty() {
                // An item row without one of its values would let reads omit that value, so the row stays corrupt until
                // the other replicas have been consulted.
                if self.unreadable_values(key, loaded)?.is_empty() {
                    self.rebuild(key, loaded, Vec::new())?;
                }
                *found_damage = true;
            }
        }
        if *found_damage {
            page = self.tables.page(&from, None, STEP_ITEMS)?.value;
        }
        // Counting the page cannot be repeated, so the sums that it is compared with are read first.
        let next = page.next.as_deref();
        let partition_end = next.map(partition_prefix_of);
        let bucket_end = next.map(bucket_prefix_of);
        let partition_sums = self.stored_sums(PARTITION_KEY_SUMS, partition_prefix_of(&from), partition_end)?;
        let bucket_sums = self.stored_sums(BUCKET_ITEM_SUMS, bucket_prefix_of(&from), bucket_end)?;
        cold::check()?;
        for (key, loaded) in &page.items {
            if loaded.digest().is_none() {
                step.incomplete.push(key.clone());
            }
            let mut sums = loaded.sums;
            // Lost values must change the digest. Otherwise a replica that never received such a value could have the
            // same digest. That replica would skip the pages of a sync, which report the loss, and assume that the
            // value was replaced.
            if !loaded.rows.lost().is_empty() {
                sums.row_digest = sums.row_digest.wrapping_add(digest(&[key, &encode(&loaded.rows.lost())]));
            }
            for (table, prefix, contribution) in sums.shares(key) {
                self.state.audit.add(table, prefix, contribution);
            }
        }
        let mut changes = self.wrong_sums(PARTITION_KEY_SUMS, partition_sums, partition_end);
        changes.extend(self.wrong_sums(BUCKET_ITEM_SUMS, bucket_sums, bucket_end));
        self.apply_in_chunks(&changes)?;
        *found_damage |= !changes.is_empty();
        step.found_damage = *found_damage;
        step.is_finished = page.next.is_none();
        self.state.audit.next = page.next.unwrap_or_default();
        Ok(step)
    }

    fn stored_sums(&self, table: u8, from: &[u8], to: Option<&[u8]>) -> Result<Vec<(Bytes, Bytes)>, CellsError> {
        let (start, end) = self.tables.bounds(table, from, to);
        Ok(self.tables.rows.scan(&start, &end, usize::MAX)?.value)
    }

    /// Compares the stored sums of the prefixes that the audit has read completely, and returns the corrections.
    fn wrong_sums(&mut self, table: u8, stored: Vec<(Bytes, Bytes)>, to: Option<&[u8]>) -> Batch {
        let is_complete =
            |(sums_table, prefix): &(u8, RowKey), _: &mut Sums| *sums_table == table && to != Some(prefix);
        let counted = self.state.audit.sums.extract_if(.., is_complete);
        let mut counted: BTreeMap<RowKey, Sums> = counted.map(|((_, prefix), sums)| (prefix, sums)).collect();
        let mut changes = Batch::new();
        for (key, row) in stored {
            let sums = counted.remove(&key[PREFIX_BYTES..]).unwrap_or_default();
            if decode(&row) != Ok(sums) {
                changes.push((key, sums_row(sums)));
            }
        }
        let missing = counted.into_iter().filter(|(_, sums)| *sums != Sums::default());
        changes.extend(missing.map(|(prefix, sums)| (self.tables.key(table, &prefix), sums_row(sums))));
        changes
    }

    /// Removes every trace of values whose content is lost and that a quorum does not have, typically because their
    /// write failed. Like any [lost](ItemRows::lost) dot, they then count as never received. Keeping them would block
    /// reads whenever another replica is offline.
    fn remove_lost_values(&mut self, key: &RowKey, dots: &[Dot]) -> Result<(), CellsError> {
        if dots.is_empty() {
            return Ok(());
        }
        self.tracer.record(|| ReplicaEvent::Repaired);
        // The vector changes first. After a crash in between, the values must not look replaced.
        self.remove_from_vector(dots)?;
        let mut item = self.tables.item(key)?.value.item;
        item.entries.retain(|dot, _| !dots.contains(dot));
        let put = BTreeMap::new();
        let delete = dots.to_vec();
        let items = vec![(key.clone(), ItemChange { item, put, delete })];
        self.commit(&causal::Batch { items, ..Default::default() }, SpaceClass::Upkeep)
    }

    /// Offers the lost values of an item to this replica itself.
    fn rebuild(&mut self, key: &RowKey, loaded: &LoadedItem, mut values: Vec<Value<Blob>>) -> Result<(), CellsError> {
        for dot in loaded.rows.lost() {
            values.extend((self.tables.value(key, dot)?).map(|(entry, bytes)| Value { dot, entry, bytes }));
        }
        cold::check()?;
        self.offer(key, &loaded.rows, values, loaded.is_corrupt)
    }

    /// Applies an offer regardless of the gate. A corrupt item row is replaced even if the offer changes nothing.
    pub(super) fn offer(
        &mut self,
        key: &RowKey,
        rows: &ItemRows<Blob>,
        values: Vec<Value<Blob>>,
        is_corrupt: bool,
    ) -> Result<(), CellsError> {
        self.tracer.record(|| ReplicaEvent::Repaired);
        let mut batch = self.state.replica.adopt::<_, NodeRules>(key, rows, &values);
        if is_corrupt && batch.items.is_empty() {
            let (item, put, delete) = Default::default();
            batch.items.push((key.clone(), ItemChange { item, put, delete }));
        }
        self.commit(&batch, SpaceClass::Upkeep)
    }
}
