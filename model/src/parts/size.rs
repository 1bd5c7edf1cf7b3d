//! The constructors of sizes.

use super::{Effort, Size, WorldConfig};
use crate::search::check::Search;
use crate::worlds::rows::World;
use crate::worlds::usage::Layouts;

impl Size {
    /// Three replicas, searched exhaustively under every ordering of the clocks.
    pub(crate) fn small(script: &'static str, about: &'static str, unique: usize, set: fn(&mut World)) -> Self {
        Size {
            script,
            about,
            replicas: 3,
            particulars: WorldConfig::Rows(set),
            search: Search::Exhaustive,
            unique: Some(unique),
            took_s: None,
            effort: Effort::Small,
        }
    }

    /// Changes of one row, each through the node of its letter, searched exhaustively.
    pub(crate) fn events(script: &'static str, about: &'static str, unique: impl Into<Option<usize>>) -> Self {
        Size {
            particulars: WorldConfig::Events,
            unique: unique.into(),
            ..Size::small(script, about, 0, |_| ())
        }
    }

    /// A key deletion concurrent with writes, each through the node of its letter, searched exhaustively.
    pub(crate) fn keys(script: &'static str, about: &'static str, unique: impl Into<Option<usize>>) -> Self {
        Size {
            particulars: WorldConfig::Keys,
            ..Size::events(script, about, unique)
        }
    }

    /// A deletion by an older peer concurrent with the writes of an upgraded node, searched exhaustively.
    pub(crate) fn older_peer(script: &'static str, about: &'static str, unique: impl Into<Option<usize>>) -> Self {
        Size {
            particulars: WorldConfig::OlderPeer,
            ..Size::events(script, about, unique)
        }
    }

    /// A version with one replica for each letter, searched exhaustively.
    pub(crate) fn sole_replica(script: &'static str, about: &'static str, unique: impl Into<Option<usize>>) -> Self {
        Size {
            replicas: script.len() as _,
            particulars: WorldConfig::SoleReplica,
            ..Size::events(script, about, unique)
        }
    }

    /// The restarts and other events of one node, in any order, searched exhaustively.
    pub(crate) fn stale_copy(script: &'static str, about: &'static str, unique: impl Into<Option<usize>>) -> Self {
        Size {
            particulars: WorldConfig::StaleCopy,
            ..Size::events(script, about, unique)
        }
    }

    /// A usage query concurrent with the writes of the script, searched exhaustively.
    pub(crate) fn usage(
        script: &'static str,
        about: &'static str,
        unique: impl Into<Option<usize>>,
        layouts: Layouts,
    ) -> Self {
        Size {
            particulars: WorldConfig::Usage(layouts),
            ..Size::events(script, about, unique)
        }
    }

    /// Records the duration of a search of this size.
    pub(crate) fn took(self, seconds: u32) -> Self {
        Size {
            took_s: Some(seconds),
            ..self
        }
    }

    /// As [`Size::small`], for a search that is run manually.
    pub(crate) fn large(
        script: &'static str,
        about: &'static str,
        unique: impl Into<Option<usize>>,
        set: fn(&mut World),
    ) -> Self {
        Size {
            unique: unique.into(),
            effort: Effort::Large,
            ..Size::small(script, about, 0, set)
        }
    }

    /// Random walks over five replicas.
    pub(crate) fn five_replicas(script: &'static str, about: &'static str, set: fn(&mut World)) -> Self {
        Size {
            replicas: 5,
            search: Search::Walks {
                seed: 5,
                states: 2_000_000,
            },
            unique: None,
            effort: Effort::Large,
            ..Size::small(script, about, 0, set)
        }
    }

    /// Random walks during layout changes, and the number of states that they visit.
    pub(crate) fn walk(
        script: &'static str,
        about: &'static str,
        walks: usize,
        visited: usize,
        set: fn(&mut World),
    ) -> Self {
        Size {
            search: Search::Biased { seed: 6, walks },
            ..Size::small(script, about, visited, set)
        }
    }

    /// As [`Size::walk`], with 50,000 walks that are run manually.
    pub(crate) fn long_walk(
        script: &'static str,
        about: &'static str,
        visited: impl Into<Option<usize>>,
        set: fn(&mut World),
    ) -> Self {
        Size {
            unique: visited.into(),
            effort: Effort::Large,
            ..Size::walk(script, about, 50_000, 0, set)
        }
    }

    /// An exhaustive search of layout changes by [`Search::Strides`].
    pub(crate) fn strides(script: &'static str, about: &'static str, unique: usize, set: fn(&mut World)) -> Self {
        Size {
            search: Search::Strides,
            ..Size::small(script, about, unique, set)
        }
    }

    /// As [`Size::strides`], for a search that is run manually.
    pub(crate) fn long_strides(
        script: &'static str,
        about: &'static str,
        unique: impl Into<Option<usize>>,
        set: fn(&mut World),
    ) -> Self {
        Size {
            search: Search::Strides,
            ..Size::large(script, about, unique, set)
        }
    }

    /// A breadth-first search of a limited number of states, which is run manually.
    pub(crate) fn long_breadth_first(script: &'static str, about: &'static str, set: fn(&mut World)) -> Self {
        const NEAREST: usize = 2_000_000;
        Size {
            search: Search::Nearest(NEAREST),
            unique: None,
            ..Size::large(script, about, None, set)
        }
    }

    /// Random walks, for a mutant whose counterexamples are too deep for a breadth-first search.
    pub(crate) fn deep_walk(script: &'static str, about: &'static str, set: fn(&mut World)) -> Self {
        Size {
            unique: None,
            ..Size::walk(script, about, 1_000_000, 0, set)
        }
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
    pub(crate) fn breadth_first(script: &'static str, about: &'static str, set: fn(&mut World)) -> Self {
        const STATES_MAX: usize = 60_000_000;
        Size {
            search: Search::Nearest(STATES_MAX),
            unique: None,
            ..Size::small(script, about, 0, set)
        }
    }
}
