//! Calls from this node to any replica, including its own.
//!
//! Calls also reconcile views. If the peer does not know the layout of a request, this node sends the layout and
//! retries, for at most the request deadline. If the peer is ahead, it rejects the request, and this node catches up
//! before it returns the rejection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::tags::message::HOLD;
use trellis_env::{Boxed, CollectTree, Env};
use trellis_link::{Lane, LinkError, Message, Network, PeerId};
use trellis_locks::RwLock;
use trellis_s3api::budget;
use trellis_spec::hold::HoldId;
use trellis_spec::layout::{Partition, Refusal, View};
use trellis_spec::peer::{CallReply, Envelope};
use trellis_spec::quorum::NodeId;
use trellis_storage::StorageFault;

use super::silence::Silence;
use super::transfer::DeferredBytes;
use crate::common::limits::Limits;
use crate::framing::{PeerRequest, tagged};
use crate::layouts::Layouts;
use crate::peers::trust::PeerTrust;
use crate::replica::serve::Serve;
use crate::replica::{Payload, Replica, ReplyWithBody};
use crate::wire::{decode, encode, encoded_bytes};

/// Sends requests to nodes. Clones share their state.
#[derive(Clone)]
pub struct Calls {
    pub env: Env,
    pub me: NodeId,
    pub replica: Arc<Replica>,
    pub(in crate::coordinator) network: Arc<dyn Network>,
    /// The known nodes, whether or not they are in a layout.
    known_nodes: Arc<RwLock<BTreeMap<NodeId, PeerId>>>,
    pub(super) deferred: Arc<DeferredBytes>,
    pub(super) silence: Arc<Silence>,
    resend_delay: Duration,
    deadline: Duration,
}

impl Calls {
    pub fn new(env: Env, limits: &Limits, replica: Arc<Replica>, network: Arc<dyn Network>) -> Self {
        Calls {
            silence: Arc::new(Silence::new(env.clone())),
            env,
            me: replica.layouts().now().peer.me,
            replica,
            network,
            known_nodes: Arc::default(),
            deferred: Arc::default(),
            resend_delay: Duration::from_millis(limits.resend_delay_ms),
            deadline: Duration::from_millis(limits.request_deadline_ms),
        }
    }

    pub fn layouts(&self) -> &Layouts {
        self.replica.layouts()
    }

    /// Calls one node, resending until it replies. The caller enforces the timeout by dropping the future. The reply
    /// counts towards the memory budget of the client's request, if there is one.
    pub fn call(
        &self,
        node: NodeId,
        lane: Lane,
        envelope: Envelope,
        payload: Payload,
    ) -> Boxed<'static, ReplyWithBody> {
        self.call_holding(node, lane, envelope, payload, None)
    }

    /// Like [`Self::call`]. If `holder` is set, the call *holds* its key on the node, which delays other writes of
    /// the key.
    pub(in crate::coordinator) fn call_holding(
        &self,
        node: NodeId,
        lane: Lane,
        envelope: Envelope,
        payload: Payload,
        holder: Option<HoldId>,
    ) -> Boxed<'static, ReplyWithBody> {
        self.call_then(node, lane, envelope, payload, holder, |reply, _| reply)
    }

    /// Like [`Self::call_holding`], but passes the reply to `finish`, which also learns whether an earlier copy of the
    /// request may have been served.
    pub(super) fn call_then<T: Send + 'static>(
        &self,
        node: NodeId,
        lane: Lane,
        envelope: Envelope,
        payload: Payload,
        holder: Option<HoldId>,
        finish: impl FnOnce(ReplyWithBody, bool) -> T + Send + 'static,
    ) -> Boxed<'static, T> {
        if self.is_excluded() {
            return Box::pin(std::future::ready(finish((CallReply::Failed, Bytes::new()), false)));
        }
        let partition = envelope.partition;
        if node == self.me {
            let replica = self.replica.clone();
            let resend_delay = self.resend_delay;
            return Box::pin(async move {
                // Wait until this node has the partition's purge watermark, just as requests to peers are retried until
                // they have it.
                while envelope.call.needs_watermark() && replica.is_entering(partition) {
                    replica.sleep(resend_delay).await;
                }
                let reply = replica.serve_own_call(envelope, payload, holder).await;
                budget::record_received(|| encoded_bytes(&reply.0) + reply.1.len());
                budget::stop_if_exceeded().await;
                finish(reply, false)
            });
        }
        let head = match holder {
            Some(id) => tagged(HOLD, &(id, &envelope)).head,
            None => encode(&envelope),
        };
        let body = payload.into_bytes();
        self.call_remote_then(node, lane, partition, Message { head, body }, finish)
    }

    /// Whether this node must not serve. Coordinating with only the other replicas would be safe, but a visible failure
    /// moves clients to a healthy node.
    pub(in crate::coordinator) fn is_excluded(&self) -> bool {
        self.replica.peer_trust().is_some_and(PeerTrust::is_refused) || self.layouts().now().fenced().is_some()
    }

    /// Sends an encoded call about `partition` to another node, and reconciles their views.
    pub(in crate::coordinator) fn call_remote(
        &self,
        node: NodeId,
        lane: Lane,
        partition: Partition,
        message: Message,
    ) -> Boxed<'static, ReplyWithBody> {
        self.call_remote_then(node, lane, partition, message, |reply, _| reply)
    }

    /// Like [`Self::call_remote`], with the `finish` of [`Self::call_then`].
    pub(super) fn call_remote_then<T: Send + 'static>(
        &self,
        node: NodeId,
        lane: Lane,
        partition: Partition,
        message: Message,
        finish: impl FnOnce(ReplyWithBody, bool) -> T + Send + 'static,
    ) -> Boxed<'static, T> {
        let calls = self.clone();
        Box::pin(async move {
            let mut was_lost = false;
            let reply = calls.reconcile(node, lane, partition, &message, &mut was_lost).await;
            finish(reply, was_lost)
        })
    }

    /// Sends a call until the peer serves or rejects it. `was_lost` covers all of these copies.
    async fn reconcile(
        &self,
        node: NodeId,
        lane: Lane,
        partition: Partition,
        message: &Message,
        was_lost: &mut bool,
    ) -> ReplyWithBody {
        // The request's view may depend on this node's own announcements that it has synced a partition. The peer
        // adopts that view, so the announcements must be durable first.
        if self.layouts().durable().await.is_err() {
            return (CallReply::Failed, Bytes::new());
        }
        let mut deferred_at = None;
        loop {
            let received = self.send(node, lane, message, was_lost).await;
            match &received.0 {
                CallReply::Refused(Refusal::NeedLayout(version)) => {
                    self.deferred.add(node, lane, message.size_bytes());
                    let since = *deferred_at.get_or_insert_with(|| self.env.clock.monotonic());
                    if self.exchange(node).await.is_some_and(|newest| newest >= *version) {
                        continue;
                    }
                    // A peer with a full disk cannot store the layout. A caller that waits while data is moving
                    // would take these exchanges for progress, and never time out.
                    if self.env.clock.monotonic() >= since + self.deadline {
                        return (CallReply::Failed, Bytes::new());
                    }
                    self.env.clock.sleep(self.resend_delay).await;
                }
                CallReply::Refused(Refusal::Entering) => {
                    self.deferred.add(node, lane, message.size_bytes());
                    self.env.clock.sleep(self.resend_delay).await;
                }
                CallReply::Refused(Refusal::Stale(view) | Refusal::NotOwner(view)) => {
                    self.catch_up(node, partition, *view).await;
                    return received;
                }
                CallReply::Row { .. } | CallReply::Scanned(_) | CallReply::Summaries(_) | CallReply::Deleted(_) => {
                    return received;
                }
                CallReply::Stored
                | CallReply::NeedData
                | CallReply::Block
                | CallReply::NoBlock
                | CallReply::Pulled(_)
                | CallReply::Digest { .. }
                | CallReply::Leaves(_)
                | CallReply::References { .. }
                | CallReply::Reported(_)
                | CallReply::Forgotten(_) => return received,
                CallReply::Key { .. } | CallReply::Current(_) | CallReply::Versions { .. } => return received,
                CallReply::Resharded { .. } | CallReply::Move(_) | CallReply::Local(_) => return received,
                CallReply::Searched(_) | CallReply::CurrentHeads(_) => return received,
                CallReply::Items { .. } | CallReply::Failed => return received,
                CallReply::Full => {
                    self.replica.repairs().contact.full_peers.lock().insert(node);
                    return received;
                }
            }
        }
    }

    /// Resends a message until there is a reply. Sets `was_lost` if a copy may have been served without one.
    async fn send(&self, node: NodeId, lane: Lane, message: &Message, was_lost: &mut bool) -> ReplyWithBody {
        let Some(peer) = self.peer_of(node) else {
            return (CallReply::Failed, Bytes::new());
        };
        loop {
            // This node may have been rolled back, in which case its own vote must not be combined with the peer's.
            if let Some(trust) = self.replica.peer_trust().filter(|trust| trust.awaits_check(peer))
                && !Box::pin(trust.is_accepted_by(peer)).await
            {
                if trust.is_refused() {
                    return (CallReply::Failed, Bytes::new());
                } else {
                    continue;
                }
            }
            match self.network.call(peer, lane, message.clone()).await {
                Ok(reply) => {
                    budget::record_received(|| reply.size_bytes());
                    let (reply, body) = decode_reply(reply);
                    // A rejection for overload shows that nothing was stored only if no earlier copy was served.
                    let is_inconclusive = *was_lost
                        && reply == CallReply::Failed
                        && StorageFault::decode(&body) == Some(StorageFault::Overloaded);
                    return (reply, if is_inconclusive { Bytes::new() } else { body });
                }
                Err(error @ (LinkError::NotConnected | LinkError::Lost)) => {
                    *was_lost |= error == LinkError::Lost;
                    self.env.clock.sleep(self.resend_delay).await;
                }
                Err(error @ LinkError::TooLarge { .. }) => {
                    tracing::error!(%error, "cannot send a request to a peer");
                    return (CallReply::Failed, Bytes::new());
                }
            }
        }
    }

    /// The reply of a node, which may be this one. A peer receives the request as by [`Self::send_once`].
    pub(crate) async fn ask<R: Serve>(&self, node: NodeId, request: R) -> Option<R::Reply> {
        if node == self.me {
            return self.serve_locally(request).await;
        }
        self.send_once(node, &request).await
    }

    /// Like [`Self::ask`], but returns `None` after `timeout`.
    pub(crate) async fn ask_within<R: Serve>(&self, node: NodeId, request: R, timeout: Duration) -> Option<R::Reply> {
        self.env.timeout(timeout, self.ask(node, request)).await.ok()?
    }

    /// Sends a request to a peer once, and records whether it has replied. Returns `None` without a valid reply within the
    /// request deadline.
    pub(crate) async fn send_once<R: PeerRequest>(&self, node: NodeId, request: &R) -> Option<R::Reply> {
        let call = self.call_peer(self.peer_of(node)?, request.to_message());
        let reply = self.env.timeout(self.deadline, call).await.ok().and_then(Result::ok);
        self.record_contact(node, reply.is_some());
        R::decode_reply(&reply?)
    }

    /// The reply of a node, which may be this one. A peer receives the request once. Returns `None` without a valid reply
    /// within `timeout`, which does not count as a sign that the peer is unreachable.
    pub(crate) async fn query<R: Serve>(&self, node: NodeId, request: R, timeout: Duration) -> Option<R::Reply> {
        if node == self.me {
            return self.serve_locally(request).await;
        }
        let call = self.call_peer(self.peer_of(node)?, request.to_message());
        R::decode_reply(&self.env.timeout(timeout, call).await.ok()?.ok()?)
    }

    fn serve_locally<R: Serve>(&self, request: R) -> Boxed<'_, Option<R::Reply>> {
        Box::pin(request.serve(&self.replica))
    }

    /// Sends a message once to a peer that need not be in any layout.
    pub(crate) fn call_peer(&self, peer: PeerId, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        self.network.call(peer, Lane::Control, message)
    }

    /// Adopts the newer view for which a node has rejected a request.
    async fn catch_up(&self, node: NodeId, partition: Partition, view: View) {
        if self.layouts().now().newest() < view.hi {
            self.exchange(node).await;
        }
        // If the layouts cannot be learned, the peer is on the other side of a forced layout, and its version numbers
        // are meaningless here.
        if self.layouts().now().newest() < view.hi {
            return;
        }
        if let Err(error) = self.layouts().adopt_view(partition, view) {
            tracing::error!(%error, "cannot adopt a peer's layout view");
        }
    }

    /// Sets the nodes that receive layouts even if no layout includes them. A node thereby learns of layouts before it
    /// has a role, and after all nodes of its first layout have left.
    pub fn set_known_nodes(&self, nodes: impl Iterator<Item = (NodeId, PeerId)>) {
        let mut known_nodes = self.known_nodes.write();
        *known_nodes = nodes.collect_tree();
    }

    pub fn known_nodes(&self) -> Vec<NodeId> {
        let known_nodes = self.known_nodes.read();
        known_nodes.keys().copied().collect()
    }

    /// The other nodes that any layout names or that are known otherwise.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let snapshot = self.layouts().now();
        let members = snapshot.all_members();
        let mut nodes: Vec<NodeId> = members.map(|member| member.id).chain(self.known_nodes()).collect();
        nodes.retain(|node| *node != self.me);
        nodes.sort();
        nodes.dedup();
        nodes
    }

    pub(crate) fn round_trip_to(&self, node: NodeId) -> Option<Duration> {
        self.network.round_trip(self.peer_of(node)?)
    }

    /// The public key of a node that is in some layout, or is otherwise known.
    pub(crate) fn peer_of(&self, node: NodeId) -> Option<PeerId> {
        let snapshot = self.layouts().now();
        let mut layouts = snapshot.peer.knowledge.newest_first();
        if let Some(member) = layouts.find_map(|layout| layout.member(node)) {
            return Some(PeerId(member.key));
        }
        let known_nodes = self.known_nodes.read();
        known_nodes.get(&node).copied()
    }
}

fn decode_reply(reply: Message) -> ReplyWithBody {
    match decode(&reply.head) {
        Ok(decoded) => (decoded, reply.body),
        Err(error) => {
            tracing::warn!(%error, "cannot decode a peer's reply");
            (CallReply::Failed, Bytes::new())
        }
    }
}
