//! Dispatches the requests of peers: checks their access, and passes them to the [table of messages](crate::messages).

use std::fmt::Display;
use std::sync::Arc;

use trellis_env::Boxed;
use trellis_env::tags::message::{
    BANDWIDTH, CHANGES, CONDITION, EVENTS, GARBAGE, GOSSIP, HOLD, SECRET, STORE_FROM, USAGE,
};
use trellis_link::{Keychain, Message, PeerId, Service};
use trellis_s3api::front::record_small_request;
use trellis_spec::hold::HoldId;
use trellis_spec::peer::{CallReply, Envelope};

use crate::event_peers::EventQueries;
use crate::framing::{FramingError, PeerRequest, message_of};
use crate::gossip::{LayoutRequest, LayoutResponse};
use crate::health::condition::Inquiry;
use crate::messages::{dispatch, is_open_to_any_peer};
use crate::replica::relay::StoreFrom;
use crate::replica::rows::usage::{UsageQuery, UsageReply};
use crate::replica::serve::{PeerContext, Serve};
use crate::replica::{Payload, Replica};
use crate::secrets::{SecretReply, SecretRequest};
use crate::wire::{decode, encode};

/// Serves a replica over peer connections.
pub struct ReplicaService {
    replica: Arc<Replica>,
    keychain: Option<Arc<Keychain>>,
}

impl ReplicaService {
    /// Creates the service for a replica. With a `keychain`, it also serves the requests that rotate the cluster secret.
    pub fn new(replica: Arc<Replica>, keychain: Option<Arc<Keychain>>) -> Self {
        ReplicaService { replica, keychain }
    }
}

impl Service for ReplicaService {
    fn connected(&self, peer: PeerId) {
        if let Some(trust) = self.replica.peer_trust() {
            trust.connected(peer);
        }
    }

    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        let context = PeerContext { from, replica: self.replica.clone(), keychain: self.keychain.clone() };
        Box::pin(async move { serve_message(&context, message).await })
    }
}

/// Serves a request of a peer. The futures of rare requests are boxed, because this one is allocated for every request.
async fn serve_message(context: &PeerContext, message: Message) -> Message {
    let replica = &context.replica;
    if !is_open_to_any_peer(&message) && !may_serve(replica, context.from).await {
        return failure();
    }
    if let Some(dispatched) = dispatch(context, &message) {
        return match dispatched {
            Ok(pending_reply) => pending_reply.await.unwrap_or_else(failure),
            Err(error) => Box::pin(reply_to_undecodable(context, &message, &error)).await,
        };
    }
    match message.head.split_first() {
        Some((&STORE_FROM, request)) => match decode::<StoreFrom>(request) {
            Ok(request) => {
                let reply = Box::pin(request.serve(replica)).await;
                // The fetch may have taken long, so the peer's access is checked again.
                if may_serve(replica, context.from).await { message_of(&reply) } else { failure() }
            }
            Err(error) => reject_malformed(context.from, &error),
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
                Err(error) => return reject_malformed(context.from, &error),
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

/// The reply to a request that no row of its tag can decode. Some tags have a reply of their own type for that case.
async fn reply_to_undecodable(context: &PeerContext, message: &Message, error: &FramingError) -> Message {
    match message.head.first() {
        // An unknown inquiry from a later version is treated as a query for the condition.
        Some(&CONDITION) => {
            let condition = Inquiry::Condition.serve(&context.replica).await;
            condition.as_ref().map_or_else(failure, Inquiry::encode_reply)
        }
        Some(&GOSSIP) => {
            tracing::warn!(%error, "cannot decode a peer's layout request");
            LayoutRequest::encode_reply(&LayoutResponse::Nothing)
        }
        Some(&SECRET) => SecretRequest::encode_reply(&SecretReply::Failed),
        Some(&EVENTS) => EventQueries::encode_reply(&Vec::new()),
        Some(&USAGE) => UsageQuery::encode_reply(&UsageReply::empty_for(&message.body)),
        Some(&(BANDWIDTH | CHANGES | GARBAGE)) => failure(),
        _ => reject_malformed(context.from, error),
    }
}

fn reject_malformed(from: PeerId, error: &dyn Display) -> Message {
    tracing::warn!(?from, %error, "cannot decode a peer's request");
    failure()
}

fn failure() -> Message {
    message_of(&CallReply::Failed)
}
