//! Both ends of a [sync](trellis_spec::causal::sync) of K2V items.
//!
//! Identical items are not transferred. The receiver sends the digests of a page of its own items, and the source omits
//! the items that have one of them. If the digests of the whole partition are equal, no page is requested.
//!
//! Each write has a unique name, its *dot*, and a replica's *vector* lists the dots that it has received
//! (`docs/design/k2v.md`). Its *generation* rises when it removes dots, which restarts the syncs in progress.

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_spec::causal::sync::{SourcePage, Summary, SyncStep};
use trellis_spec::causal::{ItemRows, Value, VersionVector};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::row::{Blob, RowKey};
use trellis_spec::trace::items::{Redact, ReplicaEvent, Rule};
use trellis_storage::{SpaceClass, Versioned, cold};

use super::message::{ItemReply, PullRequest, PulledItems, SourceState};
use super::tables::{LoadedItem, LoadedPage, Tables};
use super::writer::{ItemWriter, space_class};
use super::{ItemReplica, Served};
use crate::common::amount::Amount;
use crate::common::keyspace::CellsError;
use crate::replica::fencing::{ReplicaError, RequestContext};

/// The maximum number of items in a page. Requests to the partition wait while a page is read or joined.
pub(super) const PAGE_ITEMS: usize = 500;
/// An upper bound for the encoded size of a dot or an entry without its dots.
const DOT_MAX_BYTES: usize = 20;

/// The receiver's items in the range of a pull, at the time of the request.
pub(crate) struct Snapshot {
    from: RowKey,
    page: LoadedPage,
}

impl Snapshot {
    /// The request for the items that differ.
    pub(crate) fn request(&self) -> PullRequest {
        let mut digests: Vec<u64> = self.page.items.values().filter_map(LoadedItem::digest).collect();
        digests.sort_unstable();
        let from = self.from.clone();
        let to = self.page.next.clone();
        PullRequest { from, to, digests }
    }

    /// Starts the range at the receiver's first item. Returns `None` if it has none.
    pub(crate) fn starting_at_first_item(self) -> Option<Self> {
        let from = self.page.items.keys().next()?.clone();
        Some(Snapshot { from, ..self })
    }
}

impl ItemReplica<'_> {
    pub(super) fn summarize_items(&self, context: RequestContext) -> Result<Served, ReplicaError> {
        self.writing_items(context, |writer| {
            Ok(Served::ungated(ItemReply::Summary(writer.source_state()?), writer.state.written_at))
        })
    }

    pub(super) fn export_items(
        &self,
        context: RequestContext,
        request: &PullRequest,
        limit: usize,
    ) -> Result<Served, ReplicaError> {
        let mut pulled =
            self.reading_items(context, |tables| export(tables, request, limit, self.replica.limits.scan_max_bytes))?;
        self.writing_items(context, |writer| {
            writer.state.pulled_at = Some(self.replica.env.clock.monotonic());
            pulled.page.generation = writer.state.replica.generation();
            Ok(Served::ungated(ItemReply::Pulled(pulled), writer.state.written_at))
        })
    }

    /// Whether this replica has received every write that the source has.
    pub(crate) async fn has_writes_of(
        &self,
        context: RequestContext,
        source: &SourceState,
    ) -> Result<bool, ReplicaError> {
        self.update_items(context, |writer| Ok(writer.state.replica.vector().contains_all(source.summary.vector())))
            .await
    }

    /// The writes that this replica has received; `None` if its items must be compared regardless.
    pub(crate) fn item_vector(
        &self,
        context: RequestContext,
    ) -> Result<Option<Versioned<VersionVector>>, ReplicaError> {
        self.writing_items(context, |writer| {
            let value = writer.state.replica.vector().clone();
            let written_at = writer.state.written_at;
            Ok((!writer.state.needs_sync).then_some(Versioned { value, written_at }))
        })
    }

    /// Sets whether anti-entropy must compare the items even if the vectors show nothing missing. Returns the previous
    /// setting.
    pub(crate) async fn set_items_need_sync(
        &self,
        context: RequestContext,
        needs_sync: bool,
    ) -> Result<bool, ReplicaError> {
        self.update_items(context, |writer| Ok(std::mem::replace(&mut writer.state.needs_sync, needs_sync))).await
    }

    /// Starts a sync from a quorum of `sets`, and returns the ID of its summaries.
    pub(crate) async fn start_item_sync(
        &self,
        context: RequestContext,
        sets: ReplicaSets,
    ) -> Result<u64, ReplicaError> {
        self.update_items(context, |writer| Ok(writer.state.replica.start_sync(sets.clone()))).await
    }

    /// Handles a source's summary.
    pub(crate) async fn import_summary(
        &self,
        context: RequestContext,
        (id, from): (u64, NodeId),
        source: SourceState,
    ) -> Result<SyncStep<RowKey>, ReplicaError> {
        self.update_items(context, |writer| {
            let own_state = writer.source_state()?;
            cold::check()?;
            // A source without rows or dots adds nothing and removes nothing.
            let is_blank = source.digest == 0 && source.summary.vector().is_empty();
            let is_me = from == self.replica.layouts.now().peer.me;
            let has_differences = !is_me && !is_blank && source.digest != own_state.digest;
            let summary = if is_me { own_state.summary } else { source.summary.clone() };
            let page = summary.page_without_differences();
            let before = writer.state.replica.clone();
            let step = match writer.state.replica.on_summary(id, from, summary) {
                SyncStep::Send(id, _) if !has_differences => {
                    (writer.join((id, from), &page, &BTreeMap::new(), Some(SpaceClass::New))).map(|(step, _)| step)
                }
                step @ (SyncStep::Send(..) | SyncStep::Wait | SyncStep::Done) => Ok(step),
            };
            // The next attempt must find the sync as it was.
            if cold::has_missed() {
                writer.state.replica = before;
            }
            step
        })
        .await
    }

    /// Reads the page of this replica's items that starts at `from`.
    pub(crate) async fn snapshot_items(&self, context: RequestContext, from: RowKey) -> Result<Snapshot, ReplicaError> {
        let read_page = || self.reading_items(context, |tables| tables.page(&from, None, PAGE_ITEMS));
        let page = self.replica.read(read_page).await?.value;
        Ok(Snapshot { from, page })
    }

    /// Joins the response to a snapshot's request. Also returns the amount that was copied.
    pub(crate) async fn import_page(
        &self,
        context: RequestContext,
        source: (u64, NodeId),
        snapshot: &Snapshot,
        PulledItems { mut page, omitted }: PulledItems,
    ) -> Result<(SyncStep<RowKey>, Amount), ReplicaError> {
        let for_content =
            if self.replica.is_syncing(context.partition) { SpaceClass::Migration } else { SpaceClass::New };
        self.update_items(context, |writer| {
            let mut own_items = BTreeMap::new();
            let mut next = Some(snapshot.from.clone());
            while let Some(from) = next {
                let mut loaded = writer.tables.page(&from, page.bound.as_deref(), PAGE_ITEMS)?.value;
                own_items.append(&mut loaded.items);
                next = loaded.next;
            }
            (page.rows.keys().chain(own_items.keys())).for_each(|key| writer.tables.preload(key));
            cold::check()?;
            for (key, earlier) in &snapshot.page.items {
                let Some(digest) = earlier.digest().filter(|digest| omitted.binary_search(digest).is_ok()) else {
                    continue;
                };
                if own_items.get(key).and_then(LoadedItem::digest) == Some(digest) {
                    own_items.remove(key);
                    // An earlier attempt may have added it.
                    page.rows.remove(key);
                } else {
                    // The item has changed here since the request. The source omitted it because it has the earlier
                    // state, so the snapshot stands in for the source's copy. The snapshot has no content, so its
                    // values are exported as lost, which leaves the local values unchanged.
                    page.rows.insert(key.clone(), earlier.rows.export::<NodeRules>());
                }
            }
            let own_items = own_items.into_iter().map(|(key, loaded)| (key, loaded.rows)).collect();
            writer.join(source, &page, &own_items, Some(for_content))
        })
        .await
    }

    /// Joins only the stored items of a page that [need no new content](SourcePage::without_new_content), without
    /// the source's vector. `summary` must have been read before the page. This abandons any sync in progress.
    pub(crate) async fn import_deletions(
        &self,
        context: RequestContext,
        (from, summary): (NodeId, &Summary),
        snapshot: &Snapshot,
        PulledItems { page, omitted }: &PulledItems,
    ) -> Result<Amount, ReplicaError> {
        self.update_items(context, |writer| {
            let loaded = writer.tables.page(&snapshot.from, page.bound.as_deref(), PAGE_ITEMS)?;
            let mut own_items = (loaded.value.items.into_iter()).map(|(key, loaded)| (key, loaded.rows)).collect();
            let is_omitted = |key: &RowKey| {
                let digest = snapshot.page.items.get(key).and_then(LoadedItem::digest);
                digest.is_some_and(|digest| omitted.binary_search(&digest).is_ok())
            };
            let part = page.without_new_content::<NodeRules>(&mut own_items, is_omitted);
            own_items.keys().for_each(|key| writer.tables.preload(key));
            cold::check()?;
            let id = writer.state.replica.start_sync(ReplicaSets::new(vec![vec![from]]));
            let SyncStep::Send(id, _) = writer.state.replica.on_summary(id, from, summary.clone()) else {
                unreachable!("a summary is followed by a page");
            };
            let joined = writer.join((id, from), &part, &own_items, None);
            writer.state.replica.abandon_sync();
            joined.map(|(_, amount)| amount)
        })
        .await
    }

    /// The writes that this replica has received.
    pub(crate) async fn received_writes(&self, context: RequestContext) -> Result<VersionVector, ReplicaError> {
        self.update_items(context, |writer| Ok(writer.state.replica.vector().clone())).await
    }

    /// Stores values that were [read from single replicas](trellis_spec::causal::rescue).
    pub(crate) async fn adopt_values(
        &self,
        context: RequestContext,
        key: &RowKey,
        values: &[Value<Blob>],
        for_content: SpaceClass,
    ) -> Result<(), ReplicaError> {
        self.update_items(context, |writer| {
            let mut rows = writer.tables.rows_of(key)?;
            writer.tables.load_values(key, &mut rows, |_| true)?;
            writer.tables.preload(key);
            cold::check()?;
            writer.tracer.record(|| ReplicaEvent::Repaired);
            let batch = writer.state.replica.adopt::<_, NodeRules>(key, &rows, values);
            writer.commit(&batch, space_class(&batch, for_content))
        })
        .await
    }

    /// Waits until everything that was imported is durable.
    pub(crate) async fn items_durable(&self, context: RequestContext) -> Result<(), ReplicaError> {
        let written_at = self.update_items(context, |writer| Ok(writer.state.written_at)).await?;
        self.replica.durable(written_at).await
    }
}

impl ItemWriter<'_> {
    fn source_state(&self) -> Result<SourceState, CellsError> {
        Ok(SourceState { summary: self.state.replica.summary(), digest: self.tables.total()?.row_digest })
    }

    /// `for_content` is the class of space for new values, or `None` if the page only deletes from stored items.
    fn join(
        &mut self,
        (id, from): (u64, NodeId),
        page: &SourcePage<RowKey, Blob>,
        own_items: &BTreeMap<RowKey, ItemRows<Blob>>,
        for_content: Option<SpaceClass>,
    ) -> Result<(SyncStep<RowKey>, Amount), CellsError> {
        // The sync advances only once nothing can miss, so that the attempt can be repeated.
        let mut advanced = self.state.replica.clone();
        let (step, mut batch) = advanced.on_page::<_, NodeRules>(id, from, page, own_items);
        let staged = self.stage(&batch);
        cold::check()?;
        let before = std::mem::replace(&mut self.state.replica, advanced);
        if self.tracer.is_enabled() {
            self.record_rule(&before, &batch, || Rule::Join {
                id,
                from,
                page: page.redact(),
                rows: own_items.redact(),
                step: step.clone(),
            });
        }
        if self.state.replica.vector().contains_all(&batch.received) {
            batch.received = Default::default();
        }
        let contents = batch.items.iter().flat_map(|(_, change)| change.put.values().flatten());
        let amount =
            Amount { rows: batch.items.len() as u64, blocks: 0, bytes: contents.map(|bytes| bytes.len() as u64).sum() };
        let class = for_content.map_or(SpaceClass::Upkeep, |class| space_class(&batch, class));
        self.commit_staged(&batch, staged, class).inspect_err(|_| self.state.replica.abandon_sync())?;
        // A sync passes no gate, so these items may belong to a deleted bucket.
        for (key, _) in &batch.items {
            self.tombstones.record(self.tables.epoch.partition, key, Some(0));
        }
        Ok((step, amount))
    }
}

/// Reads a page of about `max_bytes`, without its generation.
fn export(
    tables: Tables<'_>,
    request: &PullRequest,
    limit: usize,
    max_bytes: usize,
) -> Result<PulledItems, CellsError> {
    let LoadedPage { items, next } = tables.page(&request.from, request.to.as_deref(), limit)?.value;
    let mut page = SourcePage { rows: BTreeMap::new(), bound: next.or_else(|| request.to.clone()), generation: 0 };
    let mut omitted = Vec::new();
    let mut bytes = 0;
    for (key, mut loaded) in items {
        if let Some(digest) = loaded.digest().filter(|digest| request.digests.binary_search(digest).is_ok()) {
            omitted.push(digest);
            continue;
        }
        let entries = loaded.rows.item.entries.values();
        let sizes =
            entries.map(|entry| entry.length.unwrap_or(0) as usize + (2 + entry.replaces.len()) * DOT_MAX_BYTES);
        bytes += key.len() + loaded.rows.item.early.len() * DOT_MAX_BYTES + sizes.sum::<usize>();
        if bytes > max_bytes && !page.rows.is_empty() {
            page.bound = Some(key);
            break;
        }
        tables.load_values(&key, &mut loaded.rows, |_| true)?;
        page.rows.insert(key, loaded.rows.export::<NodeRules>());
    }
    omitted.sort_unstable();
    Ok(PulledItems { page, omitted })
}
