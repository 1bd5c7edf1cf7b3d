//! Limits on background traffic between zones, and the throughput of *links*, the connections between nodes.
//!
//! The scarce resource is the sender's uplink, which several nodes may fetch from at once. Before a background
//! transfer, the receiver therefore reserves its size in the sender's [`Budget`], and waits until the earlier
//! reservations are covered (`coordinator::background`). No request is open during that wait, so no timeout can expire,
//! and client requests never pass through it.

pub mod budget;
mod cache;
pub mod limit;
pub mod throughput;

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use trellis_env::Env;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::quorum::NodeId;

use budget::{Budget, TransferSize};
pub use cache::LimitsCache;
use throughput::{Samples, Throughput};

/// A node reports only its busiest links, so that the report of a cluster grows linearly with its size.
const REPORTED_LINKS_MAX: usize = 16;

/// The query for [`Bandwidth::configured`].
#[derive(Serialize, Deserialize)]
pub(crate) struct LimitQuery;

/// The query for an [`UplinkReport`].
#[derive(Serialize, Deserialize)]
pub(crate) struct UplinkQuery;

/// Reports this many reads for background work. The reply is the time for which the sender must then rest, so that
/// the work stays within its share of the receiver's disks.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChargeReads(pub ReadKind, pub u32);

/// What a background transfer reads at its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ReadKind {
    Block,
    /// A row with its inline body.
    Row,
}

/// The announcement of a background transfer to its sender, which reserves a part of its uplink. The reply is the number
/// of bytes that the transfer must wait for.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Reservation {
    pub bytes: u64,
    pub size: TransferSize,
    /// The sender's current limit.
    pub bytes_per_s: u64,
}

impl Reservation {
    /// Adds the reservation to a budget, and returns the number of bytes that it must wait for.
    pub(crate) fn apply(self, budget: &mut Budget, env: &Env) -> u64 {
        budget.reserve(self.bytes, self.size, self.bytes_per_s, env.clock.monotonic())
    }
}

/// A node's report on its links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkReport {
    /// The limit in its configuration, in bytes per second.
    pub configured: Option<u64>,
    /// Its busiest links.
    pub links: Vec<(NodeId, Throughput)>,
}

/// The limits and the throughput of one node's links.
#[derive(Debug, Default)]
pub struct Bandwidth {
    /// The limits that operators have set at run time.
    pub limits: LimitsCache,
    /// The limit in this node's configuration; zero if there is none.
    configured: AtomicU64,
    uplink: Mutex<Budget>,
    samples: Mutex<Samples>,
}

impl Bandwidth {
    /// Sets the limit that applies unless an operator has set one for this node's zone. Zero means unlimited.
    pub fn configure(&self, bytes_per_s: u64) {
        self.configured.store(bytes_per_s, Ordering::Relaxed);
    }

    /// The limit in this node's configuration, in bytes per second.
    pub fn configured(&self) -> Option<u64> {
        Some(self.configured.load(Ordering::Relaxed)).filter(|bytes_per_s| *bytes_per_s > 0)
    }

    /// The recent throughput of all links of this node.
    pub fn throughput(&self) -> Vec<(NodeId, Throughput)> {
        self.samples().throughput()
    }

    pub(crate) fn samples(&self) -> MutexGuard<'_, Samples> {
        self.samples.lock()
    }

    /// Reserves a part of this node's uplink, and returns the number of bytes that the transfer must wait for.
    pub(crate) fn reserve(&self, env: &Env, reservation: Reservation) -> u64 {
        reservation.apply(&mut self.uplink.lock(), env)
    }

    pub(crate) fn report(&self) -> UplinkReport {
        let configured = self.configured();
        let mut links = self.throughput();
        links.sort_by_key(|(_, link)| Reverse(link.sent_bytes_per_s));
        links.truncate(REPORTED_LINKS_MAX);
        UplinkReport { configured, links }
    }
}
