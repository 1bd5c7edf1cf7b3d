//! Tests of an operation whose replicas abstain, because a row is corrupt.

use alloc::vec;
use alloc::vec::Vec;

use super::{Cluster, ExpectName, Object};
use crate::flaw::Sound;
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::OpId;
use crate::stamp::Stamp;
use crate::version::{Command, Input, Operation, Outcome, Request, Step};

/// An operation that reads a row in order to repair it, because only replica 0 has the newest version.
fn repairing(sets: Vec<Vec<u64>>) -> Operation<Object, ExpectName, Sound> {
    let mut cluster = Cluster::new();
    cluster.put_on_minority("a");
    let sets = sets.into_iter().map(|nodes| nodes.into_iter().map(NodeId).collect());
    let mut operation = Operation::new(Command::Reconcile, ReplicaSets::new(sets.collect()), OpId::default(), 0);
    let Step::Send { round, request, .. } = operation.on(Input::Start(Stamp::new(9_000, 1))) else {
        panic!("a reconciliation starts with a scan")
    };
    let steps = [0, 1].map(|index| {
        let response = cluster.serve(index, request.clone());
        operation.on(Input::Response(round, NodeId(index as u64), response))
    });
    assert!(matches!(&steps, [Step::Wait, Step::Send { request: Request::Row(..), .. }]), "{steps:?}");
    operation
}

#[test]
fn repair_settles_a_row_once_if_any_active_layout_has_a_sole_replica() {
    let unavailable = Step::Done(Outcome::Unavailable);
    let mut operation = repairing(vec![vec![0], vec![0, 1, 2]]);
    assert!(matches!(operation.on_abstention(), Step::NeedStamp { .. }));
    assert_eq!(operation.on_abstention(), unavailable);
    assert_eq!(repairing(vec![vec![0, 1, 2]]).on_abstention(), unavailable);
}

#[test]
fn only_a_repair_settles_instead_of_reading_and_only_once() {
    let mut operation = repairing(vec![vec![0, 1, 2]]);
    assert!(matches!(operation.settle_instead(), Some(Step::NeedStamp { .. })));
    assert_eq!(operation.settle_instead(), None);
    operation = Operation::new(Command::Reconcile, ReplicaSets::default(), OpId::default(), 0);
    assert_eq!(operation.settle_instead(), None);
}
