//! Disconnects a rejected copy of a node that is running elsewhere.
//!
//! Peers keep only the newest connection from each key, so the two processes would displace each other indefinitely. A
//! rejected node without such a rival stays connected, so that its peers can report and adopt it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::PeerTrust;
use trellis_link::{Mesh, PeerStatus};

use super::Membership;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// This many new connections to one peer within the window indicate a rival.
const DISPLACEMENTS_MIN: u64 = 6;
const WINDOW_CHECKS: u32 = 120;

impl Membership {
    /// Closes all peer connections once this node is rejected, and another process uses its key.
    pub async fn yield_to_real_node(self: Arc<Self>, mesh: Arc<Mesh>, trust: Arc<PeerTrust>) {
        loop {
            trust.until_stale().await;
            // The node may have been adopted meanwhile.
            if self.has_rival(&mesh).await && trust.refusal_cause().is_some() {
                tracing::error!("this node also runs elsewhere, so this rejected copy disconnects; stop it");
                return mesh.close().await;
            }
        }
    }

    async fn has_rival(&self, mesh: &Mesh) -> bool {
        let count = |peer: PeerStatus| (peer.peer, peer.control.connections + peer.bulk.connections);
        let connections = || mesh.status().into_iter().map(count);
        let before: BTreeMap<_, _> = connections().collect();
        let is_displaced =
            || connections().any(|(peer, count)| count >= before.get(&peer).unwrap_or(&0) + DISPLACEMENTS_MIN);
        // The operator needs the rival's address, so the window ends early only once that is known.
        for _ in 0..WINDOW_CHECKS {
            if let Some(rival) = is_displaced().then(|| self.book.lock().take_conflict()).flatten() {
                *self.duplicate.lock() = Some((rival, self.env.clock.monotonic()));
            }
            if self.duplicate().is_some() {
                return true;
            }
            self.env.clock.sleep(CHECK_INTERVAL).await;
        }
        is_displaced()
    }
}
