//! The released names of methods of [`AddressBook`] that have since been renamed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use trellis_cluster::folder::NodeName;
use trellis_link::PeerId;

use super::{AddressBook, Contact, ForgetError, StoredContacts};

#[doc(hidden)]
impl AddressBook {
    pub fn written(&self) -> StoredContacts {
        self.to_stored()
    }

    pub fn mine(&self) -> &Contact {
        self.own_contact()
    }

    pub fn see(&mut self, peer: PeerId, now: Duration) {
        self.record_seen(peer, now);
    }

    pub fn unseen(&self, peer: PeerId, now: Duration) -> Option<Duration> {
        self.time_since_seen(peer, now)
    }

    pub fn forget_unseen(&mut self, is_needed: impl Fn(PeerId) -> bool, now: Duration) {
        self.expire_unseen(is_needed, now);
    }

    pub fn dismiss(&mut self, name: NodeName) -> Result<bool, ForgetError> {
        self.add_tombstone(name)
    }

    pub fn dismissed(&self) -> impl Iterator<Item = NodeName> {
        self.tombstoned()
    }

    pub fn hear(&mut self, contact: Contact) {
        self.merge(contact);
    }

    pub fn take_dismissal(&mut self) -> bool {
        self.take_own_tombstone()
    }

    pub fn take_double(&mut self) -> Option<Contact> {
        self.take_duplicate()
    }

    pub fn seen_from(&mut self, observed: IpAddr, port: u16) {
        self.record_observed_address(observed, port);
    }

    pub fn known(&self) -> BTreeMap<PeerId, (NodeName, Vec<String>)> {
        self.known_peers()
    }
}
