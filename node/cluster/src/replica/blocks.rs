//! Requests that store and fetch blocks.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use trellis_spec::block::Held;
use trellis_spec::layout::Partition;
use trellis_spec::peer::Answer;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_storage::{Block, BlocksError, Position, StorageFault};

use super::fencing::{Refused, RequestContext};
use super::{Answered, Replica};

impl Replica {
    /// The view is compared once more at the end: a new owner that pulled the references meanwhile may have missed this
    /// one, and then nobody may count on it.
    pub(super) async fn keep_block(
        &self,
        at: RequestContext,
        reference: BlockReference,
        block: Option<Block>,
    ) -> Result<Answer, Refused> {
        self.enter(at)?;
        let kept = self.keeper.keep(at.partition, reference, block).await?;
        self.enter(at)?;
        self.durable(Position::default()).await?;
        Ok(kept)
    }

    pub(super) fn tell_block(
        &self,
        partition: Partition,
        name: BlockName,
        found: Result<Option<Bytes>, BlocksError>,
    ) -> Answered {
        match found {
            Ok(Some(data)) => return (Answer::Block, data),
            Ok(None) => {
                // Where it is referred to, somebody took it away, unless it was never here.
                let held = self.keeper.references().held(partition, name);
                if held.is_ok_and(|held| held.value == Held::Referenced) && self.keeper.doubt(name) {
                    self.repairs.doubt(&[partition]);
                }
            }
            Err(error @ BlocksError::Damaged { .. }) => {
                tracing::error!(%error, "cannot read a local block; other replicas will serve it");
                self.repairs.damaged.fetch_add(1, Ordering::Relaxed);
                self.repairs.doubt(&[partition]);
            }
            // It may be here for all that.
            Err(error) => {
                tracing::error!(%error, "cannot read a local block; other replicas will serve it");
                self.keeper.doubt(name);
                self.repairs.repair_now([partition]);
                return (Answer::Failed, StorageFault::encode(error.fault()));
            }
        }
        (Answer::NoBlock, Bytes::new())
    }
}
