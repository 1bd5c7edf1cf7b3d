//! The state of the world, and its transitions.

use std::sync::Arc;

use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{self, Accepted, Cell, Content, Fetch, OpId};
use trellis_spec::stamp::{Incarnation, Issuer, Stamp};
use trellis_spec::tombstone;
use trellis_spec::version::{
    Body, Command, Input, KeyRows, NewVersion, Operation, Outcome, Request, Response, RowId, Step, Version, VersionId,
    Window,
};

use super::check::Guarantee;
use super::script::{Expect, Kind, NOW_MS, Object, RETAIN_UNTIL_MS, Target};
use super::{Action, REPLICAS, VersionWorld};
use crate::worlds::rules::Less;

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    pub(super) replicas: Vec<Arc<Replica>>,
    pub(super) calls: Vec<Call>,
    /// Requests of finished rounds that can still reach a replica, sorted.
    pub(super) late: Vec<(usize, Arc<Request<Object>>)>,
    /// The tombstones that all replicas have held at the same time, sorted.
    pub(super) purgeable: Vec<(RowId, Stamp)>,
    pub(super) violated: Option<Guarantee>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    pub(super) rows: KeyRows<Object>,
    pub(super) floor: Stamp,
    clock_ms: u64,
}

/// One operation of the script, and what the history records about it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Call {
    /// The operations that had finished when this one started, as a bit set.
    pub(super) after: u16,
    pub(super) target: Option<VersionId>,
    /// The creation stamps of the versions that it has sent.
    pub(super) attempts: Vec<Stamp>,
    /// Its first rejected attempt.
    rejected: Option<Stamp>,
    pub(super) progress: Progress,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Progress {
    /// Not started. The coordinator's clock shows this time, in microseconds.
    Waiting(u64),
    Running(Arc<Coordinator>),
    Done(Outcome<Object>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Coordinator {
    machine: Operation<Object, Expect, Less>,
    issuer: Issuer,
    round: u32,
    pub(super) request: Arc<Request<Object>>,
    /// The replicas whose response to the request is outstanding, as a bit set.
    pub(super) outstanding: u8,
    /// Whether it uses both layouts.
    pub(super) has_new_view: bool,
}

impl Replica {
    pub(super) fn cell(&self, row: RowId) -> Option<&Cell<Version<Object>>> {
        match row {
            RowId::Current => Some(&self.rows.current),
            RowId::Version(id) => self.rows.versions.get(&id),
        }
    }

    fn set(&mut self, row: RowId, cell: Option<Cell<Version<Object>>>) {
        match (row, cell) {
            (RowId::Current, cell) => self.rows.current = cell.unwrap_or_default(),
            (RowId::Version(id), Some(cell)) => _ = self.rows.versions.insert(id, cell),
            (RowId::Version(id), None) => _ = self.rows.versions.remove(&id),
        }
    }

    fn row_ids(&self) -> impl Iterator<Item = RowId> {
        let versions = self.rows.versions.keys().copied().map(RowId::Version);
        versions.chain([RowId::Current])
    }

    /// Whether a request can change this replica, now or later. Promises and floors never fall.
    pub(super) fn can_be_changed_by(&self, request: &Request<Object>) -> bool {
        let Request::Row(row, request) = request else {
            return false;
        };
        let (promised, stored) = (self.cell(*row)).map_or_else(Default::default, |cell| (cell.promised, cell.ballot()));
        match request {
            register::Request::Read(_) => false,
            register::Request::Prepare { ballot, .. } => *ballot > promised,
            register::Request::Write(new) | register::Request::WriteBack(new) | register::Request::Accept(new) => {
                new.ballot >= promised && new.ballot > stored
            }
        }
    }
}

impl Call {
    pub(super) fn outcome(&self) -> Option<&Outcome<Object>> {
        match &self.progress {
            Progress::Done(outcome) => Some(outcome),
            Progress::Waiting(_) | Progress::Running(_) => None,
        }
    }

    pub(super) fn coordinator(&self) -> Option<&Coordinator> {
        match &self.progress {
            Progress::Running(coordinator) => Some(coordinator),
            Progress::Waiting(_) | Progress::Done(_) => None,
        }
    }

    pub(super) fn has_started(&self) -> bool {
        !matches!(self.progress, Progress::Waiting(_))
    }

    /// The versions that the response revealed to the client, apart from the one that it wrote.
    pub(super) fn returned(&self) -> &[Version<Object>] {
        match self.outcome() {
            Some(Outcome::Found(version) | Outcome::PreconditionFailed(version)) => version.as_slice(),
            Some(Outcome::Listed(listed)) => &listed.versions,
            _ => &[],
        }
    }

    pub(super) fn acknowledged(&self) -> Option<Stamp> {
        let Some(Outcome::Written(stamp)) = self.outcome() else {
            return None;
        };
        Some(*stamp)
    }
}

impl State {
    /// The ID that responses have revealed for a target.
    fn resolve(&self, target: Target) -> Option<VersionId> {
        let Target::WrittenBy(writer) = target else {
            return Some(VersionId::Null);
        };
        let writer = self.calls.get(writer)?;
        let mut returned = self.calls.iter().flat_map(Call::returned).map(|version| version.stamp);
        let stamp = (writer.acknowledged()).or_else(|| returned.find(|stamp| writer.attempts.contains(stamp)));
        stamp.map(VersionId::Stamped)
    }

    /// The highest ballot that any replica has promised for the current row.
    pub(super) fn highest_ballot(&self) -> Stamp {
        let ballots = self.replicas.iter().map(|replica| replica.rows.current.promised);
        ballots.max().unwrap_or_default()
    }
}

impl VersionWorld {
    /// The state after the prelude. `ranks` orders the coordinators' clocks.
    pub(super) fn initial_state(&self, ranks: &[u64]) -> State {
        let replica = |at: usize| {
            let mut rows = KeyRows::default();
            if at < self.setup.legacy_replicas {
                let ballot = Stamp::new(1, 0);
                let accepted = Some(Accepted {
                    ballot,
                    op: OpId::default(),
                    base: None,
                    content: Content::Value(Version::legacy(Object::LEGACY)),
                });
                let promised = ballot;
                rows.versions.insert(VersionId::Null, Cell { promised, accepted });
            }
            let is_fast = self.setup.has_fast_clock && at == 0;
            Arc::new(Replica {
                rows,
                floor: Stamp::ZERO,
                clock_ms: if is_fast { RETAIN_UNTIL_MS } else { NOW_MS },
            })
        };
        let call = |rank: &u64| Call {
            after: 0,
            target: None,
            attempts: Vec::new(),
            rejected: None,
            progress: Progress::Waiting(100 * (rank + 1)),
        };
        let mut state = State {
            replicas: (0..self.nodes()).map(replica).collect(),
            calls: ranks.iter().map(call).collect(),
            late: Vec::new(),
            purgeable: Vec::new(),
            violated: None,
        };
        for op in 0..self.script.prelude {
            while let Some(replica) = (0..REPLICAS).find(|replica| self.awaits(&state, op, *replica)) {
                self.apply(&mut state, Action::Deliver { op, replica });
                while !state.late.is_empty() {
                    self.apply(&mut state, Action::DeliverLate(0));
                }
            }
        }
        state
    }

    /// Whether an operation has a request for this replica, or could start and send one.
    pub(super) fn awaits(&self, state: &State, op: usize, replica: usize) -> bool {
        match &state.calls[op].progress {
            Progress::Waiting(_) => replica < REPLICAS && self.command(state, op).is_some(),
            Progress::Running(coordinator) => coordinator.outstanding & 1 << replica != 0,
            Progress::Done(_) => false,
        }
    }

    /// The command of an operation, if its client is ready to send it.
    fn command(&self, state: &State, op: usize) -> Option<Command<Object, Expect>> {
        let line = self.script.lines[op];
        if line.follows && state.calls[op - 1].outcome().is_none() {
            return None;
        }
        let object = NewVersion::unlocked(Body::Object(Object(op as u8)));
        Some(match line.kind {
            Kind::Put => Command::Put(object),
            Kind::PutMarker => Command::Put(NewVersion::unlocked(Body::DeleteMarker)),
            Kind::PutNull => Command::PutNull(object),
            Kind::PutIf(expect) => Command::PutIf(object, expect),
            Kind::Get => Command::Get(Fetch::Full),
            Kind::GetVersion(target) => Command::GetVersion(state.resolve(target)?, Fetch::Full),
            Kind::List => Command::List(Window::newest(100)),
            Kind::Delete(target, bypass) => Command::DeleteVersion(state.resolve(target)?, bypass),
            Kind::Lock(target, change) => Command::ChangeLock(state.resolve(target)?, change),
            Kind::Retract(writer) => Command::Retract(state.calls.get(writer)?.rejected?),
        })
    }

    /// Applies an enabled action, and checks the guarantees.
    pub(super) fn apply(&self, state: &mut State, action: Action) {
        let finished = |state: &State| state.calls.iter().filter_map(Call::outcome).count();
        let finished_before = finished(state);
        match action {
            Action::Deliver { op, replica } => self.deliver(state, op, replica, false),
            Action::DeliverAndCrash { op, replica } => self.deliver(state, op, replica, true),
            Action::LoseResponse { op, replica } => _ = self.serve_call(state, op, replica, false),
            Action::DeliverLate(at) => {
                let (replica, request) = state.late.remove(at);
                serve(&mut state.replicas[replica], &request, false);
            }
            Action::Timeout(op) => self.input(state, op, Input::Timeout),
            Action::Deadline(op) => self.input(state, op, Input::Deadline),
            Action::ChangeView(op) => self.input(state, op, Input::View(replica_sets(true))),
            Action::Purge { replica, tombstone } => {
                let (row, ballot) = state.purgeable[tombstone];
                let replica = Arc::make_mut(&mut state.replicas[replica]);
                let purged = |cell| tombstone::forgotten::<_, Less>(cell, replica.floor, ballot);
                if let Some(floor) = replica.cell(row).and_then(purged) {
                    replica.floor = floor;
                    replica.set(row, None);
                }
            }
            Action::RaiseFloor(replica) => {
                let floor = state.highest_ballot().max(state.replicas[replica].floor);
                Arc::make_mut(&mut state.replicas[replica]).floor = floor;
            }
        }
        let replicas = &state.replicas;
        (state.late).retain(|(replica, request)| replicas[*replica].can_be_changed_by(request));
        if self.setup.purges {
            collect_purgeable(state);
        }
        let has_new_response = finished(state) > finished_before;
        state.violated = state.violated.or_else(|| self.violation(state, has_new_response));
    }

    fn deliver(&self, state: &mut State, op: usize, replica: usize, crashes: bool) {
        let Some(response) = self.serve_call(state, op, replica, crashes) else {
            return;
        };
        if let Progress::Running(coordinator) = &mut state.calls[op].progress {
            let coordinator = Arc::make_mut(coordinator);
            coordinator.outstanding &= !(1 << replica);
            let input = Input::Response(coordinator.round, NodeId(replica as u64), response);
            self.input(state, op, input);
        }
    }

    /// Serves an operation's request. An operation starts when its first request arrives, because an earlier start would
    /// only allow more linearizations.
    fn serve_call(&self, state: &mut State, op: usize, replica: usize, crashes: bool) -> Option<Response<Object>> {
        if let Progress::Waiting(clock_us) = state.calls[op].progress {
            self.start(state, op, clock_us);
        }
        let request = &state.calls[op].coordinator()?.request;
        Some(serve(&mut state.replicas[replica], request, crashes))
    }

    fn start(&self, state: &mut State, op: usize, clock_us: u64) {
        let Some(command) = self.command(state, op) else { return };
        let finished = state
            .calls
            .iter()
            .enumerate()
            .filter(|(_, call)| call.outcome().is_some());
        let after = finished.map(|(op, _)| 1 << op).sum();
        // Incarnations are even, so the ballot of a pending row is never the stamp of another coordinator.
        let mut issuer = Issuer::new(Incarnation(2 * (op as u64 + 1)));
        let stamp = issuer.issue(clock_us, Stamp::ZERO);
        let call = &mut state.calls[op];
        call.after = after;
        if let Command::GetVersion(id, _) | Command::DeleteVersion(id, _) | Command::ChangeLock(id, _) = command {
            call.target = Some(id);
        }
        call.progress = Progress::Running(Arc::new(Coordinator {
            machine: Operation::new(command, replica_sets(false), OpId([op as u8 + 1; 16]), u64::MAX),
            issuer,
            round: 0,
            request: Arc::new(Request::Scan(Window::newest(1))),
            outstanding: 0,
            has_new_view: false,
        }));
        self.input(state, op, Input::Start(stamp));
    }

    /// Passes an input to a coordinator, and carries out its steps until it waits or finishes.
    fn input(&self, state: &mut State, op: usize, input: Input<Object>) {
        let call = &mut state.calls[op];
        let Progress::Running(coordinator) = &mut call.progress else {
            return;
        };
        let coordinator = Arc::make_mut(coordinator);
        coordinator.has_new_view |= matches!(input, Input::View(_));
        let mut step = coordinator.machine.on(input);
        while step != Step::Wait {
            for replica in (0..self.nodes()).filter(|replica| coordinator.outstanding & 1 << replica != 0) {
                let late = (replica, coordinator.request.clone());
                if let Err(at) = state.late.binary_search(&late) {
                    state.late.insert(at, late);
                }
            }
            coordinator.outstanding = 0;
            call.rejected = coordinator.machine.rejected_attempts().first().copied();
            step = match step {
                Step::NeedStamp { above, .. } => {
                    let stamp = coordinator.issuer.issue(0, above);
                    coordinator.machine.on(Input::Stamp(stamp))
                }
                Step::Send { round, .. } if round > self.setup.rounds && op >= self.script.prelude => {
                    coordinator.machine.on(Input::Deadline)
                }
                // Payloads have no inline body, so every request goes to all replicas.
                Step::Send { round, request, .. } => {
                    let own = created_version(&request).filter(|stamp| stamp.by == coordinator.issuer.incarnation());
                    call.attempts.extend(own.filter(|stamp| !call.attempts.contains(stamp)));
                    (coordinator.round, coordinator.request) = (round, Arc::new(request));
                    coordinator.outstanding = (1 << (REPLICAS + usize::from(coordinator.has_new_view))) - 1;
                    Step::Wait
                }
                Step::Done(outcome) => {
                    call.progress = Progress::Done(outcome);
                    return;
                }
                Step::Wait => Step::Wait,
            };
        }
    }
}

/// Serves a request. If the replica crashes after responding, it keeps only the rows of the transaction.
fn serve(replica: &mut Arc<Replica>, request: &Request<Object>, crashes: bool) -> Response<Object> {
    let before = crashes.then(|| Replica::clone(replica));
    let replica = Arc::make_mut(replica);
    let served = replica.rows.serve::<Less>(replica.floor, replica.clock_ms, request);
    if let Some(mut durable) = before {
        for row in served.transaction {
            durable.set(row, replica.cell(row).cloned());
        }
        *replica = durable;
    }
    served.response
}

fn collect_purgeable(state: &mut State) {
    for row in state.replicas[0].row_ids() {
        let tombstone = |replica: &Arc<Replica>| replica.cell(row).and_then(tombstone::deleted);
        if let Some(ballot) = tombstone(&state.replicas[0])
            && state.replicas.iter().all(|replica| tombstone(replica) == Some(ballot))
            && let Err(at) = state.purgeable.binary_search(&(row, ballot))
        {
            state.purgeable.insert(at, (row, ballot));
        }
    }
}

/// The creation stamp of the version that a request writes to the current row.
fn created_version(request: &Request<Object>) -> Option<Stamp> {
    let Request::Row(RowId::Current, register::Request::Write(new) | register::Request::Accept(new)) = request else {
        return None;
    };
    new.content.live().map(|version| version.stamp)
}

/// The replicas ABC, and in the new view also BCD.
fn replica_sets(has_new_view: bool) -> ReplicaSets {
    let set = |first: u64| (first..).take(REPLICAS).map(NodeId).collect();
    ReplicaSets::new((0..=u64::from(has_new_view)).map(set).collect())
}
