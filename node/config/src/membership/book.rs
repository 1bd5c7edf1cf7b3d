//! What a node knows of where the others are.
//!
//! Every node writes its own entry ([`Contact`]) and numbers it; of two entries of one node the one with the higher
//! number is the newer. Entries travel from node to node; nobody changes another one's. A node that moved finds its old
//! entry in its own book, or hears it from others, and outnumbers it.
//!
//! People can have the cluster forget a node. That is an entry of the node as well, the last one ([`Contact::farewell`]): it
//! has no address, and outnumbers all that others may still tell of the node. A node that runs outnumbers it in turn, as any
//! entry that it did not make itself, and is a member again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::time::Duration;

use blake2::{Blake2b, Digest, digest::consts::U32};
use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_link::PeerId;

use crate::address::{Hint, is_address};

/// Nodes that are remembered.
pub const CONTACTS_MAX: usize = 1_024;
/// Nodes of which it is remembered that they were forgotten.
const FORGOTTEN_MAX: usize = CONTACTS_MAX;
/// The last bits of the number of an entry that says that a node is forgotten. No node counts that far.
const FAREWELL: u64 = 0xffff_ffff;
/// A node that no layout needs and that was not heard of for so long is forgotten. A restart begins to count again.
const UNSEEN_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Addresses of one node.
const ADDRESSES_MAX: usize = 4;

const HOST_MAX_BYTES: usize = 64;
/// What others remember of an earlier life of a node is outnumbered once, or twice if they remember different ones. Who goes on
/// after that is alive.
const OUTNUMBERED_MIN: u32 = 3;

/// What a node says of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// Who.
    pub name: NodeName,
    /// Counts the entries that the node made of itself.
    pub number: u64,
    /// Where it is dialed, likeliest first; nothing if it does not know.
    pub addresses: Vec<String>,
    /// What its machine calls itself.
    pub host: String,
}

/// What lies on the disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Written {
    pub(super) mine: Option<Contact>,
    pub(super) contacts: Vec<Contact>,
    pub(super) introduced: Vec<Hint>,
}

/// What a node knows of where the others are.
#[derive(Debug)]
pub struct Book {
    mine: Contact,
    whereabouts: Whereabouts,
    contacts: BTreeMap<PeerId, Contact>,
    introduced: Vec<Hint>,
    configured: Vec<Hint>,
    /// When a node itself was last heard, in monotonic time, or else when this node first learned of it.
    seen: BTreeMap<PeerId, Duration>,
    /// Who was forgotten, with the number of the entry, oldest first: others may still tell of them.
    forgotten: VecDeque<(PeerId, u64)>,
    /// Counts changes.
    revision: u64,
    /// The results of [`Book::digest`] and [`Book::peers`], cached until the next change.
    digest: OnceLock<[u8; 32]>,
    peers: OnceLock<BTreeSet<PeerId>>,
    /// How often somebody outnumbered this node's own entry.
    outnumbered: u32,
    /// Who did, if that cannot have been an earlier life of this node.
    double: Option<Contact>,
    /// The cluster had forgotten this node.
    was_dismissed: bool,
}

/// How a node knows its own addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Whereabouts {
    /// The configuration says so.
    Configured,
    /// Others saw it there, now or in an earlier life.
    Observed,
}

/// Why nobody was introduced. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IntroduceError {
    /// The address is none.
    #[error("the address must be host:port, such as garden.example.org:3901")]
    Address,
    /// It is this node.
    #[error("that is this node itself; specify a different node")]
    Self_,
    /// There is no room.
    #[error("the limit of {CONTACTS_MAX} known nodes has been reached")]
    Full,
}

/// Why a node is not forgotten. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ForgetError {
    /// There is no room.
    #[error("the limit of {FORGOTTEN_MAX} forgotten nodes has been reached")]
    Full,
}

impl Book {
    /// The book of a node that begins a life. `configured` are the addresses of the configuration, which may name the
    /// node itself; `addresses` are where it thinks it can be dialed.
    pub fn open(written: Written, name: NodeName, addresses: Vec<String>, host: String, configured: Vec<Hint>) -> Self {
        let mut contacts: BTreeMap<PeerId, Contact> = BTreeMap::new();
        let sound = written.contacts.into_iter().filter(Contact::is_sound);
        contacts.extend(sound.map(|contact| (contact.name.key, contact)));
        contacts.remove(&name.key);
        let whereabouts = match addresses.is_empty() {
            true => Whereabouts::Observed,
            false => Whereabouts::Configured,
        };
        let mut mine = Contact {
            name,
            number: 1,
            addresses,
            host,
        };
        if let Some(before) = written.mine.filter(Contact::is_sound) {
            mine.number = before.number;
            if whereabouts == Whereabouts::Observed {
                mine.addresses.clone_from(&before.addresses);
            }
            if mine != before {
                mine.number = mine.number.saturating_add(1);
            }
        }
        Book {
            mine,
            whereabouts,
            contacts,
            introduced: written.introduced,
            configured,
            seen: BTreeMap::new(),
            forgotten: VecDeque::new(),
            revision: 1,
            digest: OnceLock::new(),
            peers: OnceLock::new(),
            outnumbered: 0,
            double: None,
            was_dismissed: false,
        }
    }

    /// What is to lie on the disk.
    pub fn written(&self) -> Written {
        Written {
            mine: Some(self.mine.clone()),
            contacts: self.contacts.values().cloned().collect(),
            introduced: self.introduced.clone(),
        }
    }

    /// This node's own entry.
    pub fn mine(&self) -> &Contact {
        &self.mine
    }

    /// A number that rises with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    fn changed(&mut self) {
        self.revision += 1;
        (self.digest, self.peers) = Default::default();
    }

    /// The keys of [`Book::known`].
    pub(super) fn peers(&self) -> &BTreeSet<PeerId> {
        self.peers.get_or_init(|| self.known().into_keys().collect())
    }

    /// All entries, this node's own included.
    pub fn contacts(&self) -> Vec<Contact> {
        let mine = std::iter::once(&self.mine);
        mine.chain(self.contacts.values()).cloned().collect()
    }

    /// Two nodes whose digests are equal know the same.
    pub fn digest(&self) -> [u8; 32] {
        *self.digest.get_or_init(|| self.compute_digest())
    }

    fn compute_digest(&self) -> [u8; 32] {
        let mut all = self.contacts();
        all.sort_by_key(|contact| contact.name);
        let mut hash = Blake2b::<U32>::new();
        for Contact { name, number, .. } in all {
            hash.update(name.key.0);
            hash.update(name.disk);
            hash.update(number.to_le_bytes());
        }
        hash.finalize().into()
    }

    /// Somebody answered, or asked.
    pub fn see(&mut self, peer: PeerId, now: Duration) {
        self.seen.insert(peer, now);
        self.forgotten.retain(|(forgotten, _)| *forgotten != peer);
    }

    /// For how long somebody was not seen; nothing while it is not known.
    pub fn unseen(&self, peer: PeerId, now: Duration) -> Option<Duration> {
        let seen = self.seen.get(&peer)?;
        Some(now.saturating_sub(*seen))
    }

    /// Forgets those who are not needed and were not seen for long. Those of the configuration stay known by its word.
    pub fn forget_unseen(&mut self, is_needed: impl Fn(PeerId) -> bool, now: Duration) {
        let known = self.peers().clone();
        self.seen.retain(|peer, _| known.contains(peer));
        for peer in known {
            let seen = *self.seen.entry(peer).or_insert(now);
            // The age is checked first, because `is_needed` visits every partition.
            if now.saturating_sub(seen) >= UNSEEN_MAX && !is_needed(peer) {
                self.forget(peer);
            }
        }
    }

    /// Has the whole cluster forget a node, no matter who tells of it. Returns whether it was known.
    pub fn dismiss(&mut self, name: NodeName) -> Result<bool, ForgetError> {
        if self.is_dismissed(name.key) && !self.known().contains_key(&name.key) {
            return Ok(false);
        }
        let before = self.contacts.get(&name.key);
        let is_new = before.is_none_or(|before| !before.is_farewell());
        if is_new && self.dismissed().count() >= FORGOTTEN_MAX {
            return Err(ForgetError::Full);
        }
        // One more than an earlier farewell has, if there was one, so that it is news to all.
        let number = before.map_or(0, |before| before.number.saturating_add(1));
        self.take(Contact::farewell(name, number));
        Ok(true)
    }

    /// Those whom the cluster is to forget.
    pub fn dismissed(&self) -> impl Iterator<Item = NodeName> {
        let dismissed = self.contacts.values().filter(|contact| contact.is_farewell());
        dismissed.map(|contact| contact.name)
    }

    fn is_dismissed(&self, peer: PeerId) -> bool {
        self.contacts.get(&peer).is_some_and(Contact::is_farewell)
    }

    fn forget(&mut self, peer: PeerId) {
        let contact = match self.is_dismissed(peer) {
            true => None,
            false => self.contacts.remove(&peer),
        };
        let introduced = self.introduced.len();
        self.introduced.retain(|hint| hint.name.key != peer);
        if contact.is_none() && introduced == self.introduced.len() {
            return;
        }
        self.forgotten
            .push_back((peer, contact.map_or(0, |contact| contact.number)));
        if self.forgotten.len() > FORGOTTEN_MAX {
            self.forgotten.pop_front();
        }
        self.changed();
    }

    /// Takes an entry that is newer than what is known. About itself, a node knows better.
    pub fn hear(&mut self, contact: Contact) {
        if !contact.is_sound() {
            return;
        }
        let key = contact.name.key;
        if key == self.mine.name.key {
            let is_ahead = contact.number > self.mine.number;
            if is_ahead || contact.number == self.mine.number && contact != self.mine {
                self.mine.number = contact.number + 1;
                self.changed();
                if contact.is_farewell() {
                    self.was_dismissed = true;
                    return;
                }
                self.outnumbered = self.outnumbered.saturating_add(1);
                self.double = Some(contact).filter(|_| self.outnumbered >= OUTNUMBERED_MIN);
            }
            return;
        }
        let is_newer = match self.contacts.get(&key) {
            Some(held) => contact.number > held.number,
            None if contact.is_farewell() => self.dismissed().count() < FORGOTTEN_MAX,
            None => self.contacts.len() - self.dismissed().count() < CONTACTS_MAX && !self.is_forgotten(&contact),
        };
        if is_newer {
            self.take(contact);
        }
    }

    fn take(&mut self, contact: Contact) {
        if contact.is_farewell() {
            self.introduced.retain(|hint| hint.name.key != contact.name.key);
        }
        self.contacts.insert(contact.name.key, contact);
        self.changed();
    }

    /// Whether this node has heard, since this was asked last, that the cluster had forgotten it.
    pub fn take_dismissal(&mut self) -> bool {
        std::mem::take(&mut self.was_dismissed)
    }

    /// Who has spoken in this node's name since this was asked last, if anybody.
    pub fn take_double(&mut self) -> Option<Contact> {
        self.double.take()
    }

    /// Others may be slower to forget.
    fn is_forgotten(&self, contact: &Contact) -> bool {
        let is_it = |(peer, number): &(PeerId, u64)| *peer == contact.name.key && contact.number <= *number;
        self.forgotten.iter().any(is_it)
    }

    /// A peer tells from where it sees this node: that may be of use to a node that does not know. What a peer on the same
    /// machine sees serves others there, until one sees it from elsewhere.
    pub fn seen_from(&mut self, observed: IpAddr, port: u16) {
        let held = self.mine.addresses.iter().filter_map(|address| address.parse().ok());
        let is_as_good = |at: SocketAddr| at.port() == port && (observed.is_loopback() || !at.ip().is_loopback());
        let knows_better = held.into_iter().any(is_as_good);
        if self.whereabouts == Whereabouts::Observed && !knows_better && !observed.is_unspecified() {
            self.mine.addresses = vec![SocketAddr::new(observed, port).to_string()];
            self.mine.number = self.mine.number.saturating_add(1);
            self.changed();
        }
    }

    /// People say where somebody is.
    pub fn introduce(&mut self, hint: Hint) -> Result<(), IntroduceError> {
        if !is_address(&hint.address) {
            return Err(IntroduceError::Address);
        }
        if hint.name.key == self.mine.name.key {
            return Err(IntroduceError::Self_);
        }
        self.introduced.retain(|known| *known != hint);
        if self.introduced.len() >= CONTACTS_MAX {
            return Err(IntroduceError::Full);
        }
        self.introduced.insert(0, hint);
        self.changed();
        Ok(())
    }

    /// Everybody who is known by name, with the addresses to try: what they say themselves, then what people say. Who is to be
    /// forgotten is known only if people have introduced it again.
    pub fn known(&self) -> BTreeMap<PeerId, (NodeName, Vec<String>)> {
        let mut known: BTreeMap<PeerId, (NodeName, Vec<String>)> = BTreeMap::new();
        let members = self.contacts.values().filter(|contact| !contact.is_farewell());
        let said = members.flat_map(|contact| {
            let addresses = contact.addresses.iter().map(Some).chain([None]);
            addresses.map(|address| (contact.name, address))
        });
        let configured = self.configured.iter();
        let configured = configured.filter(|hint| !self.is_dismissed(hint.name.key));
        let hints = self.introduced.iter().chain(configured);
        for (name, address) in said.chain(hints.map(|hint| (hint.name, Some(&hint.address)))) {
            let (_, addresses) = known.entry(name.key).or_insert_with(|| (name, Vec::new()));
            if let Some(address) = address.filter(|address| !addresses.contains(address)) {
                addresses.push(address.clone());
            }
        }
        known.remove(&self.mine.name.key);
        known
    }

    /// What a node said of itself, if it was heard.
    pub fn contact(&self, peer: PeerId) -> Option<&Contact> {
        self.contacts.get(&peer).filter(|contact| !contact.is_farewell())
    }
}

impl Contact {
    /// The last entry of a node: the cluster is to forget it, whatever it said up to `number`, and some more that was perhaps not
    /// heard here. Nodes of any version take it for a newer one, pass it on, and find no address to dial.
    fn farewell(name: NodeName, number: u64) -> Self {
        Contact {
            name,
            number: number | FAREWELL,
            addresses: Vec::new(),
            host: String::new(),
        }
    }

    fn is_farewell(&self) -> bool {
        self.number & FAREWELL == FAREWELL
    }

    fn is_sound(&self) -> bool {
        self.addresses.len() <= ADDRESSES_MAX
            && self.addresses.iter().all(|address| is_address(address))
            && self.host.len() <= HOST_MAX_BYTES
            && !self.host.chars().any(char::is_control)
            && self.number < u64::MAX
    }
}

/// The name of this machine, as far as it fits into an entry.
pub fn host() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let plain = host.chars().filter(|c| c.is_ascii_graphic());
    plain.take(HOST_MAX_BYTES).collect()
}

#[cfg(test)]
mod tests;
