//! Progress: the space of dead versions is reclaimed, even with any one node down.
//!
//! Starting from a given state, all clients crash and all delayed messages are lost. The collector then processes the
//! references of the running nodes without interference. Afterwards, every remaining reference must belong to the
//! current version or to an unfinished upload, and no node may have data without a reference. In a deleted bucket,
//! nothing may remain.
//!
//! [`blocks`](crate::worlds::blocks) defines *dead*, *collector*, *reference* and *mark*.

use std::sync::Arc;

use trellis_spec::block::{Data, Finding, removable};
use trellis_spec::row::{Row, UploadState, VersionId};

use super::bucket::newest_is_deleted;
use super::check::version;
use super::node::reference_state;
use super::state::{AttemptEnd, Node, Slot, Stage, State};
use super::{Action, BlockWorld, Plan, ROW_REPLICAS};

/// An upper bound on the steps of one *inquiry* (the check of whether a version is dead) without contention.
const STEPS_MAX: usize = 60;

impl BlockWorld {
    pub(super) fn reclaims_space(&self, state: &State) -> bool {
        (0..ROW_REPLICAS).all(|failed| self.reclaims_space_without(state, failed))
    }

    fn reclaims_space_without(&self, state: &State, failed: u8) -> bool {
        super::rules::select(self.missing_guard);
        let mut state = state.clone();
        for process in &mut state.processes {
            (process.stage, process.call) = (Arc::new(Stage::Done), None);
        }
        for node in (0..).take(state.nodes.len()) {
            let node = state.node(node);
            node.late.clear();
            node.slots.fill(Slot::Empty);
        }
        let running = || (0..ROW_REPLICAS).filter(move |node| *node != failed);
        let mut versions: Vec<VersionId> =
            running().flat_map(|node_id| state.nodes[usize::from(node_id)].references.keys().copied()).collect();
        versions.sort();
        versions.dedup();
        for version in versions {
            if !self.run_inquiry(&mut state, version, failed) {
                return false;
            }
            if state.dead.contains_key(&version) {
                running().for_each(|node_id| self.apply(&mut state, Action::Drop(node_id, version.0[0])));
            }
        }
        for node_id in running() {
            if removable(reference_state(&state.nodes[usize::from(node_id)]), 0, 0) {
                self.apply(&mut state, Action::Delete(node_id));
            }
        }
        running().all(|node_id| Self::is_clean(&state, node_id, failed))
    }

    /// Runs one inquiry without contention, and returns whether it finished.
    fn run_inquiry(&self, state: &mut State, version: VersionId, failed: u8) -> bool {
        let pid = self.collector();
        let plan = Plan { stamps: 8, ..self.plan };
        let isolated = BlockWorld { plan, ..*self };
        isolated.inquire(state, version);
        for _ in 0..STEPS_MAX {
            if *state.process(pid).stage == Stage::Done {
                return true;
            }
            let is_unserved = |node: &u8| state.nodes[usize::from(*node)].slots[usize::from(pid)] == Slot::Open;
            let next = (0..ROW_REPLICAS).filter(|node| *node != failed).find(is_unserved);
            match next {
                Some(node) => isolated.apply(state, Action::Deliver(pid, node)),
                None if isolated.on_timeout(state, pid).is_some() => {
                    isolated.apply(state, Action::StragglerTimeout(pid))
                }
                // The inquiry waits for the failed node until its deadline, and then reads the bucket's row.
                None if self.has_bucket() => {
                    isolated.on_attempt_end(state, pid, AttemptEnd::Inquiry(Finding::NoQuorum))
                }
                None => return false,
            }
        }
        false
    }

    fn is_clean(state: &State, node_id: u8, failed: u8) -> bool {
        let node = &state.nodes[usize::from(node_id)];
        let running = (0..).zip(state.row_nodes()).filter(|(number, _)| *number != failed);
        let current = running
            .filter_map(|(_, node)| node.object.accepted.as_ref())
            .max_by_key(|accepted| accepted.ballot)
            .and_then(version);
        let running = (0..).zip(state.row_nodes()).filter(|(number, _)| *number != failed);
        let is_deleted = newest_is_deleted(running.map(|(_, node)| node));
        let is_needed = |reference: &VersionId| {
            !is_deleted && (Some(*reference) == current || Self::is_upload_open(state, *reference))
        };
        let data_accounted = node.data == Data::Absent || !node.references.is_empty();
        data_accounted && node.mark.is_none() && node.references.keys().all(is_needed)
    }

    /// Whether the version belongs to an upload that can still be completed.
    fn is_upload_open(state: &State, version: VersionId) -> bool {
        let uploads = state.nodes.iter().filter_map(|node| node.upload.accepted.as_ref());
        let newest = uploads.max_by_key(|accepted| accepted.ballot);
        let is_open = newest
            .and_then(|accepted| accepted.content.live())
            .and_then(Row::upload)
            .is_some_and(|upload| matches!(upload.state, UploadState::Open | UploadState::Completing(_)));
        // The references of an upload have no deadline.
        let has_upload_reference =
            |node: &Arc<Node>| node.references.get(&version).is_some_and(|reference| reference.until == 0);
        is_open && state.nodes.iter().any(has_upload_reference)
    }
}
