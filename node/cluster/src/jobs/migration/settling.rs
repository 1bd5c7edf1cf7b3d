//! Settles the rows of a page on which the sources of a sync disagree, many at a time.
//!
//! [`PageSettling`] gives each row a state machine, and decides how the sync continues. Each row also has a separate
//! [`Pass`].

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_link::Lane;
use trellis_spec::layout::{GatedRow, PageSettling, SettledRow, Sync, SyncInput, SyncStep};
use trellis_spec::peer::Call;
use trellis_spec::quorum::{Verdict, Vote};
use trellis_spec::register::{Accepted, Audience, Fetch, Request, RoundRequest, SettleOutcome};
use trellis_spec::row::{Row, RowKey, bucket_of, gate_of};
use trellis_spec::stamp::Stamp;

use super::rows::{Pass, Step};
use super::set_aside::{Obstacle, Obstacles};
use super::sharded::Routed;
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::common::amount::Amount;
use crate::coordinator::Contention;
use crate::coordinator::quorum::recorded::{self, RecordedSync};
use crate::coordinator::quorum::retry::Retries;
use crate::coordinator::routing::place::Spread;
use crate::wire::encoded_bytes;

/// The total size of the rows that are being settled. Their inline bodies share a connection with client requests.
const WINDOW_BYTES: u64 = 192 << 10;
/// Smaller rows count as this size, which limits their number.
const ROW_MIN_BYTES: u64 = WINDOW_BYTES / 64;

impl<S: Scope> PartitionSync<'_, S> {
    /// Settles or sets aside all remaining rows of the page, and returns the step after them. `above` applies to the
    /// first row.
    pub(super) async fn settle_page(
        &self,
        protocol: &mut RecordedSync<'_>,
        pass: &mut Pass,
        above: Stamp,
    ) -> Result<Step, Interrupted> {
        let mut page = PageSettling::new(protocol, above);
        let mut running = FuturesUnordered::new();
        // The first row runs alone, because a shard map, a closed gate or a full disk usually affects the others too.
        let mut window_bytes = 0_u64;
        let mut running_bytes = 0_u64;
        while page.next_key().is_some() || !running.is_empty() {
            let size = page.next_key().and_then(|key| pass.inline_bytes.get(key));
            let bytes = size.copied().unwrap_or(0).max(ROW_MIN_BYTES);
            let fits = running_bytes == 0 || running_bytes + bytes <= window_bytes;
            if fits && let Some((key, sync)) = page.start_next() {
                let mut row_pass = pass.for_row(&key);
                running_bytes += bytes;
                running.push(async move {
                    let settling = Box::pin(self.settle_row(&key, sync, &mut row_pass));
                    let result = self.within_window(settling, Result::is_ok).await;
                    (key, bytes, row_pass, result)
                });
                continue;
            }
            let (key, bytes, row_pass, result) = tokio::select! {
                biased;
                // A late page is not counted, but shows that its source is responding.
                Some(_) = pass.calls.next() => continue,
                Some(finished) = running.next() => finished,
            };
            window_bytes = WINDOW_BYTES;
            running_bytes -= bytes;
            pass.router = row_pass.router;
            pass.set_aside.has_discarded |= row_pass.set_aside.has_discarded;
            match result? {
                Some(settled) => page.record(settled),
                None => pass.set_aside.add(self.coordinator.me(), key, row_pass.obstacles),
            }
        }
        Ok(page.finish::<_, NodeRules>(|input| protocol.on(input)))
    }

    /// Runs the sync of one row. Returns `None` if the row is set aside because of the obstacles in `pass`.
    async fn settle_row(
        &self,
        key: &RowKey,
        sync: Sync<RowKey, Row, NodeRules>,
        pass: &mut Pass,
    ) -> Result<Option<SettledRow<RowKey>>, Interrupted> {
        let before = self.local_value(key).await;
        let is_live = before.as_ref().is_some_and(|value| value.content.live().is_some());
        // Settling a row that does not fit would only rewrite it on the other replicas.
        if pass.without_space.contains(key) || (pass.set_aside.is_full && !is_live) {
            pass.obstacles.insert(self.coordinator.me(), Obstacle::Full);
        }
        // Nor is a body sent again to a replica that has just rejected one. This node gains nothing from settling a row of
        // which it has the newest value.
        let is_ahead = before.as_ref().is_some_and(|value| {
            let has_body = value.content.live().is_some_and(|row| row.inline_bytes() > 0);
            has_body && pass.remote_ballots.get(key).is_none_or(|ballot| *ballot < value.ballot)
        });
        if is_ahead && S::PURPOSE == Purpose::Repair {
            let full_peers = (pass.set_aside.full_nodes.iter()).filter(|node| **node != self.coordinator.me());
            pass.obstacles.extend(full_peers.map(|node| (*node, Obstacle::Full)));
        }
        let mut protocol = recorded::sync(self.coordinator.replica.recorder(), sync, self.scope.extent());
        let mut retries = Retries::new(self.coordinator.env.clock.monotonic());
        let mut is_retry = false;
        let mut stamp = Stamp::ZERO;
        let mut step = protocol.on(SyncInput::Start);
        loop {
            self.check_view()?;
            step = match step {
                SyncStep::Again { above } => match self.divert(&mut protocol, pass, above.max(stamp)).await? {
                    Some(next) => next,
                    None => {
                        if std::mem::replace(&mut is_retry, true) {
                            self.coordinator.back_off(&mut retries, Contention::Expected).await;
                        }
                        stamp = self.coordinator.stamp(above.max(stamp));
                        protocol.on(SyncInput::Again(stamp))
                    }
                },
                SyncStep::Ask(_, round_request) => {
                    self.settle_at_all(pass, key, &round_request);
                    SyncStep::Wait
                }
                SyncStep::Gated(key) => {
                    let bucket = pass.shard.as_ref().map(|(bucket, _)| *bucket).or(bucket_of(&key));
                    match self.job.gatekeeper.behind_gate(bucket.ok_or(Interrupted::Gated)?).await {
                        GatedRow::BucketGone => protocol.on(SyncInput::Gated(GatedRow::BucketGone)),
                        // Other partitions are synced until the deletion is decided.
                        GatedRow::BucketThere => return Err(Interrupted::Gated),
                    }
                }
                SyncStep::Wait => self.next_step(&mut protocol, pass, self.step_timeout()).await?,
                SyncStep::Done(_) => break,
                SyncStep::Pull { .. } if !has_flaw(NodeFlaw::SyncStopsAtFirstRow) => return Ok(None),
                SyncStep::Pull { .. } | SyncStep::Raise(_) | SyncStep::Copy(_) => return Err(Interrupted::NoQuorum),
            };
        }
        self.finish_row(key, before, pass).await;
        Ok(protocol.settled_row())
    }

    /// Counts a settled row as progress if its value is new here, and applies the bandwidth limits.
    async fn finish_row(&self, key: &RowKey, before: Option<Accepted<Row>>, pass: &mut Pass) {
        let coordinator = self.coordinator;
        let nodes = self.sources.settle_nodes();
        let Some(value) = self.local_value(key).await else {
            return;
        };
        if before.as_ref() == Some(&value) {
            return;
        }
        let amount = Amount::row(key, &value);
        let bytes = amount.bytes + encoded_bytes(&value) as u64;
        // The replicas outside the quorum should get the value too. Requests to an offline node would only be retried.
        let calls = std::mem::take(&mut pass.calls);
        if nodes.iter().all(|node| coordinator.is_connected(*node)) {
            coordinator.linger(calls, bytes as usize, drop);
        }
        if before.is_none_or(|before| before.op != value.op) {
            self.record_copy_and_wait(amount).await;
        }
        for node in nodes {
            // Charging a source can take a request to it, which must not make the sync wait for a slow one.
            if pass.has_page_from(node) {
                coordinator.pace_background(node, bytes).await;
            }
            coordinator.pace_background_to(node, bytes).await;
        }
    }

    pub(super) async fn local_value(&self, key: &RowKey) -> Option<Accepted<Row>> {
        let replica = &self.coordinator.replica;
        let epoch = replica.epoch(self.place.partition)?;
        let cell = replica.read(|| replica.cells().load(epoch, key, Fetch::Metadata)).await;
        cell.ok()?.value.accepted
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
        if self.is_obstructed(protocol, pass) {
            pass.set_aside.has_discarded |= self.discard_failed_write(&key, &pass.obstacles, above).await;
            return Ok(Some(protocol.on(SyncInput::SetAside)));
        }
        let is_redirected = pass.redirected.as_ref() == Some(&key);
        pass.shard = match self.route_sharded(&mut pass.router, &key, above, is_redirected).await? {
            Routed::Here(shard) => shard,
            Routed::Handled => return Ok(Some(protocol.on(SyncInput::Rerouted))),
            Routed::Failed(obstacle) => {
                pass.obstacles.extend(obstacle.map(|obstacle| (self.coordinator.me(), obstacle)));
                return Ok(Some(protocol.on(SyncInput::SetAside)));
            }
        };
        Ok(None)
    }

    /// Settles a row on the value of the full replicas, if they are a quorum. The value that they have no space for was
    /// then never acknowledged, and would otherwise fill their disks again as soon as the operator has freed some space.
    /// Returns whether the row was settled.
    async fn discard_failed_write(&self, key: &RowKey, obstacles: &Obstacles, above: Stamp) -> bool {
        let vote =
            |node| if obstacles.get(&node).is_some_and(|obstacle| obstacle.is_full()) { Vote::Yes } else { Vote::No };
        let has_others = self.place.sets.members().into_iter().any(|node| vote(node) == Vote::No);
        if !has_others || self.place.sets.verdict(vote) != Verdict::Reached {
            return false;
        }
        // The coordinator turns to a quorum that rejects its proposal as full. The next pass checks the result.
        let (place, key) = self.coordinator.place_stored(self.place.partition, key, Spread::Majorities);
        let outcome = self.coordinator.settle(place, &key, above, Contention::Expected).await;
        matches!(outcome, SettleOutcome::Settled(_))
    }

    fn settle_at_all(&self, pass: &mut Pass, key: &RowKey, round_request: &RoundRequest<Row>) {
        let RoundRequest { round, audience, request } = round_request;
        let nodes = match *audience {
            Audience::All | Audience::Several(_) => self.sources.settle_nodes(),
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
            let gate = gate_of(key);
            let key = key.clone();
            let request = request.clone();
            let call = Call::Row { key, gate, request };
            let pending = self.coordinator.call_member(place, node, Lane::Control, call);
            let pending = (self.coordinator.calls).transfer(node, Lane::Control, self.step_timeout(), pending);
            let round = *round;
            let pending_reply = async move { (round, node, pending.await) };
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
                let guard =
                    (pass.has_page_from(node) && self.coordinator.is_connected(node)).then(|| outstanding.clone());
                pass.calls.push(Box::pin(async move {
                    let _guard = guard;
                    pending_reply.await
                }));
            }
        }
        pass.round = *round;
    }
}
