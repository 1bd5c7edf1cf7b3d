//! Drives the [sync of K2V items](trellis_spec::causal::sync), for a layout transition and for anti-entropy.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::causal::rescue::{LostValues, Rescue};
use trellis_spec::causal::sync::{Pull, SyncStep};
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use trellis_spec::row::{BlockName, RowKey};
use trellis_storage::SpaceClass;

use super::unavailable::names;
use super::{Interrupted, PartitionSync, Scope};
use crate::common::item_keys::bucket_in;
use crate::common::row_names::describe_item;
use crate::health::losses::keys::bucket_name;
use crate::inventory::retries::Cause;
use crate::replica::items::message::{ItemCall, ItemReply, SourceState};
use crate::wire::encode;

/// The values that sources could not supply, by item.
type LostItems = BTreeMap<RowKey, LostValues>;

impl<S: Scope> PartitionSync<'_, S> {
    /// Imports the items of a quorum of the sources. They are read one after another, so each item is transferred once.
    pub(super) async fn take_over_items(&self) -> Result<(), Interrupted> {
        let replica = &self.coordinator.replica;
        let context = self.place.sync_context();
        let sets = self.sources.pulled_sets();
        if sets.verdict(|_| Vote::Open) == Verdict::Reached {
            return Ok(());
        }
        let id = replica.items().start_item_sync(context, sets.clone()).await?;
        let mut sources = self.source_states(sets.members());
        let mut lost = LostItems::new();
        while let Some((node, state)) = sources.next().await {
            self.check_view()?;
            let Some(state) = state else { continue };
            match self.import_items(id, node, state, &mut lost).await {
                Ok(true) => {
                    drop(sources);
                    self.rescue_values(lost).await?;
                    return Ok(replica.items().items_durable(context).await?);
                }
                Ok(false) | Err(Interrupted::NoQuorum) => self.check_view()?,
                Err(interrupted) => return Err(interrupted),
            }
        }
        Err(Interrupted::NoQuorum)
    }

    /// Copies the values that the sources could not supply from any other replica, or stores them as lost.
    #[boxed]
    async fn rescue_values(&self, mut lost: LostItems) -> Result<(), Interrupted> {
        let coordinator = self.coordinator;
        let context = self.place.sync_context();
        let received = coordinator.replica.items().received_writes(context).await?;
        lost.retain(|_, values| {
            values.retain(|dot, _| !received.contains(*dot));
            !values.is_empty()
        });
        if lost.is_empty() {
            return Ok(());
        }
        let mut rescue = Rescue {
            sources: self.sources.pulled_sets().clone(),
            vectors: BTreeMap::from([(coordinator.me(), received)]),
            remaining: coordinator.remaining_replicas(self.place.partition),
        };
        rescue.remaining.retain(|node| *node != coordinator.me());
        let mut states = self.source_states(coordinator.responsive_peers(&self.place));
        while let Some((node, state)) = states.next().await {
            rescue.vectors.extend(state.map(|state| (node, state.summary.vector().clone())));
        }
        let items = coordinator.replica.items();
        let mut first_waiting = None;
        for (key, values) in lost {
            let copies = coordinator.item_copies(&self.place, &key).await;
            self.check_view()?;
            match rescue.decide::<_, NodeRules>(&values, &copies) {
                Ok(values) => items.adopt_values(context, &key, &values, SpaceClass::Migration).await?,
                Err(silent) => first_waiting = first_waiting.or(Some((key, Vec::from_iter(silent)))),
            }
        }
        let Some((key, silent)) = first_waiting else {
            return Ok(());
        };
        let bucket = bucket_name(coordinator, bucket_in(&key)).await.ok().flatten();
        Err(Interrupted::SetAside {
            explanation: format!(
                "no reachable node has an intact copy of a value of {}: waiting for {} to respond or to be removed from \
                 the layout",
                describe_item(&key, bucket.as_deref()),
                names(coordinator, &silent)
            ),
            is_full: false,
            cause: Cause::Unknown,
        })
    }

    /// Imports the items of each replica that has a write which this one is missing. Fails unless a quorum was
    /// compared.
    pub(super) async fn repair_items(&self) -> Result<(), Interrupted> {
        let coordinator = self.coordinator;
        let context = self.place.sync_context();
        let replica = &coordinator.replica;
        let mut sources = self.other_replicas().await?;
        let needs_sync = replica.items().set_items_need_sync(context, false).await?;
        if !needs_sync {
            sources = self.with_missing_writes(sources).await;
        }
        if sources.is_empty() {
            return Ok(());
        }
        // Most differences are writes in flight.
        coordinator.straggler_timer(&self.place).await;
        let mut result = Ok(());
        for (node, state) in sources {
            if !needs_sync && self.has_writes_of(&state).await {
                continue;
            }
            let id = replica.items().start_item_sync(context, ReplicaSets::new(vec![vec![node]])).await?;
            // A value that this source has lost stays missing here, and is copied from another source.
            let imported = self.import_items(id, node, state, &mut LostItems::new()).await;
            if !matches!(imported, Ok(true)) {
                replica.items().set_items_need_sync(context, needs_sync).await?;
                result = result.and(imported).and(Err(Interrupted::NoQuorum));
            }
        }
        replica.items().items_durable(context).await?;
        result
    }

    /// The sources that have a write which this replica is missing.
    async fn with_missing_writes(&self, sources: BTreeMap<NodeId, SourceState>) -> BTreeMap<NodeId, SourceState> {
        let mut needed_sources = BTreeMap::new();
        for (node, state) in sources {
            if !self.has_writes_of(&state).await {
                needed_sources.insert(node, state);
            }
        }
        needed_sources
    }

    async fn has_writes_of(&self, source: &SourceState) -> bool {
        let items = self.coordinator.replica.items();
        matches!(items.has_writes_of(self.place.sync_context(), source).await, Ok(true))
    }

    /// The states of the other replicas: those of a quorum, and any that follow soon after.
    async fn other_replicas(&self) -> Result<BTreeMap<NodeId, SourceState>, Interrupted> {
        let coordinator = self.coordinator;
        let sets = &self.place.sets;
        let me = coordinator.me();
        let absent = coordinator.replica.unreachable(|_| true);
        let mut others = sets.members();
        others.retain(|node| *node != me && !absent.contains(node));
        let mut pending = self.source_states(others);
        let mut states = BTreeMap::new();
        let straggler_timeout = Duration::from_millis(coordinator.limits.straggler_timeout_ms);
        loop {
            let is_counted = |node| node == me || states.contains_key(&node);
            let has_quorum = sets.has_quorum(is_counted);
            // Each request has its own timeout.
            let next = if has_quorum {
                coordinator.env.timeout(straggler_timeout, pending.next()).await
            } else {
                Ok(pending.next().await)
            };
            match next {
                Ok(Some((node, state))) => states.extend(state.map(|state| (node, state))),
                Ok(None) | Err(_) if has_quorum => return Ok(states),
                Ok(None) | Err(_) => return Err(Interrupted::NoQuorum),
            }
        }
    }

    fn source_states(
        &self,
        nodes: Vec<NodeId>,
    ) -> FuturesUnordered<impl Future<Output = (NodeId, Option<SourceState>)>> {
        let request = |node| async move { (node, self.source_state(node).await) };
        self.coordinator.nearest_first(nodes).into_iter().map(request).collect()
    }

    async fn source_state(&self, node: NodeId) -> Option<SourceState> {
        let ItemReply::Summary(state) = self.request_items(node, ItemCall::Summary).await? else {
            return None;
        };
        Some(state)
    }

    /// Imports one source, and returns whether that completed the sync. If its values do not fit, this fails after
    /// importing its deletions.
    #[boxed]
    async fn import_items(
        &self,
        id: u64,
        node: NodeId,
        state: SourceState,
        lost: &mut LostItems,
    ) -> Result<bool, Interrupted> {
        // The source also sends the values that do not fit, so an unchanged source is not read again.
        let unfit = &self.coordinator.replica.repairs().unfit_sources;
        let source = (self.place.partition, node);
        let digest = BlockName::of(&encode(&state));
        if self.is_repair_without_space() && unfit.lock().get(&source) == Some(&digest) {
            return Err(Interrupted::Full);
        }
        let imported = self.import_pages(id, node, state, lost).await;
        if imported.as_ref().is_err_and(Interrupted::is_full) {
            match self.import_deletions(node).await {
                Ok(()) => _ = unfit.lock().insert(source, digest),
                Err(interrupted) => {
                    tracing::debug!(%interrupted, "cannot import the deletions of items; it will be retried");
                }
            }
        }
        imported
    }

    /// Removes the values of this replica that the source has deleted.
    async fn import_deletions(&self, node: NodeId) -> Result<(), Interrupted> {
        let replica = &self.coordinator.replica;
        let context = self.place.sync_context();
        let state = self.source_state(node).await.ok_or(Interrupted::NoQuorum)?;
        let items = replica.items();
        let mut next = Some(RowKey::new());
        while let Some(from) = next {
            let Some(snapshot) = items.snapshot_items(context, from).await?.starting_at_first_item() else {
                break;
            };
            let reply = self.request_items(node, ItemCall::Pull(snapshot.request())).await;
            let Some(ItemReply::Pulled(pulled)) = reply else {
                return Err(Interrupted::NoQuorum);
            };
            replica.cells().ready().await?;
            let source = (node, &state.summary);
            let amount = items.import_deletions(context, source, &snapshot, &pulled).await?;
            self.record_copy_and_wait(amount).await;
            self.coordinator.pace_background(node, encode(&pulled).len() as u64).await;
            next = pulled.page.bound;
        }
        Ok(())
    }

    async fn import_pages(
        &self,
        id: u64,
        node: NodeId,
        state: SourceState,
        lost: &mut LostItems,
    ) -> Result<bool, Interrupted> {
        let replica = &self.coordinator.replica;
        let context = self.place.sync_context();
        let mut step = replica.items().import_summary(context, (id, node), state).await?;
        loop {
            step = match step {
                SyncStep::Done => return Ok(true),
                SyncStep::Wait => return Ok(false),
                SyncStep::Send(id, Pull::Summary) => {
                    let state = self.source_state(node).await.ok_or(Interrupted::NoQuorum)?;
                    replica.items().import_summary(context, (id, node), state).await?
                }
                SyncStep::Send(id, Pull::Page(from)) => {
                    let snapshot = replica.items().snapshot_items(context, from.unwrap_or_default()).await?;
                    let reply = self.request_items(node, ItemCall::Pull(snapshot.request())).await;
                    let Some(ItemReply::Pulled(pulled)) = reply else {
                        return Err(Interrupted::NoQuorum);
                    };
                    for (key, row) in &pulled.page.rows {
                        for dot in row.lost() {
                            lost.entry(key.clone()).or_default().insert(*dot, node);
                        }
                    }
                    let bytes = encode(&pulled).len() as u64;
                    replica.cells().ready().await?;
                    let (step, amount) = replica.items().import_page(context, (id, node), &snapshot, pulled).await?;
                    self.record_copy_and_wait(amount).await;
                    self.coordinator.pace_background(node, bytes).await;
                    step
                }
            };
        }
    }

    async fn request_items(&self, node: NodeId, call: ItemCall) -> Option<ItemReply> {
        let calls = &self.coordinator.calls;
        let pending_reply = calls.call_items(node, &self.place, &call, None);
        tokio::select! {
            biased;
            received = calls.transfer(node, Lane::Bulk, self.step_timeout(), pending_reply) => received?.reply,
            // After a view change the page could not be imported, so it is not worth transferring.
            () = self.until_view_changes() => None,
        }
    }
}
