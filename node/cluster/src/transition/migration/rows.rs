//! Drives [`trellis_spec::layout::Sync`] for one partition of rows.
//!
//! Sources send only metadata. An inline body is fetched separately, and only if this node is missing the row.
//!
//! The *sources* are the replicas that this node copies from.
//!
//! A *place* is a partition with its replicas in the active layouts.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_env::Boxed;
use trellis_link::Lane;
use trellis_locks::Mutex;
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::{GatedRow, Sync, SyncInput, SyncStep};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Audience, RoundRequest};
use trellis_spec::replica::CopyOutcome;
use trellis_spec::row::{Row, RowKey, bucket_of, gate_of};
use trellis_spec::shard::RepairRouter;
use trellis_spec::stamp::Stamp;

use super::own_page::OwnPage;
use super::sharded::redirects;
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::bandwidth::ReadKind;
use crate::common::amount::Amount;
use crate::coordinator::Contention;
use crate::coordinator::fetching::SizedReply;
use crate::coordinator::quorum::recorded::{self, RecordedSync};
use crate::coordinator::quorum::retry::Retries;
use crate::replica::Payload;
use crate::wire::encode;

type Step = SyncStep<RowKey, Row>;
type SourceReply = (u32, NodeId, CallReply);
/// The sources whose pull has ended, and the size of each reply.
pub(super) type PageSizes = Arc<Mutex<Vec<(NodeId, u64)>>>;
type Calls = FuturesUnordered<Boxed<'static, SourceReply>>;

/// The number of inline bodies that are fetched concurrently.
const CONCURRENT_BODIES: usize = 8;

impl<S: Scope> PartitionSync<'_, S> {
    /// Pulls, settles and copies the rows, page by page.
    pub(super) async fn sync_rows(&self) -> Result<S::Outcome, Interrupted> {
        let (recorder, extent) = (self.coordinator.replica.recorder(), self.scope.extent());
        let mut protocol = recorded::sync(recorder, Sync::new(self.sources.clone()), extent);
        let (mut calls, mut pages) = (Calls::new(), PageSizes::default());
        let mut retries = Retries::new(self.coordinator.env.clock.monotonic());
        let (mut stamp, mut previous_key) = (Stamp::ZERO, None);
        let (mut router, mut own_page) = (RepairRouter::default(), OwnPage::Delayed);
        let mut step = protocol.on(SyncInput::Start);
        loop {
            self.check_view()?;
            step = match step {
                SyncStep::Done(synced) => {
                    calls.clear();
                    self.pace_pages(&pages).await;
                    self.check_view()?;
                    return Ok(self.scope.outcome(synced.announcement()));
                }
                SyncStep::Pull { round, from } => {
                    router.on_page();
                    calls.clear();
                    self.pace_pages(&pages).await;
                    own_page = self.pull_own_page(round, extent, from.as_ref()).await;
                    (calls, pages) =
                        self.pull_from_all(round, extent, from.as_ref(), self.page_limit(), self.step_timeout());
                    SyncStep::Wait
                }
                SyncStep::Ask(key, round_request) => {
                    calls.extend(self.settle_at_all(&key, &round_request));
                    SyncStep::Wait
                }
                SyncStep::Raise(floor) => {
                    self.raise(floor).await?;
                    protocol.on(SyncInput::Raised)
                }
                SyncStep::Copy(rows) => protocol.on(SyncInput::Copied(self.copy_all(rows).await?)),
                SyncStep::Again { above } => {
                    let settling = protocol.settling().cloned();
                    if let Some(key) = &settling
                        && self.settle_sharded(&mut router, key, above.max(stamp)).await?
                    {
                        step = protocol.on(SyncInput::Rerouted);
                        continue;
                    }
                    if settling == previous_key {
                        self.coordinator.back_off(&mut retries, Contention::Expected).await;
                    } else {
                        // This is a different row, with no known contention.
                        retries = Retries::new(self.coordinator.env.clock.monotonic());
                        previous_key = settling;
                    }
                    stamp = self.coordinator.stamp(above.max(stamp));
                    protocol.on(SyncInput::Again(stamp))
                }
                SyncStep::Gated(key) => match self.bucket_state(&key).await {
                    GatedRow::BucketGone => protocol.on(SyncInput::Gated(GatedRow::BucketGone)),
                    // Other partitions are synced until the deletion is decided.
                    GatedRow::BucketThere => return Err(Interrupted::Gated),
                },
                SyncStep::Wait => {
                    self.next_step(
                        &mut protocol,
                        &mut calls,
                        &mut router,
                        &mut own_page,
                        self.step_timeout(),
                    )
                    .await?
                }
            };
        }
    }

    /// Reads this node's page for a repair, which may [count it early](OwnPage::Held).
    async fn pull_own_page(&self, round: u32, extent: Extent, from: Option<&RowKey>) -> OwnPage {
        if S::PURPOSE != Purpose::Repair || self.sources.is_only_source() {
            return OwnPage::Delayed;
        }
        let (from, limit) = (from.cloned(), self.page_limit());
        let (me, pull) = (self.coordinator.me(), Call::Pull { extent, from, limit });
        let (.., CallReply::Pulled(page)) = self.call(round, me, Lane::Bulk, pull, self.step_timeout()).await else {
            return OwnPage::Delayed;
        };
        OwnPage::Held(page)
    }

    /// Charges the pages that have arrived to the limit on background traffic.
    async fn pace_pages(&self, pages: &PageSizes) {
        let pages = std::mem::take(&mut *pages.lock());
        for (node, bytes) in pages {
            self.coordinator.pace_background(node, bytes).await;
        }
    }

    /// Passes replies to the protocol until it returns a step other than `Wait`. Fails once `timeout` has passed and
    /// every call has ended.
    pub(super) async fn next_step(
        &self,
        protocol: &mut RecordedSync<'_>,
        calls: &mut Calls,
        router: &mut RepairRouter,
        own_page: &mut OwnPage,
        timeout: Duration,
    ) -> Result<Step, Interrupted> {
        let mut deadline = self.coordinator.env.clock.sleep(timeout);
        let mut straggler_timeout = self.coordinator.straggler_timer(&self.place);
        loop {
            let step = tokio::select! {
                biased;
                Some((round, node, reply)) = calls.next() => match redirects(router, protocol.settling(), &reply) {
                    true => SyncStep::Again { above: Stamp::ZERO },
                    false => self.on_reply(protocol, own_page, (round, node, reply)),
                },
                () = &mut straggler_timeout => {
                    straggler_timeout = self.coordinator.straggler_timer(&self.place);
                    protocol.on(SyncInput::Patience)
                }
                () = &mut deadline, if calls.is_empty() => return Err(Interrupted::Unreached),
            };
            self.check_view()?;
            if step != SyncStep::Wait {
                return Ok(step);
            }
        }
    }

    fn on_reply(&self, protocol: &mut RecordedSync<'_>, own_page: &mut OwnPage, reply: SourceReply) -> Step {
        let (round, node, reply) = reply;
        match reply {
            CallReply::Pulled(pulled) => {
                let pages = own_page.on_page(self.coordinator.me(), node, pulled).into_iter();
                let mut steps = pages.map(|(node, page)| protocol.on(SyncInput::Pulled(round, node, page)));
                steps.find(|step| *step != SyncStep::Wait).unwrap_or(SyncStep::Wait)
            }
            CallReply::Row { reply, .. } => {
                self.coordinator.observe(&reply);
                protocol.on(SyncInput::Reply(round, node, reply))
            }
            CallReply::Refused(_)
            | CallReply::Scanned(_)
            | CallReply::Summaries(_)
            | CallReply::Deleted(_)
            | CallReply::Stored
            | CallReply::NeedData => SyncStep::Wait,
            CallReply::Block | CallReply::NoBlock | CallReply::References { .. } => SyncStep::Wait,
            CallReply::Key { .. } | CallReply::Current(_) | CallReply::Versions { .. } => SyncStep::Wait,
            CallReply::Searched(_) | CallReply::CurrentHeads(_) => SyncStep::Wait,
            CallReply::Digest { .. } | CallReply::Leaves(_) | CallReply::Items { .. } => SyncStep::Wait,
            CallReply::Resharded { .. } | CallReply::Move(_) | CallReply::Local(_) => SyncStep::Wait,
            CallReply::Reported(_) | CallReply::Forgotten(_) | CallReply::Full | CallReply::Failed => SyncStep::Wait,
        }
    }

    /// Durably raises this node's purge watermark. That opens the partition, so the gates and fences are stored first.
    pub(crate) async fn raise(&self, floor: Stamp) -> Result<(), Interrupted> {
        Box::pin(self.open(self.step_timeout())).await?;
        let context = self.place.sync_context();
        Ok(self.coordinator.replica.rows().raise_floor(context, floor).await?)
    }

    pub(super) fn page_limit(&self) -> u32 {
        u32::try_from(self.coordinator.limits.scan_max_rows).unwrap_or(u32::MAX)
    }

    /// Requests a page from every source, and returns the calls and the sizes of their replies so far.
    /// `timeout` limits the time without progress.
    pub(super) fn pull_from_all(
        &self,
        round: u32,
        extent: Extent,
        from: Option<&RowKey>,
        limit: u32,
        timeout: Duration,
    ) -> (Calls, PageSizes) {
        let (me, sources) = (self.coordinator.me(), self.sources.pull_nodes());
        let page_sizes = PageSizes::default();
        let pull = |&node: &NodeId| -> Boxed<'static, SourceReply> {
            let (from, page_sizes) = (from.cloned(), page_sizes.clone());
            let pending_reply = self.call(round, node, Lane::Bulk, Call::Pull { extent, from, limit }, timeout);
            if node != me || self.sources.is_only_source() {
                return Box::pin(async move {
                    let reply = pending_reply.await;
                    let bytes = encode(&reply.2).len() as u64;
                    page_sizes.lock().push((node, bytes));
                    reply
                });
            }
            // A missing row is copied directly if the other replicas agree on it. This node's own reply would force the
            // row to be settled, so it is delayed, and matters only if too few others reply.
            let is_pending = move |other: NodeId| {
                let page_sizes = page_sizes.lock();
                page_sizes.iter().all(|(node, _)| *node != other)
            };
            let timer = self.coordinator.straggler_timer(&self.place);
            let delay = (self.coordinator.calls).extend_while_transferring(timer, sources.clone(), is_pending);
            Box::pin(async move {
                delay.await;
                pending_reply.await
            })
        };
        let calls = sources.iter().map(pull).collect();
        (calls, page_sizes)
    }

    fn settle_at_all(&self, key: &RowKey, round_request: &RoundRequest<Row>) -> Vec<Boxed<'static, SourceReply>> {
        let nodes = match round_request.audience {
            Audience::All => self.sources.settle_nodes(),
            Audience::One(node) => vec![node],
        };
        let settle = |node: NodeId| {
            let call = Call::Row {
                key: key.clone(),
                gate: gate_of(key),
                request: round_request.request.clone(),
            };
            self.call(round_request.round, node, Lane::Control, call, self.step_timeout())
        };
        nodes.into_iter().map(settle).collect()
    }

    fn call(&self, round: u32, node: NodeId, lane: Lane, call: Call, timeout: Duration) -> Boxed<'static, SourceReply> {
        let envelope = self.place.envelope(call);
        let pending = self.coordinator.call(node, lane, envelope, Payload::Nothing);
        let pending = self.coordinator.calls.transfer(node, lane, timeout, pending);
        Box::pin(async move { (round, node, pending.await.map_or(CallReply::Failed, |(reply, _)| reply)) })
    }

    /// Stores settled rows locally. Returns those that a promise rejects, which must be settled above that promise.
    async fn copy_all(&self, rows: Vec<(RowKey, Accepted<Row>)>) -> Result<Vec<(RowKey, Stamp)>, Interrupted> {
        let copies = rows.into_iter().map(|(key, accepted)| self.copy(key, accepted));
        let mut copied = futures_util::stream::iter(copies).buffer_unordered(CONCURRENT_BODIES);
        let mut blocked = Vec::new();
        while let Some(rejected) = copied.next().await {
            blocked.extend(rejected?);
        }
        // The copies must be durable before the protocol continues.
        self.coordinator.replica.rows().copies_durable().await?;
        Ok(blocked)
    }

    async fn copy(&self, key: RowKey, accepted: Accepted<Row>) -> Result<Option<(RowKey, Stamp)>, Interrupted> {
        match self.store_locally(&key, &accepted).await? {
            CopyOutcome::AlreadyStored => Ok(None),
            CopyOutcome::Stored => {
                self.record_copy_and_wait(Amount::row(&key, &accepted)).await;
                Ok(None)
            }
            CopyOutcome::Promised(above) => Ok(Some((key, above))),
            CopyOutcome::NeedsBody => match self.fetch_body(&key, &accepted).await {
                Some(with_body) => match self.store_locally(&key, &with_body).await? {
                    CopyOutcome::AlreadyStored | CopyOutcome::NeedsBody => Ok(None),
                    CopyOutcome::Stored => {
                        self.record_copy_and_wait(Amount::row(&key, &with_body)).await;
                        Ok(None)
                    }
                    CopyOutcome::Promised(above) => Ok(Some((key, above))),
                },
                // The value has been replaced since it was pulled, so the row is settled like any row in flight.
                None => Ok(Some((key, accepted.ballot))),
            },
        }
    }

    pub(super) async fn store_locally(
        &self,
        key: &RowKey,
        accepted: &Accepted<Row>,
    ) -> Result<CopyOutcome, Interrupted> {
        let rows = self.coordinator.replica.rows();
        Ok(rows.copy(self.place.sync_context(), key, accepted).await?)
    }

    /// Fetches the same value with its inline body from any node that still has it.
    async fn fetch_body(&self, key: &RowKey, accepted: &Accepted<Row>) -> Option<Accepted<Row>> {
        let coordinator = self.coordinator;
        let mut others = self.sources.pull_nodes();
        others.retain(|node| *node != coordinator.me());
        others.extend(self.former_owners());
        let sources = coordinator.rank_sources(others, |_| true);
        let bytes = accepted.content.live().map_or(0, Row::inline_bytes);
        let mut fetch = coordinator
            .fetch_in_background(sources, bytes, |node| Box::pin(self.request_body(node, key)))
            .await;
        while let Some((source, fetched)) = fetch.next_reply().await {
            if let Some(fetched) = fetched
                && fetched.ballot == accepted.ballot
                && fetched.op == accepted.op
                && fetched.content.is_whole()
            {
                drop(fetch);
                self.rate_limiter.record_read(coordinator, source, ReadKind::Row).await;
                return Some(fetched);
            }
        }
        None
    }

    async fn request_body(&self, node: NodeId, key: &RowKey) -> SizedReply<Option<Accepted<Row>>> {
        let (coordinator, place, timeout) = (self.coordinator, &self.place, self.step_timeout());
        let fetched = match self.sources.pull_nodes().contains(&node) {
            true => coordinator.fetch_stored(place, node, key, timeout).await,
            false => coordinator.fetch_unfenced(place, node, key, timeout).await,
        };
        let row = fetched.as_ref().and_then(|fetched| fetched.content.live());
        let bytes = row.map_or(0, Row::inline_bytes);
        (fetched, bytes)
    }

    /// Whether the bucket still exists whose gate prevents this row from being settled.
    async fn bucket_state(&self, key: &RowKey) -> GatedRow {
        match bucket_of(key) {
            Some(bucket) => self.gatekeeper.behind_gate(bucket).await,
            None => GatedRow::BucketThere,
        }
    }
}
