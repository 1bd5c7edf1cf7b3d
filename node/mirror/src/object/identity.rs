//! Determines which versions of a key have equal content.
//!
//! Equal sizes and ETags prove that, which is the usual case and needs no request. Different ETags prove nothing if an
//! object is encrypted or has parts, because stores compute those differently. Such versions are compared by their
//! checksums, else by their kept modification times, else by the ETag that a backup has stored with the copy, and else by
//! reading both.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use trellis_s3api::checksum::{Algorithm, ChecksumKind};

use super::StoredChecksum;
use super::inert::SOURCE_ETAG;
use crate::bucket::Version;
use crate::error::Result;
use crate::job::Job;
use crate::listing::Entry;
use crate::plan::{MARKER, Policy, Slot};

/// A value for the source, and one for the destination.
type Sides<T> = [T; 2];

/// The versions of a key, for planning.
pub(crate) struct Identities {
    pub(crate) slots: Sides<Vec<Slot>>,
    /// Whether a version could not be examined for lack of its SSE-C key.
    pub(crate) is_incomplete: bool,
}

/// A version whose ETag does not settle its identity.
struct Candidate {
    index: usize,
    class: u32,
    /// The ETag in the response to HEAD.
    etag: String,
    /// The MD5 of its content, if its ETag is that.
    md5: Option<[u8; 16]>,
    checksum: Option<StoredChecksum>,
}

/// Two versions are known to differ if both have an MD5, or both have a checksum of the same method.
type Evidence = (bool, Option<(Algorithm, ChecksumKind)>);

impl Candidate {
    fn evidence(&self) -> Evidence {
        (self.md5.is_some(), self.checksum.map(|checksum| checksum.method()))
    }
}

fn is_comparable(a: Evidence, b: Evidence) -> bool {
    (a.0 && b.0) || (a.1.is_some() && a.1 == b.1)
}

/// Sets of classes with equal content (a union-find structure).
struct Classes(Vec<u32>);

impl Classes {
    fn root(&mut self, mut class: u32) -> u32 {
        while self.0[class as usize] != class {
            let grandparent = self.0[self.0[class as usize] as usize];
            self.0[class as usize] = grandparent;
            class = grandparent;
        }
        class
    }

    fn join(&mut self, a: u32, b: u32) {
        let a = self.root(a);
        let b = self.root(b);
        self.0[a.max(b) as usize] = a.min(b);
    }

    /// Joins the candidates that have the same label as one on the other side, and removes them.
    fn join_by<L: Ord>(
        &mut self,
        candidates: &mut Sides<Vec<Candidate>>,
        label: impl Fn(usize, &Candidate) -> Option<L>,
    ) {
        let labels = [0, 1].map(|side| {
            let labelled = |candidate: &Candidate| Some((label(side, candidate)?, candidate.class));
            candidates[side].iter().filter_map(labelled).collect::<BTreeMap<L, u32>>()
        });
        for (side, candidates) in candidates.iter_mut().enumerate() {
            candidates.retain(|candidate| {
                let other = label(side, candidate).and_then(|label| labels[1 - side].get(&label));
                other.inspect(|other| self.join(candidate.class, **other)).is_none()
            });
        }
    }
}

/// Numbers the combinations of size and ETag. Returns the slots and the number of classes.
fn classify(entries: Sides<&[Entry]>) -> (Sides<Vec<Slot>>, u32) {
    let mut classes = HashMap::<(u64, &str), u32>::new();
    let mut slots = [Vec::new(), Vec::new()];
    for (side, entries) in entries.into_iter().enumerate() {
        for entry in entries {
            let next = classes.len() as u32 + 1;
            let content = match &entry.etag {
                Some(etag) => *classes.entry((entry.size, &**etag)).or_insert(next),
                None => MARKER,
            };
            let modified_ms = entry.modified_ms;
            slots[side].push(Slot { content, modified_ms });
        }
    }
    (slots, classes.len() as u32 + 1)
}

/// The versions that may have equal content despite different ETags, in groups of equal size. Each class appears at
/// most once on each side.
fn doubts(entries: Sides<&[Entry]>, slots: &Sides<Vec<Slot>>, classes: u32, policy: &Policy) -> Vec<Sides<Vec<usize>>> {
    let mut surplus = vec![0_i64; classes as usize];
    for (side, sign) in [(0, 1), (1, -1)] {
        slots[side].iter().for_each(|slot| surplus[slot.content as usize] += sign);
    }
    let current = slots.each_ref().map(|slots| slots.last().map(|slot| slot.content));
    let mut groups = BTreeMap::<u64, Sides<Vec<usize>>>::new();
    for (side, sign) in [(0, 1), (1, -1)] {
        let mut seen = BTreeSet::from([MARKER]);
        // The oldest version of a class in the source, and the newest in the destination, is the most plausible pair.
        let count = slots[side].len();
        for index in (0..count).map(|index| if side == 0 { index } else { count - 1 - index }) {
            let class = slots[side][index].content;
            let is_differing_current = current[side] == Some(class) && current[0] != current[1];
            if (surplus[class as usize] * sign > 0 || is_differing_current) && seen.insert(class) {
                groups.entry(entries[side][index].size).or_default()[side].push(index);
            }
        }
    }
    let time = |side: usize, index: &usize| slots[side][*index].modified_ms;
    let keep_plausible = |[mut originals, mut copies]: Sides<Vec<usize>>| {
        let newest_ms = copies.iter().map(|index| time(1, index)).max()?;
        originals.retain(|index| policy.is_plausible(time(0, index), newest_ms, policy.skew_ms()));
        let times = originals.iter().map(|index| time(0, index));
        let oldest_ms = times.min_by_key(|time_ms| (!policy.is_in_future(*time_ms), *time_ms))?;
        copies.retain(|index| policy.is_plausible(oldest_ms, time(1, index), policy.skew_ms()));
        Some([originals, copies])
    };
    groups.into_values().filter_map(keep_plausible).collect()
}

impl Job {
    /// Identifies the content of a key's versions in the source and in the destination.
    pub(crate) async fn identify(&self, key: &str, entries: Sides<&[Entry]>, policy: &Policy) -> Result<Identities> {
        let (mut slots, count) = classify(entries);
        let mut classes = Classes((0..count).collect());
        let mut is_incomplete = false;
        let groups = doubts(entries, &slots, count, policy);
        for indices in groups {
            let mut candidates = [Vec::new(), Vec::new()];
            for (side, bucket) in [(0, &self.source), (1, &self.destination)] {
                for &index in &indices[side] {
                    let entry = &entries[side][index];
                    let Some(attributes) = bucket.head(Version { key, entry }).await? else {
                        is_incomplete = true;
                        continue;
                    };
                    candidates[side].push(Candidate {
                        index,
                        class: slots[side][index].content,
                        etag: attributes.etag,
                        md5: attributes.md5,
                        checksum: attributes.checksum,
                    });
                }
            }
            join_by_checksum_and_time(&mut classes, &mut candidates, entries, policy);
            if self.options().backup && !candidates[0].is_empty() {
                self.join_by_source_etag(&mut classes, &mut candidates, key, entries[1]).await?;
            }
            self.join_by_content(&mut classes, candidates, key, entries).await?;
        }
        for slot in slots.iter_mut().flatten() {
            slot.content = classes.root(slot.content);
        }
        Ok(Identities { slots, is_incomplete })
    }

    /// Joins copies with the originals that their metadata names. Both are removed only if every copy names one, because
    /// another copy may have the same content.
    async fn join_by_source_etag(
        &self,
        classes: &mut Classes,
        [originals, copies]: &mut Sides<Vec<Candidate>>,
        key: &str,
        entries: &[Entry],
    ) -> Result<()> {
        let mut named = BTreeSet::new();
        let mut unmatched = BTreeSet::new();
        for copy in copies.iter() {
            // Copies with equal ETags can have different originals.
            for entry in entries {
                if entry.etag != entries[copy.index].etag {
                    continue;
                }
                let attributes = self.destination.head(Version { key, entry }).await?;
                let Some(etag) = attributes.and_then(|mut attributes| attributes.metadata.remove(SOURCE_ETAG)) else {
                    return Ok(());
                };
                if let Some(original) = originals.iter().find(|original| original.etag.as_bytes() == etag) {
                    classes.join(original.class, copy.class);
                    named.insert(original.index);
                } else {
                    unmatched.insert(copy.index);
                }
            }
        }
        originals.retain(|original| !named.contains(&original.index));
        copies.retain(|copy| unmatched.contains(&copy.index));
        Ok(())
    }

    async fn join_by_content(
        &self,
        classes: &mut Classes,
        mut candidates: Sides<Vec<Candidate>>,
        key: &str,
        entries: Sides<&[Entry]>,
    ) -> Result<()> {
        let evidence = evidence_of(&candidates);
        let mut hashes = HashMap::new();
        for (side, bucket) in [(0, &self.source), (1, &self.destination)] {
            for candidate in &candidates[side] {
                if is_in_doubt(candidate, &evidence[1 - side]) {
                    self.session.note(
                        "Some objects were read from both stores to compare them, because the stores have no common ETag, \
                         checksum or modification time for them.",
                    );
                    let entry = &entries[side][candidate.index];
                    if side == 1 && self.is_restore() && !bucket.is_readable(Version { key, entry }).await? {
                        continue;
                    }
                    hashes.insert((side, candidate.index), bucket.hash(Version { key, entry }).await?);
                }
            }
        }
        classes.join_by(&mut candidates, |side, candidate| hashes.get(&(side, candidate.index))?.clone());
        Ok(())
    }
}

fn evidence_of(candidates: &Sides<Vec<Candidate>>) -> Sides<BTreeSet<Evidence>> {
    candidates.each_ref().map(|candidates| candidates.iter().map(Candidate::evidence).collect())
}

/// Whether a candidate cannot be compared with one of the other side.
fn is_in_doubt(candidate: &Candidate, others: &BTreeSet<Evidence>) -> bool {
    others.iter().any(|other| !is_comparable(candidate.evidence(), *other))
}

fn join_by_checksum_and_time(
    classes: &mut Classes,
    candidates: &mut Sides<Vec<Candidate>>,
    entries: Sides<&[Entry]>,
    policy: &Policy,
) {
    // A listing can show another ETag than the object itself.
    classes.join_by(candidates, |_, candidate| candidate.md5);
    // Different MD5s outweigh an equal checksum, which may have only 32 bits.
    if candidates.iter().flatten().all(|candidate| candidate.md5.is_some()) {
        return;
    }
    classes.join_by(candidates, |_, candidate| {
        candidate.checksum.map(|checksum| (checksum.method(), checksum.value.to_bytes()))
    });
    if !policy.keeps_times {
        return;
    }
    let time = |side: usize, candidate: &Candidate| entries[side][candidate.index].modified_ms;
    let evidence = evidence_of(candidates);
    let mut counts = HashMap::<(usize, u64), u32>::new();
    for (side, candidates) in candidates.iter().enumerate() {
        for candidate in candidates {
            *counts.entry((side, time(side, candidate))).or_default() += 1;
        }
    }
    classes.join_by(candidates, |side, candidate| {
        // A time in whole seconds may be rounded, and may then be shared with the object that this one replaced.
        let time_ms = time(side, candidate);
        let is_unique = counts[&(side, time_ms)] == 1 && !time_ms.is_multiple_of(1000);
        (is_unique && is_in_doubt(candidate, &evidence[1 - side])).then_some(time_ms)
    });
}
