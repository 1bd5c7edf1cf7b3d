//! The move of the block's partition from nodes 0, 1, 2 to nodes 1, 2, 3.
//!
//! Only the new owner learns of the layout spontaneously. The others learn of it from requests and pulls, which hides
//! no behaviour.
//!
//! A node of the new layout syncs by *pulling* the references from the old one, and then fetches the data. See
//! `docs/design/blocks.md`.

use std::collections::BTreeMap;

use trellis_spec::block::{Data, PulledReference, Pulling};
use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::quorum::{NodeId, ReplicaSets};

use super::rules::BlockRules;
use super::state::State;
use super::{Action, BlockWorld, Moves};

pub(super) const OLD_NODES: [u8; 3] = [0, 1, 2];
pub(super) const NEW_NODES: [u8; 3] = [1, 2, 3];
/// The node that joins the partition, and the node that leaves it.
pub(super) const ENTERING: u8 = 3;
pub(super) const LEAVING: u8 = 0;
pub(super) const NEWEST: LayoutVersion = LayoutVersion(2);

impl BlockWorld {
    pub(super) fn transition_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let node = |node_id: u8| &*state.nodes[usize::from(node_id)];
        if node(ENTERING).view.hi < NEWEST {
            actions.push(Action::Learn);
        }
        for node_id in NEW_NODES.into_iter().filter(|node_id| self.syncs(*node_id)) {
            if node(node_id).view.hi < NEWEST || node(node_id).synced {
                continue;
            }
            let is_complete = Self::pulling(state, node_id).is_some_and(Pulling::is_complete);
            if is_complete && self.is_synced(state, node_id) {
                actions.push(Action::Synced(node_id));
            }
            if !is_complete {
                actions.extend(sources(node(node_id).view).into_iter().map(|source| Action::Pull(node_id, source)));
            }
            let needs_data = node(node_id).data == Data::Absent && !node(node_id).references.is_empty();
            if needs_data && state.nodes.iter().any(|other| other.data == Data::Verified) {
                actions.push(Action::Fetch(node_id));
            }
        }
        let synced = NEW_NODES.into_iter().filter(|node_id| node(*node_id).synced).count();
        let needed = if self.plan.moves == Moves::RetiredAtOne { 1 } else { 2 };
        if synced >= needed {
            let behind = (0..4).filter(|node_id| node(*node_id).view.hi == NEWEST && node(*node_id).view.lo < NEWEST);
            actions.extend(behind.map(Action::Retire));
        }
        let is_empty =
            node(LEAVING).references.is_empty() && node(LEAVING).data == Data::Absent && node(LEAVING).mark.is_none();
        if synced == NEW_NODES.len() && node(LEAVING).view.lo == NEWEST && !is_empty {
            actions.push(Action::Leave);
        }
    }

    pub(super) fn syncs(&self, node_id: u8) -> bool {
        const SLOW: u8 = 2;
        self.plan.moves != Moves::WithoutOne || node_id != SLOW
    }

    fn is_synced(&self, state: &State, node_id: u8) -> bool {
        let node = &state.nodes[usize::from(node_id)];
        let dropped = |version| state.dead.contains_key(&version) && !node.references.contains_key(&version);
        Self::pulling(state, node_id).is_some_and(|pulling| {
            pulling.is_synced(|reference| if dropped(reference.version) { Data::Verified } else { node.data })
        })
    }

    pub(super) fn apply_transition(&self, state: &mut State, action: &Action) {
        match action {
            Action::Learn => state.node(ENTERING).view.hi = NEWEST,
            Action::Pull(node_id, source) => self.pull(state, *node_id, *source),
            Action::Fetch(node_id) => state.node(*node_id).data = Data::Verified,
            Action::Synced(node_id) => state.node(*node_id).synced = true,
            Action::Retire(node_id) => state.node(*node_id).view.lo = NEWEST,
            Action::Leave => {
                let node = state.node(LEAVING);
                (node.references, node.mark, node.data) = (BTreeMap::new(), None, Data::Absent);
            }
            Action::Inquire(_) | Action::Deliver(..) | Action::Lose(..) | Action::Cut(..) => {}
            Action::StragglerTimeout(_)
            | Action::Late(..)
            | Action::Drop(..)
            | Action::Notice(_)
            | Action::Delete(_) => {}
            Action::Relay(..) | Action::ContinueRelay => {}
        }
    }

    /// The progress of a new owner's pull under its current view.
    fn pulling(state: &State, node_id: u8) -> Option<&Pulling<BlockRules>> {
        let view = state.nodes[usize::from(node_id)].view;
        let (pull_view, pulling) = state.pulling[usize::from(node_id)].as_ref()?;
        (*pull_view == view).then_some(pulling)
    }

    fn pull(&self, state: &mut State, node_id: u8, source: u8) {
        let view = state.nodes[usize::from(node_id)].view;
        let source_node = state.node(source);
        if source_node.view.lo > view.lo {
            // The source reports that the old layout is retired.
            let lo = source_node.view.lo;
            state.node(node_id).view.lo = lo;
            return;
        }
        if self.plan.moves != Moves::Unwedged {
            source_node.view = source_node.view.join(view);
        }
        let data = source_node.data;
        let reported =
            source_node.references.values().map(|reference| PulledReference { reference: reference.clone(), data });
        let reported: Vec<PulledReference> = reported.collect();
        let node = state.node(node_id);
        for pulled in &reported {
            node.references.insert(pulled.reference.version, pulled.reference.clone());
            node.mark = None;
        }
        let new_pull =
            || (view, Pulling::new(ReplicaSets::new(vec![sources(view).map(u64::from).map(NodeId).to_vec()])));
        let slot = &mut state.pulling[usize::from(node_id)];
        if slot.as_ref().is_none_or(|(pull_view, _)| *pull_view != view) {
            *slot = Some(new_pull());
        }
        if let Some((_, pulling)) = slot {
            pulling.on_pulled(NodeId(u64::from(source)), reported);
        }
    }
}

/// The nodes from which a new owner pulls: those of the old layout, or of the new one once the old one is retired.
fn sources(view: View) -> [u8; 3] {
    if view.lo < NEWEST { OLD_NODES } else { NEW_NODES }
}
