//! Digests of the sync announcements that a node knows, from which gossip determines which ones to send.

use std::hash::{DefaultHasher, Hash, Hasher};

use trellis_spec::layout::{Announcement, AnnouncementSet};

/// The number of ranges into which the partitions are divided. It is part of the link protocol.
const RANGES: usize = 128;

/// The digests of one state of [`AnnouncementSet`].
#[derive(Debug)]
pub struct Digests {
    /// The digest of all announcements. A peer that was built with another hasher always appears to differ.
    pub total: u64,
    /// One digest per range of consecutive partitions. Its computation is the same in all builds.
    pub ranges: Vec<u64>,
    partitions_per_range: usize,
}

impl Digests {
    /// Computes the digests in a cluster that has this many partitions, of rows and blocks together.
    pub fn of(synced: &AnnouncementSet, partitions: usize) -> Self {
        let mut hasher = DefaultHasher::new();
        let mut digests =
            Digests { total: 0, ranges: vec![0; RANGES], partitions_per_range: partitions.div_ceil(RANGES).max(1) };
        for announcement in synced.announcements() {
            announcement.hash(&mut hasher);
            let range = digests.range_of(&announcement);
            let fields = [announcement.partition.0.into(), announcement.node.0, announcement.version.0];
            digests.ranges[range] = fields.into_iter().fold(digests.ranges[range], mix);
        }
        digests.total = hasher.finish();
        digests
    }

    /// Whether a peer's digest of the announcement's range is known and differs.
    pub fn differs(&self, peer_digests: &[u64], announcement: &Announcement) -> bool {
        let range = self.range_of(announcement);
        peer_digests.get(range).is_some_and(|digest| *digest != self.ranges[range])
    }

    fn range_of(&self, announcement: &Announcement) -> usize {
        usize::from(announcement.partition.0) / self.partitions_per_range % RANGES
    }
}

/// Adds a value to a digest, with the output function of SplitMix64.
fn mix(digest: u64, value: u64) -> u64 {
    let mut mixed = (digest ^ value).wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
