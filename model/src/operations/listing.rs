//! The driver of a listing. It reads one page at a time, and repairs the rows on which the replicas disagree.
//!
//! A row on which no majority agrees is a *suspect*. See `docs/design/listing.md`.

use std::collections::BTreeMap;

use trellis_spec::flaw::Rules;
use trellis_spec::gate::Emptiness;
use trellis_spec::listing::abridge::{Abridge, Omissions};
use trellis_spec::listing::{
    Listing, ListingStep, Page, ReplyFilter, Scanned, Skip, SkipStep, TombstoneRun, Tombstones,
};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Accepted, Attempt, Audience, Fetch, Read, ReadOutcome, Step};
use trellis_spec::stamp::Stamp;

use super::coordinator::{
    Call, CallReply, Completion, Coordinator, Evidence, Move, Outcome, StampReason, ViewChange, uncontested,
};
use super::value::{Key, RowValue, writer};

/// A scan that reads successive pages until the end of its range.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pages<R> {
    sets: ReplicaSets,
    reply_filter: ReplyFilter,
    suspects: Suspects,
    first_request: FirstRequest,
    from: Key,
    /// The exclusive end of the range, or `None` to read all objects.
    end: Option<Key>,
    round: u32,
    rows: BTreeMap<Key, Accepted<RowValue>>,
    phase: Phase<R>,
}

/// The request with which each page starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
enum FirstRequest {
    CompletePage,
    Skip,
    AbridgedPage,
}

/// The progress of the current page.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase<R> {
    Scanning(Listing<Key, RowValue, R>),
    /// Reading a suspect row again. The rounds of the read are numbered after `round_offset`.
    Repairing {
        page: Page<Key, RowValue>,
        suspect: Key,
        read: Read<RowValue, R>,
        round_offset: u32,
    },
    Skipping(Skip<Key, R>),
    Abridging(Listing<Key, RowValue, R>, Omissions),
}

/// How a bucket deletion treats *suspects*: rows on which no majority agrees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Suspects {
    /// Evaluates the rows as the replicas with a closed gate reported them.
    Count,
    /// Reads the suspects again first, as a client's listing does. Model checking showed that this violates C12.
    ReadAgain,
}

/// The next action or the result of [`Pages`].
pub enum PagesMove {
    /// An ordinary coordinator action.
    Move(Move),
    /// The scan has finished with these rows, including tombstones.
    All(BTreeMap<Key, Accepted<RowValue>>),
    /// The scan of a bucket deletion found an object.
    Live,
    /// A suspect is live and cannot be repaired, because a deletion of the bucket has closed its gate.
    Gated,
    /// Another deletion took over.
    Overtaken,
}

impl<R: Rules> Pages<R> {
    /// Creates a scan of all objects, whose rounds are numbered after `round`.
    pub fn new(sets: ReplicaSets, reply_filter: ReplyFilter, suspects: Suspects, round: u32) -> Self {
        Pages {
            phase: Phase::Scanning(Listing::new(sets.clone(), reply_filter)),
            sets,
            reply_filter,
            suspects,
            first_request: FirstRequest::CompletePage,
            from: Key(0),
            end: None,
            round,
            rows: BTreeMap::new(),
        }
    }

    /// Restricts the pages to a range of keys.
    pub fn between(self, from: Key, end: Option<Key>) -> Self {
        Pages { from, end, ..self }
    }

    /// Requests the next page.
    pub fn scan(&mut self) -> PagesMove {
        match self.first_request {
            FirstRequest::CompletePage => self.request_rows(),
            FirstRequest::Skip => self.send_scan(Phase::Skipping(Skip::new(self.sets.clone()))),
            FirstRequest::AbridgedPage => {
                let listing = Listing::new(self.sets.clone(), self.reply_filter);
                self.send_scan(Phase::Abridging(listing, Omissions::default()))
            }
        }
    }

    fn request_rows(&mut self) -> PagesMove {
        self.send_scan(Phase::Scanning(Listing::new(self.sets.clone(), self.reply_filter)))
    }

    fn send_scan(&mut self, phase: Phase<R>) -> PagesMove {
        self.round += 1;
        self.phase = phase;
        PagesMove::Move(Move::Ask { round: self.round, audience: Audience::All, call: Call::Scan(self.from) })
    }

    /// The highest round used.
    pub fn round(&self) -> u32 {
        self.round
    }

    /// Handles a replica's reply.
    pub fn on_call_reply(&mut self, round: u32, from: NodeId, mut reply: CallReply) -> PagesMove {
        if let (Phase::Abridging(_, omissions), CallReply::Scanned(scanned)) = (&mut self.phase, &mut reply)
            && round == self.round
            && !omissions.admit::<R>(scanned.abridge(1))
        {
            return self.request_rows();
        }
        match (&mut self.phase, reply) {
            (Phase::Scanning(listing) | Phase::Abridging(listing, _), CallReply::Scanned(scanned))
                if round == self.round =>
            {
                match listing.on_scanned(from, scanned) {
                    ListingStep::Wait => PagesMove::Move(Move::Wait),
                    ListingStep::Overtaken => PagesMove::Overtaken,
                    ListingStep::Done(page) => self.on_page(page),
                }
            }
            (Phase::Skipping(skip), CallReply::Scanned(scanned)) if round == self.round => {
                match skip.on((from, tombstone_run(&scanned))) {
                    SkipStep::Wait => PagesMove::Move(Move::Wait),
                    SkipStep::Differing { .. } => self.request_rows(),
                    SkipStep::To(None) => PagesMove::All(self.rows.clone()),
                    SkipStep::To(Some(key)) => {
                        self.from = key;
                        self.request_rows()
                    }
                }
            }
            (Phase::Repairing { read, round_offset, .. }, CallReply::Row(reply)) if round > *round_offset => {
                let step = read.on_reply(round - *round_offset, from, reply);
                self.on_read_step(step)
            }
            (Phase::Scanning(_) | Phase::Abridging(..) | Phase::Skipping(_) | Phase::Repairing { .. }, _) => {
                PagesMove::Move(Move::Wait)
            }
        }
    }

    fn on_page(&mut self, page: Page<Key, RowValue>) -> PagesMove {
        match (self.suspects, page.emptiness::<R>()) {
            (Suspects::ReadAgain, _) => self.repair(page),
            (Suspects::Count, Emptiness::Live) => PagesMove::Live,
            (Suspects::Count, Emptiness::Empty) => self.finish_page(page),
        }
    }

    fn repair(&mut self, page: Page<Key, RowValue>) -> PagesMove {
        let Some(suspect) = page.suspects.first().copied() else {
            return self.finish_page(page);
        };
        let mut read = Read::new(self.sets.clone(), Fetch::Full);
        let step = read.start(Stamp::ZERO);
        self.phase = Phase::Repairing { page, suspect, read, round_offset: self.round };
        self.on_read_step(step)
    }

    fn finish_page(&mut self, page: Page<Key, RowValue>) -> PagesMove {
        let end = self.end;
        let is_in_range = |key: &Key| end.is_none_or(|end| *key < end);
        self.rows.extend(page.rows.into_iter().filter(|(key, _)| is_in_range(key)));
        match page.bound.filter(is_in_range) {
            Some(bound) => {
                self.from = bound;
                self.scan()
            }
            None => PagesMove::All(self.rows.clone()),
        }
    }

    fn on_read_step(&mut self, step: Step<RowValue, ReadOutcome<RowValue>>) -> PagesMove {
        let Phase::Repairing { page, suspect, round_offset, .. } = &mut self.phase else {
            return PagesMove::Move(Move::Wait);
        };
        match step {
            Step::Wait => PagesMove::Move(Move::Wait),
            Step::Ask(round_request) => {
                self.round = *round_offset + round_request.round;
                PagesMove::Move(Move::Ask {
                    round: self.round,
                    audience: round_request.audience,
                    call: Call::Row(*suspect, round_request.request),
                })
            }
            Step::Again { above } => PagesMove::Move(Move::Stamp { above, why: StampReason::Competing }),
            Step::Done(ReadOutcome::Found(found)) => {
                page.resolve_suspect(suspect, found);
                let page = page.clone();
                self.repair(page)
            }
            Step::Done(ReadOutcome::Gated) => PagesMove::Gated,
            Step::Done(ReadOutcome::NoQuorum) => PagesMove::Move(Move::Done(Outcome::Nothing)),
        }
    }

    /// Continues with a fresh stamp.
    pub fn stamped(&mut self, stamp: Stamp) -> PagesMove {
        match &mut self.phase {
            Phase::Scanning(_) | Phase::Abridging(..) | Phase::Skipping(_) => PagesMove::Move(Move::Wait),
            Phase::Repairing { read, .. } => {
                let step = read.again(stamp);
                self.on_read_step(step)
            }
        }
    }

    /// Handles a newer view by restarting the current page or the read of a suspect.
    pub fn on_view(&mut self, sets: ReplicaSets) -> PagesMove {
        self.sets = sets;
        match &mut self.phase {
            Phase::Scanning(_) | Phase::Abridging(..) | Phase::Skipping(_) => self.scan(),
            Phase::Repairing { read, .. } => {
                let step = read.on_view(self.sets.clone());
                self.on_read_step(step)
            }
        }
    }

    /// Handles the straggler timeout: continues without the missing replies.
    pub fn on_straggler_timeout(&mut self) -> PagesMove {
        match &mut self.phase {
            Phase::Scanning(_) | Phase::Abridging(..) | Phase::Skipping(_) => PagesMove::Move(Move::Wait),
            Phase::Repairing { read, .. } => {
                let step = read.on_straggler_timeout();
                self.on_read_step(step)
            }
        }
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        std::slice::from_ref(&self.0)
    }
}

/// Computes a replica's reply to a request to skip consecutive tombstones, from the page that the replica holds.
fn tombstone_run(page: &Scanned<Key, RowValue>) -> TombstoneRun<Key> {
    let mut tombstones = Tombstones::default();
    let mut rows = page.rows.iter();
    let until = rows.find(|(key, row)| !tombstones.try_add(&[key.0], row, u64::MAX));
    let until = until.map(|(key, _)| *key).or(page.bound);
    TombstoneRun { tombstones, until }
}

/// A client's listing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct List<R>(Pages<R>);

impl<R: Rules> List<R> {
    /// A listing of all objects.
    pub fn new(sets: ReplicaSets) -> Self {
        List(Pages::new(sets, ReplyFilter::All, Suspects::ReadAgain, 0))
    }

    /// Sets whether the listing tries to skip tombstones before each page.
    pub fn skipping(self, skips: bool) -> Self {
        let first_request = if skips { FirstRequest::Skip } else { FirstRequest::CompletePage };
        List(Pages { first_request, ..self.0 })
    }

    /// Makes the listing request abridged pages first.
    pub(crate) fn abridging(mut self) -> Self {
        self.0.first_request = FirstRequest::AbridgedPage;
        self
    }
}

fn to_move(step: PagesMove) -> Move {
    match step {
        PagesMove::Move(step) => step,
        PagesMove::Live | PagesMove::Gated | PagesMove::Overtaken => Move::Done(Outcome::Nothing),
        PagesMove::All(rows) => {
            let live = rows.iter().filter_map(|(key, row)| Some((*key, writer(Some(row))?)));
            Move::Done(Outcome::Listed(live.collect()))
        }
    }
}

impl<R: Rules + Send + Sync + 'static> Coordinator for List<R> {
    fn start(&mut self, _: Stamp) -> Move {
        to_move(self.0.scan())
    }

    fn stamped(&mut self, stamp: Stamp) -> Move {
        to_move(self.0.stamped(stamp))
    }

    fn on_call_reply(&mut self, round: u32, from: NodeId, reply: CallReply) -> Move {
        to_move(self.0.on_call_reply(round, from, reply))
    }

    fn on_straggler_timeout(&mut self) -> Move {
        to_move(self.0.on_straggler_timeout())
    }

    fn on_view(&mut self, change: &ViewChange) -> Move {
        uncontested(to_move(self.0.on_view(change.sets.clone())))
    }

    fn on_deadline(&self) -> Completion {
        (Outcome::Nothing, Evidence::None)
    }
}
