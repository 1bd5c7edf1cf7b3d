//! Tests of `inventory::contact`.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_cluster::inventory::contact::{Contact, PeerRole};
use trellis_spec::quorum::NodeId;

#[test]
fn returning_peers_trigger_only_one_check() {
    let contact = Contact::default();
    let now = Duration::from_secs(7);
    assert!(!contact.replied(NodeId(1), PeerRole::Replica) && contact.failed_at().is_none());
    contact.failed(NodeId(1), PeerRole::Replica, Duration::from_secs(6));
    contact.failed(NodeId(2), PeerRole::Replica, now);
    assert!(contact.replied(NodeId(1), PeerRole::Replica) && !contact.replied(NodeId(2), PeerRole::Replica));
    assert!(!contact.replied(NodeId(2), PeerRole::Replica), "the peer had already returned");
    assert_eq!(contact.failed_at(), Some(now));
    assert_eq!(contact.failed_among(&[NodeId(1), NodeId(3)]), Some(Duration::from_secs(6)));
    assert_eq!(contact.take_returned(), BTreeSet::from([NodeId(1), NodeId(2)]));
    contact.failed(NodeId(2), PeerRole::Replica, now);
    contact.failed(NodeId(2), PeerRole::Replica, now * 2);
    let is_long = |long| contact.absences(Duration::from_secs(long), now * 3)[&NodeId(2)].is_long;
    assert!(is_long(14) && !is_long(15), "the absence starts at the first failure");
    assert!(contact.replied(NodeId(2), PeerRole::Replica));
}

#[test]
fn failed_sync_source_is_reported_offline_without_affecting_redundancy() {
    let contact = Contact::default();
    contact.failed(NodeId(1), PeerRole::Source, Duration::from_secs(6));
    assert_eq!((contact.unreachable(|_| true), contact.failed_at()), (vec![NodeId(1)], None));
    assert!(!contact.replied(NodeId(1), PeerRole::Source) && contact.unreachable(|_| true).is_empty());
}
