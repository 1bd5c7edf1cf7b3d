//! Drives the [sync of K2V items](trellis_spec::causal::sync), for a layout transition and for anti-entropy.
//!
//! The *sources* are the replicas that this node copies from. A *place* is a partition with its replicas in the active
//! layouts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_link::{Lane, SINCE_ITEM_CALLS};
use trellis_spec::causal::sync::{Pull, SyncStep};
use trellis_spec::digest::leaves::Digest;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict, Vote};

use super::{Interrupted, PartitionSync, Scope};
use crate::replica::Payload;
use crate::replica::items::message::{ItemCall, ItemReply, SourceState};
use crate::wire::encode;

impl<S: Scope> PartitionSync<'_, S> {
    /// Imports the items of a quorum of the sources. They are read one after another, so each item is transferred once.
    pub(super) async fn take_over_items(&self) -> Result<(), Interrupted> {
        let (replica, context) = (&self.coordinator.replica, self.place.sync_context());
        let sets = self.sources.pulled_sets();
        if sets.verdict(|_| Vote::Open) == Verdict::Reached {
            return Ok(());
        }
        let id = replica.items().start_item_sync(context, sets.clone()).await?;
        let mut sources = self.source_states(sets.members());
        while let Some((node, state)) = sources.next().await {
            self.check_view()?;
            let Some(state) = state else { continue };
            match self.import_items(id, node, state).await {
                Ok(true) => return Ok(replica.items().items_durable(context).await?),
                Ok(false) | Err(Interrupted::Unreached) => self.check_view()?,
                Err(interrupted) => return Err(interrupted),
            }
        }
        Err(Interrupted::Unreached)
    }

    /// Imports the items of each replica that has a write which this one is missing. Fails unless a quorum was
    /// compared.
    pub(super) async fn repair_items(&self) -> Result<(), Interrupted> {
        let (coordinator, context) = (self.coordinator, self.place.sync_context());
        let (replica, mut sources) = (&coordinator.replica, self.other_replicas().await?);
        let needs_sync = replica.items().set_items_need_sync(context, false).await?;
        if !needs_sync {
            sources = self.with_missing_writes(sources).await;
        }
        if sources.is_empty() {
            return Ok(());
        }
        // Most differences are writes in flight.
        coordinator.straggler_timer(&self.place).await;
        for (node, state) in sources {
            if !needs_sync && self.has_writes_of(&state).await {
                continue;
            }
            let id = replica
                .items()
                .start_item_sync(context, ReplicaSets::new(vec![vec![node]]))
                .await?;
            let imported = self.import_items(id, node, state).await;
            if !matches!(imported, Ok(true)) {
                replica.items().set_items_need_sync(context, needs_sync).await?;
                return imported.and(Err(Interrupted::Unreached));
            }
        }
        Ok(replica.items().items_durable(context).await?)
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
        let (coordinator, sets) = (self.coordinator, &self.place.sets);
        let (me, absent) = (
            coordinator.me(),
            coordinator.replica.repairs().contact.unreachable(|_| true),
        );
        let mut others = sets.members();
        others.retain(|node| *node != me && !absent.contains(node));
        let (mut pending, mut states) = (self.source_states(others), BTreeMap::new());
        let straggler_timeout = Duration::from_millis(coordinator.limits.patience_ms);
        loop {
            let vote = |node| match node == me || states.contains_key(&node) {
                true => Vote::Yes,
                false => Vote::Open,
            };
            let has_quorum = sets.verdict(vote) == Verdict::Reached;
            // Each request has its own timeout.
            let next = match has_quorum {
                true => coordinator.env.timeout(straggler_timeout, pending.next()).await,
                false => Ok(pending.next().await),
            };
            match next {
                Ok(Some((node, state))) => states.extend(state.map(|state| (node, state))),
                Ok(None) | Err(_) if has_quorum => return Ok(states),
                Ok(None) | Err(_) => return Err(Interrupted::Unreached),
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
        let calls = &self.coordinator.calls;
        if calls.supports(node, SINCE_ITEM_CALLS) {
            let ItemReply::Summary(state) = self.request_items(node, ItemCall::Summary).await? else {
                return None;
            };
            return Some(state);
        }
        // A node of an older release has no items. It must still adopt the view, or it could accept items under an
        // older view after an upgrade.
        let envelope = self.place.envelope(Call::Leaves(Digest::default()));
        let call = calls.call(node, Lane::Control, envelope, Payload::Nothing);
        let (reply, _) = self.coordinator.env.timeout(self.step_timeout(), call).await.ok()?;
        (matches!(reply, CallReply::Leaves(_)) && !calls.supports(node, SINCE_ITEM_CALLS)).then(SourceState::default)
    }

    /// Imports one source, and returns whether that completed the sync.
    async fn import_items(&self, id: u64, node: NodeId, state: SourceState) -> Result<bool, Interrupted> {
        let (replica, context) = (&self.coordinator.replica, self.place.sync_context());
        let mut step = replica.items().import_summary(context, (id, node), state).await?;
        loop {
            step = match step {
                SyncStep::Done => return Ok(true),
                SyncStep::Wait => return Ok(false),
                SyncStep::Send(id, Pull::Summary) => {
                    let state = self.source_state(node).await.ok_or(Interrupted::Unreached)?;
                    replica.items().import_summary(context, (id, node), state).await?
                }
                SyncStep::Send(id, Pull::Page(from)) => {
                    let snapshot = replica
                        .items()
                        .snapshot_items(context, from.unwrap_or_default())
                        .await?;
                    let reply = self.request_items(node, ItemCall::Pull(snapshot.request())).await;
                    let Some(ItemReply::Pulled(pulled)) = reply else {
                        return Err(Interrupted::Unreached);
                    };
                    let bytes = encode(&pulled).len() as u64;
                    replica.cells().ready().await?;
                    let (step, amount) = replica
                        .items()
                        .import_page(context, (id, node), &snapshot, pulled)
                        .await?;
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
