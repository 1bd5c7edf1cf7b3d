//! Dispatches the requests of peers. The order of the handlers determines which checks a request must pass.

use std::sync::Arc;

use bytes::Bytes;
use trellis_env::Boxed;
use trellis_link::{Message, PeerId, Service, VERSION};
use trellis_s3api::front::note_small_request;
use trellis_spec::compatibility::Check;
use trellis_spec::peer::{CallReply, Envelope};

use super::{Payload, Replica};
use crate::wire::{decode, encode, readable_format};

impl Replica {
    /// Serves a request of a peer that reads formats up to `readable`.
    async fn serve_peer(&self, from: PeerId, readable: u32, message: Message) -> Message {
        if let Some(reply) = self
            .standing
            .as_ref()
            .and_then(|standing| standing.serve(from, &message))
        {
            return reply;
        }
        if let Some(reply) = self.serve_gossip(&message).await {
            return reply;
        }
        if let Some(reply) = self.serve_inquiry(&message).await {
            return reply;
        }
        let is_welcome = match &self.standing {
            Some(standing) => standing.is_accepted_by(from).await,
            None => true,
        };
        let known = self.layouts.now();
        let is_excluded = !is_welcome || known.fenced().is_some() || known.is_lost(from);
        if is_excluded || !self.admits_format(readable, Check::Arrival) {
            return failure();
        }
        if let Some(reply) = self.serve_usage(&message).await {
            return reply;
        }
        if let Some(reply) = self.serve_events(&message) {
            return reply;
        }
        if let Some(reply) = self.serve_listen(&message).await {
            return reply;
        }
        note_small_request();
        let (reply, body) = match decode::<Envelope>(&message.head) {
            Ok(envelope) => self.serve_call(envelope, Payload::Received(message.body)).await,
            Err(error) => {
                tracing::warn!(?from, %error, "cannot decode a peer's request");
                (CallReply::Failed, Bytes::new())
            }
        };
        if !self.admits_format(readable, Check::Reply) {
            return failure();
        }
        Message {
            head: encode(&reply),
            body,
        }
    }
}

fn failure() -> Message {
    Message {
        head: encode(&CallReply::Failed),
        body: Bytes::new(),
    }
}

/// Serves a replica over peer connections.
pub struct ReplicaService(Arc<Replica>);

impl ReplicaService {
    /// Creates the service for a replica.
    pub fn new(replica: Arc<Replica>) -> Self {
        ReplicaService(replica)
    }
}

impl Service for ReplicaService {
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        self.serve_versioned(from, VERSION, message)
    }

    fn serve_versioned(&self, from: PeerId, version: u16, message: Message) -> Boxed<'static, Message> {
        let replica = self.0.clone();
        Box::pin(async move { replica.serve_peer(from, readable_format(version), message).await })
    }
}
