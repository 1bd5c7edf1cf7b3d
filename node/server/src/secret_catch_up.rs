//! Starts a node that was offline during a rotation of the cluster secret, and is now configured with the new secret.
//!
//! That secret does not match the node's data. The node therefore requests the history of the secret from its peers
//! before it gives up, and continues if the history contains the secret that it last used.

use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_cluster::folder::{NodeDirectory, NodeDirectoryError};
use trellis_config::Config;
use trellis_config::membership::{Membership, MembershipConfig};
use trellis_config::shared::{ListenAddresses, SharedSettings};
use trellis_env::Env;
use trellis_env::secret_file::SecretFileError;
use trellis_link::{Keychain, handshake};

use crate::keychain_file::{self, KeychainFile, has_recorded_secret};
use crate::secret_check::recorded_fingerprint;

/// How long the peers are tried.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the history from a peer can resolve this error: the secret is unknown, or the keychain file is unusable.
pub(crate) fn may_resolve(error: &NodeDirectoryError) -> bool {
    matches!(error, NodeDirectoryError::OtherSecret { .. })
        || matches!(error, NodeDirectoryError::File(SecretFileError::Io { path, .. }) if path.ends_with(keychain_file::FILE))
}

/// Obtains and stores the history of the secret. Returns `None`, and changes nothing, if no peer provides a history
/// that matches both the configuration and the data.
pub(crate) async fn run(env: &Env, config: &Config, path: &Path) -> Option<()> {
    let configured = config.cluster_secret(path).ok()?;
    let cluster = config.initial_layout.layout().ok()?.hash();
    let data_dir = NodeDirectory::open(&config.data_dir).ok()?;
    let membership_config = MembershipConfig {
        name: data_dir.name(),
        listen: config.links.listen,
        advertise: None,
        configured: config.initial_layout.addresses(),
        file: data_dir.contacts(),
        shared_settings: SharedSettings::of(config),
        listen_addresses: ListenAddresses::of(config),
    };
    let peers = Membership::open(env.clone(), membership_config).peers();
    let keychain = Keychain::in_memory(&configured);
    let mut handshakes = FuturesUnordered::new();
    for (peer, addresses) in peers.iter().filter(|(peer, _)| *peer != data_dir.name().key) {
        for address in addresses {
            let own = (&data_dir.identity, &keychain);
            handshakes.push(handshake::catch_up(env, own, cluster, (*peer, address.as_str())));
        }
    }
    let first_history = async { while keychain.generation() == 0 && handshakes.next().await.is_some() {} };
    // After a timeout, the check below fails.
    let _ = env.timeout(TIMEOUT, first_history).await;

    let state = keychain.state();
    let recorded = recorded_fingerprint(&config.data_dir).ok()?;
    if !state.history().is_rotated() || !has_recorded_secret(state.history(), recorded) {
        return None;
    }
    let file = KeychainFile { env: env.clone(), data_dir: config.data_dir.clone(), configured };
    let written = file.write(&state);
    written.inspect_err(|error| tracing::error!(%error, "cannot store the cluster secrets that a peer has sent")).ok()
}
