//! Local reads, with the rules of [`trellis_spec::local`].
//!
//! One replica serves a local read, if its *ledger* shows that the row is *confirmed* (known to be on a majority) and
//! fresh enough. A session's *token* is the ballot that the client last saw. See `docs/design/local-reads.md`.
//!
//! A local read changes no row, so it is not a step. Instead, every state is [checked](check) against every local read
//! that could happen in it. Time is logical: the clock is the number of operations with a definite result.
//!
//! Confirmations are not messages either. Every replica is taken to have received every confirmation so far, because
//! one that is lost, delayed or discarded only makes the replica serve fewer reads.

mod check;
mod comparison;
mod report;

use std::sync::Arc;

use trellis_spec::local::{Fences, Ledger, Token};
use trellis_spec::row::RowKey;
use trellis_spec::shard::row_bound;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Outcome, RowId, VersionId};

pub use self::check::Guarantee;
pub(super) use self::comparison::Comparer;
use super::ShardWorld;
use super::actor::{StepContext, shard_id};
use super::replica::{Replica, Row, View};
use super::state::State;
use crate::worlds::rules::MutantRules;
use crate::worlds::versions::Task;
use crate::worlds::versions::script::Object;

/// The part of a world's configuration that concerns local reads.
#[derive(Clone, Copy, Debug)]
pub struct LocalReads {
    /// The number of anti-entropy comparisons, in addition to one on every replica before the first operation.
    pub comparisons: u8,
    /// Restricts the check to one guarantee, so that a mutant is attributed to the claim that it violates.
    pub only: Option<Guarantee>,
}

/// An operation with a definite result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Completion {
    op: usize,
    /// The client's token and its row. A ballot in the token is also confirmed to the replicas.
    token: Option<(Row, Token)>,
}

impl Row {
    const CURRENT: Row = Row { key: 0, id: RowId::Current };

    /// The key under which a replica of this shard stores the row.
    pub(super) fn stored_key(self, shard: usize) -> RowKey {
        let key = |table| row_bound(table, shard_id(shard), self.key_name());
        match self.id {
            RowId::Current => key(b'c'),
            RowId::Version(VersionId::Null) => key(b'o'),
            RowId::Version(VersionId::Stamped(stamp)) => {
                let id = [stamp.time, stamp.by.0].map(u64::to_be_bytes).concat();
                [key(b'v'), vec![0, 0], id].concat()
            }
        }
    }
}

impl Replica {
    fn fences(&self) -> Fences {
        self.fence.iter().map(|fence| (fence.shard, fence.version)).collect()
    }
}

impl StepContext<'_> {
    /// Records that the actor's operation has a definite result.
    pub(super) fn complete(&mut self, token: Option<(Row, Token)>) {
        // The garbage collector's operation is not part of the history.
        if self.world.setup.local.is_some() && self.actor < self.world.operations() {
            self.state.completions.push(Completion { op: self.actor, token });
        }
    }

    /// Records that an operation on a versioned key has returned, if its result is definite.
    pub(super) fn complete_versioned(&mut self, task: &Task, outcome: &Outcome<Object>) {
        if matches!(outcome, Outcome::Gated | Outcome::Unknown | Outcome::Unavailable) {
            return;
        }
        let token = task.chosen().map(|(id, ballot)| (Row { key: 0, id }, Token::Ballot(ballot)));
        self.complete(token.or(Some((Row::CURRENT, Token::Quorum))));
    }
}

impl ShardWorld {
    /// The ledger of an empty replica that has been compared with other empty replicas.
    pub(super) fn initial_ledger(&self) -> Option<Arc<Ledger>> {
        self.setup.local.map(|_| {
            let mut ledger = Ledger::default();
            ledger.start_comparison(0, Fences::new());
            ledger.finish_comparison::<MutantRules>(0, 0, Default::default(), &Fences::new());
            Arc::new(ledger)
        })
    }

    /// Whether a replica can start a comparison under its own view.
    pub(super) fn can_compare(&self, state: &State, replica: usize) -> bool {
        let stored = &state.replicas[replica];
        let partition = &self.partitions[stored.shard];
        let limit = self.comparisons();
        // Without a layout change, the replicas of a shard are symmetric until one of them has been compared.
        let is_redundant = limit == 1 && !partition.changes() && replica != partition.first;
        state.comparisons < limit
            && !is_redundant
            && stored.view != View::Both
            && stored.is_open()
            && partition.sets(stored.view).members().contains(&partition.node(replica))
    }

    fn comparisons(&self) -> u8 {
        self.setup.local.map_or(0, |local| local.comparisons)
    }
}

/// Records in each ledger the ballots that its replica has accepted since `before`.
pub(super) fn record_changes(before: &[Arc<Replica>], replicas: &mut [Arc<Replica>]) {
    for (old, new) in before.iter().zip(replicas).filter(|(old, new)| !Arc::ptr_eq(old, new)) {
        let ballots = new.rows().map(|(row, cell)| (row, cell.ballot()));
        let is_new = |(row, ballot): &(Row, Stamp)| *ballot != old.cell(*row).map_or(Stamp::ZERO, |cell| cell.ballot());
        for (row, ballot) in ballots.filter(is_new).collect::<Vec<_>>() {
            if let Some(ledger) = &mut Arc::make_mut(new).ledger {
                Arc::make_mut(ledger).record_change(&row.stored_key(old.shard), ballot);
            }
        }
    }
}
