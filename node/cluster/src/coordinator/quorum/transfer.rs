//! Waits for a peer's reply for as long as data is moving between the two nodes.
//!
//! A request can be queued behind any amount of other data, so its duration says nothing about the peer. A call
//! therefore times out only after a period in which this node's calls to that peer have transferred almost nothing.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use trellis_env::Boxed;
use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_link::Lane;
use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;

use super::calls::Calls;

/// The lowest rate that counts as progress. Occasional short messages stay below it.
pub(crate) const PROGRESS_MIN_BYTES_PER_S: u64 = 4 << 10;
/// More than can be queued ahead of a request. If this much is transferred before its reply, the peer is serving other
/// requests but not this one, for example because one of its disks hangs.
pub(crate) const OVERTAKEN_BYTES: u64 = 64 << 20;
/// An upper bound for the size of a short reply and the frame headers of one call.
const CALL_OVERHEAD_BYTES: u64 = 128;
/// A gap that packet loss and retransmission can cause in a transfer that is otherwise making progress.
const RETRANSMISSION_GAP: Duration = Duration::from_secs(1);

/// The bytes of the calls that peers have deferred until they know a layout or have opened a partition. Such calls are
/// repeated rapidly, and must not count as progress.
#[derive(Debug, Default)]
pub(super) struct DeferredBytes(Mutex<BTreeMap<(NodeId, Lane), u64>>);

impl DeferredBytes {
    pub(super) fn add(&self, node: NodeId, lane: Lane, request_bytes: usize) {
        let mut totals = self.0.lock();
        *totals.entry((node, lane)).or_default() += request_bytes as u64 + CALL_OVERHEAD_BYTES;
    }

    fn total(&self, node: NodeId, lane: Lane) -> u64 {
        let totals = self.0.lock();
        totals.get(&(node, lane)).copied().unwrap_or_default()
    }
}

/// Measures the progress of this node's calls to one peer, from one check to the next.
pub(crate) struct ProgressWatch {
    pub(crate) node: NodeId,
    lane: Lane,
    checked_at: Duration,
    transferred_bytes: u64,
    deferred_bytes: u64,
    /// The progress since the watch was created.
    total_bytes: u64,
}

impl ProgressWatch {
    pub(crate) fn new(calls: &Calls, node: NodeId, lane: Lane) -> Self {
        let progress = calls.progress(node, lane);
        ProgressWatch {
            node,
            lane,
            checked_at: calls.env.clock.monotonic(),
            transferred_bytes: progress.sent_bytes + progress.received_bytes,
            deferred_bytes: calls.deferred.total(node, lane),
            total_bytes: 0,
        }
    }

    /// Whether the peer is connected, and has made progress since the previous check.
    pub(crate) fn check(&mut self, calls: &Calls) -> bool {
        let current = ProgressWatch::new(calls, self.node, self.lane);
        let transferred = current.transferred_bytes.saturating_sub(self.transferred_bytes);
        let bytes = transferred.saturating_sub(current.deferred_bytes - self.deferred_bytes);
        let required = bytes_at(PROGRESS_MIN_BYTES_PER_S, current.checked_at.saturating_sub(self.checked_at));
        *self = ProgressWatch { total_bytes: self.total_bytes + bytes, ..current };
        bytes > required && calls.round_trip_to(self.node).is_some() && !has_flaw(NodeFlaw::FixedBlockDeadline)
    }

    /// Like [`Self::check`], for a request that was sent when the watch was created.
    pub(crate) fn check_request(&mut self, calls: &Calls) -> bool {
        self.check(calls) && self.total_bytes < OVERTAKEN_BYTES
    }
}

/// The bytes that are transferred in `duration` at this rate.
pub(crate) fn bytes_at(bytes_per_s: u64, duration: Duration) -> u64 {
    u64::try_from(u128::from(bytes_per_s) * duration.as_micros() / 1_000_000).unwrap_or(u64::MAX)
}

impl Calls {
    /// Waits for a call to `node`. Returns `None` after a period of `timeout` without progress on the call's lane.
    pub(crate) fn transfer<'a, T: Send + 'a>(
        &self,
        node: NodeId,
        lane: Lane,
        timeout: Duration,
        call: impl Future<Output = T> + Send + 'a,
    ) -> Boxed<'a, Option<T>> {
        let calls = self.clone();
        Box::pin(async move {
            let mut call = pin!(call);
            let mut watch = ProgressWatch::new(&calls, node, lane);
            loop {
                if let Ok(reply) = calls.env.timeout(timeout, call.as_mut()).await {
                    return Some(reply);
                }
                if !watch.check_request(&calls) {
                    return None;
                }
            }
        })
    }

    /// Extends a straggler timer for as long as one of `nodes` still owes a reply on the bulk lane and makes progress.
    pub(crate) fn extend_while_transferring<'a>(
        &self,
        timer: Boxed<'static, ()>,
        nodes: Vec<NodeId>,
        is_pending: impl Fn(NodeId) -> bool + Send + 'a,
    ) -> Boxed<'a, ()> {
        let calls = self.clone();
        let watch = |node| ProgressWatch::new(self, node, Lane::Bulk);
        let mut watches: Vec<ProgressWatch> = nodes.into_iter().map(watch).collect();
        Box::pin(async move {
            timer.await;
            loop {
                watches.retain_mut(|watch| is_pending(watch.node) && watch.check_request(&calls));
                if watches.is_empty() {
                    return;
                }
                calls.env.clock.sleep(RETRANSMISSION_GAP).await;
            }
        })
    }
}
