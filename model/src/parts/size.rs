//! The constructors of a [`Size`]: a bounded configuration in which a claim is checked.
//!
//! In all of them, `description` becomes part of the title, `unique` is the expected number of distinct states, and
//! `configure` adjusts the [`World`] that is built from the script.

use super::{Effort, Size, WorldConfig};
use crate::search::check::Search;
use crate::worlds::exception::Exception;
use crate::worlds::rows::World;

/// Marks a size as large, so that it is checked only on request.
pub(crate) fn large(size: Size) -> Size {
    Size { effort: Effort::Large, ..size }
}

impl Size {
    /// A size of any kind of world, with three replicas, which the tests search exhaustively.
    pub(crate) fn new(
        particulars: WorldConfig,
        script: &'static str,
        description: &'static str,
        unique: impl Into<Option<usize>>,
    ) -> Self {
        Size {
            script,
            about: description,
            replicas: 3,
            particulars,
            search: Search::Exhaustive,
            unique: unique.into(),
            took_s: None,
            effort: Effort::Small,
            exception: None,
        }
    }

    /// A size with three replicas, which is searched exhaustively under every ordering of the clocks.
    pub(crate) fn small(
        script: &'static str,
        description: &'static str,
        unique: usize,
        configure: fn(&mut World),
    ) -> Self {
        Size::new(WorldConfig::Rows(configure), script, description, unique)
    }

    /// Makes this size expect a violation of its claim because of `exception`, whose title becomes its description.
    pub(crate) fn expects(self, exception: Exception) -> Self {
        Size { about: exception.title(), unique: None, exception: Some(exception), ..self }
    }

    /// Records the duration of a search of this size.
    pub(crate) fn took(self, seconds: u32) -> Self {
        Size { took_s: Some(seconds), ..self }
    }

    /// As [`Size::small`], for a search that is run manually.
    pub(crate) fn large(
        script: &'static str,
        description: &'static str,
        unique: impl Into<Option<usize>>,
        configure: fn(&mut World),
    ) -> Self {
        large(Size::new(WorldConfig::Rows(configure), script, description, unique))
    }

    /// A size with five replicas, which is searched by random walks.
    pub(crate) fn five_replicas(script: &'static str, description: &'static str, configure: fn(&mut World)) -> Self {
        Size {
            replicas: 5,
            search: Search::Walks { seed: 5, states: 2_000_000 },
            unique: None,
            effort: Effort::Large,
            ..Size::small(script, description, 0, configure)
        }
    }

    /// A size with layout changes, which is searched by random walks.
    pub(crate) fn walk(
        script: &'static str,
        description: &'static str,
        walks: usize,
        configure: fn(&mut World),
    ) -> Self {
        Size {
            search: Search::Biased { seed: 6, walks },
            ..Size::new(WorldConfig::Rows(configure), script, description, None)
        }
    }

    /// As [`Size::walk`], with 50,000 walks that are run manually.
    pub(crate) fn long_walk(script: &'static str, description: &'static str, configure: fn(&mut World)) -> Self {
        large(Size::walk(script, description, 50_000, configure))
    }

    /// An exhaustive search of layout changes by [`Search::Strides`].
    pub(crate) fn strides(
        script: &'static str,
        description: &'static str,
        unique: usize,
        configure: fn(&mut World),
    ) -> Self {
        Size { search: Search::Strides, ..Size::small(script, description, unique, configure) }
    }

    /// As [`Size::strides`], for a search that is run manually.
    pub(crate) fn long_strides(
        script: &'static str,
        description: &'static str,
        unique: impl Into<Option<usize>>,
        configure: fn(&mut World),
    ) -> Self {
        Size { search: Search::Strides, ..Size::large(script, description, unique, configure) }
    }

    /// A breadth-first search of a limited number of states, which is run manually.
    pub(crate) fn long_breadth_first(
        script: &'static str,
        description: &'static str,
        configure: fn(&mut World),
    ) -> Self {
        const STATES_MAX: usize = 2_000_000;
        Size { search: Search::Nearest(STATES_MAX), unique: None, ..Size::large(script, description, None, configure) }
    }

    /// Random walks, for a mutant whose counterexamples are too deep for a breadth-first search.
    pub(crate) fn deep_walk(script: &'static str, description: &'static str, configure: fn(&mut World)) -> Self {
        Size::walk(script, description, 1_000_000, configure)
    }

    /// Sets the seed of the random walks, so that they find a mutant's counterexample early.
    pub(crate) fn seeded(self, seed: u64) -> Self {
        let search = match self.search {
            Search::Biased { walks, .. } => Search::Biased { seed, walks },
            Search::Walks { states, .. } => Search::Walks { seed, states },
            Search::Exhaustive | Search::Nearest(_) | Search::Strides | Search::Plain(_) => self.search,
        };
        Size { search, ..self }
    }

    /// A breadth-first search for a mutant's counterexample.
    pub(crate) fn breadth_first(script: &'static str, description: &'static str, configure: fn(&mut World)) -> Self {
        const STATES_MAX: usize = 60_000_000;
        Size { search: Search::Nearest(STATES_MAX), unique: None, ..Size::small(script, description, 0, configure) }
    }
}
