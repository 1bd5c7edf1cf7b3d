//! The nodes that a forced layout excludes: those declared lost, and those whose layouts it overrules.
//!
//! A node detects both cases from its knowledge of layouts, and stops serving. Nodes that know the forced layout also
//! reject its requests.
//!
//! A forced layout has an *epoch*, which the operator assigns, and a *decree*, which consists of that epoch and its
//! hash. The higher decree wins a conflict (`docs/design/forced-layouts.md`).

use std::fmt;

use trellis_link::PeerId;
use trellis_spec::layout::{Decree, Epoch, Layout, LayoutHash, LayoutMark, LayoutVersion};

use super::LayoutSnapshot;

/// A conflict between two layouts with the same version, in which this node's layout has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overruled {
    /// The version of both layouts.
    pub version: LayoutVersion,
    /// The epoch of the newest forced layout that this node knew.
    pub ours: Epoch,
    /// The newest forced layout that the other node knew.
    pub theirs: Decree,
}

/// The reason why a forced layout prevents a node from serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fenced {
    /// It was declared lost in this layout.
    Lost(LayoutVersion, Epoch),
    /// Its layouts have a lower epoch than those of other nodes, or the same epoch and a lower hash.
    Overruled(Overruled),
}

impl fmt::Display for Fenced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fenced::Lost(version, epoch) => {
                write!(f, "this node was declared lost when layout {} was forced (epoch {})", version.0, epoch.0)?
            }
            Fenced::Overruled(Overruled { version, ours, theirs }) => write!(
                f,
                "layout {} was forced elsewhere with epoch {}, but this node follows a different layout {0} with \
                 {}epoch {}",
                version.0,
                theirs.epoch.0,
                if *ours == theirs.epoch { "the same " } else { "" },
                ours.0
            )?,
        }
        f.write_str(
            ": it no longer serves requests, and can rejoin only as a new node with an empty data directory. \
             Keep its old directories until you have verified that no data is missing",
        )
    }
}

impl LayoutSnapshot {
    /// Why this node must not serve, if so.
    pub fn fenced(&self) -> Option<Fenced> {
        let is_lost = |layout: &&Layout| {
            let forced = layout.forced.as_ref();
            forced.is_some_and(|forced| forced.lost.contains(&self.peer.me))
        };
        if !self.peer.knowledge.lost().contains(&self.peer.me) {
            // The conflict no longer counts if this node has since learned a forced layout whose decree is at least as
            // high.
            let overruled = self.overruled.filter(|overruled| overruled.theirs > self.decree);
            return overruled.map(Fenced::Overruled);
        }
        let layout = self.peer.knowledge.newest_first().find(is_lost)?;
        let epoch = layout.forced.as_ref().map(|forced| forced.epoch).unwrap_or_default();
        Some(Fenced::Lost(layout.version, epoch))
    }

    /// Whether the key belongs to a node that was declared lost, and to no current member.
    pub(crate) fn is_lost(&self, key: PeerId) -> bool {
        let knowledge = &self.peer.knowledge;
        let has_key = |layout: &Layout, must_be_lost: bool| {
            let mut members = layout.members.iter();
            members.any(|member| member.key == key.0 && (!must_be_lost || knowledge.lost().contains(&member.id)))
        };
        !knowledge.lost().is_empty()
            && knowledge.newest_first().any(|layout| has_key(layout, true))
            && !knowledge.newest().is_some_and(|newest| has_key(newest, false))
    }

    /// The identifier of the newest layout that requests carry.
    pub fn mark(&self) -> LayoutMark {
        LayoutMark::of(&self.hash)
    }

    /// Whether this node knows a layout with this version and a different hash.
    pub fn differs(&self, version: LayoutVersion, hash: &LayoutHash) -> bool {
        if version == self.newest() {
            return self.hash != *hash;
        }
        let own_layout = self.peer.knowledge.layout(version);
        own_layout.is_some_and(|layout| layout.hash() != *hash)
    }

    /// Logs a newly learned layout if it was forced.
    pub(super) fn log_force(&self, layout: &Layout) {
        let Some(forced) = &layout.forced else { return };
        let version = layout.version.0;
        let epoch = forced.epoch.0;
        let lost = forced.lost.len();
        let doubtful = forced.doubtful.len();
        let gone = forced.gone.len();
        tracing::warn!(version, epoch, lost, doubtful, gone, "a layout was forced");
        if let Some(fenced) = self.fenced() {
            tracing::error!("{fenced}");
        }
    }
}
