//! The one rule for background work that fails for a lasting cause, such as a full disk or a lost block.
//!
//! The work is repeated at once when its [`Circumstances`] change. Otherwise its delay grows with the age of the failure,
//! so that a fault which lasts for months causes little traffic. All times are monotonic.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_storage::Position;

/// The delay is the age of the failure divided by this.
const AGE_DIVISOR: u32 = 2;
/// If the end of the cause will be noticed, the delay is this multiple of the age instead.
const OBSERVED_AGE_FACTOR: u32 = 3;
/// The longest delay, in repair intervals: an hour by default.
const INTERVALS_MAX: u32 = 6;
/// The longest delay if the end of the cause will be noticed: a day by default.
const OBSERVED_INTERVALS_MAX: u32 = 144;
/// An attempt that takes long can wait this many times its duration instead.
const COST_FACTOR: u32 = 50;

/// The conditions that can let failed work succeed, and that a node knows without a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Circumstances {
    pub(crate) newest: LayoutVersion,
    /// The last change of the layouts, which includes announcements.
    pub(crate) layouts_at: Position,
    pub(crate) connected: Vec<NodeId>,
    pub(crate) unreachable: Vec<NodeId>,
    /// Whether the row store is full. It can be so briefly that no periodic check notices.
    pub(crate) rejects_rows: bool,
    pub(crate) events: EventCounts,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EventCounts {
    local: u64,
    remote: u64,
    /// Whether all block disks were online, but full or read-only, at the last check.
    rejects_blocks: bool,
}

/// Counts the events that can end a lasting fault.
#[derive(Debug, Default)]
pub(crate) struct RetryEvents {
    local: AtomicU64,
    remote: AtomicU64,
    rejects_blocks: AtomicBool,
    /// Whether the other nodes have yet to be notified of an improvement on this one.
    has_improved: AtomicBool,
}

/// What is known about the cause of a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// This node's disks cannot store a block.
    LocalDisks,
    /// This node's row store is full.
    LocalRows,
    /// Rows do not fit on another node, which will report when it has space again.
    FullPeer,
    /// This node is needed, and is not connected.
    Offline(NodeId),
    /// Any change of the circumstances may have ended it.
    Unknown,
}

/// The schedule of one piece of work that has failed.
#[derive(Debug, Clone)]
pub struct Backoff {
    cause: Cause,
    circumstances: Circumstances,
    /// The first failure under these circumstances.
    since: Duration,
    due_at: Duration,
    /// When the work is due if more of it has arrived.
    earliest: Duration,
}

/// The start of an attempt.
#[derive(Debug, Clone)]
pub struct Attempt {
    pub(crate) circumstances: Circumstances,
    pub(crate) started_at: Duration,
    pub(crate) repair_interval: Duration,
}

impl RetryEvents {
    pub(crate) fn counts(&self) -> EventCounts {
        EventCounts {
            local: self.local.load(Ordering::Relaxed),
            remote: self.remote.load(Ordering::Relaxed),
            rejects_blocks: self.rejects_blocks.load(Ordering::Relaxed),
        }
    }

    /// Makes all failed work due, for example at the request of an operator.
    pub(crate) fn retry_all(&self) {
        self.local.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a change that does not concern this node's disks, such as more space on another node.
    pub(crate) fn record_remote_change(&self) {
        self.remote.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that this node has regained space or data, which the work of other nodes may be waiting for too.
    pub(crate) fn record_improvement(&self) {
        self.retry_all();
        self.has_improved.store(true, Ordering::Relaxed);
    }

    /// Whether there has been an improvement since the last call.
    pub(crate) fn take_improvement(&self) -> bool {
        self.has_improved.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn set_rejects_blocks(&self, rejects_blocks: bool) {
        self.rejects_blocks.store(rejects_blocks, Ordering::Relaxed);
    }
}

impl Attempt {
    /// Schedules the next attempt, after this one has failed at `now`. `previous` is the schedule that it has followed.
    ///
    /// The circumstances are those of its start, so that a change during the attempt causes another one.
    pub fn failed(self, previous: Option<&Backoff>, cause: Cause, now: Duration) -> Backoff {
        // A full disk is noticed to have space again only if it was noticed to be full.
        let cause = match cause {
            Cause::LocalDisks if !self.circumstances.events.rejects_blocks => Cause::Unknown,
            Cause::LocalRows if !self.circumstances.rejects_rows => Cause::Unknown,
            Cause::LocalDisks | Cause::LocalRows | Cause::FullPeer | Cause::Offline(_) | Cause::Unknown => cause,
        };
        let unchanged =
            previous.filter(|previous| previous.cause == cause && !previous.has_changed(&self.circumstances));
        let since = unchanged.map_or(now, |previous| previous.since);
        let age = now.saturating_sub(since);
        let cost = now.saturating_sub(self.started_at) * COST_FACTOR;
        let interval = self.repair_interval;
        // If the end of the cause will be noticed, the timer only finds work that has become unnecessary.
        let observed_delay = (age * OBSERVED_AGE_FACTOR).clamp(interval, interval * OBSERVED_INTERVALS_MAX);
        let (delay, shortest_delay) = match cause {
            Cause::Unknown => {
                let delay = (age / AGE_DIVISOR).min(cost.max(interval * INTERVALS_MAX));
                (delay, delay.min(cost))
            }
            // New work can be a deletion, which needs no space.
            Cause::LocalRows | Cause::FullPeer => (observed_delay, observed_delay.min(cost)),
            // New work would fail too.
            Cause::LocalDisks | Cause::Offline(_) => (observed_delay, observed_delay),
        };
        Backoff { cause, circumstances: self.circumstances, since, due_at: now + delay, earliest: now + shortest_delay }
    }
}

impl Backoff {
    /// Whether this attempt should be made.
    pub fn allows(&self, attempt: &Attempt) -> bool {
        attempt.started_at >= self.due_at || self.has_changed(&attempt.circumstances)
    }

    /// Records that more work has arrived, which may succeed.
    pub(crate) fn hasten(&mut self) {
        self.due_at = self.earliest;
    }

    fn has_changed(&self, now: &Circumstances) -> bool {
        let then = &self.circumstances;
        let has_local_change = now.newest != then.newest || now.events.local != then.events.local;
        match self.cause {
            Cause::LocalDisks => has_local_change || !now.events.rejects_blocks,
            Cause::Offline(node) => has_local_change || now.connected.contains(&node),
            Cause::LocalRows | Cause::FullPeer | Cause::Unknown => now != then,
        }
    }
}

/// The partitions, or their epochs, whose last attempt has failed, each with a description of the failure.
#[derive(Debug)]
pub(crate) struct RetrySchedule<T, K = Partition>(Mutex<BTreeMap<K, (Backoff, T)>>);

impl<T, K> Default for RetrySchedule<T, K> {
    fn default() -> Self {
        RetrySchedule(Mutex::default())
    }
}

impl<T: Clone, K: Ord> RetrySchedule<T, K> {
    /// Returns the last failure instead, unless this attempt should be made.
    pub(crate) fn check(&self, partition: K, attempt: &Attempt) -> Result<(), T> {
        match self.0.lock().get(&partition) {
            Some((backoff, failure)) if !backoff.allows(attempt) => Err(failure.clone()),
            Some(_) | None => Ok(()),
        }
    }

    /// Records the result of an attempt. `failure` is `None` unless its cause can last.
    pub(crate) fn record(&self, partition: K, attempt: Attempt, failure: Option<(Cause, T)>, now: Duration) {
        let mut failures = self.0.lock();
        let previous = failures.remove(&partition).map(|(backoff, _)| backoff);
        if let Some((cause, failure)) = failure {
            failures.insert(partition, (attempt.failed(previous.as_ref(), cause, now), failure));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(crate) fn last_failure(&self, partition: K) -> Option<T> {
        self.0.lock().get(&partition).map(|(_, failure)| failure.clone())
    }

    pub(crate) fn is_any_due(&self, attempt: &Attempt) -> bool {
        self.0.lock().values().any(|(backoff, _)| backoff.allows(attempt))
    }

    /// Discards the failures of all other partitions.
    pub(crate) fn retain(&self, partitions: &[K]) {
        self.0.lock().retain(|partition, _| partitions.contains(partition));
    }

    /// See [`Backoff::hasten`].
    pub(crate) fn hasten(&self, partition: K) {
        if let Some((backoff, _)) = self.0.lock().get_mut(&partition) {
            backoff.hasten();
        }
    }
}
