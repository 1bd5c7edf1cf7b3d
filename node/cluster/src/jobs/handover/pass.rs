//! Collects the evidence on which a former owner removes data, by the rules of [`trellis_spec::handover`].
//!
//! The owners verify their own copies, so no content crosses the network unless they have lost it. They are queried one
//! after another, starting with the newest, because its reply usually decides.

use std::cmp::Reverse;

use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;

use crate::bandwidth::ReadKind;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::inventory::handover::HandoverReport;

/// One pass over data that this node no longer serves.
pub(crate) struct Pass<'a> {
    pub(super) coordinator: &'a Coordinator,
    /// The reasons for which the pass has kept data so far.
    pub(super) report: Mutex<HandoverReport>,
    /// The owners that have failed a request. They get no further ones, each of which could wait for a timeout.
    failed: Mutex<Vec<NodeId>>,
}

impl<'a> Pass<'a> {
    pub(crate) fn new(coordinator: &'a Coordinator) -> Self {
        Pass { coordinator, report: Mutex::default(), failed: Mutex::default() }
    }

    /// Why the pass has kept data, if it has.
    pub(crate) fn report(&self) -> HandoverReport {
        self.report.lock().clone()
    }

    /// Whether some data could not be decided on, because owners did not reply.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.report.lock().silent.is_empty()
    }

    /// The owners of a place, starting with the one that has entered the partition last.
    pub(super) fn owners(&self, place: &Place) -> Vec<NodeId> {
        let snapshot = self.coordinator.layouts().now();
        let mut owners = place.sets.members();
        owners.sort_by_cached_key(|node| Reverse(snapshot.peer.knowledge.entered(*node, place.partition)));
        owners
    }

    /// Awaits a request unless its owner has failed an earlier one, and then rests for as long as the owner's disks
    /// require. `kind` and `reads` are the reads that the owner has not counted itself.
    pub(super) async fn query<T>(
        &self,
        owner: NodeId,
        (kind, reads): (ReadKind, u32),
        request: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        if self.failed.lock().contains(&owner) {
            return None;
        }
        let Some(reply) = request.await else {
            self.failed.lock().push(owner);
            return None;
        };
        if self.coordinator.throttle.is_busy() {
            let rest = self.coordinator.report_reads(owner, kind, reads).await;
            self.coordinator.env.clock.sleep(rest).await;
        }
        Some(reply)
    }

    /// Describes the data for the report, if it is the first that the pass has kept.
    pub(super) async fn record_example(&self, description: impl Future<Output = Option<String>>) {
        if self.report.lock().example.is_none() {
            let example = description.await;
            self.report.lock().example = example;
        }
    }
}
