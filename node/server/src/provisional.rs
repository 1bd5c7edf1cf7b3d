//! A cluster of one node that was created unattended, perhaps only because the disk with the real node was not mounted.
//!
//! On an empty volume, a node cannot tell that this is not its first start, until the real node's peers connect and
//! expect the real node's key. The new node then stops serving, and records this in the file `provisional`. The first
//! line of the file is the time at which the cluster was created. The second, once the node has stopped, is the address
//! of the peer that connected.
//!
//! A peer can be authenticated only if the cluster secret was kept outside the volume. Anyone can cause an
//! unauthenticated connection, so such a connection stops the node only during the cluster's first 24 hours.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use trellis_cluster::PeerTrust;
use trellis_cluster::folder::{NodeDirectoryError, read_public};
use trellis_env::Env;
use trellis_env::secret_file::{self, SecretFileError};
use trellis_link::Mesh;
use trellis_link::mesh::Misdirected;

const FILE: &str = "provisional";
const EXPECTED_CONTENT: &str = "the time at which this cluster was created; check that the right volume is mounted, and then delete \
                        the file";
/// For how long after the cluster's creation an unauthenticated connection stops the node: 24 hours.
const NEW_CLUSTER_WINDOW_S: u64 = 24 * 3600;

/// The content of the file.
#[derive(Debug, PartialEq, Eq)]
pub struct Provisional {
    file: PathBuf,
    /// Seconds since the Unix epoch.
    created_s: u64,
    /// The peer that expected another node at this address.
    peer: Option<IpAddr>,
}

impl Provisional {
    /// Marks the cluster of a new data directory as provisional.
    pub fn create(env: &Env, data_dir: &Path) -> Result<(), SecretFileError> {
        let provisional = Provisional { file: data_dir.join(FILE), created_s: now_s(env), peer: None };
        provisional.save()
    }

    /// Reads the file, if there is one.
    pub(crate) fn load(data_dir: &Path) -> Result<Option<Self>, NodeDirectoryError> {
        let file = data_dir.join(FILE);
        let Some(text) = read_public(&file)? else {
            return Ok(None);
        };
        let malformed = || secret_file::malformed(&file, EXPECTED_CONTENT);
        let mut lines = text.lines();
        let created_s = lines.next().and_then(|line| line.parse().ok()).ok_or_else(malformed)?;
        let peer = lines.next().map(str::parse).transpose().map_err(|_| malformed())?;
        Ok(Some(Provisional { file, created_s, peer }))
    }

    /// Stops the node from serving if the file records that an earlier run was stopped. Otherwise, the returned task
    /// stops the node once there is evidence of another cluster.
    pub(crate) fn guard(
        mut self,
        env: &Env,
        mesh: &Arc<Mesh>,
        peer_trust: &Arc<PeerTrust>,
    ) -> impl Future<Output = ()> + Send + use<> {
        if let Some(peer) = self.peer {
            peer_trust.refuse_as_wrong_cluster(&self.explain(peer));
        }
        let env = env.clone();
        let mesh = mesh.clone();
        let peer_trust = peer_trust.clone();
        async move {
            if self.peer.is_some() {
                return;
            }
            let mut connections = mesh.misdirected();
            let is_evidence = |connection: &Option<Misdirected>| {
                connection.is_some_and(|connection| self.is_evidence(connection, now_s(&env)))
                    && mesh.status().is_empty()
            };
            let Some(connection) = connections.wait_for(is_evidence).await.ok().and_then(|connection| *connection)
            else {
                return;
            };
            self.peer = Some(connection.from);
            peer_trust.refuse_as_wrong_cluster(&self.explain(connection.from));
            let saved = tokio::task::spawn_blocking(move || self.save()).await;
            if !matches!(saved, Ok(Ok(()))) {
                tracing::warn!(
                    ?saved,
                    "cannot record that this node has stopped serving; do not restart it with this volume"
                );
            }
        }
    }

    /// Whether a connection that was meant for another node shows that this cluster was created by mistake.
    fn is_evidence(&self, connection: Misdirected, now_s: u64) -> bool {
        connection.is_authenticated || now_s.abs_diff(self.created_s) < NEW_CLUSTER_WINDOW_S
    }

    fn save(&self) -> Result<(), SecretFileError> {
        let peer = self.peer.map(|peer| format!("{peer}\n")).unwrap_or_default();
        secret_file::write_public(&self.file, &format!("{}\n{peer}", self.created_s))
    }

    fn explain(&self, peer: IpAddr) -> String {
        format!(
            "this node created a new cluster because its volume was empty, but a node at {peer} expects a member of \
             another cluster at this address. The disk with that member's data is probably not mounted, so this node \
             has stopped serving. Stop it, mount the disk, and start it again. If that data is lost, replace the \
             member: start with another empty volume and an invitation in TRELLIS_JOIN. Objects that were written to \
             this node are not in the other cluster. To read them, or to keep this new cluster, delete {} and restart \
             the node",
            self.file.display()
        )
    }
}

fn now_s(env: &Env) -> u64 {
    env.clock.wall_us() / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unauthenticated_peer_stops_only_a_new_cluster() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(Provisional::load(directory.path()).unwrap(), None);
        std::fs::write(directory.path().join(FILE), "1000000\n").unwrap();
        let provisional = Provisional::load(directory.path()).unwrap().unwrap();
        let stops = |is_authenticated, age_s: u64| {
            let from = IpAddr::from([127, 0, 0, 1]);
            provisional.is_evidence(Misdirected { from, is_authenticated }, 1_000_000 + age_s)
        };
        assert!(stops(false, NEW_CLUSTER_WINDOW_S - 1) && !stops(false, NEW_CLUSTER_WINDOW_S));
        assert!(stops(true, 1_000 * NEW_CLUSTER_WINDOW_S));
    }

    #[test]
    fn corrupt_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        for text in ["", "soon\n", "1000000\n127.0\n"] {
            std::fs::write(directory.path().join(FILE), text).unwrap();
            assert!(Provisional::load(directory.path()).is_err(), "{text}");
        }
    }
}
