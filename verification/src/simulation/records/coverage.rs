//! The pairs of features that runs have exercised together.
//!
//! A feature counts only once it has had an effect, for example when a lock has prevented a deletion or a forced layout
//! has been decided. Two features of buckets form a pair only if both had an effect in the same bucket.
//!
//! A feature of the whole cluster forms a pair with every feature that had an effect in the same run.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use trellis_s3api::bucket::BucketId;

use crate::simulation::{Feature, Features};

/// A feature that had an effect, and its bucket unless it concerns the whole cluster.
pub(crate) type Effect = (Feature, Option<BucketId>);

/// A set of unordered pairs of features.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pairs(BTreeSet<(Feature, Feature)>);

impl Pairs {
    /// All pairs of these features.
    pub fn of(features: &Features) -> Self {
        Pairs::exercised(&features.iter().map(|feature| (*feature, None)).collect())
    }

    /// The pairs that the effects in one run cover.
    pub(crate) fn exercised(effects: &BTreeSet<Effect>) -> Self {
        let mut pairs = BTreeSet::new();
        for (first, first_bucket) in effects {
            for (second, second_bucket) in effects {
                let shares_data = first_bucket.is_none() || second_bucket.is_none() || first_bucket == second_bucket;
                if first < second && shares_data {
                    pairs.insert((*first, *second));
                }
            }
        }
        Pairs(pairs)
    }

    /// Adds all pairs of `other`.
    pub fn add_all(&mut self, other: &Pairs) {
        self.0.extend(&other.0);
    }

    /// The number of these pairs that `other` does not have.
    pub fn count_beyond(&self, other: &Pairs) -> usize {
        self.0.difference(&other.0).count()
    }

    /// Whether the set has every pair of features.
    pub fn is_complete(&self) -> bool {
        *self == Pairs::all()
    }

    fn all() -> Self {
        Pairs::of(&Feature::all().collect())
    }
}

impl Display for Pairs {
    /// Formats a table with an `x` for each covered pair and a `.` for each other one.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} of {} pairs of features:", self.0.len(), Pairs::all().0.len())?;
        for second in Feature::all() {
            for first in Feature::all().take_while(|first| *first < second) {
                f.write_str(if self.0.contains(&(first, second)) { "x " } else { ". " })?;
            }
            writeln!(f, "{second}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_of_different_buckets_form_no_pair() {
        let [first, second] = [1, 2].map(|byte| Some(BucketId([byte; 16])));
        let pairs = Pairs::exercised(&BTreeSet::from([
            (Feature::Versions, first),
            (Feature::Locks, first),
            (Feature::K2v, second),
            (Feature::Layouts, None),
        ]));
        let mut expected = Pairs::of(&[Feature::Versions, Feature::Locks, Feature::Layouts].into());
        expected.add_all(&Pairs::of(&[Feature::K2v, Feature::Layouts].into()));
        assert_eq!(pairs, expected);
        assert!(!pairs.is_complete() && pairs.to_string().starts_with("4 of 120 pairs"));
    }
}
