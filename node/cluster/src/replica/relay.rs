//! Stores a block that this replica fetches from another one, instead of receiving it from the coordinator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::seeded::NodeRules;
use trellis_env::tags::message::STORE_FROM;
use trellis_link::{Lane, Message};
use trellis_spec::block::{RelayStep, relay_steps};
use trellis_spec::peer::{Call, CallReply, Envelope};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;
use trellis_storage::{Block, Urgency};

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use crate::coordinator::quorum::calls::Calls;
use crate::framing::tagged;
use crate::wire::{decode, encode};

/// A request to store a block, without the data. The reply is a [`CallReply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreFrom {
    /// The [`Call::StoreBlock`] to serve once the data has arrived.
    pub envelope: Envelope,
    /// A replica that has stored the block.
    pub source: NodeId,
}

impl StoreFrom {
    /// Encodes the request, with its tag.
    pub fn to_message(&self) -> Message {
        tagged(STORE_FROM, self)
    }

    /// Serves the request. The reply is [`CallReply::NeedData`] if the fetch fails, and nothing is stored in that case.
    pub(crate) async fn serve(self, replica: &Arc<Replica>) -> CallReply {
        match self.fetch_and_store(replica).await {
            Ok(reply) => reply,
            Err(rejection) => replica.reject(rejection).await.0,
        }
    }

    async fn fetch_and_store(&self, replica: &Arc<Replica>) -> Result<CallReply, ReplicaError> {
        let Call::StoreBlock(reference) = &self.envelope.call else {
            return Ok(CallReply::Failed);
        };
        let context = RequestContext::of(&self.envelope);
        let mut fetched = None;
        for step in relay_steps::<NodeRules>() {
            match step {
                RelayStep::Fetch => fetched = self.fetch(replica, reference.block).await,
                RelayStep::CheckView => {
                    replica.admit(context)?;
                }
            }
        }
        match fetched {
            Some(block) => replica.store_admitted(context, reference.clone(), Some(block)).await,
            None => Ok(CallReply::NeedData),
        }
    }

    /// Fetches the block, and verifies its hash. There is no retry, because the coordinator can send the data itself.
    async fn fetch(&self, replica: &Arc<Replica>, name: BlockName) -> Option<Block> {
        let network = replica.network.get()?.upgrade()?;
        let calls = Calls::new(replica.env.clone(), &replica.limits, replica.clone(), network.clone());
        let envelope = Envelope { call: Call::FetchBlock(name), ..self.envelope.clone() };
        let head = encode(&envelope);
        let body = Bytes::new();
        let call = network.call(calls.peer_of(self.source)?, Lane::Bulk, Message { head, body });
        let timeout = Duration::from_millis(replica.limits.block_deadline_ms);
        let reply = calls.transfer(self.source, Lane::Bulk, timeout, call).await?.ok()?;
        if decode::<CallReply>(&reply.head).ok()? != CallReply::Block {
            return None;
        }
        let block = replica.hash_block(reply.body, Urgency::Now).await.ok()?;
        (block.name() == name).then_some(block)
    }
}
