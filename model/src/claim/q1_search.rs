//! Q1: searches. In these worlds, `LIST` is a search, and only the object of the script's first write matches.
//!
//! [`crate::operations::script`] explains the scripts, and `docs/design/search.md` the protocol.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::layout::c6_transition::ABC_THEN_BCD;
use super::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::worlds::rows::{Clocks, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "Q1",
        sentence: "A search evaluates its filter, for every key, on a value no older than any operation that completed \
             before the search started, and successive searches never use older values.",
        source: "own; C11 with digests in place of the rows that do not match",
        sizes: vec![
            Size::small("W|LIST;LIST", "search", 1_457, search).took(0),
            Size::small("W;W|LIST", "search", 19_366, search).took(0),
            Size::small("W;DEL|LIST", "search", 19_366, search).took(0),
            Size::small("W@1;W|LIST", "search, one row a page", 52_930, paged).took(2),
            Size::walk("W;W;DEL|LIST;LIST", "search", 2_000, search).took(1),
            Size::walk("W@2;DEL@2|W@1;W|LIST;LIST", "search, ABC, then BCD", 2_000, abc_then_bcd).took(3),
            Size::large("W;W|LIST;LIST", "search", None, search),
            Size::large("W;DEL|LIST;LIST", "search", None, search),
        ],
        mutants: vec![
            Mutant::rule(Flaw::SearchBelowQuorum, Size::breadth_first("W;W;LIST", "search", search)),
            Mutant::rule(Flaw::ChunkOmitsMismatches, Size::breadth_first("W;W|LIST;LIST", "search", search)),
            Mutant::rule(Flaw::ChunkOmitsTombstones, Size::breadth_first("W;DEL|LIST;LIST", "search", search)),
            Mutant::rule(Flaw::ChunkOmitsBallots, Size::breadth_first("W;W;LIST", "search", search)),
            Mutant::rule(Flaw::ChunkEndUnchecked, Size::breadth_first("W@1;LIST", "search", search)),
            Mutant::rule(Flaw::DisputedChunkSkipped, Size::breadth_first("W;LIST", "search", search)),
        ],
    }
}

fn search(world: &mut World) {
    world.mode = WriteMode::Strict;
    world.matching = Some(OpIndex(0));
    world.claims = vec![Property::sometimes("a search found an object", |_, state| {
        any_outcome(state, |outcome| matches!(outcome, Outcome::Listed(rows) if !rows.is_empty()))
    })];
}

fn paged(world: &mut World) {
    search(world);
    world.page_limit = 1;
}

fn abc_then_bcd(world: &mut World) {
    search(world);
    world.clocks = Clocks::InOrder;
    world.set_layouts(&ABC_THEN_BCD);
}
