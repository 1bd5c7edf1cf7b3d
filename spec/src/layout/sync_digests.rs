//! Skipping the parts of a [sync](super::Sync) whose rows the node already has.
//!
//! A node that already holds some of a partition compares digests before it pulls. Each source adopts the sync's view
//! and then reports the digests of its leaves ([`Summary`]). This is a condensed pull: if a majority of every older
//! active layout reports the same digest for a leaf as the node has, the rows themselves would agree, and copying them
//! would change nothing. The remaining leaves are pulled ([`Sync`](super::Sync)). If none remain, the node is synced
//! after one exchange.
//!
//! These trees also include promises, which anti-entropy repair ignores. A row with a promise
//! above its value must be settled even if all replicas agree, so it makes its leaf differ from that of every other
//! node ([`Tree::salt_leaves`]). A node's tree never differs from itself, so a node that is its own only source skips
//! no rows.

use alloc::collections::BTreeMap;

use super::retire::Announcement;
use super::sync::Synced;
use super::sync_sources::Sources;
use crate::digest::comparison::{Summary, differing_leaves};
use crate::digest::leaves::{Leaf, LeafSet, Tree};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, Verdict, Vote};
use crate::register::{Accepted, Cell, Value};
use crate::stamp::Stamp;

/// The work that remains for a sync after it has compared its digests with those of its sources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DigestComparison {
    watermark: Stamp,
    remaining: LeafSet,
    announcement: Announcement,
}

impl Sources {
    /// Determines the leaves that a node with the tree `local` must still pull. Returns `None` until a quorum has
    /// replied.
    pub fn compare<R: Rules>(&self, local: &Tree, summaries: &BTreeMap<NodeId, Summary>) -> Option<DigestComparison> {
        let mut comparison = self.compare_references::<R>(local, summaries)?;
        if self.is_only_source() && !R::has_flaw(Flaw::OnlySourceSkipsLeaves) {
            comparison.remaining = Leaf::all().collect();
        }
        Some(comparison)
    }

    /// As [`compare`](Self::compare), for a block partition. References have no promises, so equal digests always
    /// suffice.
    pub fn compare_references<R: Rules>(
        &self,
        local: &Tree,
        summaries: &BTreeMap<NodeId, Summary>,
    ) -> Option<DigestComparison> {
        let quorum_reduction = if R::has_flaw(Flaw::ComparedToOne) { usize::MAX } else { 0 };
        let remaining = differing_leaves(local, summaries, |is_counted| {
            let vote = |node| if is_counted(node) { Vote::Yes } else { Vote::No };
            self.pulled.verdict_short_of(quorum_reduction, vote) == Verdict::Reached
        })?;
        let watermarks = summaries.values().map(|summary| summary.watermark);
        Some(DigestComparison {
            watermark: watermarks.filter(|_| !R::has_flaw(Flaw::FloorNotSynced)).max().unwrap_or_default(),
            remaining,
            announcement: self.announcement(),
        })
    }
}

impl DigestComparison {
    /// The stamp to which the node must durably raise its [purge watermark](crate::tombstone) (*watermark*) before it
    /// continues.
    pub fn watermark(&self) -> Stamp {
        self.watermark
    }

    /// The leaves that must be pulled.
    pub fn remaining_leaves(&self) -> &LeafSet {
        &self.remaining
    }

    /// Called after the node has raised its [`watermark`](Self::watermark). Returns the proof to persist and announce
    /// if no leaves remain to be pulled.
    pub fn on_raised(&self) -> Option<Synced> {
        self.remaining.is_empty().then(|| Synced::of(self.announcement))
    }
}

/// The digest of a row with this value, which consists of the ballot and the operation ID. Two digests are equal
/// exactly if a sync would treat the values as equal.
pub fn row_digest<V>(accepted: &Accepted<V>) -> [u8; 32] {
    let Accepted { ballot, op, .. } = accepted;
    let mut digest = [0; 32];
    digest[..8].copy_from_slice(&ballot.time.to_le_bytes());
    digest[8..16].copy_from_slice(&ballot.by.0.to_le_bytes());
    digest[16..].copy_from_slice(&op.0);
    digest
}

/// Whether a sync must settle the row because it has a promise above its value. Such a row makes its leaf differ from
/// that of every other node.
pub fn needs_settling<V: Value, R: Rules>(cell: &Cell<V>) -> bool {
    cell.has_open_promise() && !R::has_flaw(Flaw::ComparedWithoutPromises)
}
