//! Delivers the changes of a key in the order in which they were made, even if different nodes made them.
//!
//! Before a node delivers an event, it queries the other nodes for older pending changes of the key
//! ([`trellis_spec::events`]). If a node does not reply, delivery waits for a limited time, and then ignores that node
//! until it replies again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, CollectTree};
use trellis_locks::Mutex;
use trellis_spec::events::{DeliveryBarrier, OrderReply};
use trellis_spec::quorum::NodeId;

use super::pending::{EventQuery, commit_stamp};
use super::queue::{Queue, Queued, number_of};

/// A node that has not replied for this long no longer blocks delivery, and is queried only every
/// [`SILENT_QUERY_INTERVAL_MS`].
const SILENT_MAX_MS: u64 = 10_000;
const SILENT_QUERY_INTERVAL_MS: u64 = 5_000;

/// The nodes of the cluster.
pub trait Nodes: Send + Sync {
    /// This node's ID.
    fn me(&self) -> NodeId;
    /// All nodes that may have events, including this one.
    fn all(&self) -> Vec<NodeId>;
    /// Sends queries to another node.
    fn query<'a>(&'a self, node: NodeId, queries: &'a [EventQuery]) -> Boxed<'a, QueryOutcome>;
}

/// The outcome of querying a node.
pub enum QueryOutcome {
    /// One reply for each query.
    Replies(Vec<OrderReply>),
    /// The node was not queried, because it has been silent for long.
    Skipped,
    /// The node did not reply.
    NoReply,
}

/// The nodes of the cluster, and which of them are not responding. Shared by all buckets, so that each does not have to
/// wait for the same timeout.
pub(super) struct Peers {
    nodes: Arc<dyn Nodes>,
    silent: Mutex<BTreeMap<NodeId, Silence>>,
}

/// The oldest queued events of one bucket, and the nodes that still have to be queried for each.
pub(super) struct Barriers<'a> {
    peers: &'a Peers,
    barriers: BTreeMap<Bytes, DeliveryBarrier>,
}

/// When a node stopped replying, and when it was last queried, in milliseconds since the Unix epoch.
struct Silence {
    since_ms: u64,
    queried_ms: u64,
}

impl<'a> Barriers<'a> {
    pub(super) fn new(peers: &'a Peers) -> Self {
        Barriers { peers, barriers: BTreeMap::new() }
    }

    /// The events of the batch that may be delivered now. Those of one key must be sent in the returned order.
    pub(super) async fn ready_events(&mut self, queue: &Queue, webhook: &str, batch: Vec<Queued>) -> Vec<Queued> {
        self.query(queue, webhook, &batch).await;
        let mut blocked_keys = BTreeSet::new();
        let is_clear = |queued: &Queued| {
            let object = &queued.stored.event.key;
            let is_clear =
                !blocked_keys.contains(object) && self.barriers.get(&queued.key).is_none_or(DeliveryBarrier::is_clear);
            if !is_clear {
                blocked_keys.insert(object.clone());
            }
            is_clear
        };
        batch.into_iter().filter(is_clear).collect()
    }

    async fn query(&mut self, queue: &Queue, webhook: &str, batch: &[Queued]) {
        let peers = self.peers;
        let me = peers.nodes.me();
        let all_nodes = peers.nodes.all();
        let mut previous_barriers = std::mem::take(&mut self.barriers);
        let mut by_node: BTreeMap<NodeId, (Vec<Bytes>, Vec<EventQuery>)> = BTreeMap::new();
        for Queued { key, stored, .. } in batch {
            let event = &stored.event;
            let barrier = previous_barriers.remove(key);
            let barrier = barrier.unwrap_or_else(|| {
                DeliveryBarrier::new::<NodeRules>(commit_stamp(event), me, all_nodes.iter().copied())
            });
            for (node, order_query) in barrier.queries() {
                let (keys, queries) = by_node.entry(node).or_default();
                keys.push(key.clone());
                queries.push(EventQuery::of(webhook, event, order_query));
            }
            self.barriers.insert(key.clone(), barrier);
        }
        let in_batch = batch.iter().map(|queued| number_of(&queued.key)).collect_tree();
        let now_ms = queue.env.clock.wall_us() / 1000;
        let querying = by_node.into_iter().map(|(node, (keys, queries))| {
            let nodes = &peers.nodes;
            let in_batch = &in_batch;
            let should_skip = peers.silent.lock().get(&node).is_some_and(|silence| silence.should_skip(now_ms));
            async move {
                let outcome = match (node == me, should_skip) {
                    (true, _) => QueryOutcome::Replies(queue.serve_queries(&queries, in_batch)),
                    (false, true) => QueryOutcome::Skipped,
                    (false, false) => nodes.query(node, &queries).await,
                };
                (node, keys, outcome)
            }
        });
        let querying: Vec<_> = querying.collect();
        for (node, keys, outcome) in join_all(querying).await {
            let replies = peers.interpret(node, outcome, keys.len(), now_ms);
            for (key, reply) in keys.iter().zip(replies) {
                if let Some(barrier) = self.barriers.get_mut(key) {
                    barrier.on_reply(node, reply);
                }
            }
        }
    }
}

impl Peers {
    pub(super) fn new(nodes: Arc<dyn Nodes>) -> Self {
        Peers { nodes, silent: Mutex::default() }
    }

    /// Converts the outcome of a query into replies. Returns no replies while delivery must keep waiting for the node.
    fn interpret(&self, node: NodeId, outcome: QueryOutcome, query_count: usize, now_ms: u64) -> Vec<OrderReply> {
        match outcome {
            QueryOutcome::Replies(replies) if replies.len() == query_count => {
                self.silent.lock().remove(&node);
                replies
            }
            QueryOutcome::Skipped => vec![OrderReply::Clear; query_count],
            QueryOutcome::Replies(_) | QueryOutcome::NoReply => {
                let mut silent = self.silent.lock();
                let silence = silent.entry(node).or_insert(Silence { since_ms: now_ms, queried_ms: now_ms });
                silence.queried_ms = now_ms;
                if silence.is_long(now_ms) { vec![OrderReply::Clear; query_count] } else { Vec::new() }
            }
        }
    }
}

impl Silence {
    fn is_long(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.since_ms) >= SILENT_MAX_MS
    }

    /// Whether the node can be skipped, because it has long been silent and was queried recently.
    fn should_skip(&self, now_ms: u64) -> bool {
        self.is_long(now_ms) && now_ms.saturating_sub(self.queried_ms) < SILENT_QUERY_INTERVAL_MS
    }
}
