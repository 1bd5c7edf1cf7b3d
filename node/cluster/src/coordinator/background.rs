//! Applies the [bandwidth limits](crate::bandwidth) to the data that syncs, repairs and shard moves transfer.
//!
//! Callers must not put a timeout around the methods that wait for a limit, because the wait can be arbitrarily long.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use trellis_env::{CollectTree, boxed};
use trellis_locks::Mutex;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;

use super::Coordinator;
use crate::bandwidth::budget::{Budget, TransferSize};
use crate::bandwidth::limit::BandwidthLimits;
use crate::bandwidth::{ChargeReads, LimitQuery, ReadKind, Reservation};
use crate::layouts::LayoutSnapshot;
use crate::peers::active_layouts::active_layouts;

/// How long a transfer waits for the limits to be read, and for a reply of the sender.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a sender's configured limit is cached. It changes only in a restart.
const CONFIGURED_TTL: Duration = Duration::from_secs(10);
/// A reservation covers at least this fraction of a second, so that a small row does not cost a round trip.
const RESERVATIONS_PER_S: u64 = 4;
/// The maximum number of bytes that stay reserved without being used. It is also the largest burst that they allow.
const CREDIT_MAX_BYTES: u64 = 4 << 20;

/// The reservations of this node, by sender.
#[derive(Default)]
pub(super) struct Accounts(Mutex<BTreeMap<NodeId, Arc<Account>>>);

/// The reservations at one sender. Each pending reservation has a reference to it.
#[derive(Default)]
struct Account {
    /// The limit in the sender's configuration, and the monotonic time until which it is cached.
    configured: tokio::sync::Mutex<(Option<u64>, Duration)>,
    /// Each lock is held by the one transfer of its size that has a reservation, so that the receivers of a sender
    /// alternate.
    small_lock: tokio::sync::Mutex<()>,
    large_lock: tokio::sync::Mutex<()>,
    /// The bytes that were reserved and not used.
    credit_bytes: AtomicU64,
    /// A local budget that is used instead of the sender's if the sender does not reply.
    budget: Mutex<Budget>,
}

/// The sources from which a background transfer may fetch.
pub(super) enum Admission {
    /// These sources have no limit.
    Unlimited(Vec<NodeId>),
    /// The transfer has a reservation at this source.
    Reserved(NodeId),
}

/// The limit on the background traffic of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeLimit {
    /// Its zone has no limit, so its configuration applies.
    Configured,
    /// Its share of its zone's limit in bytes per second; `None` if that is unlimited.
    Share(Option<u64>),
}

impl NodeLimit {
    /// The limit of a node at this time since the Unix epoch.
    pub fn of(snapshot: &LayoutSnapshot, limits: &BandwidthLimits, node: NodeId, wall_us: u64) -> Self {
        let zone = zone_of(snapshot, node);
        let Some(limit) = limits.of_zone(zone) else {
            return NodeLimit::Configured;
        };
        NodeLimit::Share(limit.at(wall_us).map(|bytes_per_s| {
            let members = active_layouts(snapshot).flat_map(|layout| &layout.members);
            let senders = members.filter(|member| member.role.stores() && Some(member.zone.as_str()) == zone);
            let senders: BTreeSet<NodeId> = senders.map(|member| member.id).collect_tree();
            (bytes_per_s / senders.len().max(1) as u64).max(1)
        }))
    }

    /// The limit in bytes per second of a node with this configured limit; `None` if it is unlimited.
    pub fn or(self, configured: Option<u64>) -> Option<u64> {
        match self {
            NodeLimit::Configured => configured,
            NodeLimit::Share(share) => share,
        }
    }
}

/// The zone of a node in the newest layout that includes it.
fn zone_of(snapshot: &LayoutSnapshot, node: NodeId) -> Option<&str> {
    let member = snapshot.peer.knowledge.newest_first().find_map(|layout| layout.member(node))?;
    Some(&member.zone)
}

impl Coordinator {
    /// Reports background reads to their source. Returns how long to rest, so that they stay within the source's [share
    /// of disk time](crate::inventory::disk_share).
    #[boxed]
    pub(crate) async fn report_reads(&self, source: NodeId, kind: ReadKind, reads: u32) -> Duration {
        self.calls.query(source, ChargeReads(kind, reads), TIMEOUT).await.unwrap_or_default()
    }

    /// Charges `bytes` that background work has received from `node`, and waits until the limit allows more.
    pub(crate) async fn pace_background(&self, node: NodeId, bytes: u64) {
        if self.is_limited(node).await {
            self.reserve(node, bytes, TransferSize::Small).await;
        }
    }

    /// Waits until this node's limit allows it to send `bytes` of background data to `node`.
    pub(crate) async fn pace_background_to(&self, node: NodeId, bytes: u64) {
        if self.is_remote(node) && self.rate_of(self.me()).await.is_some() {
            self.reserve(self.me(), bytes, TransferSize::Small).await;
        }
    }

    /// Waits until a background transfer may fetch `bytes` from some of these equivalent sources.
    #[boxed]
    pub(super) async fn admit_background(&self, sources: Vec<NodeId>, bytes: u64, size: TransferSize) -> Admission {
        let mut unlimited = Vec::new();
        for node in &sources {
            if !self.is_limited(*node).await {
                unlimited.push(*node);
            }
        }
        let pending_count = |node: &NodeId| Arc::strong_count(&self.account(*node));
        match sources.into_iter().min_by_key(pending_count) {
            Some(node) if unlimited.is_empty() => {
                self.reserve(node, bytes, size).await;
                Admission::Reserved(node)
            }
            Some(_) | None => Admission::Unlimited(unlimited),
        }
    }

    /// Returns a part of a reservation that was not needed, so that the next transfer can use it.
    pub(super) fn refund_background(&self, node: NodeId, bytes: u64) {
        let credit_bytes = &self.account(node).credit_bytes;
        credit_bytes.fetch_add(bytes, Ordering::Relaxed);
        credit_bytes.fetch_min(CREDIT_MAX_BYTES, Ordering::Relaxed);
    }

    /// The current limit of a node. If the cached limits are old, waits at most `timeout` for new ones.
    pub async fn background_limit(&self, node: NodeId, timeout: Duration) -> NodeLimit {
        let limits = self.replica.bandwidth.limits.get(&self.env, timeout).await;
        NodeLimit::of(&self.layouts().now(), &limits, node, self.env.clock.wall_us())
    }

    /// Whether a node is in another zone and connected. A transfer with a disconnected node should fail without delay.
    fn is_remote(&self, node: NodeId) -> bool {
        !self.calls.is_in_own_zone(node) && self.round_trip_to(node).is_some()
    }

    async fn is_limited(&self, sender: NodeId) -> bool {
        self.is_remote(sender) && self.rate_of(sender).await.is_some()
    }

    /// The limit of a sender in bytes per second, if it has one now.
    #[boxed]
    async fn rate_of(&self, sender: NodeId) -> Option<u64> {
        let own_limit = self.replica.bandwidth.configured();
        match self.background_limit(sender, TIMEOUT).await {
            NodeLimit::Share(share) => return share,
            NodeLimit::Configured if sender == self.me() => return own_limit,
            NodeLimit::Configured => {}
        }
        let account = self.account(sender);
        let mut cached = account.configured.lock().await;
        if self.env.clock.monotonic() >= cached.1 {
            let reply = self.calls.query(sender, LimitQuery, TIMEOUT).await;
            // Until the sender has reported a limit, this node's limit applies to it.
            *cached = (reply.unwrap_or(cached.0.or(own_limit)), self.env.clock.monotonic() + CONFIGURED_TTL);
        }
        cached.0
    }

    fn account(&self, sender: NodeId) -> Arc<Account> {
        self.accounts.0.lock().entry(sender).or_default().clone()
    }

    /// Reserves `bytes` at a sender, and waits until the limit has covered all earlier reservations.
    #[boxed]
    async fn reserve(&self, sender: NodeId, bytes: u64, size: TransferSize) {
        let account = self.account(sender);
        let layout = self.layouts().now().newest();
        let _guard = match size {
            TransferSize::Small => account.small_lock.lock().await,
            TransferSize::Large => account.large_lock.lock().await,
        };
        let credit_bytes = account.credit_bytes.swap(0, Ordering::Relaxed);
        if credit_bytes >= bytes {
            return self.refund_background(sender, credit_bytes - bytes);
        }
        let Some(bytes_per_s) = self.rate_under(sender, layout).await else {
            return;
        };
        let reservation = Reservation {
            bytes: (bytes - credit_bytes).max((bytes_per_s / RESERVATIONS_PER_S).min(CREDIT_MAX_BYTES)),
            size,
            bytes_per_s,
        };
        let mut ahead_bytes = self.send_reservation(sender, &account, reservation).await;
        // The steps last at most a second, so that a new limit applies at once.
        while ahead_bytes > 0 {
            let Some(bytes_per_s) = self.rate_under(sender, layout).await else {
                return;
            };
            let step_bytes = ahead_bytes.min(bytes_per_s);
            let step = Duration::from_micros(step_bytes.saturating_mul(1_000_000) / bytes_per_s.max(1));
            self.env.clock.sleep(step).await;
            ahead_bytes -= step_bytes;
        }
        self.refund_background(sender, credit_bytes + reservation.bytes - bytes);
    }

    /// The limit for a transfer that started under `layout`. There is no reason to wait for a transfer that will be
    /// rejected because of a newer layout, or whose sender is no longer connected.
    async fn rate_under(&self, sender: NodeId, layout: LayoutVersion) -> Option<u64> {
        let is_connected = sender == self.me() || self.round_trip_to(sender).is_some();
        if !is_connected || self.layouts().now().newest() != layout {
            return None;
        }
        self.rate_of(sender).await
    }

    /// Adds a reservation to the sender's budget, and returns the number of bytes that the transfer must wait for.
    async fn send_reservation(&self, sender: NodeId, account: &Account, reservation: Reservation) -> u64 {
        let reply = self.calls.query(sender, reservation, TIMEOUT).await;
        reply.unwrap_or_else(|| reservation.apply(&mut account.budget.lock(), &self.env))
    }
}
