//! Progress: the space of dead versions is reclaimed, even with any one node down.
//!
//! Starting from a given state, all clients crash and all delayed messages are lost. The collector then processes the
//! references of the running nodes without interference. Afterwards, every remaining reference must belong to the
//! current version or to an unfinished upload, and no node may have data without a reference. In a deleted bucket,
//! nothing may remain.

use std::sync::Arc;

use trellis_spec::block::{Data, Finding};
use trellis_spec::row::{Row, UploadState, VersionId};

use super::bucket::newest_is_deleted;
use super::check::version;
use super::node::held;
use super::state::{AttemptEnd, Slot, Stage, State};
use super::{Action, BlockWorld, ROW_REPLICAS};

/// An upper bound on the steps of one inquiry without contention.
const STEPS_MAX: usize = 60;

impl BlockWorld {
    pub(super) fn drains(&self, state: &State) -> bool {
        (0..ROW_REPLICAS).all(|down| self.drains_without(state, down))
    }

    fn drains_without(&self, state: &State, down: u8) -> bool {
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
        let up = || (0..ROW_REPLICAS).filter(move |node| *node != down);
        let mut versions: Vec<VersionId> = up()
            .flat_map(|at| state.nodes[usize::from(at)].references.keys().copied())
            .collect();
        versions.sort();
        versions.dedup();
        for version in versions {
            if !self.run_inquiry(&mut state, version, down) {
                return false;
            }
            if state.dead.contains_key(&version) {
                up().for_each(|at| self.act(&mut state, Action::Drop(at, version.0[0])));
            }
        }
        for at in up() {
            if trellis_spec::block::removable(held(&state.nodes[usize::from(at)]), 0, 0) {
                self.act(&mut state, Action::Delete(at));
            }
        }
        up().all(|at| Self::is_clean(&state, at, down))
    }

    /// Runs one inquiry without contention, and returns whether it finished.
    fn run_inquiry(&self, state: &mut State, version: VersionId, down: u8) -> bool {
        let at = self.collector();
        let plan = super::Plan { stamps: 8, ..self.plan };
        let isolated = BlockWorld { plan, ..*self };
        isolated.inquire(state, version);
        for _ in 0..STEPS_MAX {
            if *state.process(at).stage == Stage::Done {
                return true;
            }
            let open = |node: &u8| state.nodes[usize::from(*node)].slots[usize::from(at)] == Slot::Open;
            let next = (0..ROW_REPLICAS).filter(|node| *node != down).find(open);
            match next {
                Some(node) => isolated.act(state, Action::Deliver(at, node)),
                None if isolated.on_timeout(state, at).is_some() => isolated.act(state, Action::Patience(at)),
                // The inquiry waits for the failed node until its deadline, and then reads the bucket's row.
                None if self.has_bucket() => isolated.on_ended(state, at, AttemptEnd::Inquiry(Finding::Unreached)),
                None => return false,
            }
        }
        false
    }

    fn is_clean(state: &State, at: u8, down: u8) -> bool {
        let node = &state.nodes[usize::from(at)];
        let up = (0..).zip(state.row_nodes()).filter(|(number, _)| *number != down);
        let current = up
            .filter_map(|(_, node)| node.object.accepted.as_ref())
            .max_by_key(|accepted| accepted.ballot)
            .and_then(version);
        let up = (0..).zip(state.row_nodes()).filter(|(number, _)| *number != down);
        let is_deleted = newest_is_deleted(up.map(|(_, node)| node));
        let needed = |reference: &VersionId| {
            !is_deleted && (Some(*reference) == current || Self::is_upload_open(state, *reference))
        };
        let data_accounted = node.data == Data::Absent || !node.references.is_empty();
        data_accounted && node.mark.is_none() && node.references.keys().all(needed)
    }

    /// Whether the version belongs to an upload that can still be completed.
    fn is_upload_open(state: &State, version: VersionId) -> bool {
        let uploads = state.nodes.iter().filter_map(|node| node.upload.accepted.as_ref());
        let newest = uploads.max_by_key(|accepted| accepted.ballot);
        let open = newest
            .and_then(|accepted| accepted.content.live())
            .and_then(Row::upload)
            .is_some_and(|upload| matches!(upload.state, UploadState::Open | UploadState::Completing(_)));
        // The references of an upload have no deadline.
        let of_upload = |node: &Arc<super::Node>| {
            node.references
                .get(&version)
                .is_some_and(|reference| reference.until == 0)
        };
        open && state.nodes.iter().any(of_upload)
    }
}
