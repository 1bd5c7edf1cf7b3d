//! Serves pages of block references to a new owner, or to a replica that is missing some.

use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, VersionId};
use trellis_storage::Position;

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use super::rows::pull::{BETWEEN_STEPS, STEP, STEPS_MAX};
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::presence::LocalReference;

impl Replica {
    /// Returns a page of references to another owner. A reference that is stored later under an older view is not
    /// acknowledged.
    pub(super) async fn pull_references(
        &self,
        at: RequestContext,
        extent: &Extent,
        after: Option<(BlockName, VersionId)>,
        limit: u32,
    ) -> Result<CallReply, ReplicaError> {
        self.enter(at)?;
        self.durable(Position::default()).await?;
        let limit = self.pull_limit(limit);
        let picked = self.pick_references(at.partition, extent, after, limit).await;
        self.enter(at)?;
        let (found, next) = picked?;
        let found = found.into_iter().map(LocalReference::into_pulled).collect();
        Ok(CallReply::References { found, next })
    }

    /// At most `limit` references of an extent that follow `after`, and the position at which to continue.
    async fn pick_references(
        &self,
        partition: Partition,
        extent: &Extent,
        mut after: Option<(BlockName, VersionId)>,
        limit: usize,
    ) -> Result<(Vec<LocalReference>, Option<(BlockName, VersionId)>), BlockStoreError> {
        let mut found: Vec<LocalReference> = Vec::new();
        for _ in 0..STEPS_MAX {
            let step = STEP.min(limit - found.len());
            let (step, next) = self
                .block_store
                .local_references(partition, after, step, extent)
                .await?;
            found.extend(step);
            after = next;
            if after.is_none() || found.len() == limit {
                break;
            }
            self.sleep(BETWEEN_STEPS).await;
        }
        Ok((found, after))
    }
}
