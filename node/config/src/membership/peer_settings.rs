//! Exchanges the [shared settings](crate::shared) and the listen addresses with peers.
//!
//! A configuration changes only when its node restarts, so two nodes exchange reports once for each new connection, and
//! send nothing while they stay connected.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_locks::Mutex;

use trellis_env::secret_file;
use trellis_env::tags::message::SETTINGS;
use trellis_link::{Lane, Mesh, Message, Network, PeerId, PeerStatus};

use super::Membership;
use crate::shared::{Difference, ListenAddresses, SharedSettings, Summary, differences};

/// The listen addresses of the peers. They are persisted, because they are needed after a peer has failed.
const FILE: &str = "peer-listeners.json";
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The request and the reply of an exchange. It is JSON, so that later versions can add fields.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Report {
    summary: Summary,
    listeners: ListenAddresses,
}

/// The settings of this node, and the reports of its peers.
pub(super) struct PeerSettings {
    shared: SharedSettings,
    own: Report,
    summaries: Mutex<BTreeMap<PeerId, Summary>>,
    /// By the peer's key in hexadecimal.
    listeners: Mutex<BTreeMap<String, ListenAddresses>>,
}

impl PeerSettings {
    /// Loads the listen addresses of the peers, which are stored beside the address book `book_file`.
    pub(super) fn open(book_file: &Path, shared: SharedSettings, listeners: ListenAddresses) -> Self {
        // A missing or corrupt file is rewritten when the peers connect.
        let stored = std::fs::read(book_file.with_file_name(FILE)).unwrap_or_default();
        let summary = shared.summary();
        PeerSettings {
            shared,
            own: Report { summary, listeners },
            summaries: Mutex::default(),
            listeners: Mutex::new(serde_json::from_slice(&stored).unwrap_or_default()),
        }
    }
}

impl Membership {
    /// The settings that new nodes inherit from this one.
    pub(super) fn shared_settings(&self) -> &SharedSettings {
        &self.settings.shared
    }

    /// The settings that must agree, but differ among this node and the peers for which `is_connected` holds.
    pub fn setting_differences(&self, is_connected: impl Fn(PeerId) -> bool) -> Vec<Difference<PeerId>> {
        let me = self.own_contact().name.key;
        let summaries = self.settings.summaries.lock();
        let peers = summaries.iter().filter(|(peer, _)| is_connected(**peer));
        let mut nodes: Vec<(PeerId, &Summary)> = peers.map(|(peer, summary)| (*peer, summary)).collect();
        nodes.push((me, &self.settings.own.summary));
        nodes.sort_by_key(|(node, _)| *node);
        differences(&nodes)
    }

    /// The last known listen addresses of a node, which may be this one.
    pub fn listen_addresses(&self, node: PeerId) -> Option<ListenAddresses> {
        if node == self.own_contact().name.key {
            Some(self.settings.own.listeners.clone())
        } else {
            self.settings.listeners.lock().get(&node.to_string()).cloned()
        }
    }

    /// Exchanges reports over every new connection.
    pub async fn exchange_settings(self: Arc<Self>, mesh: Arc<Mesh>) {
        // For each peer, the number of the connection over which the last exchange succeeded.
        let mut exchanged: BTreeMap<PeerId, u64> = BTreeMap::new();
        let mut stored = self.settings.listeners.lock().clone();
        loop {
            let mut due: Vec<(PeerId, u64)> = Vec::new();
            let find_due = |peers: &[PeerStatus]| {
                // A peer that was forgotten and has returned counts its connections from zero again.
                let known: BTreeSet<PeerId> = peers.iter().map(|peer| peer.peer).collect();
                exchanged.retain(|peer, _| known.contains(peer));
                let connected = peers.iter().filter(|peer| peer.is_connected());
                due = connected.map(|peer| (peer.peer, peer.control.connections)).collect();
                due.retain(|(peer, connection)| exchanged.get(peer) != Some(connection));
                !due.is_empty()
            };
            mesh.until(find_due).await;
            let mut exchanges = Vec::new();
            for (peer, _) in &due {
                exchanges.push(self.exchange_with(&mesh, *peer));
            }
            let results = join_all(exchanges).await;
            for ((peer, connection), is_done) in due.iter().zip(&results) {
                if *is_done {
                    exchanged.insert(*peer, *connection);
                }
            }
            self.persist_listeners(&mut stored).await;
            if results.contains(&false) {
                self.env.clock.sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Returns `false` if the exchange must be retried.
    async fn exchange_with(&self, mesh: &Mesh, peer: PeerId) -> bool {
        let call = mesh.call(peer, Lane::Control, self.own_report());
        let Ok(Ok(reply)) = self.env.timeout(EXCHANGE_TIMEOUT, call).await else {
            return false;
        };
        self.record_report(peer, &reply);
        true
    }

    /// The reply to a message, if it is a report.
    pub(super) fn serve_settings(&self, from: PeerId, message: &Message) -> Option<Message> {
        (message.head.first() == Some(&SETTINGS)).then(|| {
            self.record_report(from, message);
            self.own_report()
        })
    }

    fn own_report(&self) -> Message {
        let json = serde_json::to_vec(&self.settings.own).expect("a report has only strings as keys");
        Message { head: [&[SETTINGS][..], &json].concat().into(), ..Message::default() }
    }

    fn record_report(&self, peer: PeerId, message: &Message) {
        let json = message.head.strip_prefix(&[SETTINGS]).unwrap_or_default();
        if let Ok(Report { summary, listeners }) = serde_json::from_slice(json) {
            self.settings.summaries.lock().insert(peer, summary);
            self.settings.listeners.lock().insert(peer.to_string(), listeners);
        }
    }

    /// Writes the listen addresses of all nodes that have not been forgotten, unless they equal `stored`.
    async fn persist_listeners(&self, stored: &mut BTreeMap<String, ListenAddresses>) {
        let mut current = self.settings.listeners.lock().clone();
        for forgotten in self.forgotten() {
            current.remove(&forgotten.key.to_string());
        }
        if current == *stored {
            return;
        }
        let text = serde_json::to_string_pretty(&current).expect("the listeners have only strings as keys");
        let file = self.file.with_file_name(FILE);
        match tokio::task::spawn_blocking(move || secret_file::write_public(&file, &text)).await {
            Ok(Ok(())) => *stored = current,
            saved => tracing::warn!(?saved, "cannot persist the listen addresses of peers"),
        }
    }
}
