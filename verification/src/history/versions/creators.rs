//! Assigns a separate write to each version that no response named, because a write creates at most one version.
//!
//! This is a bipartite matching, which is found with augmenting paths (Kuhn's algorithm). A version's *stamp* is the
//! number in its ID.

use std::collections::{BTreeMap, BTreeSet};

/// The writes that can have created each version, by its stamp. Any distinct numbers can identify the writes.
pub(super) type Candidates = BTreeMap<u128, Vec<usize>>;

/// The versions for which no write remains in a maximum matching.
pub(super) fn unmatched(candidates: &Candidates) -> BTreeSet<u128> {
    let mut created = BTreeMap::new();
    let stamps = candidates.keys().copied();
    stamps.filter(|&stamp| !assign(stamp, candidates, &mut created, &mut BTreeSet::new())).collect()
}

/// Finds a write for a version, and reassigns other versions if necessary. `created` maps writes to their versions.
fn assign(
    stamp: u128,
    candidates: &Candidates,
    created: &mut BTreeMap<usize, u128>,
    visited: &mut BTreeSet<usize>,
) -> bool {
    for &write in &candidates[&stamp] {
        let rival = created.get(&write).copied();
        if visited.insert(write) && rival.is_none_or(|rival| assign(rival, candidates, created, visited)) {
            created.insert(write, stamp);
            return true;
        }
    }
    false
}
