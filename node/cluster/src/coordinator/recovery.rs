//! Holds back deletions and writes until this node has [reconciled](trellis_spec::recovery) the buckets after a forced
//! layout.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::date::Trust;
use trellis_spec::layout::Partition;
use trellis_spec::register::Request;
use trellis_spec::row::{BucketId, Placement};

use super::Coordinator;
use super::routing::place::Place;
use super::rows::operations::ClusterError;
use crate::blocks::cleared::ClearedVersions;
use crate::common::job::Job;
use crate::layouts::Layouts;
use crate::layouts::recovery::RecoveryState;
use crate::permit::{Node, Permit, Removal, is_reconciled};

impl Node for Coordinator {
    fn recovery(&self) -> &RecoveryState {
        &self.recovery
    }

    fn layouts(&self) -> &Layouts {
        self.replica.layouts()
    }

    fn cleared(&self) -> &ClearedVersions {
        self.replica.block_store().cleared()
    }

    fn trust(&self) -> Trust {
        self.replica.dates().trust
    }
}

impl Coordinator {
    /// A permit for a removal by a background job, if its conditions hold now.
    pub fn permit(&self, job: Job, removal: Removal) -> Option<Permit> {
        Permit::issue(self, job, removal)
    }

    /// Waits until this node may delete data, but no longer than a request's deadline.
    #[boxed]
    pub async fn await_reconciliation(&self) -> Result<(), ClusterError> {
        if is_reconciled(self) {
            return Ok(());
        }
        let deadline = Duration::from_millis(self.limits.request_deadline_ms);
        let result = self.env.timeout(deadline, self.until_reconciled()).await;
        result.map_err(|_| ClusterError::NoQuorum)
    }

    /// Returns when a write to the bucket cannot reach a shard that has lost both its keys and its fence.
    pub async fn await_writable(&self, bucket: BucketId) -> Result<(), ClusterError> {
        if self.recovery.now().is_pending() { self.await_reliable_map(bucket).await } else { Ok(()) }
    }

    /// Whether this node may *settle* a row of an object key in this partition: have its value accepted again under a
    /// new ballot.
    pub(crate) fn allows_settle(&self, partition: Partition) -> bool {
        let may_be_outdated = self.recovery.is_metadata_suspect() && self.recovery.damaged().contains(&partition);
        self.recovery.now().allows_write::<NodeRules>(may_be_outdated)
    }

    /// Whether a request about an object key has to wait for the reconciliation, because it starts to settle a row.
    pub(super) fn defers<V>(&self, place: &Place, request: &Request<V>) -> bool {
        matches!(request, Request::Prepare { .. }) && !self.allows_settle(place.partition)
    }

    /// Whether a forced layout that is not yet reconciled may have rolled back the partition of these rows.
    pub fn is_damaged(&self, placement: &Placement) -> bool {
        self.recovery.damaged().contains(&self.partition_of(placement))
    }

    #[boxed]
    async fn await_reliable_map(&self, bucket: BucketId) -> Result<(), ClusterError> {
        let map = self.read_shard_map(bucket).await?;
        let is_damaged = |placement| self.is_damaged(&placement);
        let mut shards = map.gates().into_iter();
        let may_be_misrouted = is_damaged(Placement::System) && shards.any(|id| is_damaged(Placement::Index(id, 0)));
        if self.recovery.now().allows_write::<NodeRules>(may_be_misrouted) {
            Ok(())
        } else {
            self.await_reconciliation().await
        }
    }

    #[boxed]
    pub(crate) async fn until_reconciled(&self) {
        let mut changes = self.recovery.changes();
        while self.recovery.now().is_pending() {
            changes.changed().await;
        }
    }
}
