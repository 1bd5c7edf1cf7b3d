//! The deletion of a bucket, while clients give it its first version or K2V item ([`trellis_spec::gate::Contents`]).
//!
//! A partition's gate and the rows that it guards are atomic here; claims C12 and K6 check them on replicas. Items are
//! in two partitions.
//!
//! | Letter | Actor |
//! |---|---|
//! | `X` | Deletes the bucket. The check of either partition of items can be inconclusive. |
//! | `O` | Writes an object. |
//! | `V` | Enables versioning, and then writes a version. |
//! | `I` | Marks the bucket, and then writes an item to either partition. |
//! | `R` | Reads, with a cached bucket. |
//! | `G` | Discards an object whose row the closed gate keeps from being settled. |

use std::collections::BTreeSet;

use trellis_spec::gate::{
    Contents, Deletion, DeletionDecision, DeletionStep, Emptiness, Gate, GateOutcome, SwapOutcome, Table,
    admits_change, discard_request,
};
use trellis_spec::register::OpId;
use trellis_spec::row::BucketState;
use trellis_spec::stamp::Stamp;

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const IS_EMPTY: &str = "a deleted bucket has no acknowledged object, version or item";
const READ_FAILS: &str = "no read succeeds in a deleted bucket";
const KEEPS_OBJECTS: &str = "no acknowledged object is discarded";
const DELETED: &str = "the bucket is deleted";
const NOT_EMPTY: &str = "the bucket is found not to be empty";

const ITEM_PARTITIONS: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bucket {
    state: BucketState,
    /// What the bucket's row records now, and what it recorded when the deletion started.
    contents: Contents,
    claimed_contents: Contents,
    index_gate: Gate,
    item_gate: Gate,
    /// The tables and partitions with an acknowledged value.
    live: BTreeSet<(Table, usize)>,
    deletion: Deletion,
    /// The number of tables that the deletion has found empty.
    empty_tables: usize,
    /// The number of steps that each client has taken.
    steps: Vec<u8>,
}

impl Bucket {
    /// Takes the next step of the deletion. The check of the partition `choice` is inconclusive, if there is such a
    /// partition.
    fn delete(&mut self, choice: usize, findings: &mut Findings) -> Option<&'static str> {
        let swapped = self.deletion.on_swapped(SwapOutcome::Under(Stamp::ZERO));
        Some(match self.deletion.step() {
            DeletionStep::Claim => {
                let by = OpId::default();
                let since_ms = 0;
                self.state = BucketState::Deleting { by, since_ms };
                (self.claimed_contents, self.deletion) = (self.contents, swapped);
                "claim the bucket"
            }
            DeletionStep::SetGate(state) => {
                self.index_gate = state.gate.combined(self.claimed_contents.open_gate);
                if self.claimed_contents.has_items {
                    self.item_gate = state.gate;
                }
                self.deletion = self.deletion.on_gate(GateOutcome::Set);
                "set the gates"
            }
            DeletionStep::List(_) => {
                let Some(table) = self.claimed_contents.tables::<MutantRules>().nth(self.empty_tables) else {
                    self.deletion = self.deletion.on_listed(Emptiness::Empty);
                    return Some("finish the listing");
                };
                let check = |partition: usize| match self.live.contains(&(table, partition)) {
                    _ if table == Table::Items && partition == choice => None,
                    true => Some(Emptiness::Live),
                    false => Some(Emptiness::Empty),
                };
                let results: Vec<_> = (0..ITEM_PARTITIONS).map(check).collect();
                match Emptiness::of_all::<MutantRules>(&results)? {
                    Emptiness::Empty => self.empty_tables += 1,
                    Emptiness::Live => self.deletion = self.deletion.on_listed(Emptiness::Live),
                }
                "check one table"
            }
            DeletionStep::Decide(decision) => {
                let (state, situation) = match decision {
                    DeletionDecision::Active => (BucketState::Active, NOT_EMPTY),
                    DeletionDecision::Deleted => (BucketState::Deleted, DELETED),
                };
                (self.state, self.deletion) = (state, swapped);
                findings.witness(situation, true);
                "record the decision"
            }
            DeletionStep::Done(_) => return None,
        })
    }

    fn write(&mut self, letter: char, Action { actor, choice }: Action) -> Option<&'static str> {
        self.steps[actor] += 1;
        let (table, gate) = match (letter, self.steps[actor]) {
            ('V' | 'I', 1) if admits_change::<MutantRules>(&self.state) => {
                match letter {
                    'V' => self.contents.open_gate = Gate::Enabled,
                    _ => self.contents.has_items = true,
                }
                return Some("change the bucket's row");
            }
            ('O', 1) => (Table::Objects, self.index_gate),
            ('V', 2) => (Table::Versions, self.index_gate),
            ('I', 2) => (Table::Items, self.item_gate),
            _ => return None,
        };
        (!gate.is_closed()).then(|| {
            self.live.insert((table, choice));
            "write"
        })
    }
}

impl System for Bucket {
    const INVARIANTS: &[&str] = &[IS_EMPTY, READ_FAILS, KEEPS_OBJECTS];
    const WITNESSES: &[&str] = &[DELETED, NOT_EMPTY];

    fn new(_: &str, actors: usize) -> Self {
        Bucket {
            state: BucketState::Active,
            contents: Contents::default(),
            claimed_contents: Contents::default(),
            index_gate: Gate::Open,
            item_gate: Gate::Open,
            live: BTreeSet::new(),
            deletion: Deletion::default(),
            empty_tables: 0,
            steps: vec![0; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'X' => ("deletion", ITEM_PARTITIONS + 1),
            'I' => ("writer", ITEM_PARTITIONS),
            'R' => ("reader", 1),
            'G' => ("repair", 1),
            _ => ("writer", 1),
        }
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        let description = match letter {
            'X' => self.delete(action.choice, findings)?,
            'R' => {
                let checks_bucket = self.index_gate.effect_on_read::<MutantRules>().checks_bucket;
                findings.require(READ_FAILS, checks_bucket || self.state != BucketState::Deleted);
                "read"
            }
            'G' => {
                discard_request::<(), MutantRules>(&self.state, || Stamp::ZERO)?;
                findings.require(KEEPS_OBJECTS, !self.live.remove(&(Table::Objects, 0)));
                "discard the object"
            }
            _ => self.write(letter, action)?,
        };
        findings.require(IS_EMPTY, self.state != BucketState::Deleted || self.live.is_empty());
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let state = match self.state {
            BucketState::Active => "active",
            BucketState::Deleting { .. } => "being deleted",
            BucketState::Deleted => "deleted",
        };
        let live = self.live.iter().map(|(table, _)| format!("has {table:?}").to_lowercase());
        let gates = format!("gates: index {:?}, items {:?}", self.index_gate, self.item_gate);
        [format!("the bucket is {state}"), gates].into_iter().chain(live).collect()
    }
}
