//! The erasure code, the witness and the slots of a layout, which determine the [shares](crate::share) of its owners.
//!
//! The encoding of [`Layout`] is stored and hashed, so these properties have no fields. The code and the witness
//! are *reserved tags* of the members, which start with a NUL character. With a code, each entry of the assignment is
//! in the order of the slots. Other layouts therefore keep their bytes and their hashes.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::create::LayoutRequirements;
use super::table::{Layout, Member, Partition};
use super::view::Knowledge;
use crate::quorum::NodeId;
use crate::share::{Code, Pieces, Share};

const RESERVED_PREFIX: char = '\0';
/// Followed by the code. Every member of a layout with a code has this tag.
const CODE_PREFIX: &str = "\0code=";
const WITNESS_TAG: &str = "\0witness";
/// A witness votes beside two storage nodes.
const WITNESS_REPLICATION_FACTOR: u8 = 3;

impl Member {
    /// The tags that an operator has assigned.
    pub fn labels(&self) -> Vec<String> {
        let labels = self.tags.iter().filter(|tag| !tag.starts_with(RESERVED_PREFIX));
        labels.cloned().collect()
    }

    /// Whether the node is meant to be a witness. [`Layout::witness`] returns the node that acts as one.
    pub fn is_witness(&self) -> bool {
        self.tags.iter().any(|tag| tag == WITNESS_TAG)
    }

    /// Sets [`Self::is_witness`]. A witness has the role of a storage node, because it stores rows.
    pub fn set_witness(&mut self, is_witness: bool) {
        self.tags.retain(|tag| tag != WITNESS_TAG);
        self.tags.extend(is_witness.then(|| WITNESS_TAG.into()));
    }

    fn code(&self) -> Option<Code> {
        let mut tags = self.tags.iter();
        tags.find_map(|tag| tag.strip_prefix(CODE_PREFIX)?.parse().ok())
    }
}

impl LayoutRequirements {
    /// The erasure code. It takes effect only if its width is the replication factor.
    pub fn code(&self) -> Option<Code> {
        self.members.iter().find_map(Member::code)
    }

    /// Sets the erasure code. It is recorded in the members, so it must be set again if all of them are replaced.
    pub fn set_code(&mut self, code: Option<Code>) {
        for member in &mut self.members {
            member.tags.retain(|tag| !tag.starts_with(CODE_PREFIX));
            member.tags.extend(code.map(|code| format!("{CODE_PREFIX}{code}")));
        }
    }
}

impl Layout {
    /// The erasure code of coded buckets.
    pub fn code(&self) -> Option<Code> {
        let code = self.members.first()?.code()?;
        (code.width() == self.replication_factor).then_some(code)
    }

    /// The node that is a replica of every partition, but keeps no blocks. Only a layout with three replicas and
    /// without a code can have one.
    pub fn witness(&self) -> Option<NodeId> {
        let mut members = self.members.iter();
        let witness = members.find(|member| member.is_witness() && member.role.stores())?;
        (self.replication_factor == WITNESS_REPLICATION_FACTOR && self.code().is_none()).then_some(witness.id)
    }

    /// Whether the layout has a code or a witness, so that some owners keep less than a copy.
    pub fn has_shares(&self) -> bool {
        self.code().is_some() || self.witness().is_some()
    }

    /// Whether this is a block partition of a layout with shares, whose transition needs every owner.
    pub(crate) fn has_shares_in(&self, partition: Partition) -> bool {
        self.is_block_partition(partition) && self.has_shares()
    }

    /// The zones whose loss would destroy coded data, because they hold more than m slots of some partition.
    pub fn zones_beyond_parity(&self) -> BTreeSet<&str> {
        let Some(code) = self.code() else {
            return BTreeSet::new();
        };
        let mut crowded = BTreeSet::new();
        for entry in &self.assignment {
            let owners = entry.iter().filter_map(|index| self.members.get(usize::from(*index)));
            let zones = owners.map(|owner| owner.zone.as_str());
            let slots = |zone: &str| zones.clone().filter(|other| *other == zone).count();
            crowded.extend(zones.clone().filter(|zone| slots(zone) > usize::from(code.parity())));
        }
        crowded
    }

    /// The owners of a partition with their shares, in the order of their slots.
    pub fn shares(&self, partition: Partition) -> impl Iterator<Item = (NodeId, Share)> {
        let code = self.code();
        let witness = self.witness();
        let slots = self.member_indices(partition).iter().zip(0..=u8::MAX);
        slots.filter_map(move |(index, slot)| {
            let node = self.members.get(usize::from(*index))?.id;
            let share = match code.and_then(|code| code.fragment(slot)) {
                Some(fragment) => Share::Fragment(fragment),
                None if witness == Some(node) => Share::Nothing,
                None => Share::Copy,
            };
            Some((node, share))
        })
    }

    /// The share of a node; `None` unless it is an owner of the partition.
    pub fn share(&self, node: NodeId, partition: Partition) -> Option<Share> {
        let mut shares = self.shares(partition);
        shares.find_map(|(owner, share)| (owner == node).then_some(share))
    }
}

impl Knowledge {
    /// Whether any layout has had a code or a witness.
    pub fn has_had_shares(&self) -> bool {
        self.newest_first().any(Layout::has_shares)
    }

    /// Whether a node already has the blocks for its share in `next`, because the oldest active layout gives it that
    /// share or a copy. It keeps them until that layout is retired, even if it has left the partition.
    pub fn retains_share(&self, next: &Layout, node: NodeId, partition: Partition) -> bool {
        let oldest = self.layout(self.view(partition).lo);
        let share = oldest.and_then(|oldest| oldest.share(node, partition));
        next.is_block_partition(partition)
            && share.is_some_and(|share| share == Share::Copy || Some(share) == next.share(node, partition))
    }

    /// The pieces that a node can have of a block in this partition: the copy, and its share in any layout.
    pub fn possible_pieces(&self, node: NodeId, partition: Partition) -> Pieces {
        let coded = self.newest_first().filter(|layout| layout.code().is_some());
        Pieces::COPY | coded.filter_map(|layout| layout.share(node, partition)).collect()
    }
}
