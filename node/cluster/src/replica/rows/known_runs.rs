//! Keeps the rows that a syncing node already has out of the pages that it pulls.
//!
//! The node divides its own page into short runs of consecutive rows, and sends their digests. A source replaces every
//! run that occurs anywhere in its page with the run's number, and the node puts its own rows back. The digests cover
//! the entire rows with their promises, so the sync evaluates exactly the page that the source has read.

use std::collections::BTreeMap;

use trellis_spec::register::Cell;
use trellis_spec::row::{Row, RowKey};

use crate::wire::encode;

/// The length of a run. A request has one byte per row, and a differing row costs at most this many rows.
const RUN_ROWS: usize = 8;

type PulledRow = (RowKey, Cell<Row>);

/// The digest of a run.
pub type RunDigest = [u8; 8];

/// The digests of the runs of the syncing node's page.
pub fn digests(own: &[PulledRow]) -> Vec<RunDigest> {
    let hashes = row_hashes(own);
    let (runs, _) = hashes.as_chunks::<RUN_ROWS>();
    runs.iter().map(|run| run_digest(run)).collect()
}

/// Removes the runs with these digests from a source's page, and returns their numbers.
pub fn omit(rows: &mut Vec<PulledRow>, known: &[RunDigest]) -> Vec<usize> {
    let numbers: BTreeMap<RunDigest, usize> = known.iter().copied().zip(0..).collect();
    let hashes = row_hashes(rows);
    let mut omitted = Vec::new();
    let mut run_end = 0;
    for (index, row) in std::mem::take(rows).into_iter().enumerate() {
        if index < run_end {
            continue;
        }
        let run = hashes.get(index..index + RUN_ROWS);
        match run.and_then(|run| numbers.get(&run_digest(run))) {
            Some(number) => {
                omitted.push(*number);
                run_end = index + RUN_ROWS;
            }
            None => rows.push(row),
        }
    }
    omitted
}

/// Reverses [`omit`]. Returns `None` if `own` has no run with one of the numbers.
pub fn restore(rows: &mut Vec<PulledRow>, omitted: &[usize], own: &[PulledRow]) -> Option<()> {
    for number in omitted {
        rows.extend_from_slice(own.as_chunks::<RUN_ROWS>().0.get(*number)?);
    }
    rows.sort_by(|(left, _), (right, _)| left.cmp(right));
    Some(())
}

fn row_hashes(rows: &[PulledRow]) -> Vec<RunDigest> {
    rows.iter().map(|row| hash(&encode(row))).collect()
}

fn run_digest(row_hashes: &[RunDigest]) -> RunDigest {
    hash(row_hashes.as_flattened())
}

fn hash(bytes: &[u8]) -> RunDigest {
    let hash = blake2b_simd::blake2b(bytes);
    std::array::from_fn(|index| hash.as_bytes()[index])
}
