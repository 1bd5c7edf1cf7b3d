//! Drives [`trellis_spec::layout::Sync`] for one partition of rows.
//!
//! The *sources* are the replicas that this node copies from.
//!
//! A *place* is a partition with its replicas in the active layouts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use trellis_env::Boxed;
use trellis_env::seeded::{NodeFlaw, lacks};
use trellis_link::Lane;
use trellis_locks::Mutex;
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::{GatedRow, Sync, SyncInput, SyncStep};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::register::{Audience, Fetch, Request, RoundRequest};
use trellis_spec::row::{BucketId, Row, RowKey, bucket_of, gate_of};
use trellis_spec::shard::RepairRouter;
use trellis_spec::stamp::Stamp;

use super::own_page::OwnPage;
use super::set_aside::{Obstacle, Obstacles, SetAside, explain};
use super::sharded::{Routed, redirects};
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::coordinator::Contention;
use crate::coordinator::quorum::recorded::{self, RecordedSync};
use crate::coordinator::quorum::retry::Retries;
use crate::coordinator::routing::place::{Place, Spread};
use crate::replica::ReplyWithBody;
use crate::wire::{decode, encode};

type Step = SyncStep<RowKey, Row>;
/// A round, a replica, and its reply unless the call has timed out.
type SourceReply = (u32, NodeId, Option<ReplyWithBody>);
/// The sources whose pull has ended, and the size of each reply.
type PageSizes = Arc<Mutex<Vec<(NodeId, u64)>>>;

/// The state of the driver during one pass over a partition.
#[derive(Default)]
pub(super) struct Pass {
    calls: FuturesUnordered<Boxed<'static, SourceReply>>,
    round: u32,
    /// The replicas that have not served the current page or row.
    obstacles: Obstacles,
    pages: PageSizes,
    own_page: OwnPage,
    router: RepairRouter,
    /// The bucket and the shard of the row that is being settled, if it is in one.
    shard: Option<(BucketId, Place)>,
    /// The last row whose request a replica has rejected because of its shard map.
    redirected: Option<RowKey>,
    /// The rows of the current page whose copies did not fit.
    without_space: BTreeSet<RowKey>,
    set_aside: SetAside,
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Pulls, settles and copies the rows, page by page.
    pub(super) async fn sync_rows(&self) -> Result<S::Outcome, Interrupted> {
        let (recorder, extent) = (self.coordinator.replica.recorder(), self.scope.extent());
        let mut protocol = recorded::sync(recorder, Sync::new(self.sources.clone()), extent);
        let mut pass = Pass::default();
        let mut retries = Retries::new(self.coordinator.env.clock.monotonic());
        let (mut stamp, mut previous_key) = (Stamp::ZERO, None);
        let mut step = protocol.on(SyncInput::Start);
        loop {
            self.check_view()?;
            step = match step {
                SyncStep::Done(synced) => {
                    pass.calls.clear();
                    self.pace_pages(&pass.pages).await;
                    self.check_view()?;
                    return Ok(self.scope.outcome(synced.announcement()));
                }
                SyncStep::Pull { round, from } => {
                    pass.router.on_page();
                    pass.calls.clear();
                    self.pace_pages(&pass.pages).await;
                    // After rows were set aside, the protocol starts again. That is left to the next run.
                    if from.is_none() {
                        pass.set_aside.check(self.coordinator, &self.place).await?;
                    }
                    pass.own_page = self.pull_own_page(round, extent, from.as_ref()).await;
                    let pull = Call::Pull {
                        extent,
                        from,
                        limit: self.page_limit(),
                    };
                    self.pull_from_all(&mut pass, round, &pull, self.step_timeout());
                    SyncStep::Wait
                }
                SyncStep::Ask(key, round_request) => {
                    self.settle_at_all(&mut pass, &key, &round_request);
                    SyncStep::Wait
                }
                SyncStep::Raise(floor) => {
                    self.raise(floor).await?;
                    protocol.on(SyncInput::Raised)
                }
                SyncStep::Copy(rows) => {
                    let uncopied = self.copy_all(rows, pass.set_aside.is_full).await?;
                    pass.without_space = uncopied.without_space;
                    protocol.on(SyncInput::Copied(uncopied.blocked))
                }
                SyncStep::Again { above } => {
                    let settling = protocol.settling().cloned();
                    let is_retry = settling == previous_key;
                    if !is_retry {
                        // This is a different row, with no known contention.
                        retries = Retries::new(self.coordinator.env.clock.monotonic());
                        previous_key = settling;
                        pass.obstacles.clear();
                    }
                    if let Some(next) = self.divert(&mut protocol, &mut pass, above.max(stamp)).await? {
                        step = next;
                        continue;
                    }
                    if is_retry {
                        self.coordinator.back_off(&mut retries, Contention::Expected).await;
                    }
                    stamp = self.coordinator.stamp(above.max(stamp));
                    protocol.on(SyncInput::Again(stamp))
                }
                SyncStep::Gated(key) => {
                    let bucket = pass.shard.as_ref().map(|(bucket, _)| *bucket).or(bucket_of(&key));
                    match self.gatekeeper.behind_gate(bucket.ok_or(Interrupted::Gated)?).await {
                        GatedRow::BucketGone => protocol.on(SyncInput::Gated(GatedRow::BucketGone)),
                        // Other partitions are synced until the deletion is decided.
                        GatedRow::BucketThere => return Err(Interrupted::Gated),
                    }
                }
                SyncStep::Wait => self.next_step(&mut protocol, &mut pass, self.step_timeout()).await?,
            };
        }
    }

    /// Returns the next step if the row that is about to be settled is set aside, or is handled through its shard map.
    async fn divert(
        &self,
        protocol: &mut RecordedSync<'_>,
        pass: &mut Pass,
        above: Stamp,
    ) -> Result<Option<Step>, Interrupted> {
        let Some(key) = protocol.settling().cloned() else {
            return Ok(None);
        };
        // Settling a row that does not fit would only rewrite it on the other replicas.
        if pass.without_space.remove(&key) || (pass.set_aside.is_full && !self.has_live_value(&key).await) {
            pass.obstacles.insert(self.coordinator.me(), Obstacle::Full);
        }
        if self.is_obstructed(protocol, pass) {
            self.discard_failed_write(&key, &pass.obstacles, above).await;
            return self.set_aside(protocol, pass).map(Some);
        }
        let is_redirected = pass.redirected.as_ref() == Some(&key);
        pass.shard = match self.route_sharded(&mut pass.router, &key, above, is_redirected).await? {
            Routed::Here(shard) => shard,
            Routed::Handled => return Ok(Some(protocol.on(SyncInput::Rerouted))),
            Routed::Failed(obstacle) => {
                pass.obstacles
                    .extend(obstacle.map(|obstacle| (self.coordinator.me(), obstacle)));
                return self.set_aside(protocol, pass).map(Some);
            }
        };
        Ok(None)
    }

    /// Settles a row on the value of the full replicas, if they are a quorum. The value that they have no space for was
    /// then never acknowledged, and would otherwise fill their disks again as soon as the operator has freed some space.
    async fn discard_failed_write(&self, key: &RowKey, obstacles: &Obstacles, above: Stamp) {
        let vote = |node| match obstacles.get(&node).is_some_and(|obstacle| obstacle.is_full()) {
            true => Vote::Yes,
            false => Vote::No,
        };
        let has_others = self.place.sets.members().into_iter().any(|node| vote(node) == Vote::No);
        if has_others && self.place.sets.verdict(vote) == Verdict::Reached {
            // The coordinator turns to a quorum that rejects its proposal as full. The next pass checks the result.
            let (place, key) = self
                .coordinator
                .place_stored(self.place.partition, key, Spread::Majorities);
            self.coordinator.settle(place, &key, above, Contention::Expected).await;
        }
    }

    async fn has_live_value(&self, key: &RowKey) -> bool {
        let replica = &self.coordinator.replica;
        let Some(epoch) = replica.epoch(self.place.partition) else {
            return false;
        };
        let cell = replica.read(|| replica.cells().load(epoch, key, Fetch::Head)).await;
        cell.is_ok_and(|cell| cell.value.accepted.is_some_and(|value| value.content.live().is_some()))
    }

    /// Whether some replica has rejected the row that is being settled, and the other connected ones are no quorum.
    fn is_obstructed(&self, protocol: &RecordedSync<'_>, pass: &Pass) -> bool {
        let vote = |node| match pass.obstacles.get(&node) {
            None | Some(Obstacle::Unstored) if self.coordinator.is_connected(node) => Vote::Open,
            None | Some(_) => Vote::No,
        };
        !pass.obstacles.is_empty()
            && (protocol.settling_sets()).is_some_and(|sets| sets.verdict(vote) == Verdict::Impossible)
    }

    fn set_aside(&self, protocol: &mut RecordedSync<'_>, pass: &mut Pass) -> Result<Step, Interrupted> {
        let key = protocol.settling().filter(|_| !lacks(NodeFlaw::SyncStopsAtFirstRow));
        let (key, obstacles) = (key.ok_or(Interrupted::Unreached)?, std::mem::take(&mut pass.obstacles));
        pass.set_aside.add(self.coordinator.me(), key.clone(), obstacles);
        Ok(protocol.on(SyncInput::SetAside))
    }

    /// Reads this node's page for a repair, which may [count it early](OwnPage::Held).
    async fn pull_own_page(&self, round: u32, extent: Extent, from: Option<&RowKey>) -> OwnPage {
        if S::PURPOSE != Purpose::Repair || self.sources.is_only_source() {
            return OwnPage::Delayed;
        }
        let (from, limit) = (from.cloned(), self.page_limit());
        let (me, pull) = (self.coordinator.me(), Call::Pull { extent, from, limit });
        let reply = self.call(&self.place, (round, me), Lane::Bulk, pull, self.step_timeout());
        let (.., Some((CallReply::Pulled(page), _))) = reply.await else {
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
        pass: &mut Pass,
        timeout: Duration,
    ) -> Result<Step, Interrupted> {
        let mut deadline = self.coordinator.env.clock.sleep(timeout);
        let mut straggler_timeout = self.coordinator.straggler_timer(&self.place);
        loop {
            let step = tokio::select! {
                biased;
                Some(reply) = pass.calls.next() => self.on_reply(protocol, pass, reply),
                () = &mut straggler_timeout => {
                    straggler_timeout = self.coordinator.straggler_timer(&self.place);
                    protocol.on(SyncInput::Patience)
                }
                () = &mut deadline, if pass.calls.is_empty() => return Err(match pass.obstacles.is_empty() {
                    true => Interrupted::Unreached,
                    false => Interrupted::Rejected(explain(self.coordinator, &self.place, &pass.obstacles)),
                }),
            };
            self.check_view()?;
            if step != SyncStep::Wait {
                return Ok(step);
            }
            if self.is_obstructed(protocol, pass) {
                // The caller sets the row aside instead of retrying it.
                return Ok(SyncStep::Again { above: Stamp::ZERO });
            }
        }
    }

    fn on_reply(&self, protocol: &mut RecordedSync<'_>, pass: &mut Pass, reply: SourceReply) -> Step {
        let (round, node, Some((reply, body))) = reply else {
            return SyncStep::Wait;
        };
        if round == pass.round && redirects(&mut pass.router, protocol.settling(), &reply) {
            // The shard map is read again.
            pass.router.on_page();
            pass.redirected = protocol.settling().cloned();
            return SyncStep::Again { above: Stamp::ZERO };
        }
        if let Some(obstacle) = Obstacle::of(&reply, &body).filter(|_| round == pass.round) {
            if obstacle == Obstacle::Full
                && !lacks(NodeFlaw::FullReplicaBlocksSync)
                && let Ok(vote) = decode(&body)
            {
                pass.obstacles.insert(node, Obstacle::Unstored);
                return protocol.on(SyncInput::Unstored(round, node, vote));
            }
            pass.obstacles.insert(node, obstacle);
        }
        match reply {
            CallReply::Pulled(pulled) => {
                let pages = pass.own_page.on_page(self.coordinator.me(), node, pulled).into_iter();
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

    /// Requests a page from every source. `timeout` limits the time without progress.
    pub(super) fn pull_from_all(&self, pass: &mut Pass, round: u32, pull: &Call, timeout: Duration) {
        let (me, sources) = (self.coordinator.me(), self.sources.pull_nodes());
        let page_sizes = PageSizes::default();
        let pull = |&node: &NodeId| -> Boxed<'static, SourceReply> {
            let page_sizes = page_sizes.clone();
            let pending_reply = self.call(&self.place, (round, node), Lane::Bulk, pull.clone(), timeout);
            if node != me || self.sources.is_only_source() {
                return Box::pin(async move {
                    let reply = pending_reply.await;
                    let bytes = reply.2.as_ref().map_or(0, |(page, _)| encode(page).len() as u64);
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
        pass.calls = sources.iter().map(pull).collect();
        (pass.round, pass.pages, pass.obstacles) = (round, page_sizes, Obstacles::new());
    }

    fn settle_at_all(&self, pass: &mut Pass, key: &RowKey, round_request: &RoundRequest<Row>) {
        let RoundRequest {
            round,
            audience,
            request,
        } = round_request;
        let nodes = match *audience {
            Audience::All => self.sources.settle_nodes(),
            Audience::One(node) => vec![node],
        };
        let place = pass.shard.as_ref().map_or(&self.place, |(_, place)| place);
        // Any quorum of promises is correct, but one that omits the only holder of a value replaces it with a tombstone.
        // That holder may have the last copy, if another replica was restored unnoticed. Every quorum includes this
        // node, so its promise is held back until the sources of the page have replied, or are late.
        let awaits_sources = S::PURPOSE == Purpose::Repair && matches!(request, Request::Prepare { .. });
        let (outstanding, replied) = mpsc::channel::<()>(1);
        let mut replied = awaits_sources.then_some(replied);
        for node in nodes {
            let (key, gate, request) = (key.clone(), gate_of(key), request.clone());
            let call = Call::Row { key, gate, request };
            let pending_reply = self.call(place, (*round, node), Lane::Control, call, self.step_timeout());
            if let Some(mut replied) = replied.take_if(|_| node == self.coordinator.me()) {
                let timer = self.coordinator.straggler_timer(&self.place);
                pass.calls.push(Box::pin(async move {
                    let reply = pending_reply.await;
                    tokio::select! {
                        biased;
                        _ = replied.recv() => reply,
                        () = timer => reply,
                    }
                }));
            } else {
                let has_sent_page = pass
                    .pages
                    .lock()
                    .iter()
                    .any(|&(source, bytes)| source == node && bytes > 0);
                let guard = (has_sent_page && self.coordinator.is_connected(node)).then(|| outstanding.clone());
                pass.calls.push(Box::pin(async move {
                    let _guard = guard;
                    pending_reply.await
                }));
            }
        }
        pass.round = *round;
    }

    fn call(
        &self,
        place: &Place,
        (round, node): (u32, NodeId),
        lane: Lane,
        call: Call,
        timeout: Duration,
    ) -> Boxed<'static, SourceReply> {
        let pending = self.coordinator.call_member(place, node, lane, call);
        let pending = self.coordinator.calls.transfer(node, lane, timeout, pending);
        Box::pin(async move { (round, node, pending.await) })
    }
}
