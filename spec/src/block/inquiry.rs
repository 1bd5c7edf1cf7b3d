//! Deciding whether an object version is *dead*, which means that it can never be current again. An *inquiry* decides
//! this with an [attempt](Attempt) on the row that refers to the version, or could do so.
//!
//! A linearizable read returns the chosen value and its ballot. If the value is not the version, and the ballot is
//! later than the last stamp under which the version may be proposed, the row can never hold that version again. A
//! value under a higher ballot is either newly proposed, which is impossible for this version, or found among the
//! promises of a majority, one of which reports this ballot or a later one. If the ballot is not late enough, the row
//! is [settled](Settle) under one that is. An absent row is no proof either, because a write may be in flight. A change
//! to an object's tags or ACL proposes its version again at any time, but only if the promises of a majority reported
//! that version.
//!
//! The contents of a deleted bucket are proved dead by the bucket's row alone ([`Dead::with_bucket`]). Their own rows
//! may never provide a proof: a value that a minority accepted before the [gates](crate::gate) closed can be neither
//! settled nor replaced, and an open upload stays open.

use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::gate;
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::stale::is_unversioned_write;
use crate::register::{
    Accepted, Attempt, Fetch, Input, Read, ReadOutcome, Reply, RoundRequest, Settle, SettleOutcome, Step, Value,
};
use crate::row::{Address, BlockName, BlockReference, Bucket, Object, Row, VersionId, bucket_of};
use crate::stamp::{Incarnation, Stamp};

/// A value that can refer to the blocks of an object version.
pub trait RefersToBlocks: Value {
    /// Whether the value refers to the blocks of `version`.
    fn names(&self, version: VersionId) -> bool;

    /// Whether the value stands for [lost metadata](crate::register::loss), which may have referred to any version.
    fn is_placeholder(&self) -> bool {
        false
    }
}

impl RefersToBlocks for Row {
    fn names(&self, version: VersionId) -> bool {
        if let Some(object) = self.object() {
            return object.version == version || object.body_owner() == version;
        }
        let log = self.attempt_log().map(|log| log.object);
        let part = self.part().map(|part| part.version);
        let annotation = self.annotation().map(|annotation| annotation.text.version);
        log.or(part).or(annotation) == Some(version)
    }

    /// A placeholder is recognised by its body, which no content has, because a client can change its tags.
    fn is_placeholder(&self) -> bool {
        let is_unknown = |object: &Object| object.version == VersionId::default();
        self.object().is_some_and(is_unknown) && self.body_digest() == Some(BlockName::default())
    }
}

/// The subject of an inquiry: a version, its row, and the deadline for proposing it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct InquirySubject {
    /// The row that refers to the version, or would if the write succeeded.
    pub owner: Address,
    /// The version.
    pub version: VersionId,
    /// The version is never proposed under a stamp after this time, in microseconds.
    pub until: u64,
}

/// Proof that a version is dead. Only an [`Inquiry`] and [`Dead::with_bucket`] can create it, and it never expires.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dead(InquirySubject);

impl InquirySubject {
    /// Whether `reference` may be dropped once this version is dead.
    pub(super) fn covers(&self, reference: &BlockReference) -> bool {
        self.owner == reference.owner && self.version == reference.version && reference.until <= self.until
    }
}

impl Dead {
    /// Proves the version dead if its row is in `bucket`, which must come from a linearizable read, and the bucket is
    /// deleted. A majority of gates then rejects every value for that row, and a value on a minority is never read.
    pub fn with_bucket<R: Rules>(owner: Address, version: VersionId, bucket: &Bucket) -> Option<Self> {
        let is_in_bucket = bucket_of(&owner.key) == Some(bucket.id);
        // The gates of a deleted bucket reject every proposal, however late its stamp is, so the proof covers any
        // deadline.
        let until = u64::MAX;
        (is_in_bucket && gate::contents_are_dead::<R>(&bucket.state)).then_some(Dead(InquirySubject {
            owner,
            version,
            until,
        }))
    }

    /// The version that is dead.
    pub fn subject(&self) -> &InquirySubject {
        &self.0
    }
}

/// The result of an inquiry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Finding<V> {
    /// The version will never be current again.
    Dead(Dead),
    /// The version is current, and this value refers to it.
    Alive(Accepted<V>),
    /// The inquiry is inconclusive: no quorum replied in time, a closed gate blocked it, or the row is a placeholder.
    NoQuorum,
}

/// An inquiry in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Inquiry<V, R> {
    pub(crate) subject: InquirySubject,
    /// Whether the subject is an [attempt](crate::version::attempts) to write a version.
    pub(crate) is_attempt: bool,
    sets: ReplicaSets,
    round: u32,
    phase: Phase<V, R>,
    rules: PhantomData<R>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase<V, R> {
    Reading(Read<V, R>),
    Settling(Settle<V, R>),
}

type InquiryStep<V> = Step<V, Finding<V>>;

impl<V: RefersToBlocks, R: Rules> Inquiry<V, R> {
    /// Creates an inquiry about `version` in the row `owner`, whose replicas are `sets`. The version must never be
    /// proposed under a stamp later than `until`.
    pub fn new(sets: ReplicaSets, owner: Address, version: VersionId, until: u64) -> Self {
        let phase = Phase::Reading(Read::new(sets.clone(), Fetch::Metadata));
        Inquiry {
            subject: InquirySubject { owner, version, until },
            is_attempt: false,
            sets,
            round: 0,
            phase,
            rules: PhantomData,
        }
    }

    /// Sets whether the subject is an [attempt](crate::version::attempts) to write a version. A later ballot
    /// [prefers](crate::register::stale) such an attempt to an unversioned write, whatever their stamps, so that write
    /// is settled before it counts as a proof.
    #[must_use]
    pub fn of_attempt(self, is_attempt: bool) -> Self {
        Inquiry { is_attempt, ..self }
    }

    /// Forwards an input to the attempt of the current phase.
    fn forward(&mut self, input: Input<V>) -> InquiryStep<V> {
        match &mut self.phase {
            Phase::Reading(read) => {
                let step = read.on(input);
                self.on_read(step)
            }
            Phase::Settling(settle) => {
                let step = settle.on(input);
                self.on_settle(step)
            }
        }
    }

    fn on_read(&mut self, step: Step<V, ReadOutcome<V>>) -> InquiryStep<V> {
        match step {
            Step::Wait => Step::Wait,
            Step::Ask(request) => self.send(request),
            Step::Again { above } => Step::Again { above },
            Step::Done(ReadOutcome::Found(found)) => self.evaluate(found),
            Step::Done(ReadOutcome::Gated | ReadOutcome::NoQuorum) => Step::Done(Finding::NoQuorum),
        }
    }

    fn on_settle(&mut self, step: Step<V, SettleOutcome<V>>) -> InquiryStep<V> {
        match step {
            Step::Wait => Step::Wait,
            Step::Ask(request) => self.send(request),
            Step::Again { above } => Step::Again { above: above.max(self.last_proposal()) },
            Step::Done(SettleOutcome::Settled(value)) => self.evaluate(Some(value)),
            Step::Done(SettleOutcome::Gated | SettleOutcome::NoQuorum) => Step::Done(Finding::NoQuorum),
        }
    }

    /// Evaluates the row's value. `chosen` is on a majority under the ballot that it carries.
    fn evaluate(&mut self, chosen: Option<Accepted<V>>) -> InquiryStep<V> {
        let live = chosen.as_ref().and_then(|chosen| chosen.content.live());
        // A former owner may still have the lost row, which is of no use without its blocks.
        if live.is_some_and(V::is_placeholder) && !R::has_flaw(Flaw::PlaceholderProvesDead) {
            return Step::Done(Finding::NoQuorum);
        }
        let may_yield = |chosen: &Accepted<V>| {
            self.is_attempt && is_unversioned_write(chosen) && !R::has_flaw(Flaw::StaleWriteProvesDead)
        };
        let is_past_deadline =
            chosen.as_ref().is_some_and(|chosen| chosen.ballot.time > self.subject.until && !may_yield(chosen));
        let current = chosen.filter(|chosen| {
            let live = chosen.content.live();
            live.is_some_and(|value| value.names(self.subject.version))
        });
        match current {
            Some(current) => Step::Done(Finding::Alive(current)),
            None if is_past_deadline || R::has_flaw(Flaw::DroppedWithoutFence) => {
                Step::Done(Finding::Dead(Dead(self.subject.clone())))
            }
            None => {
                self.phase = Phase::Settling(Settle::new(self.sets.clone(), self.round));
                Step::Again { above: self.last_proposal() }
            }
        }
    }

    /// Every stamp under which the version may be proposed is at or below this one.
    fn last_proposal(&self) -> Stamp {
        Stamp { time: self.subject.until, by: Incarnation(u64::MAX) }
    }

    fn send(&mut self, request: RoundRequest<V>) -> InquiryStep<V> {
        self.round = request.round;
        Step::Ask(request)
    }
}

impl<V: RefersToBlocks, R: Rules> Attempt<V> for Inquiry<V, R> {
    type Outcome = Finding<V>;

    fn start(&mut self, stamp: Stamp) -> InquiryStep<V> {
        self.forward(Input::Start(stamp))
    }

    fn again(&mut self, stamp: Stamp) -> InquiryStep<V> {
        self.forward(Input::Again(stamp))
    }

    fn on_reply(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> InquiryStep<V> {
        self.forward(Input::Reply(round, from, reply))
    }

    fn on_straggler_timeout(&mut self) -> InquiryStep<V> {
        self.forward(Input::StragglerTimeout)
    }

    fn on_view(&mut self, sets: ReplicaSets) -> InquiryStep<V> {
        self.sets = sets.clone();
        self.forward(Input::View(sets))
    }

    fn on_deadline(&self) -> Finding<V> {
        Finding::NoQuorum
    }
}
