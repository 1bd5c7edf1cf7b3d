//! Decides which versions of a key to copy and to delete. This module is pure.
//!
//! A destination assigns its own version IDs, so copies are recognised by their content and their order. The plan pairs
//! as many versions as possible, and appends the source's versions after the last pair. Every prefix of those writes
//! extends the pairs, so the plan after an interruption is the rest of the original one.
//!
//! With gaps in the destination's history and versions of equal content, a version may or may not have a copy there. That
//! is a conflict.

mod align;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use align::common_subsequence;

/// How far the clocks of two stores can differ. Each accepts signatures within 15 minutes of its own time.
pub(crate) const SKEW_MAX_MS: u64 = 30 * 60 * 1000;
/// The content of every delete marker.
pub(crate) const MARKER: u32 = 0;

/// A version, as far as planning is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Slot {
    /// Equal for versions with equal content.
    pub(crate) content: u32,
    pub(crate) modified_ms: u64,
}

/// The circumstances of a plan.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    /// Whether both buckets have versions. Otherwise the source has at most one, and the destination's older versions
    /// are its own.
    pub(crate) mirrors_history: bool,
    /// Whether copies get the modification times of their sources.
    pub(crate) keeps_times: bool,
    pub(crate) overwrites: bool,
    pub(crate) deletes: bool,
    pub(crate) now_ms: u64,
}

/// The work for one key, by indices into the lists of versions, which are ordered oldest first.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The versions in the source that the destination has, each with its copy.
    pub(crate) pairs: Vec<(usize, usize)>,
    /// The versions in the source that the destination lacks below a pair.
    pub(crate) missing: Vec<usize>,
    /// The source's versions from this index on are copied.
    pub(crate) first_copy: usize,
    /// Whether the copy repeats a paired version, to make it current again.
    pub(crate) is_restoration: bool,
    /// A second copy of the source's current version, which an earlier restoration made current.
    pub(crate) restored: Option<usize>,
    /// Whether nothing is copied because that would replace a newer version in the destination, or is ambiguous.
    pub(crate) has_conflict: bool,
    /// Whether the destination may already have one of the versions that would be copied.
    pub(crate) is_ambiguous: bool,
    /// The versions that only the destination has.
    pub(crate) extra: Vec<usize>,
    /// Whether those are deleted by their IDs, after the copies.
    pub(crate) deletes_extra: bool,
    /// Whether the key is deleted without a version ID.
    pub(crate) deletes_key: bool,
}

impl Policy {
    /// Whether a time is too far ahead for any store with a correct clock to have reached it.
    pub(crate) fn is_in_future(&self, time_ms: u64) -> bool {
        time_ms > self.now_ms.saturating_add(SKEW_MAX_MS / 2)
    }

    /// How much older than its source a copy of an object can appear.
    pub(crate) fn skew_ms(&self) -> u64 {
        if self.keeps_times { 0 } else { SKEW_MAX_MS }
    }

    /// Whether a version with the time `copy_ms` can be a copy of one with the time `source_ms`.
    pub(crate) fn is_plausible(&self, source_ms: u64, copy_ms: u64, skew_ms: u64) -> bool {
        // Some stores round times down to seconds.
        let rounding_ms = if copy_ms.is_multiple_of(1000) && !self.keeps_times { 999 } else { 0 };
        self.is_in_future(source_ms) || source_ms <= copy_ms.saturating_add(skew_ms + rounding_ms)
    }

    /// Whether the times of two versions with equal content allow that one is a copy of the other.
    fn can_be_copy(&self, original: Slot, copy: Slot, allows_skew: bool) -> bool {
        let skew_ms = match (original.content == MARKER, allows_skew) {
            (true, true) => SKEW_MAX_MS,
            // Trellis lists a delete marker at least a millisecond before the next version.
            (true, false) => 1,
            (false, true) => self.skew_ms(),
            (false, false) => 0,
        };
        self.is_plausible(original.modified_ms, copy.modified_ms, skew_ms)
    }
}

pub(crate) fn plan(source: &[Slot], destination: &[Slot], policy: &Policy) -> Plan {
    let (mut pairs, has_gaps) = pair(source, destination, policy);
    // The versions that remain after the deletions can align differently, and the next run would find that alignment.
    if policy.deletes && policy.mirrors_history && pairs.len() < destination.len() {
        let remaining: Vec<Slot> = pairs.iter().map(|pair| destination[pair.1]).collect();
        let (realigned, _) = pair(source, &remaining, policy);
        if end_of(&realigned) < end_of(&pairs) {
            pairs = realigned.into_iter().map(|(from, to)| (from, pairs[to].1)).collect();
        }
    }
    let end = end_of(&pairs);
    let mut plan = Plan {
        missing: unpaired(end, pairs.iter().map(|pair| pair.0)),
        extra: unpaired(destination.len(), pairs.iter().map(|pair| pair.1)),
        first_copy: end,
        deletes_extra: policy.deletes && policy.mirrors_history,
        pairs,
        ..Plan::default()
    };
    if policy.mirrors_history && !policy.overwrites {
        // Without gaps, a version that only the destination has usually has expired in the source, and is no copy.
        let candidates: Vec<Slot> =
            if has_gaps { destination.to_vec() } else { plan.extra.iter().map(|index| destination[*index]).collect() };
        if may_have_copy(&source[end..], &candidates, policy, has_gaps) {
            (plan.has_conflict, plan.is_ambiguous, plan.first_copy) = (true, true, source.len());
            return plan;
        }
    }
    // The rest concerns a current version in the destination that the source does not have, and that stays.
    let Some(current) = destination.last() else { return plan };
    if plan.deletes_extra || plan.extra.last() != Some(&(destination.len() - 1)) {
        return plan;
    }
    let Some(wanted) = source.last() else {
        plan.deletes_key = policy.deletes && current.content != MARKER;
        return plan;
    };
    let is_paired = end == source.len();
    let is_newer = current.modified_ms > wanted.modified_ms;
    if is_paired && current.content == wanted.content {
        plan.restored = plan.extra.pop();
    } else if is_newer && !policy.overwrites {
        (plan.has_conflict, plan.first_copy) = (true, source.len());
    } else if is_paired {
        (plan.is_restoration, plan.first_copy) = (is_newer, end - 1);
    }
    plan
}

/// Whether any of the candidates can be a copy of any of the originals.
fn may_have_copy(originals: &[Slot], candidates: &[Slot], policy: &Policy, allows_skew: bool) -> bool {
    let mut newest = HashMap::<u32, Slot>::new();
    for candidate in candidates {
        let slot = newest.entry(candidate.content).or_insert(*candidate);
        slot.modified_ms = slot.modified_ms.max(candidate.modified_ms);
    }
    originals.iter().any(|original| {
        let candidate = newest.get(&original.content);
        candidate.is_some_and(|candidate| policy.can_be_copy(*original, *candidate, allows_skew))
    })
}

/// The index in the source after the last pair.
fn end_of(pairs: &[(usize, usize)]) -> usize {
    pairs.last().map_or(0, |(index, _)| index + 1)
}

/// Returns the pairs, and whether the destination may lack a version below one that it has.
fn pair(source: &[Slot], destination: &[Slot], policy: &Policy) -> (Vec<(usize, usize)>, bool) {
    if source.is_empty() || destination.is_empty() {
        return (Vec::new(), false);
    }
    let lenient = pair_with_skew(source, destination, policy, true);
    let is_contiguous = end_of(&lenient) == lenient.len();
    if lenient.len() == source.len() {
        return (lenient, false);
    }
    // A gap leaves a version uncopied. That must not rest on a pair which only a wrong clock would explain. Each copy
    // extends the alignment that it was planned with, so the one that ends later is never abandoned for an earlier one.
    let strict = pair_with_skew(source, destination, policy, false);
    if is_contiguous && end_of(&lenient) >= end_of(&strict) { (lenient, false) } else { (strict, true) }
}

fn pair_with_skew(source: &[Slot], destination: &[Slot], policy: &Policy, allows_skew: bool) -> Vec<(usize, usize)> {
    let fits = |from: usize, to: usize| policy.can_be_copy(source[from], destination[to], allows_skew);
    // A run that deletes makes no version current by repeating it.
    let is_repetition =
        |first: usize, second: usize| !policy.deletes && destination[first].content == destination[second].content;
    let contents = |slots: &[Slot]| slots.iter().map(|slot| slot.content).collect::<Vec<_>>();
    let by_content = common_subsequence(&contents(source), &contents(destination), &fits, &is_repetition);
    if !policy.keeps_times || source.len() + destination.len() == 2 {
        return by_content;
    }
    // Kept times distinguish versions with equal content, unless that would copy more or find fewer pairs.
    let classes = |slots: &[Slot], others: &[Slot]| {
        let others: HashSet<&Slot> = others.iter().filter(|slot| slot.content != MARKER).collect();
        let class = |slot: &Slot| (slot.content, others.contains(slot).then_some(slot.modified_ms));
        slots.iter().map(class).collect::<Vec<_>>()
    };
    let by_time =
        common_subsequence(&classes(source, destination), &classes(destination, source), &fits, &is_repetition);
    let extent = |pairs: &[(usize, usize)]| (pairs.last().map(|pair| pair.0), pairs.len());
    if extent(&by_time) >= extent(&by_content) { by_time } else { by_content }
}

/// The indices below `end` that are not in the ascending list `paired`.
fn unpaired(end: usize, paired: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut paired = paired.peekable();
    (0..end).filter(|index| paired.next_if_eq(index).is_none()).collect()
}
