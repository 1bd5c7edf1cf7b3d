//! Requests that store and fetch blocks.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use trellis_spec::block::ReferenceState;
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_storage::{Block, BlocksError, Position, StorageFault};

use super::fencing::{ReplicaError, RequestContext};
use super::{Replica, ReplyWithBody};

impl Replica {
    /// Stores a reference, and the block if one is given.
    pub(super) async fn store_block(
        &self,
        at: RequestContext,
        reference: BlockReference,
        block: Option<Block>,
    ) -> Result<CallReply, ReplicaError> {
        self.enter(at)?;
        self.store_entered(at, reference, block).await
    }

    /// Like [`Self::store_block`], for a request whose view has just been checked. The view is checked again afterwards:
    /// a new owner that pulled the references meanwhile may have missed this one, so it must not be acknowledged.
    pub(super) async fn store_entered(
        &self,
        at: RequestContext,
        reference: BlockReference,
        block: Option<Block>,
    ) -> Result<CallReply, ReplicaError> {
        let reply = self.block_store.keep(at.partition, reference, block).await?;
        self.enter(at)?;
        self.durable(Position::default()).await?;
        Ok(reply)
    }

    pub(super) fn block_reply(
        &self,
        partition: Partition,
        name: BlockName,
        found: Result<Option<Bytes>, BlocksError>,
    ) -> ReplyWithBody {
        match found {
            Ok(Some(data)) => return (CallReply::Block, data),
            Ok(None) => {
                // A referenced block that is absent was either removed from the disk or never arrived.
                let held = self.block_store.references().held(partition, name);
                if held.is_ok_and(|held| held.value == ReferenceState::Referenced) && self.block_store.suspect(name) {
                    self.repairs.report_loss(&[partition]);
                }
            }
            Err(error @ BlocksError::Damaged { .. }) => {
                tracing::error!(%error, "cannot read a local block; other replicas will serve it");
                self.repairs.damaged.fetch_add(1, Ordering::Relaxed);
                self.repairs.report_loss(&[partition]);
            }
            // The block may exist despite the error.
            Err(error) => {
                tracing::error!(%error, "cannot read a local block; other replicas will serve it");
                self.block_store.suspect(name);
                self.repairs.repair_now([partition]);
                return (CallReply::Failed, StorageFault::encode(error.fault()));
            }
        }
        (CallReply::NoBlock, Bytes::new())
    }
}
