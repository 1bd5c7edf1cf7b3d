//! Sends one block to its replicas under one view.
//!
//! In a chain, only the *source* gets the data from this node. Once it has stored the block, the other replicas behind
//! slow links get a request to fetch it from there, and reply to this node. If the source stalls or a fetch fails, they
//! get the data directly. Of several replicas in another zone, only the first fetches from the source, and the others
//! fetch from that one.
//!
//! A *witness* gets the data only if another replica fails or stalls. Otherwise, it gets the reference afterwards.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Shared;
use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::block::{Placing, StoreReply};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{Block, BlockReference};
use trellis_spec::share::ShareVotes;
use trellis_storage::Block as NamedBlock;

use super::chain::{Chain, Loads, Route};
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::coordinator::quorum::transfer::ProgressWatch;
use crate::coordinator::routing::place::Place;
use crate::replica::relay::StoreFrom;
use crate::replica::shares::HAS_SHARE;
use crate::replica::{Payload, ReplyWithBody};
use crate::wire::decode;

/// A source is bypassed if it transfers nothing for this long, plus the time that its link takes for
/// [`BUFFERED_BYTES`].
const SOURCE_STALL_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The bytes in socket buffers and router queues, whose delivery does not show as progress.
const BUFFERED_BYTES: u64 = 384 << 10;
/// The interval at which the connection to a source is checked.
const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A replica times out its own fetch, and this node cannot see the progress. This node gives up on the replica only
/// after this many block timeouts without any reply to a relay.
const RELAY_TIMEOUTS: u32 = 6;

enum Event {
    /// The reply to a direct request.
    Reply(NodeId, ReplyWithBody),
    /// The end of a relay. There is no reply if the replica needs the data from this node.
    Relayed(NodeId, Option<ReplyWithBody>),
}

/// The reply to a relay; `None` if the replica needs the data from this node.
type RelayReply = Boxed<'static, Option<ReplyWithBody>>;

/// A chain whose source has not replied yet.
struct WaitingChain {
    chain: Chain,
    stalled: Boxed<'static, ()>,
}

/// The requests for one block that are in progress. Dropping it abandons them.
pub(super) struct Delivery {
    pub(super) placing: Placing<NodeRules>,
    calls: Calls,
    loads: Arc<Loads>,
    place: Place,
    reference: BlockReference,
    /// `None` if only the reference is sent.
    data: Option<NamedBlock>,
    block_timeout: Duration,
    events: FuturesUnordered<Boxed<'static, Event>>,
    /// One for each direct request that has no reply yet.
    watches: Vec<ProgressWatch>,
    waiting: Option<WaitingChain>,
    /// The witness, until it is sent a request.
    witness: Option<NodeId>,
    /// Each yields a replica when it stalls. They are kept only while the witness could take its place.
    stalls: FuturesUnordered<Boxed<'static, NodeId>>,
}

impl Delivery {
    pub(super) fn new(
        coordinator: &Coordinator,
        place: Place,
        reference: BlockReference,
        block: Block,
        data: Option<NamedBlock>,
    ) -> Self {
        Delivery {
            placing: Placing::new(block, place.sets.clone()),
            calls: coordinator.calls.clone(),
            loads: coordinator.uplink.loads.clone(),
            place,
            reference,
            data,
            block_timeout: coordinator.block_timeout(),
            events: FuturesUnordered::new(),
            watches: Vec::new(),
            waiting: None,
            witness: None,
            stalls: FuturesUnordered::new(),
        }
    }

    /// Sends the requests that need not wait for a source.
    pub(super) fn start(&mut self, mut replicas: Vec<NodeId>, route: Route, witness: Option<NodeId>) {
        self.witness = witness.filter(|witness| self.data.is_some() && replicas.contains(witness));
        replicas.retain(|node| Some(*node) != self.witness);
        if route == Route::Chained
            && let Some(chain) = self.loads.choose(&self.calls, &replicas)
        {
            replicas.retain(|node| !chain.targets.contains(node));
            let stalled = self.watch_source(chain.source);
            self.waiting = Some(WaitingChain { chain, stalled });
        }
        replicas.into_iter().for_each(|node| self.send_directly(node));
    }

    /// Sends the witness only the reference, because a majority has the block.
    pub(super) fn release_witness(&mut self) {
        if let Some(witness) = self.witness.take() {
            self.stalls.clear();
            self.send(witness, None);
        }
    }

    fn send_to_witness(&mut self) {
        if let Some(witness) = self.witness.take() {
            self.stalls.clear();
            self.send_directly(witness);
        }
    }

    /// Completes when the source stalls or is disconnected.
    fn watch_source(&self, source: NodeId) -> Boxed<'static, ()> {
        let calls = self.calls.clone();
        let buffered_ms = calls.slow_rate(source).map_or(0, |rate| BUFFERED_BYTES * 1000 / rate.max(1));
        let timeout = (SOURCE_STALL_TIMEOUT + Duration::from_millis(buffered_ms)).min(self.block_timeout);
        let mut stalled = calls.stalled(timeout, move |calls| calls.progress(source, Lane::Bulk).total_bytes());
        Box::pin(async move {
            while source == calls.me || calls.round_trip_to(source).is_some() {
                if calls.env.timeout(CONNECTION_CHECK_INTERVAL, &mut stalled).await.is_ok() {
                    return;
                }
            }
        })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.events.is_empty()
    }

    /// Whether the remaining copies travel between replicas, and no longer use this node's uplink.
    pub(super) fn is_only_relaying(&self) -> bool {
        self.watches.is_empty() && !self.is_finished()
    }

    pub(super) fn data_bytes(&self) -> usize {
        self.data.as_ref().map_or(0, |block| block.data().len())
    }

    /// The next replica's reply, which has been passed to [`Self::placing`]. Returns `None` if all have replied, or if
    /// the remaining ones make no progress for `timeout`.
    pub(super) async fn next(&mut self, timeout: Duration) -> Option<(NodeId, ReplyWithBody)> {
        loop {
            let event = tokio::select! {
                biased;
                event = self.events.next() => event?,
                Some(node) = self.stalls.next() => {
                    if self.watches.iter().any(|watch| watch.node == node) {
                        self.send_to_witness();
                    }
                    continue;
                }
                () = source_stalled(&mut self.waiting) => {
                    self.continue_chain();
                    continue;
                }
                () = self.calls.env.clock.sleep(timeout) => match self.is_progressing() {
                    true => continue,
                    false if self.witness.is_some() => {
                        self.send_to_witness();
                        continue;
                    }
                    false => return None,
                },
            };
            let (node, reply) = match event {
                Event::Reply(node, reply) | Event::Relayed(node, Some(reply)) => (node, reply),
                Event::Relayed(node, None) => {
                    self.send_directly(node);
                    continue;
                }
            };
            self.watches.retain(|watch| watch.node != node);
            self.placing.on_reply(node, store_reply(&reply));
            if reply.0 != CallReply::Stored {
                self.send_to_witness();
            }
            if self.waiting.as_ref().is_some_and(|waiting| waiting.chain.source == node) {
                self.continue_chain();
            }
            return Some((node, reply));
        }
    }

    fn is_progressing(&mut self) -> bool {
        // Relays and the wait for a source have their own timeouts.
        let mut is_progressing = self.events.len() > self.watches.len() || self.waiting.is_some();
        for watch in &mut self.watches {
            is_progressing |= watch.check_request(&self.calls);
        }
        is_progressing
    }

    /// Relays the block if the source has it, and otherwise sends it directly.
    fn continue_chain(&mut self) {
        let Some(WaitingChain { chain, .. }) = self.waiting.take() else {
            return;
        };
        let source = chain.source;
        let mut relays = Vec::<(NodeId, Shared<RelayReply>)>::new();
        for target in chain.targets {
            if !self.placing.on_relay(source, target) {
                self.send_directly(target);
                continue;
            }
            let is_neighbour = |node| self.calls.are_in_same_zone(node, target);
            let neighbour = relays.iter().find(|(node, _)| is_neighbour(*node) && !is_neighbour(source));
            let reply = self.relay(source, neighbour.cloned(), target).shared();
            relays.push((target, reply.clone()));
            self.events.push(Box::pin(reply.map(move |reply| Event::Relayed(target, reply))));
        }
    }

    fn send_directly(&mut self, node: NodeId) {
        if self.witness.is_some() {
            self.stalls.push(Box::pin(self.watch_source(node).map(move |()| node)));
        }
        self.send(node, self.data.clone());
    }

    fn send(&mut self, node: NodeId, data: Option<NamedBlock>) {
        let reference = self.reference.clone();
        let (call, payload) = match data {
            Some(block) => (Call::StoreBlock(reference), Payload::Named(block)),
            None => (Call::ReferBlock(reference), Payload::Nothing),
        };
        let load = self.loads.add(node);
        let reply = self.calls.call(node, Lane::Bulk, self.place.envelope(call), payload);
        self.watches.push(ProgressWatch::new(&self.calls, node, Lane::Bulk));
        self.events.push(Box::pin(async move {
            let reply = reply.await;
            drop(load);
            Event::Reply(node, reply)
        }));
    }

    /// Sends `target` one request to fetch the block. Unless it stores the block or is full, a direct request follows,
    /// which also reconciles the views. A `neighbour` in its zone replaces `source`, unless its own relay fails or is late.
    fn relay(&self, mut source: NodeId, neighbour: Option<(NodeId, Shared<RelayReply>)>, target: NodeId) -> RelayReply {
        let envelope = self.place.envelope(Call::StoreBlock(self.reference.clone()));
        let calls = self.calls.clone();
        let loads = self.loads.clone();
        let block_timeout = self.block_timeout;
        let load = loads.add(neighbour.as_ref().map_or(source, |(node, _)| *node));
        Box::pin(async move {
            if let Some((node, reply)) = neighbour
                && let Ok(Some((CallReply::Stored, _))) = calls.env.timeout(block_timeout, reply).await
            {
                source = node;
            }
            let peer = calls.peer_of(target)?;
            let request = StoreFrom { envelope, source }.to_message();
            // On the bulk lane, requests that wait for their fetch would take the slots of those that carry data.
            let reply = calls.network.call(peer, Lane::Control, request);
            let timeout = block_timeout.saturating_mul(RELAY_TIMEOUTS);
            let relay_counts = loads.clone();
            let message = tokio::select! {
                biased;
                message = reply => message.ok()?,
                () = calls.stalled(timeout, move |_| relay_counts.relays_finished(target)) => return None,
            };
            loads.finish_relay(target);
            drop(load);
            let reply = decode::<CallReply>(&message.head).ok()?;
            matches!(reply, CallReply::Stored | CallReply::Full).then_some((reply, message.body))
        })
    }
}

async fn source_stalled(waiting: &mut Option<WaitingChain>) {
    match waiting {
        Some(waiting) => waiting.stalled.as_mut().await,
        None => std::future::pending().await,
    }
}

/// Whether the replica has stored the reference, and has its share instead of a copy.
pub(super) fn has_share((reply, body): &ReplyWithBody) -> bool {
    *reply == CallReply::NeedData && body == HAS_SHARE
}

/// Converts a reply to the input of the state machine: whether the replica has stored the block and its reference.
pub(super) fn store_reply(reply: &ReplyWithBody) -> StoreReply {
    if reply.0 == CallReply::Stored {
        StoreReply::Both
    } else if has_share(reply) {
        ShareVotes::reply_of_share::<NodeRules>()
    } else if reply.0 == CallReply::NeedData {
        StoreReply::NeedData
    } else {
        StoreReply::Neither
    }
}
