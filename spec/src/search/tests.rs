//! Tests of combining the [chunks](Chunk) that replicas report for a search. A section of the range is *disputed* if no
//! majority agrees on it.

use alloc::{format, vec};

use super::*;
use crate::flaw::Sound;
use crate::register::{Accepted, Content};
use crate::stamp::Stamp;

type Chunks = Vec<Chunk<u8, u64>>;

/// The chunks of rows given as key and time. Multiples of ten start a chunk, and rows with an odd time match.
fn chunks(rows: &[(u8, u64)], bound: Option<u8>) -> Chunks {
    let mut chunker = Chunker::<_, _, Sound>::new(0);
    for &(key, time) in rows {
        if key % 10 == 0 {
            chunker.cut(key);
        }
        let accepted = Accepted::anonymous(Stamp::new(time, 1), Content::Value(()));
        chunker.add(&[key], &accepted, (time % 2 == 1).then_some((key, time)));
    }
    chunker.finish(bound)
}

fn search() -> Search<u8, u64, Sound> {
    Search::new(ReplicaSets::new(vec![vec![NodeId(0), NodeId(1), NodeId(2)]]), 0)
}

fn section(from: u8, end: Option<u8>, matches: Option<&[(u8, u64)]>) -> Section<u8, u64> {
    let matches = matches.map(<[_]>::to_vec);
    Section { from, end, matches }
}

#[test]
fn a_missing_boundary_row_disputes_only_its_two_chunks_until_a_third_replica_replies() {
    let complete = [(1, 1), (10, 2), (20, 3), (30, 5)];
    let mut search = search();
    assert_eq!(search.on((NodeId(0), chunks(&complete, None))), SearchStep::Wait);
    assert_eq!(search.sections(), None);
    let lagging = chunks(&[(1, 1), (10, 2), (30, 5)], None);
    assert_eq!(search.on((NodeId(1), lagging)), SearchStep::Disputed);
    let expected =
        vec![section(0, Some(10), Some(&[(1, 1)])), section(10, Some(30), None), section(30, None, Some(&[(30, 5)]))];
    assert_eq!(search.sections(), Some(expected));

    assert_eq!(search.on((NodeId(2), chunks(&complete, None))), SearchStep::Done);
    assert_eq!(search.sections().unwrap()[2], section(20, Some(30), Some(&[(20, 3)])));
}

#[test]
fn a_round_ends_where_a_majority_has_scanned() {
    let mut search = search();
    search.on((NodeId(0), chunks(&[(1, 1), (10, 2), (20, 3)], None)));
    assert_eq!(search.on((NodeId(1), chunks(&[(1, 1)], Some(10)))), SearchStep::Done);
    assert_eq!(search.sections(), Some(vec![section(0, Some(10), Some(&[(1, 1)]))]));
    search.on((NodeId(2), chunks(&[(1, 1), (10, 4)], Some(20))));
    assert_eq!(search.sections().unwrap()[1..], [section(10, Some(20), None)]);
}

#[test]
fn invalidated_chunks_do_not_agree_with_each_other() {
    let mut search = search();
    for node in 0..3 {
        let mut chunker = Chunker::<_, _, Sound>::new(0);
        chunker.invalidate();
        chunker.cut(10);
        search.on((NodeId(node), chunker.finish(None)));
    }
    let expected = vec![section(0, Some(10), None), section(10, None, Some(&[]))];
    assert_eq!(search.sections(), Some(expected));
}

#[test]
fn about_one_in_256_sequential_keys_is_a_boundary() {
    let keys = (0..256_000).map(|number| format!("photos/{number:07}"));
    let boundaries = keys.filter(|key| is_boundary(key.as_bytes())).count();
    assert!((850..1150).contains(&boundaries), "{boundaries}");
}
