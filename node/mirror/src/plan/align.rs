//! The longest common subsequence of two lists of versions.

use std::collections::HashMap;
use std::hash::Hash;

/// The number of candidate pairs that an alignment examines, approximately. Within it, the result is exact. Beyond it,
/// which takes thousands of versions with equal content, only candidates near the end of the best chain are examined.
const CANDIDATES_MAX: usize = 500_000;

/// The last pair of a common subsequence.
struct Link {
    source: u32,
    destination: u32,
    /// The index of the link before it.
    previous: Option<u32>,
}

/// Returns ascending pairs of indices whose classes are equal and that `fits` allows (the algorithm of Hunt and
/// Szymanski). Of the longest results, it is one that ends earliest in the source and latest in the destination,
/// except that the repetition of a version never moves the end back.
pub(super) fn common_subsequence<C: Hash + Eq>(
    source: &[C],
    destination: &[C],
    fits: &dyn Fn(usize, usize) -> bool,
    is_repetition: &dyn Fn(usize, usize) -> bool,
) -> Vec<(usize, usize)> {
    let mut positions = HashMap::<&C, Vec<u32>>::new();
    for (index, class) in source.iter().enumerate() {
        positions.entry(class).or_default().push(index as u32);
    }
    let reach = (CANDIDATES_MAX / 2 / destination.len().max(1)).max(2);
    let mut links: Vec<Link> = Vec::new();
    // For each length, the link of the subsequence that ends earliest in the source.
    let mut ends: Vec<u32> = Vec::new();
    for (index, class) in destination.iter().enumerate() {
        let Some(positions) = positions.get(class) else {
            continue;
        };
        let frontier = ends.last().map(|end| links[*end as usize].source);
        // A version that was made current again repeats the last pair, and is no copy of an earlier, equal version.
        let repeats_pair = |end: &u32| {
            let last = links[*end as usize].destination as usize;
            last + 1 < index && is_repetition(last, index)
        };
        let fixed_length = ends.last().is_some_and(repeats_pair).then_some(ends.len());
        let middle = positions.partition_point(|position| Some(*position) <= frontier);
        let candidates = &positions[middle.saturating_sub(reach)..positions.len().min(middle + reach)];
        for &position in candidates.iter().rev().filter(|position| fits(**position as usize, index)) {
            let length = ends.partition_point(|end| links[*end as usize].source < position);
            if fixed_length == Some(length + 1) && Some(position) < frontier {
                continue;
            }
            let end = links.len() as u32;
            links.push(Link {
                source: position,
                destination: index as u32,
                previous: length.checked_sub(1).map(|shorter| ends[shorter]),
            });
            match ends.get_mut(length) {
                Some(existing) => *existing = end,
                None => ends.push(end),
            }
        }
    }
    let chain = std::iter::successors(ends.last().copied(), |link| links[*link as usize].previous);
    let chain = chain.map(|link| &links[link as usize]);
    let mut pairs: Vec<(usize, usize)> = chain.map(|link| (link.source as usize, link.destination as usize)).collect();
    pairs.reverse();
    pairs
}
