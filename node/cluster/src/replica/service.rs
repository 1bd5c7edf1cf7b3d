//! Dispatches the requests of peers by their [tags](trellis_env::tags::message).

use std::sync::Arc;

use trellis_env::Boxed;
use trellis_env::tags::message::{
    BANDWIDTH, CHANGES, CONDITION, EVENTS, GARBAGE, GOSSIP, GREETING, HANDOVER, HOLD, RECALL, RELEASE, SECRET, SHARES,
    STORE_FROM, UNRESERVE, USAGE, WATCHES,
};
use trellis_link::{Keychain, Message, PeerId, Service};
use trellis_s3api::front::record_small_request;
use trellis_spec::hold::HoldId;
use trellis_spec::peer::{CallReply, Envelope};

use super::relay::StoreFrom;
use super::{Payload, Replica};
use crate::event_peers::serve_events;
use crate::gossip::LayoutServer;
use crate::health::condition::StatusServer;
use crate::jobs::collector::notices;
use crate::wire::{DecodeError, decode, encode, message_of};

/// Serves a request of a peer. The futures of rare requests are boxed, because this one is allocated for every request.
async fn serve_peer(replica: &Arc<Replica>, from: PeerId, message: Message) -> Message {
    // These requests establish trust, or explain its absence, so any peer may send them.
    match message.head.split_first() {
        Some((&(GREETING | RECALL), _)) => {
            if let Some(reply) = replica.peer_trust().and_then(|trust| trust.serve(from, &message)) {
                return reply;
            }
        }
        Some((&GOSSIP, request)) => return Box::pin(LayoutServer { replica }.serve(request)).await,
        Some((&CONDITION, request)) => return Box::pin(StatusServer { replica }.serve(request)).await,
        _ => {}
    }
    if !may_serve(replica, from).await {
        return message_of(&CallReply::Failed);
    }
    match message.head.split_first() {
        Some((&USAGE, request)) => Box::pin(replica.rows().serve_usage(request, &message.body)).await,
        Some((&BANDWIDTH, _)) => {
            let reply =
                (replica.bandwidth).serve(&replica.env, &message, |kind, reads| replica.charge_reads(kind, reads));
            reply.unwrap_or_else(|| message_of(&CallReply::Failed))
        }
        Some((&CHANGES, _)) => {
            let reply = Box::pin(replica.serve_changes(&message)).await;
            reply.unwrap_or_else(|| message_of(&CallReply::Failed))
        }
        Some((&GARBAGE, _)) => {
            let reply = Box::pin(notices::serve(replica, &message)).await;
            reply.unwrap_or_else(|| message_of(&CallReply::Failed))
        }
        Some((&EVENTS, request)) => serve_events(replica, request),
        Some((&WATCHES, request)) => match decode(request) {
            Ok(listen) => message_of(&Box::pin(replica.items().listen(listen)).await),
            Err(error) => reject_malformed(from, &error),
        },
        Some((&STORE_FROM, request)) => match decode::<StoreFrom>(request) {
            Ok(request) => {
                let reply = Box::pin(request.serve(replica)).await;
                // The fetch may have taken long, so the peer's access is checked again.
                let is_served = may_serve(replica, from).await;
                message_of(if is_served { &reply } else { &CallReply::Failed })
            }
            Err(error) => reject_malformed(from, &error),
        },
        Some((&SHARES, request)) => match decode(request) {
            Ok(call) => {
                let (reply, body) = replica.serve_share_call(call, message.body).await;
                Message { body, ..message_of(&reply) }
            }
            Err(error) => reject_malformed(from, &error),
        },
        Some((&HANDOVER, request)) => match decode(request) {
            Ok(call) => {
                let (reply, body) = replica.serve_handover(call, message.body).await;
                Message { body, ..message_of(&reply) }
            }
            Err(error) => reject_malformed(from, &error),
        },
        Some((&RELEASE, request)) => match decode(request) {
            Ok(id) => {
                replica.held_keys.release(id);
                message_of(&())
            }
            Err(error) => reject_malformed(from, &error),
        },
        Some((&UNRESERVE, request)) => match decode(request) {
            Ok(stamp) => {
                replica.held_keys.unreserve(stamp);
                message_of(&())
            }
            Err(error) => reject_malformed(from, &error),
        },
        // An ordinary call has no separate tag, and an unknown tag fails to decode as one.
        head => {
            record_small_request();
            let decoded = match head {
                Some((&HOLD, request)) => decode::<(HoldId, Envelope)>(request).map(|(id, call)| (Some(id), call)),
                _ => decode::<Envelope>(&message.head).map(|call| (None, call)),
            };
            let (holder, call) = match decoded {
                Ok(decoded) => decoded,
                Err(error) => return reject_malformed(from, &error),
            };
            let (reply, body) = replica.serve_holding(call, Payload::Received(message.body), holder).await;
            let head = encode(&reply);
            Message { head, body }
        }
    }
}

/// Whether a peer may access this node's data: it trusts this node, and neither of them is excluded by a forced layout.
async fn may_serve(replica: &Replica, peer: PeerId) -> bool {
    let is_trusted = match replica.peer_trust() {
        Some(trust) => trust.is_accepted_by(peer).await,
        None => true,
    };
    let snapshot = replica.layouts.now();
    is_trusted && snapshot.fenced().is_none() && !snapshot.is_lost(peer)
}

fn reject_malformed(from: PeerId, error: &DecodeError) -> Message {
    tracing::warn!(?from, %error, "cannot decode a peer's request");
    message_of(&CallReply::Failed)
}

/// Serves a replica over peer connections.
pub struct ReplicaService(Arc<Replica>, Option<Arc<Keychain>>);

impl ReplicaService {
    /// Creates the service for a replica. With a `keychain`, it also serves the requests that rotate the cluster secret.
    pub fn new(replica: Arc<Replica>, keychain: Option<Arc<Keychain>>) -> Self {
        ReplicaService(replica, keychain)
    }
}

impl Service for ReplicaService {
    fn connected(&self, peer: PeerId) {
        if let Some(trust) = self.0.peer_trust() {
            trust.connected(peer);
        }
    }

    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        if let (Some(&SECRET), Some(keychain)) = (message.head.first(), &self.1) {
            return Box::pin(crate::secrets::serve(keychain.clone(), from, message));
        }
        let replica = self.0.clone();
        Box::pin(async move { serve_peer(&replica, from, message).await })
    }
}
