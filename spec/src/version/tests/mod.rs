//! Fixtures for the tests of [versioning](super): a payload with an inline body, and three replicas that respond
//! immediately.

mod abstention;
mod delegation;
mod lock;
mod operation;
mod page;
mod replica;
mod update;
mod window;

use alloc::vec;
use alloc::vec::Vec;

use super::pin::Clause;
use super::{
    Body, Command, Condition, Input, KeyRows, NewVersion, Operation, Outcome, Request, Response, RowId, Step, Version,
};
use crate::flaw::Sound;
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::{Audience, OpId, Route, Value};
use crate::stamp::{Incarnation, Issuer, Stamp};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Object {
    name: &'static str,
    has_body: bool,
}

/// The condition that the current object has this name, or that there is none. As a change, it renames an
/// object that has another name.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ExpectName(Option<&'static str>);

struct Cluster {
    replicas: [KeyRows<Object>; 3],
    clocks_ms: [u64; 3],
    /// The replicas that receive requests, in the order in which they respond.
    reachable: Vec<usize>,
    /// The replica that receives only reservations.
    reserves_only: Option<usize>,
    /// The clock of the next coordinator.
    clock_us: u64,
    operations: u32,
    /// The operation ID of all commands, as if they were retries of one request.
    op: Option<OpId>,
    /// The requests of later rounds are lost.
    rounds_max: u32,
    /// Instead of this round's request, a forced layout makes the last replica the only one.
    forced_at: Option<u32>,
    /// The first replica returns at most this number of rows of non-null versions per scan.
    scan_rows_max: u32,
    /// Whether operations delegate their repairs.
    delegates: bool,
    /// The stamp below which the next search continues when it skips.
    skip_to: Option<Stamp>,
    /// The stamps that the last operation was given as possible creation stamps.
    creation_stamps: Vec<Stamp>,
    /// The round trips of the last operation.
    rounds: u32,
    /// The clause of all commands.
    clause: Clause,
    /// The row and the ballot that the last operation established.
    chosen: Option<(RowId, Stamp)>,
}

impl Value for Object {
    fn head(&self) -> Self {
        Object { has_body: false, ..*self }
    }

    fn is_whole(&self) -> bool {
        self.has_body
    }
}

impl Condition<Object> for ExpectName {
    fn holds(&self, current: Option<&Object>) -> bool {
        current.map(|object| object.name) == self.0
    }

    fn amend(&self, payload: &Object) -> Option<Object> {
        let name = self.0.filter(|name| *name != payload.name)?;
        Some(Object { name, ..*payload })
    }
}

fn object(name: &'static str) -> Object {
    Object { name, has_body: true }
}

fn new_version(name: &'static str) -> NewVersion<Object> {
    NewVersion::unlocked(Body::Object(object(name)))
}

fn name(version: &Version<Object>) -> &'static str {
    version.body.object().map_or("marker", |object| object.name)
}

impl Cluster {
    fn new() -> Self {
        Cluster {
            replicas: Default::default(),
            clocks_ms: [0; 3],
            reachable: vec![0, 1, 2],
            reserves_only: None,
            clock_us: 1000,
            operations: 0,
            op: None,
            rounds_max: u32::MAX,
            forced_at: None,
            scan_rows_max: u32::MAX,
            delegates: false,
            skip_to: None,
            creation_stamps: Vec::new(),
            rounds: 0,
            clause: Clause::None,
            chosen: None,
        }
    }

    fn serve(&mut self, index: usize, mut request: Request<Object>) -> Response<Object> {
        if let (0, Request::Scan(window)) = (index, &mut request) {
            window.limit = window.limit.min(self.scan_rows_max);
        }
        self.replicas[index].serve::<Sound>(Stamp::ZERO, self.clocks_ms[index], &request).response
    }

    /// Runs a PUT whose coordinator, on replica 1, fails after only replica 0 has accepted the version.
    fn put_on_minority(&mut self, name: &'static str) {
        self.reachable = vec![1, 0];
        self.reserves_only = Some(1);
        assert_eq!(self.run(Command::Put(new_version(name))), Outcome::Unknown);
        self.reserves_only = None;
    }

    /// Runs a command. If it is still waiting after a straggler timeout, its deadline passes.
    fn run(&mut self, command: Command<Object, ExpectName>) -> Outcome<Object> {
        self.operations += 1;
        self.clock_us += 100;
        let sets = ReplicaSets::new(vec![(0..3).map(NodeId).collect()]);
        let op = self.op.unwrap_or(OpId(u128::from(self.operations).to_le_bytes()));
        let mut operation = Operation::<_, _, Sound>::new(command, sets, op, u64::MAX).with_clause(self.clause);
        operation = operation
            .with_route(Route { near: self.reachable.first().map(|index| NodeId(*index as u64)), silent: Vec::new() });
        if self.delegates {
            operation = operation.delegating();
        }
        let mut issuer = Issuer::new(Incarnation(2 * u64::from(self.operations)));
        self.creation_stamps = vec![issuer.issue(self.clock_us, Stamp::ZERO)];
        self.drive(operation, self.creation_stamps[0], &mut issuer)
    }

    fn drive(
        &mut self,
        mut operation: Operation<Object, ExpectName, Sound>,
        stamp: Stamp,
        issuer: &mut Issuer,
    ) -> Outcome<Object> {
        let mut step = operation.on(Input::Start(stamp));
        // The near replica is the coordinator's own, so a reservation there takes no round trip.
        let mut local_rounds = 0;
        loop {
            for repair in operation.take_repairs() {
                let stamp = issuer.issue(self.clock_us, Stamp::ZERO);
                assert_eq!(self.drive(repair, stamp, issuer), Outcome::Completed);
            }
            if let Some(below) = self.skip_to.take_if(|_| operation.skippable().is_some()) {
                step = operation.skip(below, true);
            }
            step = match step {
                Step::Send { round, .. } if round > self.rounds_max => operation.on(Input::Deadline),
                Step::Send { round, .. } if Some(round) == self.forced_at => {
                    self.reachable = vec![2];
                    operation.on(Input::View(ReplicaSets::new(vec![vec![NodeId(2)]])))
                }
                Step::Send { round, audience, request } => {
                    assert!(round < 50, "the operation makes no progress");
                    let is_reservation = matches!(&request, Request::Row(_, row) if row.reserved_kind().is_some());
                    local_rounds += u32::from(is_reservation && audience != Audience::All);
                    self.rounds = round - local_rounds;
                    let mut next = Step::Wait;
                    for index in self.reachable.clone() {
                        let from = NodeId(index as u64);
                        if audience.includes(index, from) && (is_reservation || self.reserves_only != Some(index)) {
                            let response = self.serve(index, request.clone());
                            if next == Step::Wait {
                                next = operation.on(Input::Response(round, from, response));
                            }
                        }
                    }
                    next
                }
                Step::NeedStamp { above, is_creation, .. } => {
                    let stamp = issuer.issue(self.clock_us, above);
                    self.creation_stamps.extend(is_creation.then_some(stamp));
                    operation.on(Input::Stamp(stamp))
                }
                Step::Wait => match operation.on(Input::Timeout) {
                    Step::Wait => operation.on(Input::Deadline),
                    step @ (Step::Send { .. } | Step::NeedStamp { .. } | Step::Done(_)) => step,
                },
                Step::Done(outcome) => {
                    self.chosen = operation.chosen();
                    return outcome;
                }
            };
        }
    }
}
