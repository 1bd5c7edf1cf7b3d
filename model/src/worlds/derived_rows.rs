//! One replica loses a row that consensus cannot repair, and replaces it by the rules of [`trellis_spec::derived`].
//!
//! The script names the row. Each world runs the events that change the row, in any order, and loses it at any moment.

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::block::{DropOutcome, InquirySubject, ReferenceState, drop_if_covered, drop_reference, removable};
use trellis_spec::derived::{self, Requester};
use trellis_spec::flaw::Flaw;
use trellis_spec::register::corrupt::raised_ceiling;
use trellis_spec::register::{Accepted, Cell, Content, OpId};
use trellis_spec::row::{Address, BlockName, BlockReference, BucketId, BucketState, Gate, Row, VersionId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::Version;
use trellis_spec::version::lock::Lock;

use super::rules::{MutantRules, select_rules};
use crate::operations::value::{Body, OpIndex, RowValue};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;

/// The successive states of the bucket: whether it is being deleted, the gate that its versioning setting implies, and
/// the gate that is written to the replicas.
const BUCKET: [(bool, Gate, Gate); 4] = [
    (false, Gate::Open, Gate::Open),
    (false, Gate::Enabled, Gate::Enabled),
    (true, Gate::Enabled, Gate::ClosedVersioned),
    (false, Gate::Enabled, Gate::Enabled),
];
const NOW_US: u64 = 10;
const SKEW_US: u64 = 3;

/// A world in which one kind of row is lost.
#[derive(Clone, Debug)]
pub struct DerivedRowWorld {
    initial: Replica,
    missing_guard: Option<Flaw>,
}

/// The row that can be lost, with the state from which it is derived. States of the bucket are indices into [`BUCKET`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Replica {
    /// A gate. A fence follows the same rule, with the versions of the shard map as ballots.
    Gate {
        bucket: usize,
        local: usize,
        peer: usize,
        /// The state that the repair has read.
        read: Option<usize>,
    },
    /// The ceiling, or else the purge watermark, which must cover the time of `newest`.
    Bound { is_ceiling: bool, clock: u64, newest: u64 },
    /// The reference of a live version to a block, which another version can share.
    Reference { is_shared: bool },
    /// A version, and its copy in the current row.
    Version { is_locked: bool, is_copy_locked: bool },
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct State {
    replica: Replica,
    is_lost: bool,
    /// Whether the replacement is as restrictive as the lost row; `None` before the repair.
    is_safe: Option<bool>,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// One of the events that precede the repair.
    Event(usize),
    /// The row becomes corrupt.
    Lose,
    /// The row is replaced.
    Repair,
}

fn accepted_at(time: u64, content: Content<Row>) -> Accepted<Row> {
    Accepted::anonymous(Stamp::new(time, 0), content)
}

fn gate_row(state: usize, gate: Gate) -> Accepted<Row> {
    accepted_at(state as u64, Content::Value(Row::Gate(gate)))
}

impl Replica {
    /// The states after each possible event.
    fn successors(self, is_lost: bool) -> Vec<Replica> {
        match self {
            Replica::Gate { bucket, local, peer, read } => {
                let gate = |bucket, local, peer, read| Replica::Gate { bucket, local, peer, read };
                vec![
                    gate((bucket + 1).min(BUCKET.len() - 1), local, peer, read),
                    gate(bucket, local, bucket, read),
                    if is_lost {
                        gate(bucket, local, peer, read.or(Some(bucket)))
                    } else {
                        gate(bucket, bucket, peer, read)
                    },
                ]
            }
            Replica::Bound { .. } | Replica::Reference { .. } | Replica::Version { .. } if is_lost => Vec::new(),
            Replica::Bound { is_ceiling, clock, newest } => {
                let bound = |clock, newest| Replica::Bound { is_ceiling, clock, newest };
                if is_ceiling {
                    // The replica accepts a stamp from a node whose clock is ahead.
                    vec![bound(clock, clock + SKEW_US)]
                } else {
                    // The replica purges a tombstone, or its clock is set back.
                    vec![bound(clock, newest.max(clock / 2)), bound(1, newest)]
                }
            }
            Replica::Reference { .. } => vec![Replica::Reference { is_shared: true }],
            Replica::Version { is_locked, is_copy_locked } => {
                let version = |is_locked, is_copy_locked| Replica::Version { is_locked, is_copy_locked };
                vec![version(!is_locked, is_copy_locked), version(is_locked, is_locked)]
            }
        }
    }

    /// Repairs the row, and returns whether the replacement is safe. Returns `None` if the repair cannot run yet.
    fn repair(self) -> Option<bool> {
        Some(match self {
            Replica::Gate { local, peer, read, .. } => {
                let (is_deleting, settings_gate, _) = BUCKET[read?];
                let by = OpId::default();
                let state = if is_deleting { BucketState::Deleting { by, since_ms: 0 } } else { BucketState::Active };
                let from_bucket = gate_row(read?, derived::gate::<MutantRules>(&state, settings_gate));
                let restored = derived::newest::<_, MutantRules>(from_bucket, Some(gate_row(peer, BUCKET[peer].2)));
                (local..BUCKET.len()).any(|state| restored == gate_row(state, BUCKET[state].2))
            }
            Replica::Bound { is_ceiling, clock, newest } => {
                let accepted = Some(accepted_at(newest, Content::Tombstone));
                let promised = Stamp::ZERO;
                let ceiling = raised_ceiling(Stamp::ZERO, &Cell { promised, accepted }, 0).unwrap_or_default();
                let restored = if is_ceiling {
                    derived::ceiling::<MutantRules>(clock, SKEW_US)
                } else {
                    derived::watermark::<MutantRules>(clock, ceiling)
                };
                restored.time >= newest
            }
            Replica::Reference { is_shared } => !is_collected(is_shared),
            Replica::Version { is_locked, is_copy_locked } => {
                let mut copy = Version::legacy(RowValue::Object(OpIndex(0), Body::Here));
                copy.lock.legal_hold = is_copy_locked;
                let is_deleted = match derived::version::<_, MutantRules>(copy.id, copy, is_locked == is_copy_locked) {
                    Some(restored) => restored.lock == Lock::default(),
                    None => derived::may_discard::<MutantRules>(Requester::Client, true),
                };
                !(is_locked && is_deleted)
            }
        })
    }
}

/// Whether the block of a live version is deleted after its reference was replaced, and every other version has been
/// collected.
fn is_collected(is_shared: bool) -> bool {
    let dead =
        InquirySubject { owner: Address::bucket(BucketId::default()), version: VersionId([2; 16]), until: NOW_US };
    let is_kept = |reference: &BlockReference| drop_if_covered(reference, &dead, false, NOW_US) == DropOutcome::Kept;
    let restored = derived::reference::<MutantRules>(BlockName([0; 32]), VersionId([1; 16])).filter(is_kept);
    match is_shared.then(|| drop_reference(restored.is_some(), NOW_US)) {
        Some(DropOutcome::Replaced(mark)) => removable(ReferenceState::Marked(mark), NOW_US, 0),
        Some(DropOutcome::Gone | DropOutcome::Kept) | None => false,
    }
}

impl DerivedRowWorld {
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let initial = match script {
            "gate" => Replica::Gate { bucket: 0, local: 0, peer: 0, read: None },
            "ceiling" | "watermark" => Replica::Bound { is_ceiling: script == "ceiling", clock: NOW_US, newest: 0 },
            "reference" => Replica::Reference { is_shared: false },
            "version" => Replica::Version { is_locked: false, is_copy_locked: false },
            _ => unreachable!("unknown row {script:?}"),
        };
        DerivedRowWorld { initial, missing_guard }
    }
}

impl Model for DerivedRowWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { replica: self.initial, is_lost: false, is_safe: None }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.is_safe.is_none() {
            actions.extend((0..state.replica.successors(state.is_lost).len()).map(Action::Event));
            actions.push(if state.is_lost { Action::Repair } else { Action::Lose });
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = *last;
        match action {
            Action::Event(number) => next.replica = last.replica.successors(last.is_lost)[number],
            Action::Lose => next.is_lost = true,
            Action::Repair => next.is_safe = Some(last.replica.repair()?),
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the replacement is as restrictive as the row", |_, state: &State| {
                state.is_safe != Some(false)
            }),
            Property::sometimes("the row is replaced", |_, state: &State| state.is_safe.is_some()),
        ]
    }
}

const REPLICA: Party = Party::Node('A');
const PEER: Party = Party::Node('B');
const BUCKET_ROW: Party = Party::Node('R');

fn describe_gate(state: usize) -> String {
    format!("gate {state}: {}", words(&BUCKET[state].2))
}

impl Narrated for DerivedRowWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let condition = match (state.is_safe, state.is_lost) {
            (Some(true), _) => "the replacement is safe",
            (Some(false), _) => "the replacement is less restrictive than the row",
            (None, true) => "the row is corrupt",
            (None, false) => "the row is intact",
        };
        let replica = Lifeline::new(REPLICA, "replica").with_facts([condition]);
        let lock = |is_locked| if is_locked { "locked" } else { "unlocked" };
        match state.replica {
            Replica::Gate { bucket, local, peer, read } => vec![
                Lifeline::new(BUCKET_ROW, "bucket's row").with_facts([describe_gate(bucket)]),
                replica
                    .with_facts([describe_gate(local)])
                    .with_facts(read.map(|read| format!("the repair has read {}", describe_gate(read)))),
                Lifeline::new(PEER, "peer").with_facts([describe_gate(peer)]),
            ],
            Replica::Bound { clock, newest, .. } => {
                vec![replica.with_facts([format!("clock {clock}"), format!("newest stamp {newest}")])]
            }
            Replica::Reference { is_shared } => {
                vec![replica.with_facts(is_shared.then_some("another version shares the block"))]
            }
            Replica::Version { is_locked, is_copy_locked } => vec![replica.with_facts([
                format!("the version is {}", lock(is_locked)),
                format!("its copy is {}", lock(is_copy_locked)),
            ])],
        }
    }

    /// The events are numbered as in `Replica::successors`.
    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let Action::Event(number) = action else {
            let text = if action == Action::Lose { "loses" } else { "replaces" };
            return vec![REPLICA.note(format!("{text} the row"))];
        };
        vec![match (last.replica, number) {
            (Replica::Gate { .. }, 0) => BUCKET_ROW.note("the bucket changes"),
            (Replica::Gate { .. }, 1) => BUCKET_ROW.sends(PEER, "write the gate"),
            (Replica::Gate { .. }, _) if last.is_lost => REPLICA.sends(BUCKET_ROW, "read"),
            (Replica::Gate { .. }, _) => BUCKET_ROW.sends(REPLICA, "write the gate"),
            (Replica::Bound { is_ceiling: true, .. }, _) => REPLICA.note("accepts a stamp from a fast clock"),
            (Replica::Bound { .. }, 0) => REPLICA.note("purges a tombstone"),
            (Replica::Bound { .. }, _) => REPLICA.note("the clock is set back"),
            (Replica::Reference { .. }, _) => REPLICA.note("stores another reference"),
            (Replica::Version { .. }, 0) => REPLICA.note("changes the lock"),
            (Replica::Version { .. }, _) => REPLICA.note("copies the version to the current row"),
        }]
    }
}
