//! Stores a node's [`Keychain`] in its data directory, so that a rotation needs no change to its configuration.
//!
//! The file has one *slot* for the configured secret and one for each later generation. Each slot holds the complete
//! keychain, encrypted under its secret. The node therefore starts with any of these secrets, and the disk alone reveals
//! none of them. There are two copies of the file, because a single node cannot decrypt its data without it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use trellis_cluster::{SINCE_SECRET_ROTATION, decode, encode};
use trellis_env::secret_file::{self, SecretFileError};
use trellis_env::{Boxed, Env};
use trellis_link::{ClusterSecret, Keychain, KeychainState, KeychainStore, SaveError};
use trellis_s3api::object::hex;
use trellis_spec::secret::{History, Secret};
use trellis_storage::{DiskRows, Rows};
use trellis_store::SecretWrapping;

pub(crate) const FILE: &str = "cluster-secrets";
/// This copy is written first, so it is never older than the other.
const COPY_FILE: &str = "cluster-secrets.copy";
pub(crate) const FINGERPRINT_FILE: &str = "secret-fingerprint";
/// The associated data of the slots.
const PURPOSE: &str = "cluster secrets 1";

/// The keychain file of one node.
#[derive(Clone)]
pub(crate) struct KeychainFile {
    pub env: Env,
    pub data_dir: PathBuf,
    pub configured: ClusterSecret,
}

/// The file of a running node, with the row store that records the data format.
#[derive(Clone)]
struct RunningFile(KeychainFile, Weak<DiskRows>);

/// Loads the copy of the keychain that has the most secrets. Returns `None` if `configured` decrypts neither copy.
pub(crate) fn load(data_dir: &Path, configured: &ClusterSecret) -> Result<Option<KeychainState>, SecretFileError> {
    let wrapping = SecretWrapping::new(configured.bytes());
    let mut failure = None;
    let mut newest: Option<KeychainState> = None;
    for path in [FILE, COPY_FILE].map(|name| data_dir.join(name)) {
        match std::fs::read(&path) {
            Ok(bytes) => {
                let slots: Vec<Vec<u8>> = decode(&bytes).unwrap_or_default();
                let text = slots.iter().find_map(|slot| wrapping.unwrap(PURPOSE, slot));
                let state: Option<KeychainState> = text.and_then(|text| serde_json::from_str(&text).ok());
                if state.as_ref().map(generation) > newest.as_ref().map(generation) {
                    newest = state;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => failure = Some(secret_file::io_error(&path)(error)),
        }
    }
    failure.filter(|_| newest.is_none()).map_or(Ok(newest), Err)
}

fn generation(state: &KeychainState) -> u32 {
    state.history().generation()
}

/// Whether the history has the secret that the fingerprint file records, if there is one. That need not be the current
/// secret, because the fingerprint is written after the keychain.
pub(crate) fn has_recorded_secret(history: &History, recorded: Option<[u8; 8]>) -> bool {
    let fingerprints = |secret: Secret| [ClusterSecret::new(secret.0).fingerprint(), switched_fingerprint(secret)];
    recorded.is_none_or(|recorded| history.secrets().any(|secret| fingerprints(secret).contains(&recorded)))
}

/// The value in the fingerprint file of a node that has switched to this secret. It is not the fingerprint of any
/// secret, so a node that has lost its keychain does not start as if the secret had never been rotated.
pub(crate) fn switched_fingerprint(secret: Secret) -> [u8; 8] {
    ClusterSecret::new(secret.0).fingerprint().map(|byte| !byte)
}

impl KeychainFile {
    /// Loads the keychain of a starting node, and writes it again. That repairs a corrupt copy, and removes the slots
    /// of secrets that are no longer configured.
    pub(crate) fn open(self, rows: &Arc<DiskRows>) -> Result<Arc<Keychain>, SecretFileError> {
        let state = load(&self.data_dir, &self.configured)?;
        let file = RunningFile(self.clone(), Arc::downgrade(rows));
        // A node with a full disk must still start.
        if let Some(Err(error)) = state.as_ref().map(|state| file.write(state)) {
            tracing::warn!(%error, "cannot refresh the stored cluster secrets; retrying at the next start");
        }
        Ok(self.keychain(rows, state))
    }

    /// A keychain that starts with this state, and stores its changes in the file.
    pub(crate) fn keychain(&self, rows: &Arc<DiskRows>, state: Option<KeychainState>) -> Arc<Keychain> {
        let file = RunningFile(self.clone(), Arc::downgrade(rows));
        Keychain::durable(&self.env, &self.configured, state, Box::new(file))
    }

    /// Replaces the keychain, and waits until it is durable.
    pub(crate) fn write(&self, state: &KeychainState) -> Result<(), SecretFileError> {
        let history = state.history();
        let text = serde_json::to_string(state).expect("a keychain contains no maps");
        let seal = |secret: Secret| {
            let slot = SecretWrapping::new(&secret.0).wrap(&*self.env.random, PURPOSE, &text);
            slot[..].to_vec()
        };
        let usable = history.secrets().skip_while(|secret| secret.0 != *self.configured.bytes());
        let content = encode(&usable.map(seal).collect::<Vec<_>>());
        for name in [COPY_FILE, FILE] {
            secret_file::write(&self.data_dir.join(name), &content)?;
        }
        if history.is_rotated() {
            let text = format!("{}\n", hex(&switched_fingerprint(history.current())));
            secret_file::write_public(&self.data_dir.join(FINGERPRINT_FILE), &text)?;
        }
        Ok(())
    }
}

impl RunningFile {
    fn write(&self, state: &KeychainState) -> Result<(), SaveError> {
        let RunningFile(file, rows) = self;
        let rows = rows.upgrade().ok_or_else(|| SaveError("the node has stopped".to_owned()))?;
        // A binary that predates this format would ignore the keychain, and admit revoked nodes.
        if state.history().is_rotated() {
            let entered = rows.enter_format(SINCE_SECRET_ROTATION);
            entered.map_err(|error| SaveError(error.to_string()))?;
        }
        file.write(state).map_err(|error| SaveError(error.to_string()))
    }
}

impl KeychainStore for RunningFile {
    fn save(&self, state: Arc<KeychainState>) -> Boxed<'static, Result<(), SaveError>> {
        let file = self.clone();
        Box::pin(async move {
            let written = tokio::task::spawn_blocking(move || file.write(&state)).await;
            written.unwrap_or_else(|error| Err(SaveError(error.to_string())))
        })
    }
}
