//! Checks a history of reads and unconditional writes for causal+ consistency.
//!
//! An operation causally follows the earlier operations of its client and the write that it read, and so on
//! transitively. A history is causal+ consistent if the writes of each key have one order that extends causality, and
//! every read returns the last write of that order among those that it follows. Only responses are examined, never a
//! protocol's own metadata.

use super::state::Progress;
use super::{Protocol, State};
use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, Script};

/// Whether the responses so far are causal+ consistent.
pub fn holds<P: Protocol>(script: &Script, state: &State<P>) -> bool {
    let ops = 0..script.ops.len();
    let write_read_by = |op: usize| match &state.ops[op] {
        Progress::Responded { outcome: Outcome::Found(write), .. } => Some(write.map(|write| usize::from(write.0))),
        Progress::Waiting | Progress::Running { .. } | Progress::Responded { .. } => None,
    };
    let writes_of_key = |op: usize| {
        bits(ops.clone().filter(|other| {
            let script_op = script.ops[*other];
            script_op.kind == Kind::Write
                && script_op.key == script.ops[op].key
                && state.ops[*other] != Progress::Waiting
        }))
    };
    let causes = ops.clone().map(|op| {
        let earlier = (0..op).filter(|earlier| script.ops[*earlier].client == script.ops[op].client);
        bits(earlier.chain(write_read_by(op).flatten()))
    });
    let Some(past) = acyclic_closure(causes.collect()) else {
        return false;
    };
    // For each operation, the writes of its key that must be ordered before it.
    let mut overwritten: Vec<u16> = ops.clone().map(|op| past[op] & writes_of_key(op)).collect();
    for read in ops.clone() {
        let visible = past[read] & writes_of_key(read);
        match write_read_by(read) {
            Some(Some(write)) if visible & bits([write]) != 0 => overwritten[write] |= visible & !bits([write]),
            Some(None) if visible == 0 => {}
            Some(_) => return false,
            None => {}
        }
    }
    acyclic_closure(overwritten).is_some()
}

fn bits(ops: impl IntoIterator<Item = usize>) -> u16 {
    ops.into_iter().fold(0, |bits, op| bits | 1 << op)
}

/// The transitive closure of a relation, given as the predecessors of each operation, or `None` if it has a cycle.
fn acyclic_closure(mut before: Vec<u16>) -> Option<Vec<u16>> {
    for via in 0..before.len() {
        let inherited = before[via];
        for set in before.iter_mut().filter(|set| **set & bits([via]) != 0) {
            *set |= inherited;
        }
    }
    let is_acyclic = before.iter().enumerate().all(|(op, set)| set & bits([op]) == 0);
    is_acyclic.then_some(before)
}
