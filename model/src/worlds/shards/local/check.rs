//! The claims L1 to L4 and A2, as predicates on a state and its history.
//!
//! A local read is added to the history as an ordinary read whose start is moved back by its staleness bound, but not
//! to before the operation whose token it carries. The extended history must be linearizable, so the rules are not
//! checked against themselves. A read that falls back to a quorum is covered by the other claims.
//!
//! The [parent module](super) describes tokens and the logical time.

use trellis_spec::local::{Mode, Token};
use trellis_spec::register::{Accepted, OpId, WriteMode};
use trellis_spec::row::BucketState;
use trellis_spec::version::{self, RowId, Version};

use super::report::ReplicaReport;
use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, Script};
use crate::operations::value::{Key, OpIndex};
use crate::search::history;
use crate::worlds::rules::MutantRules;
use crate::worlds::shards::ShardWorld;
use crate::worlds::shards::check::{entries, entry};
use crate::worlds::shards::client::{Clients, History, Record, definite_operations, writer};
use crate::worlds::shards::replica::{Row, Value};
use crate::worlds::shards::state::State;
use crate::worlds::versions::describe::value;

/// A property of every local read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// L1: the value was chosen, so no later linearizable read returns an older one.
    Chosen,
    /// L2: the value is no older than any operation that completed before the staleness bound.
    Fresh,
    /// L3: an offline read returns a chosen value, or that of an unconditional write.
    Offline,
    /// L4: the value is no older than the session's token.
    Session,
    /// A2: a read of a content-addressed object is linearizable as to its existence.
    Immutable,
}

/// A read to add to the history. It follows the previous added read, and the operations in the bit set `after`.
#[derive(Clone, Copy)]
struct Read<'a> {
    found: Option<&'a Accepted<Value>>,
    after: u16,
}

/// The local reads of one key in one state.
struct Reads<'a> {
    world: &'a ShardWorld,
    state: &'a State,
    key: u8,
    candidates: Vec<ReplicaReport>,
}

impl Guarantee {
    const ALL: [Guarantee; 5] =
        [Guarantee::Chosen, Guarantee::Fresh, Guarantee::Offline, Guarantee::Session, Guarantee::Immutable];

    const fn name(self) -> &'static str {
        match self {
            Guarantee::Chosen => "a local read returns a chosen value",
            Guarantee::Fresh => "a local read is within its staleness bound",
            Guarantee::Offline => "an offline read returns a chosen value or an unconditional write",
            Guarantee::Session => "a session read is no older than its token",
            Guarantee::Immutable => "the existence of a content-addressed object is linearizable",
        }
    }
}

impl ShardWorld {
    /// The guarantee that some local read would violate, and a description of that read.
    pub(in crate::worlds::shards) fn local_violation(&self, state: &State) -> Option<(&'static str, String)> {
        let only = self.setup.local?.only;
        (0..self.keys()).find_map(|key| {
            let reads = self.reads(state, key);
            let mut checked =
                (Guarantee::ALL.into_iter()).filter(|guarantee| only.is_none_or(|only| only == *guarantee));
            checked.find_map(|guarantee| {
                let candidate = reads.candidates.iter().find(|candidate| !reads.meets(guarantee, candidate))?;
                let found = candidate.report.accepted.as_ref().map_or("no row".to_owned(), value);
                let replica = self.node(state, candidate.replica);
                Some((guarantee.name(), format!("{replica} serves key {key} locally: {found}")))
            })
        })
    }

    /// Whether a session can read a value locally. Trivially true without local reads.
    pub(in crate::worlds::shards) fn serves_locally(&self, state: &State) -> bool {
        self.has_local_read(state, |reads, candidate| reads.sessions(candidate).next().is_some())
    }

    /// Whether a content-addressed read can find an object. Trivially true for a versioned key, for which A2 is not
    /// checked.
    pub(in crate::worlds::shards) fn serves_immutable(&self, state: &State) -> bool {
        let mode = |max_stale_ms| Mode::Immutable { max_stale_ms };
        self.versions().is_some() || self.has_local_read(state, |reads, candidate| reads.finds_object(candidate, mode))
    }

    /// Whether an offline read can find an object.
    pub(in crate::worlds::shards) fn serves_offline(&self, state: &State) -> bool {
        let mode = |max_stale_ms| Mode::Offline { max_stale_ms };
        self.has_local_read(state, |reads, candidate| reads.finds_object(candidate, mode))
    }

    /// Whether an offline read can return an unconditional write that a bounded read would not. Trivially true if the
    /// search runs no such write, or if every shard has one replica, which confirms a write by storing it.
    pub(in crate::worlds::shards) fn serves_unconfirmed(&self, state: &State) -> bool {
        let is_unconfirmed = |reads: &Reads<'_>, candidate: &ReplicaReport| {
            let offline = reads.read(candidate, |max_stale_ms| Mode::Offline { max_stale_ms });
            !candidate.report.is_confirmed && offline.is_some_and(|read| reads.is_unconditional(read))
        };
        let has_minority = self.partitions.iter().any(|partition| partition.replication > 1);
        let has_write = (self.prelude..self.operations()).any(|op| self.is_unconditional(op));
        !(has_minority && has_write) || self.has_local_read(state, is_unconfirmed)
    }

    /// Whether some replica's report of some key satisfies `test`. Trivially true without local reads.
    fn has_local_read(&self, state: &State, test: impl Fn(&Reads<'_>, &ReplicaReport) -> bool) -> bool {
        let is_satisfied = |key| {
            let reads = self.reads(state, key);
            reads.candidates.iter().any(|candidate| test(&reads, candidate))
        };
        self.setup.local.is_none() || (0..self.keys()).any(is_satisfied)
    }

    fn is_unconditional(&self, op: usize) -> bool {
        match &self.clients {
            Clients::Rows(script) => matches!(script.ops()[op].kind, Kind::Write | Kind::Delete),
            Clients::Versions(versions) => versions.is_unconditional_put(op),
        }
    }

    fn reads<'a>(&'a self, state: &'a State, key: u8) -> Reads<'a> {
        Reads { world: self, state, key, candidates: self.replica_reports(state, key) }
    }

    fn keys(&self) -> u8 {
        match &self.clients {
            Clients::Rows(script) => script.keys(),
            Clients::Versions(_) => 1,
        }
    }
}

impl Reads<'_> {
    fn meets(&self, guarantee: Guarantee, candidate: &ReplicaReport) -> bool {
        let bounded = || self.read(candidate, |max_stale_ms| Mode::Bounded { max_stale_ms });
        let offline = || self.read(candidate, |max_stale_ms| Mode::Offline { max_stale_ms });
        match guarantee {
            Guarantee::Chosen => bounded().is_none_or(|read| self.is_linearizable(&[Read { after: 0, ..read }])),
            Guarantee::Fresh => match bounded() {
                Some(read) => !self.follows_deletion(read) && self.is_linearizable(&[read]),
                None => {
                    offline().is_none_or(|read| !self.follows_deletion(read) && self.is_newest(candidate.row, read))
                }
            },
            Guarantee::Offline => {
                offline().is_none_or(|read| self.is_unconditional(read) || self.is_linearizable(&[read]))
            }
            Guarantee::Session => self.sessions(candidate).all(|reads| self.is_linearizable(&reads)),
            Guarantee::Immutable => self.is_existence_linearizable(candidate),
        }
    }

    /// The read with the lowest staleness bound that this replica's report can satisfy.
    fn read<'a>(&self, candidate: &'a ReplicaReport, mode: impl Fn(u64) -> Mode) -> Option<Read<'a>> {
        let now_ms = self.state.now_ms();
        let bound = (0..=now_ms).find(|bound| mode(*bound).accepts::<_, MutantRules>(&candidate.report))?;
        let earlier = &self.state.completions[..(now_ms - bound) as usize];
        Some(Read {
            found: candidate.report.accepted.as_ref(),
            after: earlier.iter().map(|completion| 1 << completion.op).sum(),
        })
    }

    fn finds_object(&self, candidate: &ReplicaReport, mode: impl Fn(u64) -> Mode) -> bool {
        let found = self.read(candidate, mode).and_then(|read| read.found);
        found.is_some_and(|found| found.content.live().is_some())
    }

    /// The session reads that accept the report, with the token of any operation, or of a local read that precedes
    /// them.
    fn sessions<'a>(&'a self, candidate: &'a ReplicaReport) -> impl Iterator<Item = Vec<Read<'a>>> {
        let session =
            |candidate, token| self.read(candidate, move |max_stale_ms| Mode::Session { max_stale_ms, token });
        let read =
            move |row: Row, token: Token| session(candidate, token.for_row::<_, MutantRules>(row, candidate.row));
        let after_operations = self.state.completions.iter().filter_map(move |completion| {
            let (row, token) = completion.token.filter(|(row, _)| row.key == self.key)?;
            let read = read(row, token)?;
            let after = read.after | 1 << completion.op;
            Some(vec![Read { after, ..read }])
        });
        let after_local_reads = self.candidates.iter().filter_map(move |other| {
            let first = session(other, Token::None)?;
            Some(vec![first, read(other.row, other.report.token::<MutantRules>())?])
        });
        after_operations.chain(after_local_reads)
    }

    fn is_existence_linearizable(&self, candidate: &ReplicaReport) -> bool {
        let (Clients::Rows(script), History::Rows(records)) = (&self.world.clients, &*self.state.history) else {
            return true;
        };
        let deletes = |kind| matches!(kind, Kind::Delete | Kind::Remove(_) | Kind::DropBucket);
        let has_deletion = script.ops().iter().any(|script_op| deletes(script_op.kind));
        let Some(read) = self.read(candidate, |max_stale_ms| Mode::Immutable { max_stale_ms }) else {
            return true;
        };
        let mut next = self.world.readable_values(self.state, candidate.row).into_iter();
        match writer(read.found) {
            Some(_) if has_deletion => self.is_linearizable(&[read]),
            Some(_) => next.all(|row| writer(row).is_some()),
            None => {
                let after = definite_operations(records);
                self.is_linearizable(&[Read { after, ..read }])
            }
        }
    }

    /// Whether the bucket was deleted before the read's bound. Its name may since refer to a new bucket.
    fn follows_deletion(&self, read: Read<'_>) -> bool {
        let History::Rows(records) = &*self.state.history else {
            return false;
        };
        let outcomes = records.iter().map(|record| record.as_ref()?.outcome.as_ref());
        let mut earlier = outcomes.enumerate().filter(|(op, _)| read.after & 1 << op != 0);
        earlier.any(|(_, outcome)| outcome == Some(&Outcome::Dropped))
    }

    /// Checks L2 for a value that may not be chosen. Such a value has no place in the history, so its ballot is
    /// compared instead.
    fn is_newest(&self, row: Row, read: Read<'_>) -> bool {
        let earlier = self.state.completions.iter().filter(|completion| read.after & 1 << completion.op != 0);
        earlier.filter_map(|completion| completion.token).all(|(token_row, token)| {
            let is_newer = match (token, read.found) {
                (Token::Ballot(ballot), Some(found)) if token_row == row => ballot > found.ballot,
                (Token::Ballot(_), _) => token_row.id == RowId::Current && row.id != RowId::Current,
                (Token::None | Token::Quorum, _) => false,
            };
            !is_newer
        })
    }

    fn is_unconditional(&self, read: Read<'_>) -> bool {
        let wrote = |op: &usize| read.found.is_some_and(|found| found.op == OpId([*op as u8 + 1; 16]));
        let op = (0..self.world.operations()).find(wrote);
        op.is_some_and(|op| self.world.is_unconditional(op))
    }

    /// Whether the history is linearizable with these reads, and with any linearizable read that follows them.
    fn is_linearizable(&self, reads: &[Read<'_>]) -> bool {
        match (&self.world.clients, &*self.state.history) {
            (Clients::Rows(script), History::Rows(records)) => self.are_rows_linearizable(script, records, reads),
            (Clients::Versions(versions), History::Versions(history)) => {
                let version = |read: &Read<'_>| {
                    let found = read.found?.content.live()?.clone();
                    let state = version::State::Live;
                    Some(Version { state, ..found })
                };
                let reads = reads.iter().map(|read| (read.after, version(read)));
                let (versions, history) = versions.with_reads(history, reads);
                self.world.version_violation(self.state, &versions, &history, true).is_none()
            }
            _ => unreachable!("the history is that of the script"),
        }
    }

    fn are_rows_linearizable(&self, script: &Script, records: &[Option<Record>], reads: &[Read<'_>]) -> bool {
        let is_linearizable = |next: Option<Option<OpIndex>>| {
            let mut entries = entries(script, records);
            let local = reads.iter().map(|read| (read.after, writer(read.found)));
            let mut added = 0;
            for (op, (after, found)) in
                (records.len()..).zip(local.chain(next.map(|result| (definite_operations(records), result))))
            {
                let record = Record { after: after | added, outcome: Some(Outcome::Found(found)) };
                entries.push(entry(op, Kind::Read, Key(self.key), record));
                added |= 1 << op;
            }
            history::is_valid(&entries, script.keys(), WriteMode::Strict)
        };
        if self.state.bucket != BucketState::Active {
            return is_linearizable(None);
        }
        let readable = self.world.readable_values(self.state, Row::object(self.key));
        let mut next: Vec<_> = readable.into_iter().map(writer).collect();
        next.sort_unstable();
        next.dedup();
        if next.is_empty() { is_linearizable(None) } else { next.into_iter().map(Some).all(is_linearizable) }
    }
}
