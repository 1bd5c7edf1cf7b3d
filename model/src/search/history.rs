//! An exact checker of histories against the register's specification:
//!
//! *All operations of clients are linearizable per key. A write whose outcome is unknown takes effect at most once, at
//! any time after its call.*
//!
//! Only the write of an internal row in [available](WriteMode::Available) mode has a weaker specification: it is one or
//! more writes of its value, at most one per attempt, and no attempt starts after the response.
//!
//! Real time matters only in determining which operations returned before others started. A history is valid if its
//! operations have a total order in which each sees the state that its predecessors left, and in which all effects of
//! an operation precede every operation that started after it returned. The checker tries every order.
//!
//! `model/tests/model/crosscheck.rs` compares the checker with stateright's `LinearizabilityTester` on every state of small
//! worlds.
//!
//! `docs/design/register.md` describes the register.

use trellis_spec::register::WriteMode;

use crate::operations::coordinator::Outcome;
use crate::operations::script::Kind;
use crate::operations::value::{Condition, Key, OpIndex};

/// An operation that has started.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The operation's position in the script.
    pub op: OpIndex,
    /// The kind of operation.
    pub kind: Kind,
    /// The key of the object.
    pub key: Key,
    /// The operation whose value this one writes. That is another operation only if this one is a client's retry.
    pub author: OpIndex,
    /// The result that the client received, or `None` if the operation is in flight.
    pub outcome: Option<Outcome>,
    /// A bit set of the operations whose clients knew their outcome when this one started.
    pub after: u16,
    /// The number of attempts.
    pub attempts: u8,
}

/// Returns whether a history satisfies the specification. `mode` is [`WriteMode::Strict`] for the writes of clients.
pub fn is_valid(entries: &[Entry], keys: u8, mode: WriteMode) -> bool {
    (0..keys).all(|key| {
        let events: Vec<Event> = entries.iter().filter_map(|entry| event_on_key(entry, Key(key), mode)).collect();
        let order = Linearization { events: &events, applied: vec![0; events.len()] };
        order.can_complete(None, Bucket::Active)
    })
}

/// An operation, restricted to one key.
struct Event {
    op: OpIndex,
    author: OpIndex,
    effect: Effect,
    after: u16,
    /// Whether the client's result shows that the operation took effect.
    certain: bool,
    max_applications: u8,
}

/// The effect of an operation on one key, or the value that it must find there.
enum Effect {
    Write(Option<OpIndex>),
    Swap(Condition, Option<OpIndex>),
    Find(Option<OpIndex>),
    Refuse(Condition, Option<OpIndex>),
    DropBucket,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bucket {
    Active,
    Deleted,
}

fn event_on_key(entry: &Entry, key: Key, mode: WriteMode) -> Option<Event> {
    let affects_all_keys = matches!(entry.kind, Kind::List | Kind::DropBucket);
    if entry.key != key && !affects_all_keys {
        return None;
    }
    let written = Some(entry.author);
    let effect = match (entry.kind, &entry.outcome) {
        (_, Some(Outcome::Nothing)) => return None,
        (_, Some(Outcome::Found(found))) => Effect::Find(*found),
        (_, Some(Outcome::Listed(rows))) => {
            Effect::Find(rows.iter().find(|(listed, _)| *listed == key).map(|(_, writer)| *writer))
        }
        (Kind::Put(condition) | Kind::Remove(condition), Some(Outcome::Refused(found))) => {
            Effect::Refuse(condition, *found)
        }
        // An election behaves like a write if absent: the first candidate wins, and the losers learn the winner.
        (Kind::Elect, Some(Outcome::Refused(found))) => Effect::Refuse(Condition::Absent, *found),
        (Kind::Elect, _) => Effect::Swap(Condition::Absent, written),
        (Kind::Write, _) => Effect::Write(written),
        (Kind::Delete, _) => Effect::Write(None),
        (Kind::Put(condition), _) => Effect::Swap(condition, written),
        (Kind::Remove(condition), _) => Effect::Swap(condition, None),
        (Kind::DropBucket, _) => Effect::DropBucket,
        (Kind::Read | Kind::Head | Kind::List | Kind::Again(_), _) => return None,
    };
    let repeats = matches!(effect, Effect::Write(_)) && mode == WriteMode::Available;
    Some(Event {
        op: entry.op,
        author: entry.author,
        effect,
        after: entry.after,
        certain: !matches!(entry.outcome, None | Some(Outcome::Unknown)),
        max_applications: if repeats { entry.attempts.max(1) } else { 1 },
    })
}

/// A prefix of a total order of the events.
struct Linearization<'a> {
    events: &'a [Event],
    /// How often each event appears in the order so far.
    applied: Vec<u8>,
}

impl Linearization<'_> {
    /// Returns whether the order can be completed, given the current object and the state of the bucket.
    fn can_complete(&self, object: Option<OpIndex>, bucket: Bucket) -> bool {
        let is_placed = |(event, applied): (&Event, &u8)| !event.certain || *applied > 0;
        if self.events.iter().zip(&self.applied).all(is_placed) {
            return true;
        }
        (0..self.events.len()).any(|next| {
            self.may_follow(next)
                && self.successors(next, object, bucket).into_iter().flatten().any(|(object, bucket)| {
                    let mut applied = self.applied.clone();
                    applied[next] += 1;
                    let rest = Linearization { events: self.events, applied };
                    rest.can_complete(object, bucket)
                })
        })
    }

    /// Returns whether real-time order and the limit on repetitions allow `next` as the next event.
    fn may_follow(&self, next: usize) -> bool {
        let event = &self.events[next];
        let is_too_late = self
            .events
            .iter()
            .zip(&self.applied)
            .any(|(later, applied)| *applied > 0 && later.after & bit(event.op) != 0);
        let is_too_early = self
            .events
            .iter()
            .zip(&self.applied)
            .any(|(earlier, applied)| *applied == 0 && earlier.certain && event.after & bit(earlier.op) != 0);
        self.applied[next] < event.max_applications && !is_too_late && !is_too_early
    }

    /// Returns the states that can result from `next`. There are none if the event is inconsistent with the current
    /// state.
    fn successors(
        &self,
        next: usize,
        object: Option<OpIndex>,
        bucket: Bucket,
    ) -> [Option<(Option<OpIndex>, Bucket)>; 2] {
        let event = &self.events[next];
        let is_active = bucket == Bucket::Active;
        let result = match &event.effect {
            Effect::Write(written) => (is_active || written.is_none()).then_some((*written, bucket)),
            Effect::Swap(condition, written) => {
                (condition.holds(object) && (is_active || written.is_none())).then_some((*written, bucket))
            }
            Effect::Find(found) => (*found == object).then_some((object, bucket)),
            Effect::Refuse(condition, found) => {
                (!condition.holds(object) && *found == object).then_some((object, bucket))
            }
            Effect::DropBucket => object.is_none().then_some((object, Bucket::Deleted)),
        };
        // A request that was sent twice succeeds if either copy took effect.
        let is_duplicate = self
            .events
            .iter()
            .zip(&self.applied)
            .any(|(other, applied)| other.op != event.op && other.author == event.author && *applied > 0);
        [
            result,
            (is_duplicate && event.certain && matches!(event.effect, Effect::Swap(..))).then_some((object, bucket)),
        ]
    }
}

fn bit(op: OpIndex) -> u16 {
    1 << op.0
}
