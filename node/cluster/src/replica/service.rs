//! What peers ask of a node, in the order in which it is looked at.

use std::sync::Arc;

use bytes::Bytes;
use trellis_env::Boxed;
use trellis_link::{Message, PeerId, Service, VERSION};
use trellis_s3api::front::note_small_request;
use trellis_spec::compatibility::Check;
use trellis_spec::peer::{Answer, Envelope};

use super::{Payload, Replica};
use crate::wire::{decode, encode, readable_format};

impl Replica {
    /// Answers a request of a peer that reads formats up to `readable`.
    async fn answer_peer(&self, from: PeerId, readable: u32, message: Message) -> Message {
        if let Some(answer) = self
            .standing
            .as_ref()
            .and_then(|standing| standing.answer(from, &message))
        {
            return answer;
        }
        if let Some(answer) = self.answer_gossip(&message).await {
            return answer;
        }
        if let Some(answer) = self.answer_inquiry(&message).await {
            return answer;
        }
        let is_welcome = match &self.standing {
            Some(standing) => standing.is_welcome_at(from).await,
            None => true,
        };
        let known = self.layouts.now();
        let is_excluded = !is_welcome || known.fenced().is_some() || known.is_lost(from);
        if is_excluded || !self.admits_format(readable, Check::Arrival) {
            return failure();
        }
        if let Some(answer) = self.answer_usage(&message).await {
            return answer;
        }
        if let Some(answer) = self.answer_events(&message) {
            return answer;
        }
        if let Some(answer) = self.answer_listen(&message).await {
            return answer;
        }
        note_small_request();
        let (answer, body) = match decode::<Envelope>(&message.head) {
            Ok(envelope) => self.answer(envelope, Payload::Received(message.body)).await,
            Err(error) => {
                tracing::warn!(?from, %error, "cannot decode a peer's request");
                (Answer::Failed, Bytes::new())
            }
        };
        if !self.admits_format(readable, Check::Reply) {
            return failure();
        }
        Message {
            head: encode(&answer),
            body,
        }
    }
}

fn failure() -> Message {
    Message {
        head: encode(&Answer::Failed),
        body: Bytes::new(),
    }
}

/// Answers peers over links.
pub struct ReplicaService(Arc<Replica>);

impl ReplicaService {
    /// The service of a node.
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
        Box::pin(async move { replica.answer_peer(from, readable_format(version), message).await })
    }
}
