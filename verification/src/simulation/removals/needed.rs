//! The safety of blocks: no node removes an intact file that it needs.
//!
//! A version is *live* while the owners' rows [name](super::versions) it, which includes the time from its
//! acknowledgement until a request removes it. A node *needs* a block if a version that uses the block has been live since
//! the node last started or dropped a reference to the block, whichever is later. The references of such a version were on
//! a majority before the node could decide anything. A newer version may have arrived after the decision, and has its
//! own majority.
//!
//! After a node removes an intact file of a block that it needs, the owners must still be able to decode the block. If
//! the node is an owner, it must still have a copy or its share. The node's own file counts until the node can know
//! that a fault has damaged it. A node counts as an owner only from one second after it has stored the layout, because
//! a removal can be in progress at that moment.

use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;

use super::blocks::{Access, pieces};
use super::rows::Piece;
use super::versions::{Ground, Version, Versions};
use super::{EVIDENCE_AGE_MAX, Removals, State};
use crate::allowances::Allowance;

impl Removals {
    /// Records that a stopped single node is about to run on older rows. Its live versions stay live, although no
    /// mirrored row names them, because no request has removed them.
    pub(crate) fn set_rows_aside(&self, node: NodeId) {
        let state = &mut *self.lock();
        for file in state.blocks.files(node) {
            if let Some(block) = state.rows.listed_block(file)
                && let Some(mut version) = state.versions().named_users(&Piece::Block(block)).pop()
            {
                version.ground = Ground::SetAside;
                state.set_aside.insert((node, block), version);
            }
        }
    }

    /// Records that the rows which were [set aside](Self::set_rows_aside) are in use again.
    pub(crate) fn return_rows(&self) {
        self.lock().set_aside.clear();
    }

    /// Checks the removal of an intact file, which has just taken effect.
    pub(super) fn check_file(&self, node: NodeId, file: BlockName) {
        let state = &mut *self.lock();
        state.blocks.record_access(node, file, Access::Removed);
        self.counters.count("removals: a block or a fragment was checked");
        let Some(block) = state.rows.listed_block(file) else {
            return;
        };
        let users = state.versions().named_users(&Piece::Block(block));
        let is_last_copy = state.blocks.has_lost(block, file);
        if is_last_copy {
            self.counters.count("removals: the last copy of a block was checked");
            let with_replaced = Versions { includes_superseded: true, ..state.versions() };
            let has_replaced_user = with_replaced.named_users(&Piece::Block(block)).len() > users.len();
            (self.counters).allow_if(has_replaced_user, Allowance::RemovalForReplacedValue);
        }
        if is_last_copy && let Some(version) = state.readable_user(node, block, &users) {
            let subject = format!("the last intact copy of a block {block} of {}", state.describe(version));
            return self.report(state, node, "a block", &subject);
        }
        if let Some(version) = state.set_aside.get(&(node, block)) {
            let subject = format!("a file of the block {block} of {version}");
            return self.report(state, node, "a needed block", &subject);
        }
        let Some(version) = users.iter().find(|version| state.is_needed_for(node, block, version)) else {
            (self.counters).allow_if(!users.is_empty(), Allowance::RemovalBeforeNewVersion);
            return;
        };
        self.counters.count("removals: a file of a needed block was checked");
        let consequence = if !state.versions().owners_can_decode(block) {
            "the owners cannot decode it"
        } else if !state.has_own_share(node, block) {
            "it is an owner without a copy or its share"
        } else {
            (self.counters).allow_if(!state.has_current_share(node, block), Allowance::RemovalOnOldKnowledge);
            return;
        };
        let version = state.describe(version);
        let subject = format!("a file of the needed block {block}, and {consequence}; the block is used by {version}");
        self.report(state, node, "a needed block", &subject);
    }
}

impl State {
    /// A version that lacks only this block, and that is among `users` or is [retained](super::retained) by the node.
    /// However recent it is, no node may remove its last copy.
    fn readable_user<'a>(&'a self, node: NodeId, block: BlockName, users: &'a [Version]) -> Option<&'a Version> {
        let retained = self.retained.get(&(node, block)).into_iter().flatten();
        let mut versions = users.iter().chain(retained);
        versions.find(|version| self.versions().is_readable(version, Some(block)))
    }

    /// Whether this live version makes the node need the block.
    fn is_needed_for(&self, node: NodeId, block: BlockName, version: &Version) -> bool {
        let store = &self.machines[&node];
        let dropped_at = store.dropped_at.get(&block).copied().unwrap_or_default();
        self.rows.first_written_at(&version.pieces) < store.started_at.max(dropped_at)
    }

    /// Like [`Self::has_own_share`], whatever the node can know.
    fn has_current_share(&self, node: NodeId, block: BlockName) -> bool {
        let own_pieces = pieces(block, |file| self.blocks.is_intact(node, file));
        let active = self.owners.layouts_of_block(block);
        let mut shares = active.filter_map(|layout| layout.share(node, layout.block_partition_of(&block.0)));
        shares.all(|share| own_pieces.covers(share))
    }

    /// Whether a node has a copy, or its share in every active layout that makes it an owner.
    ///
    /// A file counts until the node can know that a fault has damaged it. A layout counts once the node has known it for
    /// so long that no removal from before it is still in progress.
    fn has_own_share(&self, node: NodeId, block: BlockName) -> bool {
        let own_pieces = pieces(block, |file| self.blocks.seems_intact(node, file));
        let records = self.machines[&node].layouts.values();
        let settled = records.filter(|record| self.now - record.written_at > EVIDENCE_AGE_MAX);
        let newest_known = settled.map(|record| record.version).max().unwrap_or_default();
        let active = self.owners.layouts_of_block(block);
        let known = active.filter(|layout| layout.version <= newest_known);
        let mut shares = known.filter_map(|layout| layout.share(node, layout.block_partition_of(&block.0)));
        shares.all(|share| own_pieces.covers(share))
    }
}
