//! The coordinator: runs quorum operations against the replicas of rows, blocks and K2V items.
//!
//! An attempt is a state machine from `trellis-spec`. The coordinator broadcasts its requests and feeds it the replies
//! until it is done. It supplies what a pure state machine cannot: deadlines, backoff, fresh stamps and the choice of
//! the nearest replica. A quorum counts only replies that were given under one view.
//!
//! See `docs/concepts/glossary.md` for the terms.

pub mod background;
pub mod blocks;
mod date;
pub(crate) mod fetching;
pub(crate) mod former_owners;
mod guesses;
pub mod items;
pub(crate) mod placing;
pub(crate) mod quorum;
pub(crate) mod ranges;
mod recovery;
mod references;
mod retries;
pub mod routing;
pub(crate) mod rows;
pub(crate) mod shares;
mod space;
pub(crate) mod versions;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_env::{Boxed, Env};
use trellis_link::{Lane, Network, PeerId};
use trellis_locks::Mutex;
use trellis_spec::peer::Envelope;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Audience, Reply};
use trellis_spec::stamp::{Incarnation, Issuer};

use crate::common::key_locks::KeyLocks;
use crate::common::limits::Limits;
use crate::layouts::Layouts;
use crate::layouts::recovery::RecoveryState;
use crate::peers::trust::EventTime;
use crate::replica::{Payload, Replica, ReplyWithBody};
use fetching::Scheduler;
use items::Dots;
use items::listeners::Listeners;
use placing::Uplink;
use quorum::calls::Calls;
pub use quorum::driver::AttemptResult;
pub use quorum::replies::{ReplyTracker, RoundReply};
pub use quorum::retry::Contention;
use quorum::throttle::Throttle;
use routing::place::Place;
use routing::shard_maps::ShardMaps;

/// The number of rows that one read or listing repairs concurrently. Each repair can carry an inline body.
const REPAIR_BATCH_ROWS: usize = 128;

/// Runs the operations of one node on the rows of the cluster.
pub struct Coordinator {
    pub env: Env,
    pub limits: Limits,
    pub key_locks: KeyLocks,
    /// Memory for the blocks of uploads, in KiB.
    pub(crate) upload_memory: Arc<Semaphore>,
    /// The additional memory with which uploads receive large blocks, in KiB.
    large_block_memory: Semaphore,
    /// Memory for blocks fetched ahead of readers, in KiB.
    pub download_memory: Arc<Semaphore>,
    /// Memory for messages to replicas that were not needed for the quorum, in KiB.
    linger_memory: Arc<Semaphore>,
    /// One permit for each repair of a row that a read or a listing is running.
    repair_permits: Semaphore,
    /// Assigns fetches to their sources.
    pub(crate) scheduler: Scheduler,
    /// Paces and routes the blocks of uploads.
    pub uplink: Uplink,
    /// The reservations of bandwidth for background transfers.
    accounts: background::Accounts,
    storage_cache: shares::StorageCache,
    pub replica: Arc<Replica>,
    pub calls: Calls,
    pub shard_maps: ShardMaps,
    pub recovery: Arc<RecoveryState>,
    issuer: Mutex<Issuer>,
    /// When a replica last reported a ballot that is far ahead of this node's clock.
    last_future_ballot: EventTime,
    dots: Dots,
    /// Held while a write reads a full K2V item to replace its equal values. Partitions share the locks.
    full_item_locks: [tokio::sync::Mutex<()>; 4],
    listeners: Listeners,
    /// Limits the rate of background work.
    pub throttle: Throttle,
}

impl Coordinator {
    /// Creates the coordinator of a process that is starting.
    pub fn new(env: Env, limits: Limits, replica: Arc<Replica>, network: Arc<dyn Network>) -> Self {
        let issuer = Mutex::new(Issuer::new(new_incarnation(&env)));
        let memory = |bytes: usize| Arc::new(Semaphore::new(bytes >> 10));
        let upload_memory = memory(limits.blocks_in_flight_bytes);
        let download_memory = memory(limits.download_ahead_bytes);
        let linger_memory = memory(limits.linger_bytes);
        replica.network.get_or_init(|| Arc::downgrade(&network));
        let calls = Calls::new(env.clone(), &limits, replica.clone(), network);
        let throttle = Throttle::new(env.clone(), &limits, replica.clone());
        let recovery = Arc::new(RecoveryState::open(replica.layouts().clone()));
        Coordinator {
            shard_maps: ShardMaps::new(recovery.clone()),
            recovery,
            scheduler: Scheduler::new(env.clone(), limits.small_block_bytes()),
            uplink: Uplink::default(),
            large_block_memory: Semaphore::new(limits.large_block_memory_kib()),
            accounts: background::Accounts::default(),
            storage_cache: shares::StorageCache::default(),
            dots: Dots::default(),
            full_item_locks: Default::default(),
            listeners: Listeners::new(calls.clone(), limits.request_deadline_ms),
            env,
            limits,
            key_locks: KeyLocks::new(),
            upload_memory,
            download_memory,
            linger_memory,
            repair_permits: Semaphore::new(2 * REPAIR_BATCH_ROWS),
            calls,
            replica,
            issuer,
            last_future_ballot: EventTime::default(),
            throttle,
        }
    }

    /// Records client activity, which throttles background work.
    pub fn record_client_operation(&self) {
        self.throttle.record_client_request();
    }

    /// The incarnation that currently issues this node's stamps. An operation must not be retried under another one,
    /// whose stamps may be lower than those of the earlier attempts.
    pub fn incarnation(&self) -> Incarnation {
        self.issuer().incarnation()
    }

    fn deadline(&self) -> Boxed<'static, ()> {
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        self.env.clock.sleep(timeout)
    }

    /// Like [`Self::deadline`], but later while the slow links to the replicas are busy.
    fn deadline_at(&self, place: &Place) -> Boxed<'static, ()> {
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        self.calls.request_deadline(place, timeout)
    }

    /// The recipients of a request, nearest first, and how many of them must return the inline body for a read. One
    /// suffices if it is this node.
    fn recipients(&self, place: &Place, audience: Audience) -> (Vec<NodeId>, usize) {
        let nodes = self.nearest_first(audience.recipients(&place.sets));
        let with_body = if nodes.first() == Some(&self.me()) { 1 } else { 2 };
        (nodes, with_body)
    }

    /// Calls one node, resending until it replies. The caller enforces the timeout by dropping the future.
    pub fn call(
        &self,
        node: NodeId,
        lane: Lane,
        envelope: Envelope,
        payload: Payload,
    ) -> Boxed<'static, ReplyWithBody> {
        self.calls.call(node, lane, envelope, payload)
    }

    /// Sorts nodes by round-trip time, with this node first.
    pub(crate) fn nearest_first(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        let distance = |node: &NodeId| {
            if *node == self.me() { Duration::ZERO } else { self.round_trip_to(*node).unwrap_or(Duration::MAX) }
        };
        nodes.sort_by_cached_key(|node| (distance(node), *node));
        nodes
    }

    /// Keeps the calls that were not needed for the quorum running in the background for a while, if memory allows.
    ///
    /// `bytes` is the approximate memory that the calls hold. `on_reply` receives each reply, and is dropped when
    /// waiting ends.
    pub(crate) fn linger<T: Send + 'static>(
        &self,
        calls: FuturesUnordered<Boxed<'static, T>>,
        bytes: usize,
        mut on_reply: impl FnMut(T) + Send + 'static,
    ) {
        if calls.is_empty() {
            return;
        }
        let Some(permit) = self.reserve_linger_memory(bytes) else {
            return;
        };
        let env = self.env.clone();
        let timeout = Duration::from_millis(self.limits.linger_ms);
        let task = async move {
            let collect_replies = calls.for_each(|received| {
                on_reply(received);
                std::future::ready(())
            });
            let _ = env.timeout(timeout, collect_replies).await;
            drop(permit);
        };
        self.env.spawner.spawn("linger", Box::pin(task));
    }

    fn reserve_linger_memory(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        // Even a small message needs a task and timers.
        const MIN_BYTES: usize = 32 << 10;
        let kib = u32::try_from(bytes.max(MIN_BYTES) >> 10).unwrap_or(u32::MAX);
        self.linger_memory.clone().try_acquire_many_owned(kib).ok()
    }

    /// Waits until the node may run one more repair of a batch of `count`. A single repair never waits for the batches
    /// of other requests.
    async fn repair_permit(&self, count: usize) -> Option<SemaphorePermit<'_>> {
        match count {
            0 | 1 => None,
            _ => self.repair_permits.acquire().await.ok(),
        }
    }

    /// Throttles background work in favour of clients: sleeps for the time that `steps` steps may take at the current
    /// rate.
    pub async fn throttle_steps(&self, steps: u64) {
        self.throttle.wait(steps).await;
    }

    /// Advances this node's stamps past the one in a reply.
    pub fn observe<V>(&self, reply: &Reply<V>) {
        let stamp = match reply {
            Reply::Nack { seen: stamp } => Some(*stamp),
            Reply::Row { accepted: Some(accepted), .. } | Reply::Promise { accepted: Some(accepted), .. } => {
                Some(accepted.ballot)
            }
            Reply::Row { accepted: None, .. } | Reply::Promise { accepted: None, .. } => None,
            Reply::Accept | Reply::Gated | Reply::TooFarAhead => None,
        };
        // A stamp from a clock that is far ahead must affect only its own row, not all writes of this node.
        let skew_us = self.limits.clock_skew_max_ms.saturating_mul(1000);
        let Some(stamp) = stamp else { return };
        if stamp.time <= self.creation_us().saturating_add(skew_us) {
            self.issuer().observe(stamp)
        } else {
            self.last_future_ballot.set(self.env.clock.monotonic())
        }
    }

    /// A timer for stragglers: two round trips to the farthest replica, but at least the configured straggler timeout.
    pub(crate) fn straggler_timer(&self, place: &Place) -> Boxed<'static, ()> {
        let members = place.sets.iter().flat_map(|set| set.nodes());
        let nodes = members.map(|member| place.node_of(*member));
        let others = nodes.filter(|node| *node != self.me());
        let farthest = others.filter_map(|node| self.round_trip_to(node)).max();
        let minimum = Duration::from_millis(self.limits.straggler_timeout_ms);
        self.env.clock.sleep(minimum.max(farthest.unwrap_or_default() * 2))
    }

    /// The round-trip time of a small message to a node, if it is known.
    pub(crate) fn round_trip_to(&self, node: NodeId) -> Option<Duration> {
        self.calls.round_trip_to(node)
    }

    pub fn me(&self) -> NodeId {
        self.calls.me
    }

    /// Sets the known nodes, with or without a role. All of them receive layouts.
    pub fn set_known_nodes(&self, nodes: impl Iterator<Item = (NodeId, PeerId)>) {
        self.calls.set_known_nodes(nodes);
    }

    /// This node's knowledge of layouts.
    pub fn layouts(&self) -> &Arc<Layouts> {
        self.replica.layouts()
    }

    fn issuer(&self) -> trellis_locks::MutexGuard<'_, Issuer> {
        self.issuer.lock()
    }
}

/// A stamp issuer ID that has never been used.
fn new_incarnation(env: &Env) -> Incarnation {
    if has_flaw(NodeFlaw::StampsShared) { Incarnation(1) } else { Incarnation(env.random_u64()) }
}
