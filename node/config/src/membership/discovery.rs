//! Forms or finds a cluster, given only the cluster secret and the addresses of its nodes.
//!
//! A new node queries every address until `decide` has a result, and meanwhile announces that it is new. If any peer is
//! a member of a cluster, the node adopts that cluster's initial layout. Only the node at the first address creates a
//! layout, and only if *every* peer is new. An unreachable peer may be a member, so it always blocks the creation.
//!
//! A node persists a layout before it announces it, and never announces that it is new afterwards. A node that has lost
//! its disk has a new key, so it joins without a role instead of taking the place of its predecessor.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use trellis_cluster::folder::{NodeDirectory, NodeName};
use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::{Boxed, Env, boxed};
use trellis_link::discovery::Endpoint;
use trellis_link::{ClusterSecret, HandshakeError, Host, PeerId};

use super::Hint;
use crate::membership::Membership;
use crate::membership::joining::Invitations;
use crate::shared::{InheritError, SharedSettings};
use crate::{ConfigError, InitialLayout, LayoutNode, Redundancy, stored_layout};

/// The timeout of one query, including the DNS lookup.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between two rounds of queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of incoming queries that are served concurrently.
const CALLERS_MAX: usize = 256;

const MARKER_FILE: &str = "discovered";

/// Whether the node in this data directory found its cluster by discovery.
pub fn was_discovered(data: &Path) -> bool {
    data.join(MARKER_FILE).exists()
}

/// A node that is looking for its cluster.
pub struct Discovery<'a> {
    pub env: &'a Env,
    pub directory: &'a NodeDirectory,
    pub secret: ClusterSecret,
    /// The address at which the other nodes reach this one.
    pub address: String,
    pub offer: Offer,
    /// Whether the node must not take part in the creation of a cluster.
    pub join_only: bool,
    /// Called with the settings of an existing cluster before the node joins it. They are `None` if no member sent them.
    pub inherit: &'a dyn Fn(Option<&SharedSettings>) -> Result<(), InheritError>,
}

/// Why discovery failed. The node has not joined a cluster.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// No layout satisfies the plan.
    #[error("cannot create the cluster: {0}")]
    Layout(ConfigError),
    /// The settings of the cluster cannot be written to the configuration file.
    #[error(transparent)]
    Settings(#[from] InheritError),
    /// The result cannot be persisted.
    #[error(transparent)]
    File(#[from] SecretFileError),
}

impl Discovery<'_> {
    /// Waits until the node has a cluster, and persists the cluster's initial layout in the data directory.
    #[boxed(?Send)]
    pub async fn run(&self, listener: TcpListener) -> Result<InitialLayout, DiscoveryError> {
        let endpoint = Endpoint::new(&self.directory.identity, self.secret.clone());
        // A node with rows belongs to a cluster, even if its copy of the initial layout is missing.
        let state = if self.join_only || self.directory.rows().exists() {
            State::Joining
        } else {
            State::New(self.offer.clone())
        };
        let own =
            Announcement { id: self.directory.name(), addresses: vec![self.address.clone()], state, settings: None };
        let callers = RefCell::default();
        // Announcing and searching run in one task, so no announcement is sent once a layout has been chosen.
        let (layout, members) = tokio::select! {
            never = self.announce(&endpoint, listener, &own, &callers) => match never {},
            result = self.search(&endpoint, &own, &callers) => result?,
        };
        self.persist(&layout, members)?;
        Ok(layout)
    }

    /// Serves the queries of other new nodes, and records their keys in `callers`.
    async fn announce(
        &self,
        endpoint: &Endpoint,
        listener: TcpListener,
        own: &Announcement,
        callers: &RefCell<BTreeSet<PeerId>>,
    ) -> Infallible {
        let announce = |caller| {
            callers.borrow_mut().insert(caller);
            own.encode()
        };
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(result) = connections.next() => tracing::debug!(?result, "discovery connection closed"),
                accepted = listener.accept(), if connections.len() < CALLERS_MAX => match accepted {
                    Ok((socket, _)) => connections.push(self.env.timeout(QUERY_TIMEOUT, endpoint.serve(socket, announce))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection");
                        self.env.clock.sleep(QUERY_INTERVAL).await;
                    }
                },
            }
        }
    }

    /// Queries the peers until there is a layout. Also returns the members that replied.
    async fn search(
        &self,
        endpoint: &Endpoint,
        own: &Announcement,
        callers: &RefCell<BTreeSet<PeerId>>,
    ) -> Result<(InitialLayout, Vec<Hint>), DiscoveryError> {
        let peers = &self.offer.plan.peers;
        let mut logged = String::new();
        loop {
            let callers_before = callers.borrow().len();
            let replies = join_all(peers.iter().map(|peer| self.query(endpoint, own, peer))).await;
            // Repeat the round if another new node has queried this node for the first time. That node may now be
            // creating a cluster, because this node announced that it is new. If it replaces a member that has just
            // lost its disk, a reply of this round may still have that member's layout, and must not be adopted.
            if callers.borrow().len() != callers_before {
                continue;
            }
            match decide(own, peers, &replies) {
                Decision::Create(layout) => {
                    let valid = layout.check_capacities().and_then(|()| layout.layout());
                    valid.map_err(|invalid| DiscoveryError::Layout(invalid.into_error(Path::new("--peers"))))?;
                    tracing::info!(nodes = layout.nodes.len(), "creating a new cluster");
                    return Ok((layout, Vec::new()));
                }
                Decision::Adopt { layout, members } => {
                    tracing::info!(via = members[0].address, "found the cluster");
                    let is_member = |peer: &&Announcement| members.iter().any(|member| member.name == peer.id);
                    let mut announcements = replies.iter().flatten().filter(is_member);
                    (self.inherit)(announcements.find_map(|member| member.settings.as_ref()))?;
                    return Ok((layout, members));
                }
                Decision::Wait(reason) if reason != logged => {
                    tracing::info!("waiting: {reason}");
                    logged = reason;
                }
                Decision::Wait(_) => {}
            }
            self.env.clock.sleep(QUERY_INTERVAL).await;
        }
    }

    async fn query(&self, endpoint: &Endpoint, own: &Announcement, peer: &str) -> Reply {
        if peer == self.address {
            return Ok(own.clone());
        }
        let reply = self.env.timeout(QUERY_TIMEOUT, endpoint.query(self.env, peer)).await;
        let reply = reply.unwrap_or(Err(HandshakeError::TimedOut)).map_err(|error| {
            if error == HandshakeError::SecretDiffers {
                "it has a different cluster secret".to_owned()
            } else {
                error.to_string()
            }
        })?;
        Announcement::decode(&reply)
    }

    fn persist(&self, layout: &InitialLayout, members: Vec<Hint>) -> Result<(), SecretFileError> {
        // All nodes of the initial layout may have been replaced, so the node also needs the current members.
        if !members.is_empty() {
            let file = self.directory.contacts();
            let mut contacts = super::read(&file);
            contacts.introduced = members;
            let text = serde_json::to_string_pretty(&contacts).expect("contacts have only strings as keys");
            secret_file::write_public(&file, &text)?;
        }
        let data = self.directory.directory.path();
        secret_file::write_public(&data.join(MARKER_FILE), "This node was set up by `trellis discover`.\n")?;
        stored_layout::save(data, layout)
    }
}

// The message with which a node replies to a discovery query.

/// The size limit of a reply on the peer port before the handshake.
const REPLY_MAX_BYTES: usize = 64 << 10;

/// A node's identity, and whether it belongs to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Announcement {
    id: NodeName,
    /// The addresses that the node advertises.
    addresses: Vec<String>,
    state: State,
    /// The settings that a new node inherits from a member. They are absent if they do not fit into the reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    settings: Option<SharedSettings>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum State {
    /// The node has never belonged to a cluster, and can be part of a new one.
    New(Offer),
    /// The node is looking for an existing cluster.
    Joining,
    /// The node belongs to the cluster that has this `[initial_layout]` table.
    Member { initial_layout: String },
}

/// The zone and capacity that a node would have in a new cluster, and the settings that it expects of that cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    pub zone: String,
    pub capacity_bytes: u64,
    pub plan: Plan,
}

/// The settings of a new cluster, on which all its nodes must agree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The addresses of all nodes, sorted and without duplicates.
    pub peers: Vec<String>,
    pub replication_factor: u8,
    pub zone_redundancy: Redundancy,
    pub partitions: u32,
}

impl Announcement {
    fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("an announcement has only strings as keys");
        json.into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|_| "its reply is invalid; run the same version on all nodes".to_owned())
    }
}

/// Replies to discovery queries on a running node, and passes join requests on to its invitations.
pub struct Announcer {
    invitations: Arc<Invitations>,
    membership: Arc<Membership>,
}

impl Announcer {
    pub fn new(invitations: Arc<Invitations>, membership: Arc<Membership>) -> Arc<Self> {
        Arc::new(Announcer { invitations, membership })
    }

    /// Adds this node's shared settings to the JSON object at `pointer` in a reply, if it has one and they fit.
    fn with_settings(&self, reply: Bytes, pointer: &str) -> Bytes {
        let mut json: Value = serde_json::from_slice(&reply).unwrap_or_default();
        let Some(object) = json.pointer_mut(pointer).and_then(Value::as_object_mut) else {
            return reply;
        };
        object.insert("settings".to_owned(), json!(self.membership.shared_settings()));
        let extended = json.to_string();
        if extended.len() <= REPLY_MAX_BYTES { extended.into() } else { reply }
    }
}

impl Host for Announcer {
    fn receive(&self, guest: PeerId, request: Bytes) -> Boxed<'_, (Bytes, Option<String>)> {
        Box::pin(async move {
            let (reply, rejection) = self.invitations.receive(guest, request).await;
            (self.with_settings(reply, "/welcome"), rejection)
        })
    }

    fn announcement(&self) -> Option<Bytes> {
        let contact = self.membership.own_contact();
        let initial_layout = self.invitations.initial_layout()?;
        let announcement = Announcement {
            id: contact.name,
            addresses: contact.addresses,
            state: State::Member { initial_layout },
            settings: None,
        };
        Some(self.with_settings(announcement.encode(), ""))
    }
}

// Decides what a new node does with one round of replies.

/// A peer's announcement, or the reason why there is none.
type Reply = Result<Announcement, String>;

#[derive(Debug, PartialEq, Eq)]
enum Decision {
    /// Join the cluster of these members, of which there is at least one.
    Adopt { layout: InitialLayout, members: Vec<Hint> },
    /// Create a cluster.
    Create(InitialLayout),
    /// Query the peers again, for this reason.
    Wait(String),
}

/// Decides the next step. `replies` are in the order of `peers`, and include `own` if the node is one of the peers.
fn decide(own: &Announcement, peers: &[String], replies: &[Reply]) -> Decision {
    let mut members = Vec::new();
    let mut nodes = Vec::new();
    let mut obstacles = Vec::new();
    for (address, reply) in peers.iter().zip(replies) {
        match classify(own, address, reply) {
            Ok(Peer::Member(hint, layout)) => members.push((hint, layout)),
            Ok(Peer::New(node)) => nodes.push(node),
            Err(_) if own.addresses.contains(address) => {}
            Err(reason) => obstacles.push(format!("{address}: {reason}")),
        }
    }
    if !members.is_empty() {
        return adopt(members);
    }
    let obstacles: String = obstacles.iter().map(|obstacle| format!("; {obstacle}")).collect();
    match &own.state {
        State::Joining | State::Member { .. } => Decision::Wait(format!(
            "no peer is a member of a cluster, and this node only joins an existing one{obstacles}"
        )),
        State::New(_) if !peers.iter().any(|peer| own.addresses.contains(peer)) => Decision::Wait(format!(
            "no peer is a member of a cluster, and this node cannot create one because its own address is not among \
             the peers{obstacles}"
        )),
        State::New(_) if !obstacles.is_empty() => {
            Decision::Wait(format!("a new cluster needs all of its nodes{obstacles}"))
        }
        State::New(_) if !own.addresses.contains(&peers[0]) => {
            Decision::Wait(format!("{} is about to create the cluster", peers[0]))
        }
        State::New(Offer { plan, .. }) => Decision::Create(InitialLayout {
            replication_factor: plan.replication_factor,
            zone_redundancy: plan.zone_redundancy,
            partitions: plan.partitions,
            nodes,
        }),
    }
}

/// A peer with which this node can form or join a cluster.
enum Peer {
    Member(Hint, InitialLayout),
    New(LayoutNode),
}

fn classify(own: &Announcement, address: &String, reply: &Reply) -> Result<Peer, String> {
    let peer = reply.as_ref().map_err(String::clone)?;
    // A stale DNS record can lead to any node that has taken over the IP address, even one of another cluster.
    if !peer.addresses.contains(address) {
        return Err(format!("the node that replied advertises a different address ({})", peer.addresses.join(", ")));
    }
    match (&peer.state, &own.state) {
        (State::Member { initial_layout }, _) => {
            let layout = stored_layout::parse(initial_layout).ok_or("its initial layout is invalid")?;
            let hint = Hint { name: peer.id, address: address.clone() };
            Ok(Peer::Member(hint, layout))
        }
        (State::Joining, _) => Err("it only joins an existing cluster".to_owned()),
        (State::New(peer_offer), State::New(own_offer)) if peer_offer.plan != own_offer.plan => {
            Err("it was started with different peers, replication factor, zone redundancy or partitions; restart the \
             node that has outdated settings"
                .to_owned())
        }
        (State::New(offer), _) => Ok(Peer::New(LayoutNode {
            id: peer.id,
            zone: offer.zone.clone(),
            capacity_bytes: offer.capacity_bytes,
            address: address.clone(),
        })),
    }
}

/// Joins the members' cluster, unless they belong to several.
fn adopt(members: Vec<(Hint, InitialLayout)>) -> Decision {
    let (first, layout) = members[0].clone();
    let identity = |layout: &InitialLayout| layout.layout().ok().map(|layout| layout.hash());
    // Compare the tables first, because computing a layout is slow.
    let differs = |other: &InitialLayout| *other != layout && identity(other) != identity(&layout);
    if let Some((other, _)) = members.iter().find(|(_, other)| differs(other)) {
        return Decision::Wait(format!(
            "{} and {} belong to different clusters; stop the nodes of the wrong one",
            first.address, other.address
        ));
    }
    let members = members.into_iter().map(|(hint, _)| hint).collect();
    Decision::Adopt { layout, members }
}

#[cfg(test)]
mod tests {
    use trellis_cluster::folder::NodeName;
    use trellis_link::PeerId;

    use super::{Announcement, Decision, Offer, Plan, Reply, State, decide};
    use crate::{InitialLayout, Redundancy, stored_layout};

    // Tests of how a new node decides to create a cluster, join one or wait.

    fn peers() -> Vec<String> {
        (0..3).map(|index| format!("node-{index}:3901")).collect()
    }

    /// A new node at the address with this index. `disk` distinguishes a node from its replacement.
    fn new_node(index: u8, disk: u8) -> Announcement {
        let plan =
            Plan { peers: peers(), replication_factor: 3, zone_redundancy: Redundancy::default(), partitions: 8 };
        Announcement {
            id: NodeName { key: PeerId([index + 10 * disk; 32]), disk: [disk; 16] },
            addresses: vec![format!("node-{index}:3901")],
            state: State::New(Offer { zone: format!("zone-{index}"), capacity_bytes: 1 << 30, plan }),
            settings: None,
        }
    }

    fn with_state(index: u8, state: State) -> Announcement {
        Announcement { state, ..new_node(index, 0) }
    }

    fn member(index: u8, layout: &InitialLayout) -> Announcement {
        let initial_layout = stored_layout::to_toml(layout);
        with_state(index, State::Member { initial_layout })
    }

    fn created_layout(disk: u8) -> InitialLayout {
        let replies = [0, 1, 2].map(|index| Ok(new_node(index, disk)));
        let Decision::Create(layout) = decide(&new_node(0, disk), &peers(), &replies) else {
            panic!("three new nodes do not form a cluster");
        };
        layout
    }

    /// The reason why the first node waits, given the replies of the other two.
    fn wait_reason(second: Reply, third: Reply) -> String {
        let own = new_node(0, 1);
        let Decision::Wait(reason) = decide(&own, &peers(), &[Ok(own.clone()), second, third]) else {
            panic!("the node does not wait");
        };
        reason
    }

    #[test]
    fn new_cluster_contains_every_peer() {
        let layout = created_layout(0);
        let addresses: Vec<String> = layout.nodes.iter().map(|node| node.address.clone()).collect();
        assert_eq!(addresses, peers());
        assert_eq!(layout.nodes[2].id, new_node(2, 0).id);
        assert_eq!(layout.layout().ok().map(|layout| layout.members.len()), Some(3));
    }

    #[test]
    fn only_first_node_creates_and_only_if_all_peers_are_new() {
        const NEW: usize = 0;
        const MEMBER: usize = 1;
        let layout = created_layout(0);
        let reply = |index, kind: usize| {
            let kinds = [
                Ok(new_node(index, 1)),
                Ok(member(index, &layout)),
                Ok(with_state(index, State::Joining)),
                Err("timed out".to_owned()),
            ];
            kinds[kind].clone()
        };
        for own in 0..3_u8 {
            for combination in 0..64 {
                let kinds = [combination % 4, combination / 4 % 4, combination / 16];
                if kinds[usize::from(own)] != NEW {
                    continue;
                }
                let replies = [0, 1, 2].map(|index| reply(index, kinds[usize::from(index)]));
                let decision = decide(&new_node(own, 1), &peers(), &replies);
                let creates = matches!(decision, Decision::Create(_));
                let adopts = matches!(&decision, Decision::Adopt { layout: adopted, .. } if *adopted == layout);
                assert_eq!(creates, own == 0 && kinds == [NEW; 3], "{own} {kinds:?}");
                assert_eq!(adopts, kinds.contains(&MEMBER), "{own} {kinds:?}");
            }
        }
    }

    #[test]
    fn join_only_node_never_creates_a_cluster() {
        let own = with_state(0, State::Joining);
        let replies = [Ok(own.clone()), Ok(new_node(1, 0)), Ok(new_node(2, 0))];
        assert!(matches!(decide(&own, &peers(), &replies), Decision::Wait(reason) if reason.contains("only joins")));
    }

    #[test]
    fn reply_from_another_address_is_ignored() {
        for unexpected_peer in [new_node(1, 1), member(7, &created_layout(0))] {
            let reason = wait_reason(Ok(new_node(1, 1)), Ok(unexpected_peer));
            assert!(reason.contains("node-2:3901: the node that replied advertises"), "{reason}");
        }
    }

    #[test]
    fn different_plans_block_creation() {
        let mut outdated = new_node(2, 1);
        if let State::New(offer) = &mut outdated.state {
            offer.plan.peers.remove(0);
        }
        assert!(wait_reason(Ok(new_node(1, 1)), Ok(outdated)).contains("different peers"));
    }

    #[test]
    fn members_of_two_clusters_are_not_joined() {
        let reason = wait_reason(Ok(member(1, &created_layout(0))), Ok(member(2, &created_layout(2))));
        assert!(reason.contains("different clusters"), "{reason}");
    }

    #[test]
    fn members_may_differ_in_the_addresses_of_their_layout() {
        let own = new_node(0, 1);
        let mut moved = created_layout(0);
        moved.nodes[1].address = "elsewhere:3901".to_owned();
        let replies = [Ok(own.clone()), Ok(member(1, &created_layout(0))), Ok(member(2, &moved))];
        assert!(matches!(decide(&own, &peers(), &replies), Decision::Adopt { members, .. } if members.len() == 2));
    }
}
