//! Serves pages of block references to a new owner, or to a replica that is missing some.
//!
//! An *extent* is the part of a partition that is copied: all of it, or some leaves of its digest tree.

use std::time::Duration;

use trellis_spec::digest::leaves::{Extent, LEAVES};
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, VersionId};
use trellis_storage::Position;

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use super::rows::pull::{BETWEEN_STEPS, STEP};
use crate::blocks::block_store::{BlockStoreError, LOOKUP_BLOCKS};
use crate::blocks::presence::LocalReference;

/// The limit of a pull that looks for an intact copy of one reference. Syncs use larger pages.
pub(crate) const LOOKUP_LIMIT: u32 = 1;
/// The number of references in the first step of a page. The next step is twice as large if one takes less than
/// [`STEP_TIME`], and otherwise half as large, because client reads are queued behind the steps of all requests.
const STEP_MIN: usize = 4;
const STEP_TIME: Duration = Duration::from_millis(200);

impl Replica {
    /// Returns a page of references to another owner. A reference that is stored later under an older view is not
    /// acknowledged.
    pub(super) async fn pull_references(
        &self,
        context: RequestContext,
        extent: &Extent,
        after: Option<(BlockName, VersionId)>,
        limit: u32,
    ) -> Result<CallReply, ReplicaError> {
        self.admit(context)?;
        self.durable(Position::default()).await?;
        let is_lookup = limit == LOOKUP_LIMIT;
        let limit = self.pull_limit(limit);
        let result = self.pick_references(context.partition, extent, after, limit).await;
        self.admit(context)?;
        let (references, next) = match result {
            // If a lookup failed, replicas that have lost the same reference would wait for each other forever.
            Err(BlockStoreError::References(error)) if is_lookup && error.is_corrupt() => (Vec::new(), None),
            result => result?,
        };
        let references = references.into_iter().map(LocalReference::into_pulled).collect();
        Ok(CallReply::References { found: references, next })
    }

    /// At most `limit` references of an extent that follow `after`, and the position at which to continue. Each
    /// needs a lookup of its file, so a slow disk returns fewer.
    async fn pick_references(
        &self,
        partition: Partition,
        extent: &Extent,
        mut after: Option<(BlockName, VersionId)>,
        limit: usize,
    ) -> Result<(Vec<LocalReference>, Option<(BlockName, VersionId)>), BlockStoreError> {
        let mut references: Vec<LocalReference> = Vec::new();
        let deadline = self.reply_deadline();
        let mut step = STEP_MIN;
        loop {
            let step_limit = step.min(limit - references.len());
            let started = self.env.clock.monotonic();
            let permit = self.repairs.disk_share.immediate_permit(&self.env);
            let (page, next) = self.block_store.local_references(partition, after, step_limit, extent).await?;
            drop(permit);
            references.extend(page);
            after = next;
            if after.is_none() || references.len() == limit || deadline.has_passed() {
                return Ok((references, after));
            }
            step = if self.env.clock.monotonic() < started + STEP_TIME {
                (step * 2).min(step_max(extent))
            } else {
                (step / 2).max(STEP_MIN)
            };
            self.sleep(BETWEEN_STEPS).await;
        }
    }
}

/// The number of references among which about [`LOOKUP_BLOCKS`] are in the extent.
fn step_max(extent: &Extent) -> usize {
    match extent {
        Extent::Everything => LOOKUP_BLOCKS,
        Extent::Leaves(leaves) => STEP.min(LOOKUP_BLOCKS * usize::from(LEAVES) / leaves.count().max(1) as usize),
    }
}
