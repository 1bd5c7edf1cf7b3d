//! Tests of `inventory::contact`.

use std::collections::BTreeSet;
use std::time::Duration;
use trellis_cluster::inventory::contact::{Contact, Part};
use trellis_spec::quorum::NodeId;

#[test]
fn one_look_follows_when_contact_is_back_however_many_were_away() {
    let (contact, now) = (Contact::default(), Duration::from_secs(7));
    assert!(!contact.answered(NodeId(1), Part::Replica) && contact.failed_at().is_none());
    contact.failed(NodeId(1), Part::Replica, Duration::from_secs(6));
    contact.failed(NodeId(2), Part::Replica, now);
    assert!(contact.answered(NodeId(1), Part::Replica) && !contact.answered(NodeId(2), Part::Replica));
    assert!(!contact.answered(NodeId(2), Part::Replica), "it was there already");
    assert_eq!(contact.failed_at(), Some(now));
    assert_eq!(
        contact.failed_among(&[NodeId(1), NodeId(3)]),
        Some(Duration::from_secs(6))
    );
    assert_eq!(contact.take_returned(), BTreeSet::from([NodeId(1), NodeId(2)]));
    contact.failed(NodeId(2), Part::Replica, now);
    contact.failed(NodeId(2), Part::Replica, now * 2);
    let is_long = |long| contact.absences(Duration::from_secs(long), now * 3)[&NodeId(2)].is_long;
    assert!(is_long(14) && !is_long(15), "since it was first asked in vain");
    assert!(contact.answered(NodeId(2), Part::Replica));
}

#[test]
fn who_only_others_pull_from_is_missed_and_says_nothing_of_copies() {
    let contact = Contact::default();
    contact.failed(NodeId(1), Part::Source, Duration::from_secs(6));
    assert_eq!((contact.away(|_| true), contact.failed_at()), (vec![NodeId(1)], None));
    assert!(!contact.answered(NodeId(1), Part::Source) && contact.away(|_| true).is_empty());
}
