//! Fetches data that several nodes have, such as a block, so that it crosses the network once.
//!
//! A [`Fetch`] sends its request to one source, which the [`Scheduler`] chooses among those of the best rank. It
//! hedges to another source only if that one stops delivering bytes, and withdraws the hedge if delivery resumes. It
//! fails only after `limits.block_deadline_ms` in which no source has made progress.

mod blocks;
mod coded;
mod fragments;
mod inspection;
mod read_ahead;
mod scheduler;
mod sources;

use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

use trellis_env::Boxed;
use trellis_link::Lane;
use trellis_spec::quorum::NodeId;

use super::Coordinator;
use super::background::Admission;
use super::quorum::calls::Calls;
use super::quorum::transfer::{OVERTAKEN_BYTES, PROGRESS_MIN_BYTES_PER_S, ProgressWatch, bytes_at};
use crate::bandwidth::budget::TransferSize;
pub use blocks::Verifier;
pub use scheduler::Download;
pub(crate) use scheduler::Scheduler;
use scheduler::{Demand, Queued, Slot};
pub(crate) use sources::Source;

/// Multiplies the hedge delay if the source is this node. It is slow only when it is overloaded, and a hedge would give
/// it more work.
const LOCAL_HEDGE_FACTOR: u32 = 8;
/// Progress becomes visible one TLS record of 16 KiB at a time, so the hedge delay includes the time for two records.
const RECORDS_BYTES: u64 = 32 << 10;
/// A source that delivers less than this fraction of its measured rate is sending only other, short replies.
const DELIVERING_FRACTION: u64 = 16;
/// Background work hedges after this fraction of `limits.block_deadline_ms`, because no client is waiting.
const BACKGROUND_HEDGE_FRACTION: u32 = 5;

/// The reply of one source, and the size of the data in it.
pub(crate) type SizedReply<T> = (T, u64);

/// The fetch of one block or inline body from any of its sources.
pub(crate) struct Fetch<'a, T> {
    coordinator: &'a Coordinator,
    request: Box<dyn Fn(NodeId) -> Boxed<'a, SizedReply<T>> + Send + 'a>,
    demand: Demand,
    untried: Vec<Source>,
    attempts: Vec<Attempt<'a, T>>,
    /// Multiplies the hedge delay. It doubles whenever a hedge turns out to be unnecessary.
    backoff: u32,
    /// The source for which the expected size has been charged to the limit on background traffic.
    prepaid: Option<NodeId>,
}

/// A request in flight.
struct Attempt<'a, T> {
    source: Source,
    reply: Boxed<'a, SizedReply<T>>,
    slot: Slot,
    /// The bytes that the source has delivered for all of this node's requests since this one was sent.
    received_bytes: u64,
    sample: ProgressSample,
    /// The result of the latest check; `true` before the first.
    is_delivering: bool,
}

/// The bytes received from a node by some time.
struct ProgressSample {
    node: NodeId,
    bytes: u64,
    at: Duration,
}

/// A request that waits until one of several sources has capacity.
struct WaitingRequest {
    queued: Queued,
    sources: Vec<Source>,
    samples: Vec<ProgressSample>,
}

impl Coordinator {
    /// Starts a fetch of about `bytes` for a sync, a repair or a shard move, once the limit on background traffic
    /// allows it.
    pub(crate) async fn fetch_in_background<'a, T>(
        &'a self,
        mut sources: Vec<Source>,
        bytes: u64,
        request: impl Fn(NodeId) -> Boxed<'a, SizedReply<T>> + Send + 'a,
    ) -> Fetch<'a, T> {
        let size = if self.scheduler.is_short(bytes) { TransferSize::Small } else { TransferSize::Large };
        let best = sources.iter().map(|source| source.rank).min();
        let best = sources.iter().filter(|source| Some(source.rank) == best);
        let best: Vec<NodeId> = best.map(|source| source.node).collect();
        let (admitted, prepaid) = match self.admit_background(best, bytes, size).await {
            Admission::Unlimited(nodes) => (nodes, None),
            Admission::Reserved(node) => (vec![node], Some(node)),
        };
        for source in &mut sources {
            source.rank.is_unreserved = !admitted.contains(&source.node);
        }
        let mut fetch = Fetch::new(self, sources, self.scheduler.background(bytes), request);
        fetch.prepaid = prepaid;
        fetch
    }

    /// The shortest time for which a source may deliver nothing before another one is tried.
    fn hedge_delay(&self, source: &Source) -> Duration {
        let hedge = Duration::from_millis(self.limits.hedge_ms);
        let records_us = (self.scheduler.bytes_per_s(source.node)).map_or(0, |rate| RECORDS_BYTES * 1_000_000 / rate);
        if source.is_local() {
            hedge * LOCAL_HEDGE_FACTOR
        } else {
            hedge.max(source.round_trip.unwrap_or_default() * 3) + Duration::from_micros(records_us)
        }
    }

    /// Completes when a node has made no progress for `factor` times its hedge delay.
    fn until_stalled(&self, node: NodeId, factor: u32) -> Boxed<'_, ()> {
        Box::pin(async move {
            let source = self.rank_sources(vec![node], |_| true)[0];
            let mut watch = ProgressWatch::new(&self.calls, node, Lane::Bulk);
            loop {
                self.env.clock.sleep(self.hedge_delay(&source) * factor).await;
                if !watch.check_request(&self.calls) {
                    return;
                }
            }
        })
    }
}

impl<'a, T> Fetch<'a, T> {
    fn new(
        coordinator: &'a Coordinator,
        sources: Vec<Source>,
        demand: Demand,
        request: impl Fn(NodeId) -> Boxed<'a, SizedReply<T>> + Send + 'a,
    ) -> Self {
        Fetch {
            coordinator,
            request: Box::new(request),
            demand,
            untried: sources,
            attempts: Vec::new(),
            backoff: 1,
            prepaid: None,
        }
    }

    /// The next reply. The caller continues only if that reply is of no use. Returns `None` if every source has
    /// replied, or the remaining ones make no progress.
    pub(crate) async fn next_reply(&mut self) -> Option<(NodeId, T)> {
        let (node, (reply, bytes)) = self.receive().await?;
        if self.demand.is_background && bytes > 0 {
            self.charge(node, bytes).await;
        }
        Some((node, reply))
    }

    /// Raises the expected size of a background fetch that has not started, and waits until the limit allows that size.
    pub(crate) async fn expect_at_least(&mut self, bytes: u64) {
        let extra_bytes = bytes.saturating_sub(self.demand.bytes);
        if let Some(node) = self.prepaid.filter(|_| extra_bytes > 0) {
            self.coordinator.pace_background(node, extra_bytes).await;
        }
        self.demand.bytes += extra_bytes;
    }

    /// The sources that have not replied.
    pub(crate) fn silent_sources(&self) -> Vec<NodeId> {
        let sources = self.attempts.iter().map(|attempt| &attempt.source).chain(&self.untried);
        sources.map(|source| source.node).collect()
    }

    async fn receive(&mut self) -> Option<(NodeId, SizedReply<T>)> {
        let coordinator = self.coordinator;
        let calls = &coordinator.calls;
        let clock = &coordinator.env.clock;
        let timeout = Duration::from_millis(coordinator.limits.block_deadline_ms);
        let watch = |node| ProgressWatch::new(calls, node, Lane::Bulk);
        let mut watches: Vec<ProgressWatch> = self.silent_sources().into_iter().map(watch).collect();
        let mut deadline = clock.sleep(timeout);
        let mut waiting = None;
        loop {
            if waiting.is_none() && !self.attempts.iter().any(|attempt| attempt.is_delivering) {
                waiting = self.enqueue(Vec::new());
            }
            if waiting.is_none() && self.attempts.is_empty() {
                return None;
            }
            let next_check = self.next_check(waiting.as_ref());
            tokio::select! {
                biased;
                (index, reply) = first_reply(&mut self.attempts) => {
                    let attempt = self.attempts.remove(index);
                    attempt.slot.finish(reply.1);
                    return Some((attempt.source.node, reply));
                }
                slot = granted(&mut waiting) => {
                    waiting = None;
                    self.send(slot)?;
                }
                () = next_check => waiting = self.check(waiting.take()),
                () = &mut deadline => {
                    let is_progressing = self.is_progressing(&mut watches);
                    deadline = clock.sleep(if is_progressing {
                        timeout
                    } else {
                        self.deadline_extension(timeout, waiting.is_some())?
                    });
                }
            }
        }
    }

    /// How much longer to wait after a period without progress: each connected source gets `timeout` to start its
    /// reply.
    fn deadline_extension(&mut self, timeout: Duration, is_waiting: bool) -> Option<Duration> {
        let coordinator = self.coordinator;
        let is_connected = |source: &Source| source.is_local() || coordinator.round_trip_to(source.node).is_some();
        if !is_waiting && self.untried.iter().any(is_connected) {
            for attempt in &mut self.attempts {
                attempt.is_delivering = false;
            }
            return Some(timeout);
        }
        let connected = self.attempts.iter().filter(|attempt| is_connected(&attempt.source));
        let latest = connected.map(|attempt| attempt.slot.granted_at).max()?;
        let remaining = (latest + timeout).saturating_sub(coordinator.env.clock.monotonic());
        Some(remaining).filter(|remaining| !remaining.is_zero())
    }

    /// Queues the request for `sources` and the best untried sources besides them. Returns `None` if there are none.
    fn enqueue(&self, mut sources: Vec<Source>) -> Option<WaitingRequest> {
        let others = self.untried.iter().filter(|source| !sources.contains(source));
        let best = others.map(|source| source.rank).min();
        sources.extend(self.untried.iter().filter(|source| Some(source.rank) == best));
        let calls = &self.coordinator.calls;
        (!sources.is_empty()).then(|| WaitingRequest {
            queued: self.coordinator.scheduler.enqueue(&self.demand, sources.clone()),
            samples: sources.iter().map(|source| ProgressSample::new(calls, source.node)).collect(),
            sources,
        })
    }

    /// Sends the request to the source for which the slot was granted.
    fn send(&mut self, slot: Slot) -> Option<()> {
        let index = self.untried.iter().position(|source| source.node == slot.node)?;
        let source = self.untried.remove(index);
        self.attempts.push(Attempt {
            source,
            reply: (self.request)(source.node),
            slot,
            received_bytes: 0,
            sample: ProgressSample::new(&self.coordinator.calls, source.node),
            is_delivering: true,
        });
        Some(())
    }

    /// The timer for the next check of the sources. It never expires if there is no choice left to make.
    fn next_check(&self, waiting: Option<&WaitingRequest>) -> Boxed<'static, ()> {
        let awaited_source = waiting.and_then(|waiting| waiting.sources.first());
        let source = self.attempts.last().map(|attempt| &attempt.source).or(awaited_source);
        match source.filter(|_| self.untried.len() + self.attempts.len() > 1) {
            Some(source) => self.coordinator.env.clock.sleep(self.hedge_delay(source)),
            None => Box::pin(pending()),
        }
    }

    /// How long a source may deliver nothing before another one is tried.
    fn hedge_delay(&self, source: &Source) -> Duration {
        let delay = self.coordinator.hedge_delay(source);
        let timeout = self.coordinator.block_timeout();
        let longest = delay.max(timeout / BACKGROUND_HEDGE_FRACTION);
        if self.demand.is_background { longest } else { delay.saturating_mul(self.backoff).min(longest) }
    }

    /// Checks which sources are delivering, and returns what the request should wait for from now on.
    fn check(&mut self, waiting: Option<WaitingRequest>) -> Option<WaitingRequest> {
        let coordinator = self.coordinator;
        for attempt in &mut self.attempts {
            attempt.check(coordinator);
        }
        if self.attempts.iter().any(|attempt| attempt.is_delivering) {
            self.withdraw_duplicates();
            return None;
        }
        let mut waiting = waiting?;
        let mut is_queue_moving = false;
        for sample in &mut waiting.samples {
            is_queue_moving |= sample.advance(&coordinator.calls).0 > 0;
        }
        if is_queue_moving || waiting.sources.len() == self.untried.len() {
            return Some(waiting);
        }
        drop(waiting.queued);
        self.enqueue(waiting.sources)
    }

    /// Keeps the delivering request that is closest to its end, and cancels those that would duplicate it. An earlier
    /// request to a silent source costs no bandwidth, and stays.
    fn withdraw_duplicates(&mut self) {
        let attempts = self.attempts.iter().enumerate();
        let delivering = attempts.filter(|(_, attempt)| attempt.is_delivering);
        let Some((best, _)) = delivering.min_by_key(|(_, attempt)| attempt.remaining_bytes()) else {
            return;
        };
        for (index, attempt) in std::mem::take(&mut self.attempts).into_iter().enumerate() {
            let is_duplicate = index > best || index < best && attempt.is_delivering;
            if is_duplicate {
                self.untried.push(attempt.source);
                self.backoff = self.backoff.saturating_mul(2);
            } else {
                self.attempts.push(attempt);
            }
        }
    }

    /// Whether any source that can still reply has made progress since the previous call.
    fn is_progressing(&self, watches: &mut [ProgressWatch]) -> bool {
        let mut is_progressing = false;
        for watch in watches {
            let attempt = self.attempts.iter().find(|attempt| attempt.source.node == watch.node);
            let is_overtaken = attempt.is_some_and(|attempt| attempt.is_overtaken(&self.coordinator.calls));
            is_progressing |= watch.check(&self.coordinator.calls) && !is_overtaken;
        }
        is_progressing
    }

    /// Charges received data to the limit on background traffic, less the prepaid amount.
    async fn charge(&mut self, node: NodeId, bytes: u64) {
        let coordinator = self.coordinator;
        let prepaid = self.prepaid.take_if(|prepaid_node| *prepaid_node == node);
        let prepaid_bytes = prepaid.map_or(0, |_| self.demand.bytes);
        if bytes > prepaid_bytes {
            coordinator.pace_background(node, bytes - prepaid_bytes).await;
        } else {
            coordinator.refund_background(node, prepaid_bytes - bytes);
        }
    }
}

impl<T> Drop for Fetch<'_, T> {
    fn drop(&mut self) {
        if let Some(node) = self.prepaid {
            self.coordinator.refund_background(node, self.demand.bytes);
        }
    }
}

impl<T> Attempt<'_, T> {
    /// Updates `is_delivering`. Received bytes are counted per peer, not per request. They count as progress of this
    /// request until the peer has sent much more than this reply and those that were queued before it.
    fn check(&mut self, coordinator: &Coordinator) {
        let (bytes, elapsed) = self.sample.advance(&coordinator.calls);
        self.received_bytes += bytes;
        let measured = coordinator.scheduler.bytes_per_s(self.source.node).unwrap_or_default();
        let required = bytes_at((measured / DELIVERING_FRACTION).max(PROGRESS_MIN_BYTES_PER_S), elapsed);
        let allowance = 2 * (self.slot.due_bytes + coordinator.limits.block_bytes as u64);
        self.is_delivering = bytes > required && self.received_bytes <= allowance;
    }

    /// An estimate of the bytes that the source must still send until the reply is complete.
    fn remaining_bytes(&self) -> u64 {
        self.slot.due_bytes.saturating_sub(self.received_bytes)
    }

    fn is_overtaken(&self, calls: &Calls) -> bool {
        let since_check = ProgressSample::new(calls, self.source.node).bytes.saturating_sub(self.sample.bytes);
        self.received_bytes + since_check > self.slot.due_bytes + OVERTAKEN_BYTES
    }
}

impl ProgressSample {
    fn new(calls: &Calls, node: NodeId) -> Self {
        ProgressSample { node, bytes: calls.progress(node, Lane::Bulk).received_bytes, at: calls.env.clock.monotonic() }
    }

    /// Takes a new reading, and returns the bytes and the time since the previous one.
    fn advance(&mut self, calls: &Calls) -> (u64, Duration) {
        let now = ProgressSample::new(calls, self.node);
        let difference = (now.bytes.saturating_sub(self.bytes), now.at.saturating_sub(self.at));
        *self = now;
        difference
    }
}

/// The first reply to any of the attempts, and the index of that attempt.
async fn first_reply<T>(attempts: &mut [Attempt<'_, T>]) -> (usize, SizedReply<T>) {
    poll_fn(|context| {
        for (index, attempt) in attempts.iter_mut().enumerate() {
            if let Poll::Ready(reply) = attempt.reply.as_mut().poll(context) {
                return Poll::Ready((index, reply));
            }
        }
        Poll::Pending
    })
    .await
}

/// The slot for a waiting request. Never completes if no request is waiting.
async fn granted(waiting: &mut Option<WaitingRequest>) -> Slot {
    match waiting {
        Some(waiting) => waiting.queued.granted().await,
        None => pending().await,
    }
}
