//! The configurations that the [exact checker](super) tracks, and when one makes another redundant.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::key::State;

/// A possible state of the key and of the pending steps.
#[derive(Clone, Debug)]
pub(super) struct Configuration {
    pub(super) state: State,
    /// Conditional writes with a known end that have had their effect.
    pub(super) done: BTreeSet<usize>,
    /// Unconditional writes with a known end, and conditional writes without one, that have had a visible effect.
    pub(super) used: BTreeSet<usize>,
    /// How many unconditional writes with unknown outcomes have had their effect, by the state that they write.
    pub(super) used_unknown: BTreeMap<State, usize>,
    /// Pending reads and unconditional writes that have not been satisfied.
    pub(super) unsatisfied: BTreeSet<usize>,
}

impl Configuration {
    pub(super) fn new(state: State) -> Self {
        Configuration {
            state,
            done: BTreeSet::new(),
            used: BTreeSet::new(),
            used_unknown: BTreeMap::new(),
            unsatisfied: BTreeSet::new(),
        }
    }

    /// Whether a pending write can still take effect.
    pub(super) fn can_use(&self, step: usize) -> bool {
        !self.done.contains(&step) && !self.used.contains(&step)
    }

    pub(super) fn used_unknown_count(&self, state: State) -> usize {
        self.used_unknown.get(&state).copied().unwrap_or(0)
    }

    /// The configuration after a step has ended.
    pub(super) fn without(mut self, step: usize) -> Self {
        self.done.remove(&step);
        self.used.remove(&step);
        self
    }

    /// Whether `self` can explain every future response that `other` can, which makes `other` redundant.
    fn covers(&self, other: &Configuration) -> bool {
        let mut used_unknown = self.used_unknown.iter();
        self.state == other.state
            && self.done == other.done
            && self.used.is_subset(&other.used)
            && self.unsatisfied.is_subset(&other.unsatisfied)
            && used_unknown.all(|(&state, &count)| count <= other.used_unknown_count(state))
    }
}

/// Configurations none of which covers another.
#[derive(Default)]
pub(super) struct Frontier {
    groups: BTreeMap<(State, BTreeSet<usize>), Vec<Configuration>>,
    inserted: usize,
}

impl Frontier {
    /// Adds a configuration unless an existing one covers it. Returns whether it was added.
    pub(super) fn insert(&mut self, new: Configuration) -> bool {
        let group = self.groups.entry((new.state, new.done.clone())).or_default();
        if group.iter().any(|old| old.covers(&new)) {
            return false;
        }
        group.retain(|old| !new.covers(old));
        group.push(new);
        self.inserted += 1;
        true
    }

    /// The number of configurations that were added, including those that later ones have replaced.
    pub(super) fn inserted(&self) -> usize {
        self.inserted
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Configuration> {
        self.groups.values().flatten()
    }

    /// The caller must change neither `state` nor `done`, by which the configurations are grouped.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Configuration> {
        self.groups.values_mut().flatten()
    }

    pub(super) fn into_configurations(self) -> impl Iterator<Item = Configuration> {
        self.groups.into_values().flatten()
    }
}
