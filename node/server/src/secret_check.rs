//! Keeps a node from running with a different cluster secret than the one that its data was written with.
//!
//! The data directory records a fingerprint of the secret, but only once that secret has decrypted the cluster's stored
//! keys. Recording it earlier would make a mistake permanent: a mistyped secret on a new node, or a wrong one at the
//! first start after an upgrade. Until then, each start tests the secret against the keys in the node's own replica. A
//! node without such a replica cannot serve with a wrong secret, because the nodes that have one reject its
//! connections.
//!
//! After a rotation, a secret is correct if it decrypts the [stored keychain](super::keychain_file).

use std::path::{Path, PathBuf};
use std::time::Duration;

use trellis_cluster::folder::NodeDirectoryError;
use trellis_config::variables::{ACCEPT_SECRET, EARLIER_SECRETS, Variables};
use trellis_env::{Env, audit, secret_file};
use trellis_link::ClusterSecret;
use trellis_s3api::object::{hex, unhex};
use trellis_spec::secret::Secret;
use trellis_store::{ClusterStore, SecretEvidence};

use crate::keychain_file::{self, FINGERPRINT_FILE as FILE};
use crate::keychain_restore;

const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// A secret whose fingerprint the data directory does not record yet.
#[derive(Debug)]
pub(crate) struct UnrecordedSecret {
    data_dir: PathBuf,
    fingerprint: [u8; 8],
    /// Whether the operator has accepted this secret, even if it does not match the data.
    is_accepted: bool,
}

/// Compares the secret with the recorded fingerprint, and returns `None` if they match. Changes nothing.
pub(crate) fn check_fingerprint(
    data_dir: &Path,
    secret: &ClusterSecret,
) -> Result<Option<UnrecordedSecret>, NodeDirectoryError> {
    // A restore verifies the secret itself.
    if is_confirmed(data_dir, secret)? || keychain_restore::is_requested() {
        return Ok(None);
    }
    let path = data_dir.join(FILE);
    let keychain = data_dir.join(keychain_file::FILE);
    let recorded = recorded_fingerprint(data_dir)?;
    let fingerprint = secret.fingerprint();
    let variables = Variables::from_environment();
    let unrecorded = UnrecordedSecret {
        data_dir: data_dir.to_owned(),
        fingerprint,
        is_accepted: variables.text(ACCEPT_SECRET).ok().flatten().and_then(unhex) == Some(fingerprint),
    };
    let is_correct = recorded == Some(keychain_file::switched_fingerprint(Secret(*secret.bytes())))
        || keychain_file::load(data_dir, secret)?.is_some();
    match recorded {
        _ if is_correct && !unrecorded.is_accepted => {
            let problem = if keychain.exists() {
                "it is corrupt, or older than the last rotation of the cluster secret"
            } else {
                "it is missing, although the cluster secret was rotated"
            };
            Err(keychain_error(data_dir, problem))
        }
        _ if keychain.exists() && !unrecorded.is_accepted => {
            Err(unrecorded.wrong_secret_error(format!("it does not decrypt {}", keychain.display())))
        }
        Some(recorded) if !unrecorded.is_accepted => {
            Err(unrecorded.wrong_secret_error(format!("{} contains {}", path.display(), hex(&recorded))))
        }
        Some(_) | None => Ok(Some(unrecorded)),
    }
}

/// Whether the secret is the recorded one, or decrypts a keychain that is as recent as the recorded fingerprint.
pub(crate) fn is_confirmed(data_dir: &Path, secret: &ClusterSecret) -> Result<bool, NodeDirectoryError> {
    let state = keychain_file::load(data_dir, secret)?;
    let recorded = recorded_fingerprint(data_dir)?;
    Ok(recorded == Some(secret.fingerprint())
        || state.is_some_and(|state| keychain_file::has_recorded_secret(state.history(), recorded)))
}

/// The error for a keychain file that lacks secrets which the data needs.
pub(crate) fn keychain_error(data_dir: &Path, problem: &str) -> NodeDirectoryError {
    let message = format!(
        "{problem}. The node does not start, because it could not decrypt all of its data. Start it while another node \
         is reachable, restore the file from a backup made after the last rotation, or put all earlier secrets into \
         {EARLIER_SECRETS}; see \"Lost cluster-secrets file\" in docs/operate/recovery.md"
    );
    let path = data_dir.join(keychain_file::FILE);
    secret_file::io_error(&path)(std::io::Error::other(message)).into()
}

/// The fingerprint that the data directory records, if any.
pub(crate) fn recorded_fingerprint(data_dir: &Path) -> Result<Option<[u8; 8]>, NodeDirectoryError> {
    let path = data_dir.join(FILE);
    Ok(match std::fs::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        // A corrupt file counts as missing, so the secret is verified again.
        read => unhex(String::from_utf8_lossy(&read.map_err(secret_file::io_error(&path))?).trim()),
    })
}

impl UnrecordedSecret {
    /// Records the fingerprint if the secret decrypts all stored keys, and fails if it decrypts none. Returns `self`
    /// for a later attempt if there are no keys to test the secret against.
    pub(crate) fn verify(self, evidence: SecretEvidence) -> Result<Option<Self>, NodeDirectoryError> {
        match (evidence.readable, evidence.unreadable) {
            _ if self.is_accepted => {
                tracing::warn!(
                    "accepted the cluster secret because of {ACCEPT_SECRET}; keys and objects that were encrypted with \
                     another secret cannot be read"
                );
                audit::automatic(ACCEPT_SECRET, "accept another cluster secret", serde_json::Value::Null);
                self.record();
            }
            (0, 0) => return Ok(Some(self)),
            (0, _) => return Err(self.wrong_secret_error("it decrypts none of the stored keys".to_owned())),
            (_, 0) => self.record(),
            // Earlier releases ran with any secret, so the keys may be encrypted with several. No fingerprint is
            // recorded, because the operator may need each of the secrets to rescue the data.
            (readable, unreadable) => tracing::warn!(
                readable,
                unreadable,
                "some stored keys were encrypted with another cluster secret; see docs/operate/recovery.md"
            ),
        }
        Ok(None)
    }

    /// Verifies the secret as soon as a stored key can be read from a quorum.
    pub(crate) async fn verify_later(mut self, env: Env, store: ClusterStore) {
        let mut delay = RETRY_DELAY_MIN;
        loop {
            env.clock.sleep(delay).await;
            delay = RETRY_DELAY_MAX.min(delay * 2);
            let evidence = store.secret_evidence().await.unwrap_or_default();
            if store.keychain().generation() > 0 {
                // A peer has accepted the secret, and the keychain has been recorded in place of its fingerprint.
                return;
            }
            // Recording the fingerprint waits for the disk, which must not block a network thread.
            let Ok(verified) = tokio::task::spawn_blocking(move || self.verify(evidence)).await else {
                return;
            };
            match verified {
                Ok(Some(unverified)) => self = unverified,
                Ok(None) => return,
                // This happens only if the peers store keys from a release that did not check its secret.
                Err(error) => return tracing::error!(%error, "the cluster runs with a wrong cluster secret"),
            }
        }
    }

    /// Writes the fingerprint to the data directory. A failure must not stop the node, which has to start on a full
    /// disk.
    fn record(&self) {
        let text = format!("{}\n", hex(&self.fingerprint));
        if let Err(error) = secret_file::write_public(&self.data_dir.join(FILE), &text) {
            tracing::warn!(%error, "cannot record the fingerprint of the cluster secret; retrying at the next start");
        }
    }

    fn wrong_secret_error(&self, cause: String) -> NodeDirectoryError {
        NodeDirectoryError::OtherSecret { directory: self.data_dir.clone(), fingerprint: hex(&self.fingerprint), cause }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(data_dir: &Path, secret: u8, readable: usize, unreadable: usize) -> Result<(), NodeDirectoryError> {
        let unrecorded = check_fingerprint(data_dir, &ClusterSecret::new([secret; 32]))?;
        let evidence = SecretEvidence { readable, unreadable };
        unrecorded.map(|secret| secret.verify(evidence)).transpose().map(drop)
    }

    #[test]
    fn fingerprint_is_recorded_only_if_the_secret_decrypts_every_key() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = directory.path();
        let file = directory.path().join(FILE);
        start(data_dir, 2, 0, 0).unwrap();
        start(data_dir, 3, 1, 1).unwrap();
        assert!(matches!(start(data_dir, 4, 0, 2), Err(NodeDirectoryError::OtherSecret { .. })));
        assert!(!file.exists());

        start(data_dir, 1, 2, 0).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "37724e5fe84bcdd2\n");
        assert!(matches!(start(data_dir, 2, 0, 0), Err(NodeDirectoryError::OtherSecret { .. })));
        start(data_dir, 1, 0, 0).unwrap();
    }

    #[test]
    fn corrupt_fingerprint_is_replaced_after_the_secret_is_verified() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(FILE), [0xff, 0]).unwrap();
        assert!(start(directory.path(), 2, 0, 1).is_err());
        start(directory.path(), 1, 1, 0).unwrap();
        assert!(start(directory.path(), 2, 0, 0).is_err());
    }
}
