//! A new owner's sync as its driver runs it: what the owner holds already is compared, if it does that, and what is left is
//! pulled.

use std::collections::BTreeMap;

use trellis_spec::digest::comparison::Summary;
use trellis_spec::digest::leaves::{Leaf, LeafSet, Tree};
use trellis_spec::flaw::Rules;
use trellis_spec::layout::{Compared, GatedRow, Pulled, Sync, SyncStep};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Audience;
use trellis_spec::stamp::Stamp;

use super::coordinator::{
    Answer, Call, Coordinator, Ended, Evidence, Given, Move, Outcome, Pull, Raised, Why, asking, uncontested,
};
use super::value::{Cargo, Key};

/// The sync at one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Syncer<R> {
    sync: Sync<Key, Cargo, R>,
    before: Before,
}

/// What comes before rows are pulled.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Before {
    /// Sources tell the digest of their rows.
    Comparing { own: Tree, told: BTreeMap<NodeId, Summary> },
    /// The own floor is raised to theirs.
    Raising(Box<Compared>),
    /// It is over, and this is left.
    Over(Left),
}

/// What is pulled.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Left {
    Everything,
    Leaves(Box<LeafSet>),
}

impl<R: Rules> Syncer<R> {
    /// Under this view.
    pub fn new(raised: Raised) -> Self {
        Syncer {
            before: Before::of(raised.own),
            sync: Sync::new(raised.sources),
        }
    }

    fn begin(&mut self, pull: impl FnOnce(&mut Sync<Key, Cargo, R>) -> SyncStep<Key, Cargo>) -> Move {
        match self.before {
            Before::Comparing { .. } => Move::Ask {
                round: 0,
                audience: Audience::All,
                call: Call::Pull(Pull::Summary),
            },
            Before::Raising(_) | Before::Over(_) => moved(pull(&mut self.sync)),
        }
    }

    fn on_summary(&mut self, from: NodeId, summary: Summary) -> Move {
        let Before::Comparing { own, told } = &mut self.before else {
            return Move::Wait;
        };
        told.insert(from, summary);
        let Some(compared) = self.sync.sources().compare::<R>(own, told) else {
            return Move::Wait;
        };
        let floor = compared.floor();
        self.before = Before::Raising(Box::new(compared));
        Move::Raise(floor)
    }

    /// The rows of the leaves that are left, as a source sends them.
    fn wanted(&self, pulled: Pulled<Key, Cargo>) -> Pulled<Key, Cargo> {
        let Before::Over(Left::Leaves(leaves)) = &self.before else {
            return pulled;
        };
        let rows = pulled.rows.into_iter();
        Pulled {
            rows: rows.filter(|(key, _)| leaves.has(Leaf::of(&[key.0]))).collect(),
            ..pulled
        }
    }
}

impl Before {
    fn of(own: Option<Tree>) -> Self {
        match own {
            Some(own) => Before::Comparing {
                own,
                told: BTreeMap::new(),
            },
            None => Before::Over(Left::Everything),
        }
    }
}

fn moved(step: SyncStep<Key, Cargo>) -> Move {
    match step {
        SyncStep::Wait => Move::Wait,
        SyncStep::Pull { round, from } => Move::Ask {
            round,
            audience: Audience::All,
            call: Call::Pull(Pull::Rows(from.unwrap_or_default())),
        },
        SyncStep::Raise(floor) => Move::Raise(floor),
        SyncStep::Copy(rows) => Move::Copy(rows),
        SyncStep::Ask(key, ask) => asking(key, ask),
        SyncStep::Again { above } => Move::Stamp {
            above,
            why: Why::Competing,
        },
        SyncStep::Gated(key) => Move::Gated(key),
        SyncStep::Done(_) => Move::Done(Outcome::Synced),
    }
}

impl<R: Rules + Send + std::marker::Sync + 'static> Coordinator for Syncer<R> {
    fn start(&mut self, _: Stamp) -> Move {
        self.begin(Sync::start)
    }

    fn stamped(&mut self, stamp: Stamp) -> Move {
        moved(self.sync.again(stamp))
    }

    fn on_answer(&mut self, round: u32, from: NodeId, answer: Answer) -> Move {
        match answer {
            Answer::Pulled(Given::Summary(summary)) => self.on_summary(from, summary),
            Answer::Pulled(Given::Rows(pulled)) => {
                let pulled = self.wanted(pulled);
                moved(self.sync.on_pulled(round, from, pulled))
            }
            Answer::Row(reply) => moved(self.sync.on_reply(round, from, reply)),
            Answer::Scanned(_) | Answer::Refused(_) => Move::Wait,
        }
    }

    fn on_patience(&mut self) -> Move {
        moved(self.sync.on_patience())
    }

    fn on_view(&mut self, raised: &Raised) -> Move {
        self.before = Before::of(raised.own.clone());
        let pulling = self.sync.on_view(raised.sources.clone());
        uncontested(self.begin(|_| pulling))
    }

    fn on_raised(&mut self) -> Move {
        let Before::Raising(compared) = &self.before else {
            return moved(self.sync.on_raised());
        };
        if compared.on_raised().is_some() {
            return Move::Done(Outcome::Synced);
        }
        self.before = Before::Over(Left::Leaves(Box::new(*compared.left())));
        moved(self.sync.start())
    }

    fn on_copied(&mut self, blocked: Vec<(Key, Stamp)>) -> Move {
        moved(self.sync.on_copied(blocked))
    }

    fn on_gated(&mut self, row: GatedRow) -> Move {
        moved(self.sync.on_gated(row))
    }

    fn on_deadline(&self) -> Ended {
        (Outcome::Nothing, Evidence::None)
    }
}
