//! The values that a read of a [K2V item](super) has observed, and the [offer](Offer) that makes replicas agree on
//! them. A [dot](Dot) identifies the write of a value.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::item::{Siblings, Value};
use super::message::Offer;
use super::vector::Dot;
use crate::flaw::{Flaw, Rules};

/// The values that a coordinator has seen in responses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Observed<B> {
    values: BTreeMap<Dot, Value<B>>,
    /// The dots that a replica did not have after they were offered, and must therefore have replaced.
    declined: BTreeSet<Dot>,
}

impl<B> Default for Observed<B> {
    fn default() -> Self {
        Observed { values: BTreeMap::new(), declined: BTreeSet::new() }
    }
}

/// Returns the dots of these values in ascending order.
pub(super) fn dots_of<B>(values: &[Value<B>]) -> Vec<Dot> {
    let mut dots: Vec<Dot> = values.iter().map(|value| value.dot).collect();
    dots.sort_unstable();
    dots
}

impl<B: Clone> Observed<B> {
    pub(super) fn add(&mut self, values: impl IntoIterator<Item = Value<B>>) {
        for value in values {
            if !self.values.get(&value.dot).is_some_and(Value::is_complete) {
                self.values.insert(value.dot, value);
            }
        }
    }

    /// Records which of the offered values are not among the ascending `dots` of a response.
    pub(super) fn add_declined(&mut self, offer: &Offer<B>, dots: &[Dot]) {
        let offered = offer.values.iter().map(|value| value.dot);
        self.declined.extend(offered.filter(|dot| dots.binary_search(dot).is_err()));
    }

    pub(super) fn into_values(self) -> Vec<Value<B>> {
        self.values.into_values().collect()
    }

    /// Returns the values with these dots, unless the content of one is missing.
    pub(super) fn siblings(&self, dots: &[Dot]) -> Option<Siblings<B>> {
        let value = |dot| self.values.get(dot).filter(|value| value.is_complete()).cloned();
        dots.iter().map(value).collect::<Option<_>>().map(Siblings::new)
    }

    /// Returns an offer of every value that is not known to be replaced, unless the content of one is missing.
    pub(super) fn offer<R: Rules>(&self) -> Option<Offer<B>> {
        let replaced = self.values.values().flat_map(|value| &value.entry.replaces);
        let replaced: BTreeSet<&Dot> = replaced.chain(&self.declined).collect();
        let mut offer = Offer::default();
        for value in self.values.values() {
            if replaced.contains(&value.dot) {
                offer.gone.push(value.dot);
            } else if value.is_complete() {
                offer.values.push(value.clone());
            } else {
                return None;
            }
        }
        if R::has_flaw(Flaw::OfferOmitsReplacedDots) {
            offer.values.iter_mut().for_each(|value| value.entry.replaces.clear());
        }
        Some(offer)
    }
}
