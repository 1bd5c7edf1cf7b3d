//! The blocks that former owners must keep after a forced layout.
//!
//! The new owners can lack the row of an object that no client has deleted. Its version then looks dead, but an
//! operator can still recover it from a node that the forced layout did not use.

use std::collections::BTreeSet;

use trellis_spec::layout::Layout;
use trellis_spec::quorum::NodeId;

use super::rows::Piece;
use super::versions::{Ground, Versions};
use super::{Removals, State};

impl Removals {
    /// Records that the operator gives up the files that a node retains.
    pub(crate) fn release_retained(&self, node: NodeId) {
        self.lock().retained.retain(|(holder, _), _| *holder != node);
    }
}

impl State {
    /// Records the live versions that need a block of a former owner, in the partitions whose data `layout` may lose.
    pub(super) fn record_retained(&mut self, layout: &Layout) {
        let Some(forced) = &layout.forced else { return };
        let versions = Versions { includes_former_owners: true, ..self.versions() };
        let mut retained = Vec::new();
        for (node, disk) in self.blocks.disks() {
            let files = disk.names().into_iter();
            for block in BTreeSet::from_iter(files.filter_map(|file| self.rows.listed_block(file))) {
                let partition = layout.block_partition_of(&block.0);
                let is_at_risk = forced.doubtful.contains(&partition) || forced.gone.contains(&partition);
                if is_at_risk && !layout.holds(node, partition) {
                    let users = versions.named_users(&Piece::Block(block));
                    retained.extend(users.into_iter().map(|version| ((node, block), version)));
                }
            }
        }
        for (holder, mut version) in retained {
            version.ground = Ground::Retained;
            self.retained.entry(holder).or_default().push(version);
        }
    }
}
