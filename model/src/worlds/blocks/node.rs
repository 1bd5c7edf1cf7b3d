//! The steps of nodes: serving requests, dropping references and deleting data.
//!
//! [`blocks`](crate::worlds::blocks) defines *mark*.

use std::sync::Arc;

use trellis_spec::block::{Data, ReferenceState, StorePayload, StoreReply, StoreStep, Storing, removable};
use trellis_spec::gate::GateState;
use trellis_spec::layout::View;
use trellis_spec::register::Request;
use trellis_spec::replica::{Operation, Reply, Served};
use trellis_spec::row::{BlockReference, Row};

use super::rules::BlockRules;
use super::state::{Call, Key, Node, NodeReply, State};
use super::{Action, BlockWorld, Lock, Moves};
use crate::worlds::key_store::single_layout;
use crate::worlds::row_store::RowStore;

impl BlockWorld {
    pub(super) fn node_actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (node_id, node) in (0_u8..).zip(&state.nodes) {
            let dead = node.references.keys().filter(|version| state.dead.contains_key(version));
            actions.extend(dead.map(|version| Action::Drop(node_id, version.0[0])));
            let is_removable = removable(reference_state(node), 0, 0);
            match self.plan.lock {
                Lock::Held if is_removable => actions.push(Action::Delete(node_id)),
                Lock::NotHeld if is_removable && !node.found_unreferenced => actions.push(Action::Notice(node_id)),
                Lock::NotHeld if node.found_unreferenced => actions.push(Action::Delete(node_id)),
                Lock::Held | Lock::NotHeld => {}
            }
        }
    }

    /// Serves a request. With `crashes`, the node crashes after the first step of storing the block, and returns
    /// `None`.
    pub(super) fn handle(&self, node: &mut Node, call: &Call, crashes: bool) -> Option<NodeReply> {
        match call {
            Call::Row(key, request) => {
                let served = self.serve(node, *key, request);
                for change in served.transaction.iter().flat_map(|transaction| transaction.changes.as_slice()) {
                    *node.cell_mut(*key) = change.after.clone();
                }
                let Reply::Row(reply, _) = served.reply else {
                    unreachable!("the request is for a single row");
                };
                Some(NodeReply::Row(reply))
            }
            Call::Scan => Some(NodeReply::Scanned(node.scan())),
            Call::Keep { reference, with_data, view } => {
                if let Err(newer) = self.admit(node, *view) {
                    return Some(NodeReply::Stale(newer));
                }
                let payload = if *with_data { StorePayload::Data } else { StorePayload::Nothing };
                self.store(node, reference, payload, crashes).map(NodeReply::Kept)
            }
        }
    }

    /// Adopts the view of a request to store the block, or returns the node's view if that is newer.
    pub(super) fn admit(&self, node: &mut Node, view: View) -> Result<(), View> {
        if self.plan.moves != Moves::Unchecked && (node.view.hi > view.hi || node.view.lo > view.lo) {
            return Err(node.view);
        }
        node.view = node.view.join(view);
        Ok(())
    }

    pub(super) fn store(
        &self,
        node: &mut Node,
        reference: &BlockReference,
        payload: StorePayload,
        crashes: bool,
    ) -> Option<StoreReply> {
        let mut storing: Storing<BlockRules> = Storing::new(payload);
        loop {
            storing = match storing.step() {
                StoreStep::Refer => {
                    node.references.insert(reference.version, reference.clone());
                    node.mark = None;
                    storing.on_done()
                }
                StoreStep::Fill => {
                    node.data = Data::Verified;
                    storing.on_done()
                }
                StoreStep::Look => storing.on_data_checked(node.data),
                StoreStep::Reply(reply) => return Some(reply),
            };
            if crashes {
                return None;
            }
        }
    }

    fn serve(&self, node: &Node, key: Key, request: &Request<Row>) -> Served<Row, Row> {
        let gate = match key {
            Key::Object | Key::Upload => node.gate(),
            Key::Gate | Key::Bucket => GateState::default(),
        };
        self.serve_with_gate(gate, node, key, request)
    }

    fn serve_with_gate(&self, gate: GateState, node: &Node, key: Key, request: &Request<Row>) -> Served<Row, Row> {
        RowStore::new(node.cell(key), gate)
            .serve::<BlockRules>(single_layout(), Operation::Row(request))
            .expect("the row is intact, and its layout never changes")
    }

    /// Whether the previous node is identical, so that its actions cover this node's by symmetry.
    pub(super) fn has_twin(&self, state: &State, node_id: u8) -> bool {
        let node_id = usize::from(node_id);
        self.sorted && node_id > 0 && state.nodes[node_id] == state.nodes[node_id - 1]
    }

    /// Drops the delayed requests that can no longer change anything, and sorts the nodes if they are interchangeable.
    pub(super) fn normalize(&self, state: &mut State) {
        self.drop_obsolete(state);
        if self.sorted {
            state.nodes.sort();
        }
    }

    pub(super) fn drop_obsolete(&self, state: &mut State) {
        for node in &mut state.nodes {
            let matters = |call: &Call| match call {
                // A write that the bucket's deletion blocks now may be allowed when the message arrives.
                Call::Row(key, request) => {
                    let served = self.serve_with_gate(GateState::default(), node, *key, request);
                    served.transaction.is_some()
                }
                Call::Scan => false,
                Call::Keep { view, .. } => {
                    self.plan.moves == Moves::Unchecked || (node.view.hi <= view.hi && node.view.lo <= view.lo)
                }
            };
            if node.late.iter().any(|call| !matters(call)) {
                let late = node.late.iter().filter(|call| matters(call)).cloned().collect();
                Arc::make_mut(node).late = late;
            }
        }
    }
}

/// The state of a node's references, as the rule for deleting data needs it.
pub(super) fn reference_state(node: &Node) -> ReferenceState {
    match (node.references.is_empty(), node.mark) {
        (false, _) => ReferenceState::Referenced,
        (true, Some(mark)) => ReferenceState::Marked(mark),
        (true, None) => ReferenceState::Unknown,
    }
}
