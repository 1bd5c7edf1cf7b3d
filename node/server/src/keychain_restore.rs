//! Rebuilds a lost [keychain file](super::keychain_file) from the operator's copies of all earlier secrets.
//!
//! The node's rows record the ID of the secret of each rotation. That gives the order of the secrets, and shows
//! whether one is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use trellis_cluster::Replica;
use trellis_cluster::folder::NodeDirectoryError;
use trellis_config::variables::{EARLIER_SECRETS, Variables};
use trellis_env::audit;
use trellis_env::seeded::NodeRules;
use trellis_link::{ClusterSecret, KeychainState};
use trellis_spec::secret::{History, Membership, Secret, SecretId};
use trellis_storage::DiskRows;
use trellis_store::{SecretEvidence, SecretWrapping, decided_secrets};

use crate::keychain_file::{KeychainFile, has_recorded_secret};
use crate::secret_check::{is_confirmed, keychain_error, recorded_fingerprint};

/// Whether the operator has provided the earlier secrets.
pub(crate) fn is_requested() -> bool {
    Variables::from_environment().is_set(EARLIER_SECRETS)
}

/// Writes the keychain file, if that is requested and needed. Changes nothing if the secrets do not match the data.
pub(crate) fn run(file: &KeychainFile, rows: &Arc<DiskRows>, replica: &Replica) -> Result<(), NodeDirectoryError> {
    if !is_requested() || is_confirmed(&file.data_dir, &file.configured)? {
        return Ok(());
    }
    let to_error = |problem: String| {
        keychain_error(&file.data_dir, &format!("it cannot be rebuilt from {EARLIER_SECRETS}: {problem}"))
    };
    let mut secrets = provided_secrets().map_err(to_error)?;
    let configured = Secret(*file.configured.bytes());
    secrets.insert(configured);
    let recorded = recorded_fingerprint(&file.data_dir)?;
    let history = rebuild(&secrets, &decided_secrets(replica), recorded).map_err(to_error)?;
    if history.generation_of(configured).is_none() {
        return Err(to_error("this node never used the configured secret".to_owned()));
    }
    let first = SecretWrapping::new(&history.secrets().next().unwrap_or(configured).0);
    let mut state = KeychainState::new(&file.configured);
    state.secrets.switch::<NodeRules>(history);

    // No decision names the first secret, so only the stored keys can show that it is wrong.
    let all = SecretWrapping::with_keychain(file.keychain(rows, Some(state.clone())));
    if SecretEvidence::local(replica, &all).unreadable > 0 && SecretEvidence::local(replica, &first).readable == 0 {
        return Err(to_error("the secret of generation 0 is wrong".to_owned()));
    }
    file.write(&state)?;
    audit::automatic(EARLIER_SECRETS, "rebuild the cluster secrets", serde_json::Value::Null);
    tracing::warn!(
        "rebuilt the stored cluster secrets, without the record of revoked nodes. Remove {EARLIER_SECRETS}, and if a \
         node was ever revoked, replace every credential that `trellis cluster-secret status` lists"
    );
    Ok(())
}

fn provided_secrets() -> Result<BTreeSet<Secret>, String> {
    let value = Variables::from_environment().value(EARLIER_SECRETS);
    let text = value.map_err(|error| error.to_string())?.unwrap_or_default();
    let parse = |word: &str| ClusterSecret::parse(word).map(|secret| Secret(*secret.bytes()));
    let secrets: Option<BTreeSet<Secret>> = text.replace(',', " ").split_whitespace().map(parse).collect();
    secrets.ok_or_else(|| "each secret must have 64 hexadecimal digits".to_owned())
}

/// Orders the secrets by the decisions of the rotations.
fn rebuild(
    secrets: &BTreeSet<Secret>,
    decisions: &BTreeMap<u32, SecretId>,
    recorded: Option<[u8; 8]>,
) -> Result<History, String> {
    if decisions.is_empty() {
        return Err("this node's data records no rotation; remove the variable".to_owned());
    }
    let missing = |generation: u32| format!("the secret of generation {generation} is missing");
    let is_undecided = |secret: &Secret| decisions.values().all(|id| *id != secret.id());
    let undecided: Vec<Secret> = secrets.iter().copied().filter(is_undecided).collect();
    let mut history = match undecided[..] {
        [first] => History::new(first),
        [] => return Err(missing(0)),
        _ => return Err("at least one of the secrets does not belong to this cluster".to_owned()),
    };
    loop {
        let next = history.generation() + 1;
        let decision = decisions.get(&next);
        if let Some(secret) = secrets.iter().find(|secret| decision == Some(&secret.id())) {
            history = history.successor::<NodeRules>(*secret, &Membership::default());
            continue;
        }
        // The last rotation may have been interrupted after its decision, so that its secret was never used.
        let is_complete = match recorded {
            Some(_) => has_recorded_secret(&history, recorded),
            None => decision.is_none(),
        };
        return if is_complete && history.is_rotated() { Ok(history) } else { Err(missing(next)) };
    }
}
