//! The constructors and the search of a [`Mutant`]: the protocol without one guard, which a claim must detect.

use std::sync::LazyLock;

use trellis_spec::flaw::Flaw;

use super::{Mutant, Report, Size};
use crate::search::check::Search;
use crate::worlds::rows::World;

impl Mutant {
    /// A mutant that disables a guard in `trellis-spec`. Its name and description come from the flaw.
    pub(crate) fn rule(flaw: Flaw, size: Size) -> Self {
        static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| Flaw::ALL.iter().map(kebab_case).collect());
        Mutant::named(&NAMES[flaw as usize], flaw.guard(), flaw, size)
    }

    /// As [`Mutant::rule`], with a custom name and description, for a guard that also protects another property.
    pub(crate) fn named(name: &'static str, guard: &'static str, flaw: Flaw, size: Size) -> Self {
        Mutant { name, guard, flaw: Some(flaw), size }
    }

    /// A mutant that disables no guard in `trellis-spec`. The configuration of its size introduces the defect.
    pub(crate) fn configured(name: &'static str, guard: &'static str, size: Size) -> Self {
        Mutant { name, guard, flaw: None, size }
    }

    /// The mutant's world, or `None` if it is not a world of rows.
    pub fn world(&self) -> Option<World> {
        self.size.subject(self.flaw).rows()
    }

    /// Searches the mutant's world for a counterexample.
    pub fn search(&self) -> Report {
        self.search_as(self.size.search)
    }

    /// Searches the mutant's world, using another strategy than that of its size.
    pub fn search_as(&self, search: Search) -> Report {
        self.size.search_without(self.flaw, search)
    }
}

/// Returns `write-below-quorum` for `WriteBelowQuorum`.
fn kebab_case(flaw: &Flaw) -> String {
    let mut words = String::new();
    for letter in format!("{flaw:?}").chars() {
        if letter.is_uppercase() && !words.is_empty() {
            words.push('-');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
