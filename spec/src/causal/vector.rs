//! Dots, which identify the writes to [K2V items](super), and version vectors, which are exact sets of dots.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::stamp::Incarnation;

/// The identifier of a write. It is unique within a partition, and implies no order of writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The process that coordinated the write.
    pub by: Incarnation,
    /// The position among that process's writes to the partition, starting at 1.
    pub number: u64,
}

/// Issues the dots of one process for one partition. Consecutive numbers keep the partition's vectors small.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DotIssuer {
    next: Dot,
}

impl DotIssuer {
    /// Creates the issuer. A process must keep it until it exits, even if it loses its role in the partition.
    pub const fn new(by: Incarnation) -> Self {
        DotIssuer { next: Dot { by, number: 1 } }
    }

    /// Returns a dot that was never issued before.
    pub fn issue<R: Rules>(&mut self) -> Dot {
        let dot = self.next;
        self.next.number += u64::from(!R::has_flaw(Flaw::DotReused));
        dot
    }
}

/// Consecutive dots of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Run {
    /// The process.
    pub by: Incarnation,
    /// The lowest number.
    pub first: u64,
    /// The highest number, inclusive.
    pub last: u64,
}

impl Run {
    /// Extends this run by one that does not start before it, if there is no gap between them.
    fn absorb(&mut self, next: Run) -> bool {
        let touches = self.by == next.by && next.first <= self.last.saturating_add(1);
        if touches {
            self.last = self.last.max(next.last);
        }
        touches
    }
}

/// A set of dots. Unlike a classic version vector it can have gaps, so it never covers a dot that was not inserted.
///
/// The runs are sorted and do not touch, so equal sets have equal representations.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<Run>")]
pub struct VersionVector(Vec<Run>);

impl VersionVector {
    /// The runs, in ascending order.
    pub fn runs(&self) -> &[Run] {
        &self.0
    }

    /// Whether the set has no dots.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the set has this dot.
    pub fn contains(&self, dot: Dot) -> bool {
        self.find(dot).is_ok()
    }

    /// The run that has this dot.
    pub(super) fn run_of(&self, dot: Dot) -> Option<Run> {
        self.find(dot).ok().map(|at| self.0[at])
    }

    /// Whether the set has every dot of `other`.
    pub fn contains_all(&self, other: &VersionVector) -> bool {
        self.intersection(other) == *other
    }

    /// Adds a dot.
    pub fn insert(&mut self, dot: Dot) {
        let Err(at) = self.find(dot) else { return };
        let mut run = Run { by: dot.by, first: dot.number, last: dot.number };
        let end = at + usize::from(self.0.get(at).is_some_and(|next| run.absorb(*next)));
        let is_absorbed = at > 0 && self.0[at - 1].absorb(run);
        self.0.splice(at..end, (!is_absorbed).then_some(run));
    }

    /// Removes a dot.
    pub fn remove(&mut self, dot: Dot) {
        let Ok(at) = self.find(dot) else { return };
        let run = self.0[at];
        let number = dot.number;
        let below = (run.first < number).then(|| Run { last: number - 1, ..run });
        let above = (number < run.last).then(|| Run { first: number + 1, ..run });
        self.0.splice(at..=at, below.into_iter().chain(above));
    }

    /// Adds all dots of `other`.
    pub fn merge(&mut self, other: &VersionVector) {
        match *other.runs() {
            [] => {}
            // A fast path for a single dot, which is what every write adds.
            [Run { by, first, last }] if first == last => self.insert(Dot { by, number: first }),
            _ => *self = [self.runs(), other.runs()].concat().into(),
        }
    }

    /// Returns the dots that are in both sets.
    pub fn intersection(&self, other: &VersionVector) -> VersionVector {
        let mut left = self.runs();
        let mut right = other.runs();
        let mut common = Vec::new();
        while let ([a, after_a @ ..], [b, after_b @ ..]) = (left, right) {
            let first = a.first.max(b.first);
            let last = a.last.min(b.last);
            if a.by == b.by && first <= last {
                common.push(Run { by: a.by, first, last });
            }
            if (a.by, a.last) < (b.by, b.last) {
                left = after_a;
            } else {
                right = after_b;
            }
        }
        VersionVector(common)
    }

    /// Returns the index of the run that has the dot, or else the index at which such a run belongs.
    fn find(&self, dot: Dot) -> Result<usize, usize> {
        let at = self.0.partition_point(|run| (run.by, run.last) < (dot.by, dot.number));
        match self.0.get(at) {
            Some(run) if run.by == dot.by && run.first <= dot.number => Ok(at),
            Some(_) | None => Err(at),
        }
    }
}

/// Accepts runs in any order, including empty and overlapping ones.
impl From<Vec<Run>> for VersionVector {
    fn from(mut runs: Vec<Run>) -> Self {
        runs.retain(|run| run.first <= run.last);
        runs.sort();
        runs.dedup_by(|next, run| run.absorb(*next));
        VersionVector(runs)
    }
}

impl FromIterator<Dot> for VersionVector {
    fn from_iter<T: IntoIterator<Item = Dot>>(dots: T) -> Self {
        let run = |Dot { by, number }| Run { by, first: number, last: number };
        dots.into_iter().map(run).collect::<Vec<_>>().into()
    }
}
