//! The cluster's members and their addresses, including nodes that are in no layout.
//!
//! `trellis_link` admits any node that proves the cluster secret. Nodes periodically send each other a digest of their
//! [`AddressBook`], and a peer whose digest differs replies with its entries. One address of one node is therefore
//! enough to find all others, and a node that has moved is found again. Addresses from the configuration or from
//! operators serve only as seeds.

mod book;
mod connectivity;
pub mod discovery;
pub mod joining;
#[cfg(test)]
mod messages;
mod observed;
mod peer_settings;
mod recipients;
#[cfg(test)]
mod tests;
mod withdrawal;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_locks::Mutex;

use trellis_cluster::folder::NodeName;
use trellis_cluster::{decode, encode};
use trellis_env::tags::message::CONTACTS;
use trellis_env::{Boxed, Env, secret_file};
use trellis_link::fanout::{Round, Rounds};
use trellis_link::{Lane, Mesh, Message, Network, PeerId, Service, fanout};

pub use crate::address::{Hint, is_address};
use crate::shared::{ListenAddresses, SharedSettings};
pub use book::{AddressBook, CONTACTS_MAX, Contact, ForgetError, IntroduceError, StoredContacts, host};
use connectivity::Connectivity;
pub use connectivity::MissingConnection;
use peer_settings::PeerSettings;
use recipients::Recipients;

/// The time limit for a peer's reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long another process with this node's key is considered to be running after it was last detected.
const DUPLICATE_TTL: Duration = Duration::from_secs(60);

/// The sender's own entry, and the digest of its address book.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct ContactsRequest {
    own_contact: Contact,
    digest: [u8; 32],
}

/// The reply to a [`ContactsRequest`]. `contacts` is empty if the digests are equal.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct ContactsReply {
    /// The source address of the requester's connection.
    seen_at: Option<IpAddr>,
    contacts: Vec<Contact>,
}

/// The inputs with which a node's [`Membership`] starts.
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    /// The node's ID.
    pub name: NodeName,
    /// The listen address for peer connections.
    pub listen: SocketAddr,
    /// The address at which peers should dial the node, if one is configured.
    pub advertise: Option<String>,
    /// The addresses from the configuration. They include this node's if it is in the initial layout.
    pub configured: Vec<Hint>,
    /// The file in which the address book is persisted.
    pub file: PathBuf,
    /// The settings that new nodes inherit, and that peers compare.
    pub shared_settings: SharedSettings,
    /// The listen addresses that peers remember for this node's replacement.
    pub listen_addresses: ListenAddresses,
}

/// A known peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownPeer {
    /// The peer's ID.
    pub name: NodeName,
    /// Its candidate addresses.
    pub addresses: Vec<String>,
    /// The host name of its machine, if its entry has been received.
    pub host: Option<String>,
}

/// A node's address book, and the gossip that keeps it up to date.
pub struct Membership {
    env: Env,
    listen: SocketAddr,
    file: PathBuf,
    book: Mutex<AddressBook>,
    /// The addresses that this node announced in its previous run.
    former_addresses: Vec<String>,
    /// The entry of another process with this node's key, and the time at which it was last detected.
    duplicate: Mutex<Option<(Contact, Duration)>>,
    /// The address at which each peer last observed this node.
    observations: Mutex<BTreeMap<PeerId, IpAddr>>,
    connectivity: Mutex<Connectivity>,
    settings: PeerSettings,
    mesh: OnceLock<Weak<Mesh>>,
    changed: Notify,
    /// Set if a peer has sent another digest, so that this node may be missing entries.
    has_digest_mismatch: AtomicBool,
    /// Serialises writes to the file.
    write_lock: tokio::sync::Mutex<()>,
}

impl Membership {
    /// Loads the address book of a starting node from its file.
    pub fn open(env: Env, config: MembershipConfig) -> Arc<Self> {
        let MembershipConfig { name, listen, advertise, configured, file, shared_settings, listen_addresses } = config;
        let settings = PeerSettings::open(&file, shared_settings, listen_addresses);
        let addresses = own_addresses(name, listen, advertise, &configured);
        let stored = read(&file);
        let former_addresses = stored.own_contact.as_ref().map(|own| own.addresses.clone()).unwrap_or_default();
        let book = AddressBook::open(stored, name, addresses, host(), configured);
        Arc::new(Membership {
            env,
            listen,
            file,
            book: Mutex::new(book),
            former_addresses,
            duplicate: Mutex::default(),
            observations: Mutex::default(),
            connectivity: Mutex::default(),
            settings,
            mesh: OnceLock::new(),
            changed: Notify::new(),
            has_digest_mismatch: AtomicBool::new(false),
            write_lock: tokio::sync::Mutex::default(),
        })
    }

    /// The peers to dial, with their candidate addresses.
    pub fn peers(&self) -> Vec<(PeerId, Vec<String>)> {
        let known = self.book.lock().known_peers();
        known.into_iter().map(|(peer, (_, addresses))| (peer, addresses)).collect()
    }

    /// All known peers.
    pub fn known_peers(&self) -> Vec<KnownPeer> {
        let book = self.book.lock();
        let known = book.known_peers().into_iter().map(|(peer, (name, addresses))| KnownPeer {
            name,
            addresses,
            host: book.contact(peer).map(|contact| contact.host.clone()),
        });
        known.collect()
    }

    /// The time since a peer was last seen or, failing that, since this process learned of it. `None` if the peer is
    /// not tracked.
    pub fn time_since_seen(&self, peer: PeerId) -> Option<Duration> {
        self.book.lock().time_since_seen(peer, self.env.clock.monotonic())
    }

    /// This node's own entry.
    pub fn own_contact(&self) -> Contact {
        self.book.lock().own_contact().clone()
    }

    /// The entry of another process with this node's key, if one was detected recently.
    pub fn duplicate(&self) -> Option<Contact> {
        let duplicate = self.duplicate.lock().clone();
        let (duplicate, detected_at) = duplicate?;
        let is_recent = self.env.clock.monotonic().saturating_sub(detected_at) < DUPLICATE_TTL;
        is_recent.then_some(duplicate)
    }

    /// Adds an address that an operator has specified. It is persisted, and dialed immediately.
    pub fn introduce(&self, hint: Hint) -> Result<(), IntroduceError> {
        self.book.lock().introduce(hint)?;
        self.changed.notify_one();
        Ok(())
    }

    /// Makes the whole cluster forget a node, which is then no longer dialed, listed or waited for. Offline nodes
    /// follow when they return. If the forgotten node is running, it soon rejoins. Returns `false` if it was already
    /// forgotten.
    pub async fn forget(&self, name: NodeName) -> Result<bool, ForgetError> {
        let was_known = self.book.lock().add_tombstone(name)?;
        if was_known {
            self.persist().await;
            self.changed.notify_one();
        }
        Ok(was_known)
    }

    /// The nodes that were forgotten and have not rejoined.
    pub fn forgotten(&self) -> Vec<NodeName> {
        self.book.lock().tombstoned().collect()
    }

    /// A service that handles address gossip, and passes all other requests to `inner`.
    pub fn wrap_service(self: &Arc<Self>, inner: Arc<dyn Service>) -> Arc<dyn Service> {
        Arc::new(GossipService { membership: self.clone(), inner })
    }

    /// Gossips with peers after every change, and every `interval`, which lengthens while nothing changes. Whenever the
    /// address book has changed, passes all known peers to `on_change`. Nodes that are not needed are forgotten after a
    /// long absence.
    pub async fn run(
        self: Arc<Self>,
        mesh: Arc<Mesh>,
        interval: Duration,
        is_needed: impl Fn(PeerId) -> bool,
        on_change: impl Fn(&[NodeName]),
    ) {
        // This is set only once, because a process has only one mesh (set of peer connections).
        let _ = self.mesh.set(Arc::downgrade(&mesh));
        mesh.set_former_addresses(self.former_addresses.clone());
        let mut applied_revision = None;
        let mut recipients = Recipients::default();
        let mut rounds = Rounds::default();
        let mut connections = 0;
        loop {
            let peers: Vec<PeerId> = self.book.lock().peers().iter().copied().collect();
            let is_large = fanout::is_large(peers.len());
            let number = self.own_contact().number;
            // A new connection may come from a new address.
            let opened_connections: u64 = mesh.status().iter().map(|peer| peer.control.connections).sum();
            let has_reconnected = std::mem::replace(&mut connections, opened_connections) != opened_connections;
            if self.has_digest_mismatch.swap(false, Ordering::Relaxed) || has_reconnected {
                rounds.changed();
            }
            let connected = self.record_connected_as_seen(&mesh, peers.clone(), is_large);
            let selected = match rounds.advance() {
                Round::Skipped => Vec::new(),
                Round::Active | Round::Idle if is_large => recipients.select(&self.env, connected.clone(), number),
                Round::Active | Round::Idle => peers,
            };
            let mut requests = self.send_requests(&mesh, selected);
            while let Some((peer, reply)) = requests.next().await {
                match reply {
                    Some(reply) => {
                        recipients.record_acknowledgement(peer, number);
                        self.merge_reply(peer, reply);
                    }
                    None if connected.contains(&peer) => rounds.changed(),
                    None => {}
                }
            }
            self.book.lock().expire_unseen(&is_needed, self.env.clock.monotonic());
            let revision = self.book.lock().revision();
            if applied_revision != Some(revision) {
                mesh.set_peers(self.peers());
                let names: Vec<NodeName> = self.known_peers().into_iter().map(|known| known.name).collect();
                on_change(&names);
                self.persist().await;
                applied_revision = Some(revision);
                rounds.changed();
            }
            let sleep = self.env.clock.sleep(if is_large {
                fanout::until_tick(self.env.clock.monotonic(), interval)
            } else {
                interval
            });
            tokio::select! {
                () = self.changed.notified() => rounds.changed(),
                () = sleep => {}
            }
        }
    }

    fn respond(&self, from: PeerId, request: ContactsRequest) -> ContactsReply {
        let mut book = self.book.lock();
        let before = book.revision();
        if request.own_contact.name.key == from {
            book.record_seen(from, self.env.clock.monotonic());
            book.merge(request.own_contact);
        }
        if book.revision() != before {
            self.changed.notify_one();
        }
        let is_same = book.digest() == request.digest;
        self.has_digest_mismatch.fetch_or(!is_same, Ordering::Relaxed);
        let mesh = self.mesh.get().and_then(Weak::upgrade);
        ContactsReply {
            seen_at: mesh.and_then(|mesh| mesh.source_address(from)),
            contacts: if is_same { Vec::new() } else { book.contacts() },
        }
    }

    fn merge_reply(&self, peer: PeerId, reply: ContactsReply) {
        let mut book = self.book.lock();
        book.record_seen(peer, self.env.clock.monotonic());
        reply.contacts.into_iter().for_each(|contact| book.merge(contact));
        if let Some(duplicate) = book.take_duplicate() {
            let now = self.env.clock.monotonic();
            *self.duplicate.lock() = Some((duplicate, now));
        }
        if book.take_own_tombstone() {
            tracing::warn!(
                "this node was removed with `trellis node forget`, but has rejoined the cluster because it is \
                 running"
            );
        }
        if let Some(seen_at) = reply.seen_at {
            self.adopt_observation(&mut book, peer, seen_at);
        }
    }

    /// Publishes the address at which a peer observes this node. Only a change in that peer's observation counts, so
    /// that peers which observe different addresses do not make the entry alternate between them.
    fn adopt_observation(&self, book: &mut AddressBook, peer: PeerId, seen_at: IpAddr) {
        let mut observations = self.observations.lock();
        if observations.insert(peer, seen_at) == Some(seen_at) || seen_at.is_ipv6() && self.listen.is_ipv4() {
            return;
        }
        let before = book.revision();
        // Nodes behind the same router usually cannot reach each other at its public address.
        if observed::is_public(seen_at)
            && book.needs_local_address()
            && let Some(local) = joining::own_address().map(IpAddr::from)
            && !observed::is_public(local)
        {
            book.record_observed_address(local, self.listen.port());
        }
        book.record_observed_address(seen_at, self.listen.port());
        if book.revision() != before {
            self.changed.notify_one();
        }
    }

    /// Returns those of `peers` to which this node can send requests, and records them as seen. A connection is enough
    /// for that, because most peers exchange no gossip with this node for a long time. In a large cluster, a peer that
    /// only has an incoming connection is also recorded as seen.
    fn record_connected_as_seen(&self, mesh: &Mesh, mut peers: Vec<PeerId>, is_large: bool) -> Vec<PeerId> {
        let mut book = self.book.lock();
        let now = self.env.clock.monotonic();
        peers.retain(|peer| {
            let is_connected = mesh.round_trip(*peer).is_some();
            if is_connected || (is_large && mesh.source_address(*peer).is_some()) {
                book.record_seen(*peer, now);
            }
            is_connected
        });
        peers
    }

    /// Sends a request to each of these peers.
    fn send_requests(
        &self,
        mesh: &Mesh,
        peers: Vec<PeerId>,
    ) -> FuturesUnordered<Boxed<'static, (PeerId, Option<ContactsReply>)>> {
        let book = self.book.lock();
        let request = ContactsRequest { own_contact: book.own_contact().clone(), digest: book.digest() };
        drop(book);
        let mut head = BytesMut::from(&[CONTACTS][..]);
        head.put(encode(&request));
        let message = Message { head: head.freeze(), body: Bytes::new() };
        let send = |peer| -> Boxed<'static, (PeerId, Option<ContactsReply>)> {
            let call = mesh.call(peer, Lane::Control, message.clone());
            let env = self.env.clone();
            Box::pin(async move {
                let reply = env.timeout(REPLY_TIMEOUT, call).await.ok().and_then(Result::ok);
                (peer, reply.and_then(|reply| decode(&reply.head).ok()))
            })
        };
        peers.into_iter().map(send).collect()
    }

    async fn persist(&self) {
        let _guard = self.write_lock.lock().await;
        let file = self.file.clone();
        let stored = self.book.lock().to_stored();
        let write = move || {
            let text = serde_json::to_string_pretty(&stored).map_err(std::io::Error::from);
            text.map_err(secret_file::io_error(&file)).and_then(|text| secret_file::write_public(&file, &text))
        };
        let saved = tokio::task::spawn_blocking(write).await;
        if !matches!(saved, Ok(Ok(()))) {
            tracing::warn!(?saved, "cannot persist peer addresses");
        }
    }
}

/// A node's own addresses: the advertised one if it is set, and otherwise its configured address and its listen
/// address.
fn own_addresses(name: NodeName, listen: SocketAddr, advertise: Option<String>, configured: &[Hint]) -> Vec<String> {
    if let Some(address) = advertise {
        return vec![address];
    }
    let own = configured.iter().filter(|hint| hint.name == name);
    let mut addresses: Vec<String> = own.map(|hint| hint.address.clone()).take(1).collect();
    let listen = Some(listen).filter(|listen| !listen.ip().is_unspecified());
    addresses.extend(listen.map(|listen| listen.to_string()).filter(|listen| !addresses.contains(listen)));
    addresses
}

/// Reads the persisted address book. A corrupt file does not prevent startup, because gossip restores its contents.
fn read(file: &PathBuf) -> StoredContacts {
    let Ok(text) = std::fs::read_to_string(file) else {
        return StoredContacts::default();
    };
    serde_json::from_str(&text).unwrap_or_else(|error| {
        tracing::warn!(file = %file.display(), %error, "cannot read saved peer addresses; they will be rediscovered");
        StoredContacts::default()
    })
}

/// Serves address gossip, and forwards all other requests.
struct GossipService {
    membership: Arc<Membership>,
    inner: Arc<dyn Service>,
}

impl Service for GossipService {
    fn connected(&self, peer: PeerId) {
        self.inner.connected(peer);
    }

    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        let reply = self.membership.serve_connectivity(from, &message);
        if let Some(reply) = reply.or_else(|| self.membership.serve_settings(from, &message)) {
            return Box::pin(std::future::ready(reply));
        }
        let request = message.head.strip_prefix(&[CONTACTS]).and_then(|head| decode(head).ok());
        match request {
            Some(request) => {
                let head = encode(&self.membership.respond(from, request));
                Box::pin(std::future::ready(Message { head, body: Bytes::new() }))
            }
            None => self.inner.serve(from, message),
        }
    }
}
