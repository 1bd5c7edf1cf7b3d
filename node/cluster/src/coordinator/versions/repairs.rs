//! Runs the work that an operation on a versioned key [delegates](trellis_spec::version::Operation::delegating) before
//! a scan: a batch of repairs, or a skip over deleted versions.

use futures_util::{StreamExt, TryStreamExt, stream};
use trellis_env::boxed;
use trellis_spec::machine::Machine;
use trellis_spec::row::Object;
use trellis_spec::version::{Input, Step};

use super::{Driver, KeyOperation, KeyOptions, KeyOutcome, KeyTarget};
use crate::coordinator::routing::place::Place;
use crate::coordinator::rows::operations::ClusterError;
use crate::coordinator::{Coordinator, REPAIR_BATCH_ROWS};

/// A repair that is preempted more often than this is abandoned. The next scan shows whether the competing operation
/// has made it unnecessary.
const REPAIR_RETRIES_MAX: u32 = 2;

impl Driver<'_> {
    /// Does the work that must precede a scan. Returns the step that replaces the scan, if any.
    pub(super) async fn prepare_scan(&mut self) -> Option<Step<Object>> {
        let coordinator = self.coordinator;
        let target = self.target;
        let repairs = self.operation.take_repairs();
        if !repairs.is_empty() {
            let batch = coordinator.run_repairs(target, self.quorum.place.clone(), repairs);
            let result = tokio::select! {
                biased;
                () = self.quorum.deadline() => Err(ClusterError::NoQuorum),
                result = batch => result,
            };
            return Some(match result.err()? {
                ClusterError::Gated => Step::Done(KeyOutcome::Gated),
                // A repair changes nothing that clients can observe.
                ClusterError::Unknown | ClusterError::NoQuorum | ClusterError::Overloaded => {
                    self.operation.on(Input::Deadline)
                }
                error @ (ClusterError::Corrupt
                | ClusterError::Full
                | ClusterError::Unwritable(_)
                | ClusterError::Clock) => {
                    self.failure = Some(error);
                    self.operation.on(Input::Deadline)
                }
            });
        }
        let skip = coordinator.skip_in_key(&target.key, self.operation.skippable()?);
        Some(tokio::select! {
            biased;
            () = self.quorum.deadline() => self.operation.on(Input::Deadline),
            (below, is_end_of_run) = skip => self.operation.skip(below, is_end_of_run),
        })
    }
}

impl Coordinator {
    /// Runs repairs concurrently on the replicas of `place`. If its requests delay other writes of the key, so do
    /// theirs.
    #[boxed]
    async fn run_repairs<'a>(
        &'a self,
        target: &'a KeyTarget,
        place: Place,
        repairs: Vec<KeyOperation>,
    ) -> Result<(), ClusterError> {
        let place = &place;
        let count = repairs.len();
        let runs = stream::iter(repairs).map(|repair| async move {
            let _permit = self.repair_permit(count).await;
            let driver = Driver {
                retries_max: REPAIR_RETRIES_MAX,
                ..Driver::new(self, target, repair, place.clone(), KeyOptions::default())
            };
            driver.run().await.outcome.map(drop)
        });
        runs.buffer_unordered(REPAIR_BATCH_ROWS).try_collect().await
    }
}
