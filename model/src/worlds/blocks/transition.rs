//! The move of the block's partition from nodes 0, 1, 2 to nodes 1, 2, 3.
//!
//! Only the new owner learns of the layout spontaneously. The others learn of it from requests and pulls, which hides
//! no behaviour.

use std::collections::BTreeMap;

use trellis_spec::block::{Data, PulledReference, Pulling};
use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::quorum::{NodeId, ReplicaSets};

use super::rules::R;
use super::state::State;
use super::{Action, BlockWorld, Moves};

pub(super) const OLD: [u8; 3] = [0, 1, 2];
pub(super) const NEW: [u8; 3] = [1, 2, 3];
/// The node that joins the partition, and the node that leaves it.
pub(super) const ENTERING: u8 = 3;
pub(super) const LEAVING: u8 = 0;
pub(super) const NEWEST: LayoutVersion = LayoutVersion(2);

impl BlockWorld {
    pub(super) fn transition_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let node = |at: u8| &*state.nodes[usize::from(at)];
        if node(ENTERING).view.hi < NEWEST {
            actions.push(Action::Learn);
        }
        for at in NEW.into_iter().filter(|at| self.syncs(*at)) {
            if node(at).view.hi < NEWEST || node(at).synced {
                continue;
            }
            let complete = Self::pulling(state, at).is_some_and(Pulling::is_complete);
            if complete && self.is_synced(state, at) {
                actions.push(Action::Synced(at));
            }
            if !complete {
                actions.extend(
                    sources(node(at).view)
                        .into_iter()
                        .map(|source| Action::Pull(at, source)),
                );
            }
            let needs_data = node(at).data == Data::Absent && !node(at).references.is_empty();
            if needs_data && state.nodes.iter().any(|other| other.data == Data::Verified) {
                actions.push(Action::Fetch(at));
            }
        }
        let synced = NEW.into_iter().filter(|at| node(*at).synced).count();
        let needed = if self.plan.moves == Moves::RetiredAtOne { 1 } else { 2 };
        if synced >= needed {
            let behind = (0..4).filter(|at| node(*at).view.hi == NEWEST && node(*at).view.lo < NEWEST);
            actions.extend(behind.map(Action::Retire));
        }
        let gone =
            node(LEAVING).references.is_empty() && node(LEAVING).data == Data::Absent && node(LEAVING).mark.is_none();
        if synced == NEW.len() && node(LEAVING).view.lo == NEWEST && !gone {
            actions.push(Action::Leave);
        }
    }

    pub(super) fn syncs(&self, at: u8) -> bool {
        const SLOW: u8 = 2;
        self.plan.moves != Moves::WithoutOne || at != SLOW
    }

    fn is_synced(&self, state: &State, at: u8) -> bool {
        let node = &state.nodes[usize::from(at)];
        let dropped = |version| state.dead.contains_key(&version) && !node.references.contains_key(&version);
        Self::pulling(state, at).is_some_and(|pulling| {
            pulling.is_synced(|reference| {
                if dropped(reference.version) {
                    Data::Verified
                } else {
                    node.data
                }
            })
        })
    }

    pub(super) fn apply_transition(&self, state: &mut State, action: &Action) {
        match action {
            Action::Learn => state.node(ENTERING).view.hi = NEWEST,
            Action::Pull(at, source) => self.pull(state, *at, *source),
            Action::Fetch(at) => state.node(*at).data = Data::Verified,
            Action::Synced(at) => state.node(*at).synced = true,
            Action::Retire(at) => state.node(*at).view.lo = NEWEST,
            Action::Leave => {
                let node = state.node(LEAVING);
                (node.references, node.mark, node.data) = (BTreeMap::new(), None, Data::Absent);
            }
            Action::Inquire(_) | Action::Deliver(..) | Action::Lose(..) | Action::Cut(..) => {}
            Action::Patience(_) | Action::Late(..) | Action::Drop(..) | Action::Notice(_) | Action::Delete(_) => {}
            Action::Relay(..) | Action::ContinueRelay => {}
        }
    }

    /// The progress of a new owner's pull under its current view.
    fn pulling(state: &State, at: u8) -> Option<&Pulling<R>> {
        let view = state.nodes[usize::from(at)].view;
        let (under, pulling) = state.pulling[usize::from(at)].as_ref()?;
        (*under == view).then_some(pulling)
    }

    fn pull(&self, state: &mut State, at: u8, source: u8) {
        let view = state.nodes[usize::from(at)].view;
        let from = state.node(source);
        if from.view.lo > view.lo {
            // The source reports that the old layout is retired.
            let lo = from.view.lo;
            state.node(at).view.lo = lo;
            return;
        }
        if self.plan.moves != Moves::Unwedged {
            from.view = from.view.join(view);
        }
        let data = from.data;
        let reported = from.references.values().map(|reference| PulledReference {
            reference: reference.clone(),
            data,
        });
        let reported: Vec<PulledReference> = reported.collect();
        let node = state.node(at);
        for pulled in &reported {
            node.references
                .insert(pulled.reference.version, pulled.reference.clone());
            node.mark = None;
        }
        let fresh = || {
            (
                view,
                Pulling::new(ReplicaSets::new(vec![
                    sources(view).map(u64::from).map(NodeId).to_vec(),
                ])),
            )
        };
        let slot = &mut state.pulling[usize::from(at)];
        if slot.as_ref().is_none_or(|(under, _)| *under != view) {
            *slot = Some(fresh());
        }
        if let Some((_, pulling)) = slot {
            pulling.on_pulled(NodeId(u64::from(source)), reported);
        }
    }
}

/// The nodes from which a new owner pulls: those of the old layout, or of the new one once the old one is retired.
fn sources(view: View) -> [u8; 3] {
    if view.lo < NEWEST { OLD } else { NEW }
}
