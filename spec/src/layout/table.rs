//! A layout: an immutable table from partitions to replicas.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use blake2::{Blake2b, Digest, digest::consts::U32};
use serde::{Deserialize, Serialize};

use super::assign::{Proof, Role, ZoneRedundancy};
use super::force::Forced;
use crate::quorum::NodeId;

/// The version number of a layout. Each version has exactly one content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LayoutVersion(pub u64);

impl LayoutVersion {
    /// The following version.
    pub const fn next(self) -> Self {
        LayoutVersion(self.0.saturating_add(1))
    }
}

/// BLAKE2b-256 of a layout's encoding.
pub type LayoutHash = [u8; 32];

/// A prefix of a layout's hash. It suffices to distinguish the few layouts that can have the same version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LayoutMark(pub u64);

impl LayoutMark {
    /// The mark of the layout with this hash.
    pub fn of(hash: &LayoutHash) -> Self {
        LayoutMark(leading_u64(hash))
    }
}

/// The unit of placement: a subset of all rows, or of all blocks, that is stored on the same replicas.
///
/// Each entry of a layout's table describes one row partition and one block partition. With P entries, partitions 0 to
/// P-1 hold rows, and P to 2P-1 hold blocks. Each has a separate [view](super::View), because rows and blocks are
/// synced at different times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition(pub u16);

/// A node's entry in a layout.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node's ID, which is derived from `key` and `disk`.
    pub id: NodeId,
    /// The node's Ed25519 public key.
    pub key: [u8; 32],
    /// The ID that was generated when the node's data directory was initialised. The same key with a different disk ID
    /// is a different node.
    pub disk: [u8; 16],
    /// The node's zone. Nodes in one zone can fail together.
    pub zone: String,
    /// The node's role and capacity.
    pub role: Role,
    /// The [labels](Self::labels) for operators, and reserved tags that start with a NUL character.
    pub tags: Vec<String>,
}

/// An immutable, versioned assignment of partitions to nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Layout {
    /// The version.
    pub version: LayoutVersion,
    /// The hash of the preceding layout, or zeros for the first one.
    pub previous: LayoutHash,
    /// The number of replicas per partition.
    pub replication_factor: u8,
    /// The minimum number of zones per partition.
    pub redundancy: ZoneRedundancy,
    /// The nodes, in order of ID.
    pub members: Vec<Member>,
    /// The replicas of each pair of row and block partitions, as indices into `members`. They are in the order of their
    /// slots if there is an [erasure code](Self::code), and otherwise ascending. The number of entries is a power of two.
    pub assignment: Vec<Vec<u16>>,
    /// For each row partition, the nodes that were not eligible for it or its block partition when the layout was
    /// created.
    pub barred: BTreeMap<Partition, BTreeSet<NodeId>>,
    /// The certificate that the assignment is optimal.
    pub proof: Proof,
    /// For a forced layout, its parameters and the data that it may have lost.
    pub forced: Option<Forced>,
}

impl Member {
    /// Creates a storage node without tags.
    pub fn storage(key: [u8; 32], disk: [u8; 16], zone: impl Into<String>, capacity_bytes: u64) -> Self {
        Member {
            id: Member::derive_id(&key, &disk),
            key,
            disk,
            zone: zone.into(),
            role: Role::Storage { capacity_bytes },
            tags: Vec::new(),
        }
    }

    /// Derives a node's ID from its public key and its disk ID.
    pub fn derive_id(key: &[u8; 32], disk: &[u8; 16]) -> NodeId {
        let mut hash = Blake2b::<U32>::new();
        hash.update(b"trellis node");
        hash.update(key);
        hash.update(disk);
        NodeId(leading_u64(&hash.finalize()))
    }
}

impl Layout {
    /// The row partition of an encoded [`Placement`](crate::row::Placement).
    pub fn partition_of(&self, placement: &[u8]) -> Partition {
        let mut hash = Blake2b::<U32>::new();
        hash.update(placement);
        Partition(self.entry_of(&hash.finalize().into()))
    }

    /// The block partition for a uniformly distributed hash.
    pub fn block_partition_of(&self, hash: &[u8; 32]) -> Partition {
        Partition(self.entry_count() + self.entry_of(hash))
    }

    /// All row partitions.
    pub fn row_partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        (0..self.entry_count()).map(Partition)
    }

    /// All block partitions.
    pub fn block_partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        let entry_count = self.entry_count();
        (0..entry_count).map(move |entry| Partition(entry_count + entry))
    }

    /// Whether this is a block partition.
    pub fn is_block_partition(&self, partition: Partition) -> bool {
        let entry_count = self.entry_count();
        // Twice the maximum number of entries would overflow a `u16`.
        partition.0.checked_sub(entry_count).is_some_and(|entry| entry < entry_count)
    }

    /// All row and block partitions.
    pub fn partitions(&self) -> impl Iterator<Item = Partition> + use<> {
        self.row_partitions().chain(self.block_partitions())
    }

    fn entry_of(&self, hash: &[u8; 32]) -> u16 {
        // The remainder fits in a `u16`, because the divisor does.
        (leading_u64(hash) % u64::from(self.entry_count().max(1))) as u16
    }

    /// The number of entries in the table. It is capped at 32,768, so that both partitions of each have a `u16` number.
    pub(crate) fn entry_count(&self) -> u16 {
        const ENTRIES_MAX: u16 = 1 << 15;
        u16::try_from(self.assignment.len()).map_or(ENTRIES_MAX, |entry_count| entry_count.min(ENTRIES_MAX))
    }

    pub(super) fn member_indices(&self, partition: Partition) -> &[u16] {
        let entry = usize::from(partition.0) % self.assignment.len().max(1);
        self.assignment.get(entry).map_or(&[], Vec::as_slice)
    }

    /// The replicas of a partition, in order of ID.
    pub fn replicas(&self, partition: Partition) -> Vec<NodeId> {
        let members = self.member_indices(partition).iter();
        let members = members.filter_map(|index| self.members.get(usize::from(*index)));
        let mut replicas: Vec<NodeId> = members.map(|member| member.id).collect();
        if self.code().is_some() {
            replicas.sort_unstable();
        }
        replicas
    }

    /// Whether the node is a replica of the partition.
    pub fn holds(&self, node: NodeId, partition: Partition) -> bool {
        let mut members = self.member_indices(partition).iter();
        members.any(|index| self.members.get(usize::from(*index)).is_some_and(|member| member.id == node))
    }

    /// The member with this ID.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == node)
    }

    /// The hash of all fields, in which every list and string is prefixed with its length. Peers compare hashes to
    /// detect conflicting layouts.
    pub fn hash(&self) -> LayoutHash {
        let mut hash = FieldHasher::new(b"trellis layout 3");
        hash.number(self.version.0);
        hash.bytes(&self.previous);
        hash.number(u64::from(self.replication_factor));
        hash.number(match self.redundancy {
            ZoneRedundancy::Maximum => 0,
            ZoneRedundancy::AtLeast(zones) => 1 + u64::from(zones),
        });
        hash.list(&self.members, FieldHasher::member);
        hash.list(&self.assignment, |hash, member_indices| {
            hash.list(member_indices, |hash, index| hash.number(u64::from(*index)));
        });
        hash.list(&self.barred, |hash, (partition, nodes)| {
            hash.number(u64::from(partition.0));
            hash.list(nodes, FieldHasher::node);
        });
        hash.proof(&self.proof);
        hash.list(&self.forced, FieldHasher::forced);
        hash.0.finalize().into()
    }
}

/// Hashes a sequence of fields.
struct FieldHasher(Blake2b<U32>);

impl FieldHasher {
    fn new(domain: &[u8]) -> Self {
        let mut fields = FieldHasher(Blake2b::new());
        fields.bytes(domain);
        fields
    }

    fn number(&mut self, number: u64) {
        self.0.update(number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.update(bytes);
    }

    fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
        hash_item: impl Fn(&mut Self, T),
    ) {
        let items = items.into_iter();
        self.number(items.len() as u64);
        items.for_each(|item| hash_item(self, item));
    }

    fn node(&mut self, node: &NodeId) {
        self.number(node.0);
    }

    fn member(&mut self, member: &Member) {
        self.node(&member.id);
        self.bytes(&member.key);
        self.bytes(&member.disk);
        self.bytes(member.zone.as_bytes());
        match member.role {
            Role::Gateway => self.number(0),
            Role::Storage { capacity_bytes } => {
                self.number(1);
                self.number(capacity_bytes);
            }
            Role::Absent { capacity_bytes } => {
                self.number(2);
                self.number(capacity_bytes);
            }
        }
        self.list(&member.tags, |hash, tag| hash.bytes(tag.as_bytes()));
    }

    fn proof(&mut self, proof: &Proof) {
        self.list(&proof.left, |hash, partition| hash.number(u64::from(partition.0)));
        self.number(proof.partition_bytes);
        self.list(&proof.bottleneck, FieldHasher::node);
        self.list(&proof.prices, |hash, (node, price)| {
            hash.node(node);
            hash.number(u64::from(*price));
        });
    }

    fn forced(&mut self, forced: &Forced) {
        self.number(forced.epoch.0);
        self.list(&forced.lost, FieldHasher::node);
        for partitions in [&forced.doubtful, &forced.gone] {
            self.list(partitions, |hash, partition| hash.number(u64::from(partition.0)));
        }
    }
}

#[cfg(test)]
impl Member {
    /// A storage node with a capacity of 1 TiB.
    pub(crate) fn test(id: u64, zone: &str) -> Self {
        Member { id: NodeId(id), ..Member::storage([0; 32], [0; 16], zone, 1 << 40) }
    }
}

#[cfg(test)]
impl Layout {
    /// A first layout with nodes numbered from 1 to `nodes`. `replicas` are the member indices of every partition.
    pub(crate) fn test(nodes: u64, partitions: u32, replicas: &[u16]) -> Self {
        let members = (1..=nodes).map(|id| Member::test(id, "z")).collect();
        let base = super::initial(members, 3, partitions).expect("enough nodes for three replicas");
        Layout { assignment: alloc::vec![replicas.to_vec(); base.assignment.len()], ..base }
    }

    /// The successor of this layout, in which every partition has these member indices.
    pub(crate) fn followed_by(&self, replicas: &[u16]) -> Self {
        Layout {
            version: self.version.next(),
            previous: self.hash(),
            assignment: alloc::vec![replicas.to_vec(); self.assignment.len()],
            ..self.clone()
        }
    }
}

/// The first eight bytes of a hash, as a big-endian number.
pub(super) fn leading_u64(hash: &[u8]) -> u64 {
    hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte))
}
