//! Tests of `layouts::digests`.

use trellis_cluster::layouts::digests::Digests;
use trellis_spec::layout::{Announcement, AnnouncementSet, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;

#[test]
fn one_changed_announcement_selects_only_its_range() {
    let announce = |partition, version| Announcement {
        node: NodeId(1),
        partition: Partition(partition),
        version: LayoutVersion(version),
    };
    let old: AnnouncementSet = (0..2_048).map(|partition| announce(partition, 2)).collect();
    let new: AnnouncementSet = old.announcements().chain([announce(100, 3)]).collect();
    let peer_digests = Digests::of(&old, 2_048);
    let own_digests = Digests::of(&new, 2_048);
    assert_ne!(peer_digests.total, own_digests.total);
    let selected = |peer_digests: &[u64]| -> Vec<u16> {
        let differing = new.announcements().filter(|announcement| own_digests.differs(peer_digests, announcement));
        differing.map(|announcement| announcement.partition.0).collect()
    };
    assert_eq!(selected(&peer_digests.ranges), (96..112).collect::<Vec<u16>>());
    assert!(selected(&own_digests.ranges).is_empty() && selected(&[]).is_empty());
}
