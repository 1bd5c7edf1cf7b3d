//! Forms or finds a cluster, given only the cluster secret and the addresses of its nodes.
//!
//! A new node queries every address until `decide` has a result, and meanwhile announces that it is new. If any peer is
//! a member of a cluster, the node adopts that cluster's initial layout. Only the node at the first address creates a
//! layout, and only if *every* peer is new. An unreachable peer may be a member, so it always blocks the creation.
//!
//! A node persists a layout before it announces it, and never announces that it is new afterwards. A node that has lost
//! its disk has a new key, so it joins without a role instead of taking the place of its predecessor.

pub(super) mod announcement;
mod decide;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpListener;

use trellis_cluster::folder::NodeDirectory;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::{Env, boxed};
use trellis_link::discovery::Endpoint;
use trellis_link::{ClusterSecret, HandshakeError, PeerId};

use super::Hint;
use crate::shared::{InheritError, SharedSettings};
use crate::{ConfigError, InitialLayout, stored_layout};
use announcement::{Announcement, State};
pub use announcement::{Announcer, Offer, Plan};
use decide::{Decision, Reply, decide};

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
