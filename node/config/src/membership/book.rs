//! A node's address book: the addresses of all known nodes.
//!
//! Each node writes only its own entry ([`Contact`]), and increments its number with every change. Entries spread by
//! gossip, and the higher number wins. A node that has moved finds its old entry on its disk or receives it from a
//! peer, and supersedes it with a higher number.
//!
//! When an operator has the cluster forget a node, a tombstone replaces that node's entry ([`Contact::tombstone`]). It
//! has no address, and supersedes all entries of the node that may still circulate. If the node is running, it
//! supersedes the tombstone in turn, like any entry that it did not write, and so becomes a member again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use blake2::{Blake2b, Digest, digest::consts::U32};
use serde::{Deserialize, Serialize};

use trellis_cluster::folder::NodeName;
use trellis_link::PeerId;

use super::observed;
use crate::address::{Hint, is_address};

/// The maximum number of nodes in an address book.
pub const CONTACTS_MAX: usize = 1_024;
/// The maximum number of tombstones, and of expired entries, that are tracked.
const FORGOTTEN_MAX: usize = CONTACTS_MAX;
/// An entry is a tombstone if all these bits of its number are set. A node never changes its own entry often enough to
/// reach such a number.
const TOMBSTONE_BITS: u64 = 0xffff_ffff;
/// The entry of a node that no layout needs expires after it has not been seen for this long. A restart resets the
/// timer.
const UNSEEN_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The maximum number of addresses of one node.
const ADDRESSES_MAX: usize = 4;

const HOST_MAX_BYTES: usize = 64;
/// If a node has had to supersede its own entry this many times, another process is running with its key. Entries from
/// earlier runs of the node cause only one such conflict, or two if peers hold different entries.
const DUPLICATE_MIN_CONFLICTS: u32 = 3;

/// A node's entry in the address book, written by the node itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The node's ID.
    pub name: NodeName,
    /// The version of the entry. The higher number wins.
    pub number: u64,
    /// The node's addresses, most likely first. Empty if the node does not know its address.
    pub addresses: Vec<String>,
    /// The host name of the node's machine.
    pub host: String,
}

/// The persistent part of an address book.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredContacts {
    #[serde(rename = "mine")]
    pub(super) own_contact: Option<Contact>,
    pub(super) contacts: Vec<Contact>,
    pub(super) introduced: Vec<Hint>,
}

/// The addresses of all known nodes, including this one.
#[derive(Debug)]
pub struct AddressBook {
    own_contact: Contact,
    /// The addresses of this node from its configuration, which come first in its entry.
    own_addresses: Vec<String>,
    /// The addresses at which peers have observed this node.
    observed: Vec<SocketAddr>,
    contacts: BTreeMap<PeerId, Contact>,
    introduced: Vec<Hint>,
    configured: Vec<Hint>,
    /// The monotonic time of the last direct contact with each node or, failing that, at which it became known.
    last_seen: BTreeMap<PeerId, Duration>,
    /// The expired nodes and the numbers of their entries, oldest first. This keeps gossip from restoring them.
    expired: VecDeque<(PeerId, u64)>,
    /// Incremented with every change.
    revision: u64,
    /// The results of [`AddressBook::digest`] and [`AddressBook::peers`], cached until the next change.
    digest: OnceLock<[u8; 32]>,
    peers: OnceLock<BTreeSet<PeerId>>,
    /// The number of times that a received entry conflicted with this node's own.
    conflicts: u32,
    /// The latest conflicting entry.
    duplicate: Option<Contact>,
    /// Whether this node has received a tombstone for itself.
    has_own_tombstone: bool,
}

/// The reason why a node's address was not added. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IntroduceError {
    /// The address is malformed.
    #[error("the address must be host:port, such as garden.example.org:3901")]
    Address,
    /// The node is this node.
    #[error("that is this node itself; specify a different node")]
    Self_,
    /// The limit of known nodes has been reached.
    #[error("the limit of {CONTACTS_MAX} known nodes has been reached")]
    Full,
}

/// The reason why a node was not forgotten. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    /// The limit of forgotten nodes has been reached.
    #[error("the limit of {FORGOTTEN_MAX} forgotten nodes has been reached")]
    Full,
}

impl AddressBook {
    /// Restores the address book when a node starts. `addresses` are the node's own, or empty if it does not know them.
    /// `configured` are the addresses from the configuration, which may include this node.
    pub fn open(
        stored: StoredContacts,
        name: NodeName,
        addresses: Vec<String>,
        host: String,
        configured: Vec<Hint>,
    ) -> Self {
        let mut contacts: BTreeMap<PeerId, Contact> = BTreeMap::new();
        let valid = stored.contacts.into_iter().filter(Contact::is_valid);
        contacts.extend(valid.map(|contact| (contact.name.key, contact)));
        contacts.remove(&name.key);
        let own_addresses = addresses.clone();
        let mut observed = Vec::new();
        let mut own_contact = Contact { name, number: 1, addresses, host };
        if let Some(previous) = stored.own_contact.filter(Contact::is_valid) {
            own_contact.number = previous.number;
            if own_addresses.is_empty() {
                observed.extend(previous.addresses.iter().filter_map(|address| address.parse::<SocketAddr>().ok()));
                own_contact.addresses.clone_from(&previous.addresses);
            }
            if own_contact != previous {
                own_contact.number = own_contact.number.saturating_add(1);
            }
        }
        AddressBook {
            own_contact,
            own_addresses,
            observed,
            contacts,
            introduced: stored.introduced,
            configured,
            last_seen: BTreeMap::new(),
            expired: VecDeque::new(),
            revision: 1,
            digest: OnceLock::new(),
            peers: OnceLock::new(),
            conflicts: 0,
            duplicate: None,
            has_own_tombstone: false,
        }
    }

    /// The state to persist.
    pub fn to_stored(&self) -> StoredContacts {
        StoredContacts {
            own_contact: Some(self.own_contact.clone()),
            contacts: self.contacts.values().cloned().collect(),
            introduced: self.introduced.clone(),
        }
    }

    /// This node's own entry.
    pub fn own_contact(&self) -> &Contact {
        &self.own_contact
    }

    /// A number that increases with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    fn record_change(&mut self) {
        self.revision += 1;
        (self.digest, self.peers) = Default::default();
    }

    /// The keys of [`AddressBook::known_peers`].
    pub(super) fn peers(&self) -> &BTreeSet<PeerId> {
        self.peers.get_or_init(|| self.known_peers().into_keys().collect())
    }

    /// All entries, this node's own included.
    pub fn contacts(&self) -> Vec<Contact> {
        let own_contact = std::iter::once(&self.own_contact);
        own_contact.chain(self.contacts.values()).cloned().collect()
    }

    /// A digest of all entries. Two nodes with equal digests have the same entries.
    pub fn digest(&self) -> [u8; 32] {
        *self.digest.get_or_init(|| self.compute_digest())
    }

    fn compute_digest(&self) -> [u8; 32] {
        let mut contacts = self.contacts();
        contacts.sort_by_key(|contact| contact.name);
        let mut hash = Blake2b::<U32>::new();
        for Contact { name, number, .. } in contacts {
            hash.update(name.key.0);
            hash.update(name.disk);
            hash.update(number.to_le_bytes());
        }
        hash.finalize().into()
    }

    /// Records direct contact with a peer, such as a request or a reply.
    pub fn record_seen(&mut self, peer: PeerId, now: Duration) {
        self.last_seen.insert(peer, now);
        self.expired.retain(|(expired, _)| *expired != peer);
    }

    /// The time since a peer was last seen, or `None` if the peer is not tracked.
    pub fn time_since_seen(&self, peer: PeerId, now: Duration) -> Option<Duration> {
        let last_seen = self.last_seen.get(&peer)?;
        Some(now.saturating_sub(*last_seen))
    }

    /// Removes the entries of the nodes that are not needed and have not been seen for a long time. Configured
    /// addresses remain known.
    pub fn expire_unseen(&mut self, is_needed: impl Fn(PeerId) -> bool, now: Duration) {
        let known = self.peers().clone();
        self.last_seen.retain(|peer, _| known.contains(peer));
        for peer in known {
            let last_seen = *self.last_seen.entry(peer).or_insert(now);
            // The age is checked first, because `is_needed` visits every partition.
            if now.saturating_sub(last_seen) >= UNSEEN_MAX && !is_needed(peer) {
                self.expire(peer);
            }
        }
    }

    /// Writes a tombstone, which makes the whole cluster forget a node despite gossip about it. Returns `false` if the
    /// node was already forgotten.
    pub fn add_tombstone(&mut self, name: NodeName) -> Result<bool, ForgetError> {
        if self.has_tombstone(name.key) && !self.known_peers().contains_key(&name.key) {
            return Ok(false);
        }
        let previous = self.contacts.get(&name.key);
        let is_new = previous.is_none_or(|previous| !previous.is_tombstone());
        if is_new && self.tombstoned().count() >= FORGOTTEN_MAX {
            return Err(ForgetError::Full);
        }
        // The number must also exceed that of an earlier tombstone, so that all nodes accept the new one.
        let number = previous.map_or(0, |previous| previous.number.saturating_add(1));
        self.store(Contact::tombstone(name, number));
        Ok(true)
    }

    /// The nodes that have a tombstone.
    pub fn tombstoned(&self) -> impl Iterator<Item = NodeName> {
        let tombstoned = self.contacts.values().filter(|contact| contact.is_tombstone());
        tombstoned.map(|contact| contact.name)
    }

    fn has_tombstone(&self, peer: PeerId) -> bool {
        self.contacts.get(&peer).is_some_and(Contact::is_tombstone)
    }

    fn expire(&mut self, peer: PeerId) {
        let contact = if self.has_tombstone(peer) { None } else { self.contacts.remove(&peer) };
        let introduced = self.introduced.len();
        self.introduced.retain(|hint| hint.name.key != peer);
        if contact.is_none() && introduced == self.introduced.len() {
            return;
        }
        self.expired.push_back((peer, contact.map_or(0, |contact| contact.number)));
        if self.expired.len() > FORGOTTEN_MAX {
            self.expired.pop_front();
        }
        self.record_change();
    }

    /// Merges a received entry if it is newer than the stored one. A conflicting entry for this node is superseded
    /// instead.
    pub fn merge(&mut self, contact: Contact) {
        if !contact.is_valid() {
            return;
        }
        let key = contact.name.key;
        if key == self.own_contact.name.key {
            let is_ahead = contact.number > self.own_contact.number;
            if is_ahead || contact.number == self.own_contact.number && contact != self.own_contact {
                self.own_contact.number = contact.number + 1;
                self.record_change();
                if contact.is_tombstone() {
                    self.has_own_tombstone = true;
                    return;
                }
                self.conflicts = self.conflicts.saturating_add(1);
                self.duplicate = Some(contact);
            }
            return;
        }
        let is_newer = match self.contacts.get(&key) {
            Some(stored) => contact.number > stored.number,
            None if contact.is_tombstone() => self.tombstoned().count() < FORGOTTEN_MAX,
            None => self.contacts.len() - self.tombstoned().count() < CONTACTS_MAX && !self.has_expired(&contact),
        };
        if is_newer {
            self.store(contact);
        }
    }

    fn store(&mut self, contact: Contact) {
        if contact.is_tombstone() {
            self.introduced.retain(|hint| hint.name.key != contact.name.key);
        }
        self.contacts.insert(contact.name.key, contact);
        self.record_change();
    }

    /// Whether this node has received a tombstone for itself since the last call.
    pub fn take_own_tombstone(&mut self) -> bool {
        std::mem::take(&mut self.has_own_tombstone)
    }

    /// The entry of another process with this node's key, if one was detected since the last call.
    pub fn take_duplicate(&mut self) -> Option<Contact> {
        self.duplicate.take_if(|_| self.conflicts >= DUPLICATE_MIN_CONFLICTS)
    }

    /// The latest entry that conflicted with this node's own. It may be from an earlier run of this node.
    pub(super) fn take_conflict(&mut self) -> Option<Contact> {
        self.duplicate.take()
    }

    /// Whether this entry has already expired here. Peers that have not expired it yet may still send it.
    fn has_expired(&self, contact: &Contact) -> bool {
        let is_match = |(peer, number): &(PeerId, u64)| *peer == contact.name.key && contact.number <= *number;
        self.expired.iter().any(is_match)
    }

    /// Adds the address at which a peer observes this node to the node's own entry, behind the configured addresses. It
    /// replaces an earlier observation of the same kind, such as the previous public IPv4 address. `port` applies if no
    /// address is configured.
    pub fn record_observed_address(&mut self, observed: IpAddr, port: u16) {
        if observed.is_unspecified() || observed.is_loopback() && !self.own_addresses.is_empty() {
            return;
        }
        let advertised =
            self.own_addresses.first().and_then(|own_addresses| own_addresses.rsplit_once(':')?.1.parse().ok());
        observed::update(&mut self.observed, SocketAddr::new(observed, advertised.unwrap_or(port)));
        let others = self.observed.iter().map(SocketAddr::to_string);
        let mut addresses = self.own_addresses.clone();
        addresses.extend(others.filter(|address| !self.own_addresses.contains(address)));
        addresses.truncate(ADDRESSES_MAX);
        if addresses != self.own_contact.addresses {
            self.own_contact.addresses = addresses;
            self.own_contact.number = self.own_contact.number.saturating_add(1);
            self.record_change();
        }
    }

    /// Whether the configuration gives no address of this node, so that the node has to publish the address of its
    /// network interface.
    pub(super) fn needs_local_address(&self) -> bool {
        self.own_addresses.is_empty()
    }

    /// Adds an address that an operator has specified.
    pub fn introduce(&mut self, hint: Hint) -> Result<(), IntroduceError> {
        if !is_address(&hint.address) {
            return Err(IntroduceError::Address);
        }
        if hint.name.key == self.own_contact.name.key {
            return Err(IntroduceError::Self_);
        }
        self.introduced.retain(|existing| *existing != hint);
        if self.introduced.len() >= CONTACTS_MAX {
            return Err(IntroduceError::Full);
        }
        self.introduced.insert(0, hint);
        self.record_change();
        Ok(())
    }

    /// All known peers with their candidate addresses: first the ones that they advertise, then the introduced and
    /// configured ones. A node with a tombstone is included only if an operator has introduced it again.
    pub fn known_peers(&self) -> BTreeMap<PeerId, (NodeName, Vec<String>)> {
        let mut known: BTreeMap<PeerId, (NodeName, Vec<String>)> = BTreeMap::new();
        let members = self.contacts.values().filter(|contact| !contact.is_tombstone());
        let advertised = members.flat_map(|contact| {
            let addresses = contact.addresses.iter().map(Some).chain([None]);
            addresses.map(|address| (contact.name, address))
        });
        let configured = self.configured.iter();
        let configured = configured.filter(|hint| !self.has_tombstone(hint.name.key));
        let hints = self.introduced.iter().chain(configured);
        for (name, address) in advertised.chain(hints.map(|hint| (hint.name, Some(&hint.address)))) {
            let (_, addresses) = known.entry(name.key).or_insert_with(|| (name, Vec::new()));
            if let Some(address) = address.filter(|address| !addresses.contains(address)) {
                addresses.push(address.clone());
            }
        }
        known.remove(&self.own_contact.name.key);
        known
    }

    /// A peer's own entry, unless it is missing or a tombstone.
    pub fn contact(&self, peer: PeerId) -> Option<&Contact> {
        self.contacts.get(&peer).filter(|contact| !contact.is_tombstone())
    }
}

impl Contact {
    /// An entry that makes the cluster forget a node. It supersedes all entries up to `number`, with a large margin for
    /// entries that have not arrived here. Other nodes treat it as a newer entry, forward it, and find no
    /// address to dial.
    fn tombstone(name: NodeName, number: u64) -> Self {
        Contact { name, number: number | TOMBSTONE_BITS, addresses: Vec::new(), host: String::new() }
    }

    fn is_tombstone(&self) -> bool {
        self.number & TOMBSTONE_BITS == TOMBSTONE_BITS
    }

    fn is_valid(&self) -> bool {
        self.addresses.len() <= ADDRESSES_MAX
            && self.addresses.iter().all(|address| is_address(address))
            && self.host.len() <= HOST_MAX_BYTES
            && !self.host.chars().any(char::is_control)
            && self.number < u64::MAX
    }
}

/// This machine's host name, sanitised and truncated to fit into an entry.
pub fn host() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let printable = host.chars().filter(|c| c.is_ascii_graphic());
    printable.take(HOST_MAX_BYTES).collect()
}

#[cfg(test)]
mod tests;
