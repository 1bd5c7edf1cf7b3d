//! The driver of a search. It compares chunks in rounds, and reads ordinary pages for the disputed sections.
//!
//! A *chunk* is a replica's digest of a key range, with the matching keys in it. A *section* is a range of the merged
//! result, which is *disputed* if no quorum has the same chunk for it. See `docs/design/search.md`.

use std::collections::{BTreeMap, VecDeque};

use trellis_spec::flaw::Rules;
use trellis_spec::listing::{ReplyFilter, Scanned};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Accepted, Audience};
use trellis_spec::search::{Chunk, Chunker, Search, SearchStep, Section};
use trellis_spec::stamp::Stamp;

use super::coordinator::{Call, CallReply, Completion, Coordinator, Evidence, Move, Outcome, ViewChange, uncontested};
use super::listing::{Pages, PagesMove, Suspects};
use super::value::{Key, OpIndex, RowValue, writer};

/// A client's search for the objects that one operation wrote.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Find<R> {
    sets: ReplicaSets,
    matching: OpIndex,
    round: u32,
    /// The first key that no section has covered yet; `None` at the end of the range.
    next: Option<Key>,
    sections: VecDeque<Section<Key, OpIndex>>,
    matches: BTreeMap<Key, OpIndex>,
    phase: Phase<R>,
}

/// Whether the search is comparing chunks, or reading a disputed section.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase<R> {
    Searching(Search<Key, OpIndex, R>),
    Reading(Box<Pages<R>>),
}

impl<R: Rules> Find<R> {
    /// A search of all objects, for those that `matching` wrote.
    pub fn new(sets: ReplicaSets, matching: OpIndex) -> Self {
        Find {
            phase: Phase::Searching(Search::new(sets.clone(), Key(0))),
            sets,
            matching,
            round: 0,
            next: Some(Key(0)),
            sections: VecDeque::new(),
            matches: BTreeMap::new(),
        }
    }

    fn as_match(&self, key: Key, row: &Accepted<RowValue>) -> Option<(Key, OpIndex)> {
        (writer(Some(row)) == Some(self.matching)).then_some((key, self.matching))
    }

    /// The reply of the replica that holds this page. Odd keys start a chunk.
    fn chunks(&self, from: Key, page: &Scanned<Key, RowValue>) -> Vec<Chunk<Key, OpIndex>> {
        let mut chunker = Chunker::<_, _, R>::new(from);
        for (key, row) in &page.rows {
            if key.0 % 2 == 1 {
                chunker.cut(*key);
            }
            chunker.add(&[key.0], row, self.as_match(*key, row));
        }
        chunker.finish(page.bound)
    }

    /// Processes sections until one must be read, and then starts the next round.
    fn advance(&mut self) -> Move {
        while let Some(Section { from, end, matches }) = self.sections.pop_front() {
            self.next = end;
            let Some(matches) = matches else {
                let pages = Pages::new(self.sets.clone(), ReplyFilter::All, Suspects::ReadAgain, self.round);
                self.phase = Phase::Reading(Box::new(pages.between(from, end)));
                return self.drive_pages(Pages::scan);
            };
            self.matches.extend(matches);
        }
        let Some(from) = self.next else {
            return Move::Done(Outcome::Listed(self.matches.clone().into_iter().collect()));
        };
        self.round += 1;
        self.phase = Phase::Searching(Search::new(self.sets.clone(), from));
        Move::Ask { round: self.round, audience: Audience::All, call: Call::Scan(from) }
    }

    /// Passes an event to the pages of the disputed section that is being read.
    fn drive_pages(&mut self, event: impl FnOnce(&mut Pages<R>) -> PagesMove) -> Move {
        let Phase::Reading(pages) = &mut self.phase else {
            return Move::Wait;
        };
        let step = event(pages);
        self.round = pages.round();
        match step {
            PagesMove::Move(step) => step,
            PagesMove::Live | PagesMove::Gated | PagesMove::Overtaken => Move::Done(Outcome::Nothing),
            PagesMove::All(rows) => {
                let matches: Vec<_> = rows.iter().filter_map(|(key, row)| self.as_match(*key, row)).collect();
                self.matches.extend(matches);
                self.advance()
            }
        }
    }
}

impl<R: Rules + Send + Sync + 'static> Coordinator for Find<R> {
    fn start(&mut self, _: Stamp) -> Move {
        self.advance()
    }

    fn stamped(&mut self, stamp: Stamp) -> Move {
        self.drive_pages(|pages| pages.stamped(stamp))
    }

    fn on_call_reply(&mut self, round: u32, from: NodeId, reply: CallReply) -> Move {
        let chunks = match (&reply, self.next) {
            (CallReply::Scanned(page), Some(next)) if round == self.round => Some(self.chunks(next, page)),
            (
                CallReply::Scanned(_)
                | CallReply::Row(_)
                | CallReply::Pulled(_)
                | CallReply::Refused(_)
                | CallReply::Unstored(_),
                _,
            ) => None,
        };
        let Phase::Searching(search) = &mut self.phase else {
            return self.drive_pages(|pages| pages.on_call_reply(round, from, reply));
        };
        match chunks.map(|chunks| search.on((from, chunks))) {
            Some(SearchStep::Done) => self.on_straggler_timeout(),
            Some(SearchStep::Wait | SearchStep::Disputed) | None => Move::Wait,
        }
    }

    fn on_straggler_timeout(&mut self) -> Move {
        let Phase::Searching(search) = &self.phase else {
            return self.drive_pages(Pages::on_straggler_timeout);
        };
        let Some(sections) = search.sections() else {
            return Move::Wait;
        };
        self.sections = sections.into();
        self.advance()
    }

    fn on_view(&mut self, change: &ViewChange) -> Move {
        self.sets = change.sets.clone();
        uncontested(match self.phase {
            Phase::Searching(_) => self.advance(),
            Phase::Reading(_) => self.drive_pages(|pages| pages.on_view(change.sets.clone())),
        })
    }

    fn on_deadline(&self) -> Completion {
        (Outcome::Nothing, Evidence::None)
    }
}
