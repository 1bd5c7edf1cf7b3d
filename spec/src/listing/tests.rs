//! Tests of merging the replies of a listing. A *suspect* is a row on which no quorum agrees.

use alloc::vec;
use alloc::vec::Vec;

use super::*;
use crate::flaw::Sound;
use crate::gate::Emptiness;
use crate::register::{Content, OpId};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Number(u8);

impl Value for Number {
    fn head(&self) -> Self {
        self.clone()
    }
    fn is_whole(&self) -> bool {
        true
    }
}

fn live(time: u64, value: u8) -> Accepted<Number> {
    Accepted { ballot: Stamp::new(time, 1), op: OpId([value; 16]), base: None, content: Content::Value(Number(value)) }
}

fn tombstone(time: u64) -> Accepted<Number> {
    Accepted { content: Content::Tombstone, ..live(time, 0) }
}

fn scanned(rows: Vec<(u8, Accepted<Number>)>, bound: Option<u8>) -> Scanned<u8, Number> {
    Scanned { rows, bound, gate: GateState::default() }
}

fn page(first: Scanned<u8, Number>, second: Scanned<u8, Number>) -> Page<u8, Number> {
    let sets = ReplicaSets::new(vec![vec![NodeId(1), NodeId(2), NodeId(3)]]);
    let mut listing: Listing<u8, Number, Sound> = Listing::new(sets, ReplyFilter::All);
    assert_eq!(listing.on_scanned(NodeId(1), first), ListingStep::Wait);
    match listing.on_scanned(NodeId(3), second) {
        ListingStep::Done(page) => page,
        step @ (ListingStep::Wait | ListingStep::Overtaken) => panic!("{step:?}"),
    }
}

#[test]
fn rows_on_which_a_majority_agrees_are_not_suspects() {
    let page = page(
        scanned(vec![(1, live(5, 1)), (2, tombstone(6))], None),
        scanned(vec![(1, live(5, 1)), (2, tombstone(6))], None),
    );
    assert!(page.suspects.is_empty() && page.bound.is_none());
    assert_eq!(page.live().collect::<Vec<_>>(), vec![(&1, &Number(1))]);
}

#[test]
fn differing_rows_and_tombstones_are_suspects_until_repaired() {
    let mut page = page(
        scanned(vec![(1, live(5, 1)), (2, tombstone(6))], None),
        scanned(vec![(1, live(7, 2)), (2, live(3, 9))], None),
    );
    assert_eq!(page.suspects, vec![1, 2]);
    page.resolve_suspect(&1, Some(live(7, 2)));
    page.resolve_suspect(&2, Some(tombstone(6)));
    assert_eq!(page.live().collect::<Vec<_>>(), vec![(&1, &Number(2))]);
}

#[test]
fn page_ends_where_the_shortest_reply_ends() {
    let page = page(scanned(vec![(1, live(5, 1))], Some(2)), scanned(vec![(1, live(5, 1)), (2, live(6, 2))], None));
    assert_eq!((page.bound, page.rows.len()), (Some(2), 1));
}

#[test]
fn live_row_missing_on_one_replica_is_a_suspect() {
    // The replica may have purged a tombstone, or may never have had the row. Only a read can determine which.
    let without_row = scanned(vec![], None);
    assert_eq!(page(scanned(vec![(1, live(5, 1))], None), without_row).suspects, vec![1]);
}

#[test]
fn a_deletion_counts_a_live_row_that_one_replica_shows() {
    let with_live_row = page(scanned(vec![(1, live(5, 1))], None), scanned(vec![], None));
    assert_eq!((with_live_row.suspects.as_slice(), with_live_row.emptiness::<Sound>()), (&[1][..], Emptiness::Live));
    let deleted = page(scanned(vec![(1, live(5, 1))], None), scanned(vec![(1, tombstone(6))], None));
    assert_eq!(deleted.emptiness::<Sound>(), Emptiness::Empty);
}

#[test]
fn a_deletion_counts_only_gates_that_it_closed() {
    let sets = ReplicaSets::new(vec![vec![NodeId(1), NodeId(2), NodeId(3)]]);
    let closed = |time| Scanned {
        gate: GateState { gate: crate::row::Gate::Closed, ballot: Stamp::new(time, 1) },
        ..scanned(vec![], None)
    };
    let mut listing: Listing<u8, Number, Sound> = Listing::new(sets, ReplyFilter::GateClosedUnder(Stamp::new(4, 1)));
    assert_eq!(listing.on_scanned(NodeId(1), closed(4)), ListingStep::Wait);
    assert_eq!(listing.on_scanned(NodeId(2), closed(8)), ListingStep::Wait);
    assert_eq!(listing.on_scanned(NodeId(3), scanned(vec![], None)), ListingStep::Overtaken);
}

#[test]
fn run_of_tombstones_ends_at_a_live_row_or_at_its_limit() {
    let mut run = Tombstones::default();
    assert!(!run.try_add(b"a", &live(1, 1), 2));
    let added = [b"b", b"c", b"d"].map(|key| run.try_add(key, &tombstone(1), 2));
    assert_eq!((added, run.count), ([true, true, false], 2));
}

#[test]
fn corrupt_row_is_a_suspect_even_on_a_quorum_and_is_listed_as_a_placeholder() {
    let corrupt = unreadable::stand_in::<Number, Sound>().accepted.unwrap();
    for other in [live(5, 1), corrupt.clone()] {
        let sets = ReplicaSets::new(vec![[1, 2, 3].map(NodeId).to_vec()]);
        let mut listing = Listing::<_, _, Sound>::new(sets, ReplyFilter::All);
        let reply = |first| scanned(vec![(1, first), (2, live(6, 2))], None);
        listing.on_scanned(NodeId(1), reply(corrupt.clone()));
        let ListingStep::Done(mut page) = listing.on_scanned(NodeId(2), reply(other)) else {
            panic!("two pages are a quorum")
        };
        assert_eq!(page.suspects, [1]);
        page.resolve_suspect(&1, unreadable::listed_instead::<_, Sound>(Number(0)));
        assert!(page.live().eq([(&1, &Number(0)), (&2, &Number(2))]));
    }
}
