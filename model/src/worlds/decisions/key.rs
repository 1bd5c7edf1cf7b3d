//! Runs a command of the [versioning protocol](trellis_spec::version) on one key, from start to finish.

use std::collections::BTreeMap;

use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::OpId;
use trellis_spec::row::{Body, Object, ObjectChange, VersionId};
use trellis_spec::stamp::{Incarnation, Issuer, Stamp};
use trellis_spec::version::pin::Clause;
use trellis_spec::version::{Command, Input, KeyRows, Operation, Outcome, Step};

use crate::worlds::rules::MutantRules;

/// An empty object that was written at this time, which also identifies it.
pub(super) fn object(modified_ms: u64) -> Object {
    Object {
        version: VersionId([modified_ms as u8; 16]),
        modified_ms,
        size: 0,
        etag: String::new(),
        headers: BTreeMap::new(),
        body: Body::Blocks(Vec::new()),
    }
}

pub(super) fn replica_sets(replicas: usize) -> ReplicaSets {
    ReplicaSets::new(vec![(0..replicas as u64).map(NodeId).collect()])
}

/// Runs a command that reaches all replicas except `unreachable`. `clock_us` must be later than every stamp so far.
pub(super) fn run(
    replicas: &mut [KeyRows<Object>],
    unreachable: Option<usize>,
    (command, clause): (Command<Object, ObjectChange>, Clause),
    clock_us: u64,
) -> Outcome<Object> {
    let sets = replica_sets(replicas.len());
    let op = OpId(u128::from(clock_us).to_be_bytes());
    let mut operation = Operation::<_, _, MutantRules>::new(command, sets, op, u64::MAX).with_clause(clause);
    let mut issuer = Issuer::new(Incarnation(2));
    let mut step = operation.on(Input::Start(issuer.issue(clock_us, Stamp::ZERO)));
    loop {
        step = match step {
            Step::Send { round, audience, request } => {
                let mut next = Step::Wait;
                for (index, rows) in replicas.iter_mut().enumerate() {
                    let node = NodeId(index as u64);
                    if Some(index) != unreachable && audience.includes(index, node) {
                        let response = rows.serve::<MutantRules>(Stamp::ZERO, 0, &request).response;
                        if next == Step::Wait {
                            next = operation.on(Input::Response(round, node, response));
                        }
                    }
                }
                next
            }
            Step::NeedStamp { above, .. } => operation.on(Input::Stamp(issuer.issue(clock_us, above))),
            Step::Wait => operation.on(Input::Deadline),
            Step::Done(outcome) => return outcome,
        };
    }
}
