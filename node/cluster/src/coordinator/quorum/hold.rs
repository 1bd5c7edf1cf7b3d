//! The coordinator's side of [holds](trellis_spec::hold), with which a read, a listing or a change of an object's
//! headers takes priority over the writers of its key: replicas delay their writes until the hold is released or
//! expires.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use trellis_locks::Mutex;
use trellis_spec::hold::{Escalation, HoldId, Retry};
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Stamp;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::replica::holds::Release;

/// An operation's option to hold its key. It costs nothing until it is placed, and is released when it is dropped.
pub struct Hold<'a> {
    coordinator: &'a Coordinator,
    /// Holds that are placed up to this much later take priority over this one.
    deferral_us: u64,
    holder: OnceLock<Arc<Holder>>,
    /// Whether the attempt in progress is a read that its caller can repeat.
    is_reading: AtomicBool,
    /// Whether that read has ended in order to be repeated.
    needs_reread: AtomicBool,
}

/// A hold that has been placed.
#[derive(Debug)]
pub(in crate::coordinator) struct Holder {
    id: HoldId,
    /// The monotonic time at which it was placed.
    placed_at: Duration,
    /// The nodes that must be sent its release.
    nodes: Mutex<BTreeSet<NodeId>>,
}

/// How an operation that can hold its key continues after a rejection.
#[derive(Clone, Copy)]
pub(in crate::coordinator) struct NextTry {
    /// How it continues if it is a read.
    pub(in crate::coordinator) retry: Retry,
    /// Whether the operation was preempted although it held the key, so that an older holder may need time to finish.
    pub(in crate::coordinator) needs_backoff: bool,
}

impl Coordinator {
    /// Makes reads retry as writers do. Replays of the model checker's scenarios need this, because its model of rows
    /// has no holds.
    pub fn disable_holds(&self) {
        self.replica.holds_disabled.store(true, Ordering::Relaxed);
    }

    /// How long holders that come later still overtake a writer.
    pub(super) fn writer_deferral_us(&self) -> u64 {
        self.limits.request_deadline_ms.saturating_mul(1000) / 4
    }
}

/// The ID of an operation that counts as `deferral_us` younger than its stamp. The issuer is changed too, so that the ID
/// cannot equal a later stamp of this node.
pub(super) fn deferred_id(Stamp { time, by }: Stamp, deferral_us: u64) -> HoldId {
    HoldId(Stamp::new(time.saturating_add(deferral_us), by.0 ^ deferral_us))
}

impl Holder {
    /// Records that a request to `node` carries the hold, and returns its ID.
    pub(in crate::coordinator) fn enlist(&self, node: NodeId) -> HoldId {
        self.nodes.lock().insert(node);
        self.id
    }
}

impl<'a> Hold<'a> {
    /// A hold that has not been placed.
    pub fn new(coordinator: &'a Coordinator) -> Self {
        Hold {
            coordinator,
            deferral_us: 0,
            holder: OnceLock::new(),
            is_reading: AtomicBool::new(false),
            needs_reread: AtomicBool::new(false),
        }
    }

    /// The hold of a writer. Other holders overtake it for a quarter of the request deadline.
    pub(in crate::coordinator) fn of_writer(coordinator: &'a Coordinator) -> Self {
        let mut hold = Hold::new(coordinator);
        hold.deferral_us = coordinator.writer_deferral_us();
        hold
    }

    /// Makes all further requests of the operation hold its key.
    pub fn place(&self) {
        self.holder();
    }

    pub(in crate::coordinator) fn is_placed(&self) -> bool {
        self.holder.get().is_some()
    }

    /// Places the hold, and makes the requests to `place` carry it.
    pub(in crate::coordinator) fn attach(&self, place: &mut Place) {
        if place.holder.is_none() && self.is_enabled() {
            place.holder = Some(Arc::clone(self.holder()));
        }
    }

    /// Records a rejection, and places the hold. Returns `None` if holds are disabled, so that the attempt retries as a
    /// writer does.
    pub(in crate::coordinator) fn on_rejection(&self, escalation: &mut Escalation) -> Option<NextTry> {
        if !self.is_enabled() {
            return None;
        }
        let was_holding = escalation.is_holding();
        let retry = escalation.on_rejection();
        self.place();
        let needs_backoff = was_holding && retry == Retry::Reread;
        Some(NextTry { retry, needs_backoff })
    }

    /// Declares that the next attempt is a read.
    pub(in crate::coordinator) fn start_read(&self) {
        self.is_reading.store(true, Ordering::Relaxed);
    }

    /// Whether the attempt in progress must end, because it is a read that has to be repeated.
    pub(in crate::coordinator) fn ends_read(&self, next: NextTry) -> bool {
        let is_ended = next.retry == Retry::Reread && self.is_reading.load(Ordering::Relaxed);
        self.needs_reread.store(is_ended, Ordering::Relaxed);
        is_ended
    }

    /// Declares that the read has ended, and returns whether to repeat it. Reads are repeated for at most one request
    /// deadline.
    pub(in crate::coordinator) fn finish_read(&self) -> bool {
        self.is_reading.store(false, Ordering::Relaxed);
        let Some(holder) = self.holder.get() else {
            return false;
        };
        let Coordinator { env, limits, .. } = self.coordinator;
        let deadline = holder.placed_at + Duration::from_millis(limits.request_deadline_ms);
        self.needs_reread.swap(false, Ordering::Relaxed) && env.clock.monotonic() < deadline
    }

    fn is_enabled(&self) -> bool {
        !self.coordinator.replica.holds_disabled.load(Ordering::Relaxed)
    }

    fn holder(&self) -> &Arc<Holder> {
        self.holder.get_or_init(|| {
            Arc::new(Holder {
                id: deferred_id(self.coordinator.stamp(Stamp::ZERO), self.deferral_us),
                placed_at: self.coordinator.env.clock.monotonic(),
                nodes: Mutex::default(),
            })
        })
    }
}

impl Drop for Hold<'_> {
    /// Sends the release once. If it is lost, the hold expires.
    fn drop(&mut self) {
        let Some(holder) = self.holder.get() else { return };
        let coordinator = self.coordinator;
        let id = holder.id;
        let mut nodes = std::mem::take(&mut *holder.nodes.lock());
        if nodes.remove(&coordinator.me()) {
            coordinator.replica.held_keys.release(id);
        }
        if nodes.is_empty() {
            return;
        }
        let calls = coordinator.calls.clone();
        let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
        let send_releases = async move {
            let release = |node| calls.query(node, Release(id), timeout);
            join_all(nodes.into_iter().map(release)).await;
        };
        coordinator.env.spawner.spawn("release a hold", Box::pin(send_releases));
    }
}
