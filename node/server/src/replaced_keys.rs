//! Discards the secret of a first access key when a node's variables name another ID.
//!
//! The key itself stays, so that its buckets, grants and child keys are unaffected, and its ID can be used again.
//!
//! An [entry](trellis_store::StoredEntry) for each node lists the keys from its variables. A new key is added before it
//! is created, and the others are removed after their secrets are gone, so the next start completes an interrupted change.
//! The [history](super::variable_history) of a discarded secret gets the empty value. Nodes that still have the old
//! variables therefore do not restore the secret, and a node whose variables are changed back does.

use std::collections::BTreeMap;

use serde_json::json;
use trellis_config::variables::ACCESS_KEY_ID;
use trellis_env::{audit, boxed};
use trellis_s3api::bucket::Secret;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;
use trellis_store::{ClusterStore, KeyError, KeySummary, NewKey};

use crate::first_start::is_first_key_name;
use crate::variable_history::{Observation, is_unset, subjects_of};

/// The kind of the entries, which are named after a node.
const KIND: &str = "first-key";
/// The start of the subject of a secret's history. The key's ID follows it.
const SECRET_PREFIX: &str = "secret/";

/// The [`credentials_digest`] from a node's variables, by the ID of the key.
type NodeKeys = BTreeMap<String, String>;

/// The subject of the history of a key's secret.
pub(crate) fn secret_subject(id: &str) -> String {
    format!("{SECRET_PREFIX}{id}")
}

/// Identifies an ID together with a secret.
pub(crate) fn credentials_digest(store: &ClusterStore, id: &str, secret: &Secret) -> String {
    store.secret_digest(&format!("{id}\n{}", secret.0))
}

/// The keys that a node's variables named before this start, other than the one that they name now.
pub(crate) struct ReplacedKeys<'a> {
    store: &'a ClusterStore,
    node: &'a str,
    key: &'a NewKey,
    replaced: NodeKeys,
}

impl<'a> ReplacedKeys<'a> {
    /// Finds the keys that `key` replaces on `node`, and adds it to the node's entry.
    pub(crate) async fn find(store: &'a ClusterStore, node: &'a str, key: &'a NewKey) -> Result<Self, KeyError> {
        let entry = store.entry(KIND, node).await?;
        let mut replaced: NodeKeys = match entry {
            Some(entry) => serde_json::from_slice(&entry.text).unwrap_or_default(),
            None => keys_in_histories(store, node, key).await?,
        };
        replaced.remove(key.id.as_str());
        let keys = ReplacedKeys { store, node, key, replaced };
        match keys.save(keys.replaced.clone()).await {
            // A restart must not need free disk space. The next start retries, and the histories name the key until then.
            Err(error) if keys.replaced.is_empty() => tracing::debug!(%error, "cannot record the first access key"),
            result => result?,
        }
        Ok(keys)
    }

    /// Whether this node is the first to change from its previous key to another first key. The secret in its variable
    /// then takes effect, because the previous key is about to stop working.
    pub(crate) async fn is_first_to_change(&self) -> Result<bool, KeyError> {
        for id in self.replaced.keys() {
            if !is_unset(self.store, &secret_subject(id)).await? {
                return is_first_key(self.store, self.key.id.as_str()).await;
            }
        }
        Ok(false)
    }

    /// Discards the secrets of the replaced keys, and removes those keys from the node's entry.
    pub(crate) async fn discard_secrets(&self) -> Result<(), KeyError> {
        if self.replaced.is_empty() {
            return Ok(());
        }
        for (id, digest) in &self.replaced {
            discard_secret(self.store, self.node, id, digest).await?;
        }
        Ok(self.save(NodeKeys::new()).await?)
    }

    /// Makes the node's entry list these keys and the present one.
    async fn save(&self, mut keys: NodeKeys) -> Result<(), StoreError> {
        let id = self.key.id.as_str();
        keys.insert(id.to_owned(), credentials_digest(self.store, id, &self.key.secret));
        let text = Blob::from(json!(keys).to_string().as_bytes());
        loop {
            let entry = self.store.entry(KIND, self.node).await?;
            if entry.as_ref().is_some_and(|entry| entry.text == text) {
                return Ok(());
            }
            let expected = entry.map(|entry| entry.written_by);
            if self.store.change_entry(KIND, self.node, expected, Some(text.clone())).await? {
                return Ok(());
            }
        }
    }
}

/// Discards the secret of a key with which `node` has started. `digest` identifies the credentials that it had then.
#[boxed]
async fn discard_secret<'a>(
    store: &'a ClusterStore,
    node: &'a str,
    id: &'a str,
    digest: &'a str,
) -> Result<(), KeyError> {
    let subject = secret_subject(id);
    let was_discarded = is_unset(store, &subject).await?;
    let secret = store.export_key_secret(id).await?;
    let has_nodes_secret = secret.is_some_and(|secret| credentials_digest(store, id, &secret) == digest);
    // Another secret stays if a command has set it after another node made this change, or if the variable only
    // named somebody else's key by mistake.
    if has_nodes_secret || (!was_discarded && is_first_key(store, id).await?) {
        store.access_keys.discard_secret(id).await?;
        audit::automatic(ACCESS_KEY_ID, "discard the secret of the previous first access key", json!({ "id": id }));
        tracing::info!(id, "{ACCESS_KEY_ID} has changed, so the secret of the previous key is invalid");
    } else if !was_discarded {
        return Ok(());
    }
    let (observation, _) = Observation::compare(store, node, subject, String::new()).await?;
    Ok(observation.into_change().record(store).await?)
}

async fn is_first_key(store: &ClusterStore, id: &str) -> Result<bool, KeyError> {
    let keys = store.access_keys.list_keys().await?;
    let has_first_name = |key: &KeySummary| key.qualified_name.is_none() && is_first_key_name(&key.name);
    Ok(keys.iter().any(|key| key.id == id && has_first_name(key)))
}

/// The previous key of a node that has no entry, according to the histories of secrets. They list every ID with which
/// the node has started, but not in order, so the newest key counts as the previous one.
async fn keys_in_histories(store: &ClusterStore, node: &str, key: &NewKey) -> Result<NodeKeys, KeyError> {
    let subjects = subjects_of(store, node).await?;
    // The variables have probably not changed, and an upgrade alone must not invalidate a secret.
    if subjects.is_empty() || subjects.contains_key(&secret_subject(key.id.as_str())) {
        return Ok(NodeKeys::new());
    }
    let mut keys = store.access_keys.list_keys().await?;
    keys.sort_by_key(|key| key.created_ms);
    let newest = keys.into_iter().rev().find_map(|key| {
        let digest = subjects.get(&secret_subject(&key.id))?.clone();
        Some((key.id, digest))
    });
    Ok(newest.into_iter().collect())
}
