//! Runs a [rotation of the cluster secret](trellis_spec::secret), and finds the keys that predate one.
//!
//! The decision for each generation is an [entry](crate::api::entries), so it stays linearizable while layouts change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::secrets::{self, RECONNECT_TIME};
use trellis_cluster::{Replica, stale_system_table};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::{Keychain, SaveError};
use trellis_s3api::bucket::{AccessKey, Secret as SecretAccessKey};
use trellis_s3api::encryption::DEFAULT_KEY;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{hex, unhex};
use trellis_spec::row::{Address, Blob, Row, RowKey};
use trellis_spec::secret::{Membership, NodeKey, Rotation, RotationFailure, RotationStep, Secret, SecretId};

use crate::access::keys::Arrival;
use crate::access::keys::row::KeyRow;
use crate::api::entries;
use crate::common::support::system_table;
use crate::encryption::document;
use crate::{ClusterStore, NewKey, SecretError};

/// The kind of the entries. Each is named by its generation, and holds the ID of that generation's secret.
const KIND: &str = "cluster-secret";

/// Why a rotation did not finish. It can always be run again, on any member.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// The protocol has ended without switching to a new secret.
    #[error("{}", describe(*.0))]
    Failed(RotationFailure),
    /// This node could not switch.
    #[error("{0}; repair the data directory's disk, and run the command again")]
    Save(#[from] SaveError),
    /// The decision could not be read or written.
    #[error("the rotation was interrupted: {0}; run the command again, on any node")]
    Store(#[from] StoreError),
    /// The secret was rotated, but some encryption keys have no new version yet.
    #[error("the cluster secret was rotated, but not all encryption keys were: {0}; run the command again")]
    EncryptionKeys(#[from] SecretError),
}

/// An access key whose secret was created under an earlier cluster secret. A user's access key has the name and the
/// operator access of its user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutdatedKey {
    pub id: String,
    pub name: String,
    pub is_operator: bool,
    /// The generation of the cluster secret that encrypts it.
    pub generation: u32,
}

fn describe(failure: RotationFailure) -> &'static str {
    match failure {
        RotationFailure::TooFewHolders => {
            "the new cluster secret was not stored on a majority of the remaining storage nodes, so it is not in use; \
             check `trellis status`, and run the command again"
        }
        RotationFailure::ProposalUnreachable => {
            "an interrupted rotation must be finished first, but only offline nodes can have its secret; start them or \
             revoke them, and run the command again"
        }
        RotationFailure::CoordinatorExcluded => {
            "an interrupted rotation must be finished first, but it excludes this node; run the command on another node"
        }
        RotationFailure::Conflict => {
            "another rotation of the cluster secret took effect first; check `trellis cluster-secret status`, and run \
             the command again"
        }
    }
}

impl ClusterStore {
    /// This node's generations of the cluster secret.
    pub fn keychain(&self) -> &Arc<Keychain> {
        self.access_keys.wrapping.keychain()
    }

    /// Replaces the cluster secret with one that only the members receive, and adds a version to every encryption key.
    #[boxed]
    pub async fn rotate_cluster_secret(&self, membership: Membership) -> Result<(), RotationError> {
        self.switch_to_new_secret(membership).await?;
        self.survey_switched(RECONNECT_TIME).await;
        for name in self.outdated_encryption_keys().await? {
            match self.encryption_keys.rotate(&name).await {
                // A key that is being deleted encrypts nothing new.
                Ok(_) | Err(SecretError::BeingDeleted(_) | SecretError::NoSuchKey(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // Until their caches expire, other nodes encrypt with the previous versions.
        self.wait_for_cached_settings().await;
        Ok(())
    }

    async fn switch_to_new_secret(&self, membership: Membership) -> Result<(), RotationError> {
        let coordinator = &*self.coordinator;
        let keychain = self.keychain();
        let mut secret = Secret([0; 32]);
        coordinator.env.random.fill(&mut secret.0);
        let mut rotation = Rotation::new(keychain.state().history().clone(), membership, secret);
        let mut decided_by = None;
        loop {
            let name = rotation.generation().to_string();
            match rotation.step().clone() {
                RotationStep::ReadDecision => {
                    let entry = entries::get(coordinator, KIND, &name).await?;
                    decided_by = entry.as_ref().map(|entry| entry.written_by);
                    rotation.on_decision::<NodeRules>(entry.map(|entry| decode_id(&entry.text)));
                }
                RotationStep::Fetch(id) => {
                    let members = rotation.members::<NodeRules>();
                    let replies = secrets::fetch(coordinator, &members, id).await;
                    rotation.on_disclosures::<NodeRules>(&replies, keychain.state().history());
                }
                RotationStep::Distribute(proposal) => {
                    let holders = secrets::distribute(coordinator, &proposal).await;
                    rotation.on_stored::<NodeRules>(&holders, &self.storage_nodes());
                }
                RotationStep::Decide { proposal, expected } => {
                    let text = Blob::from(hex(&proposal.current().id().0).as_bytes());
                    let swap = entries::swap(coordinator, KIND, &name, expected.and(decided_by), Some(text));
                    rotation.on_decided::<NodeRules>(swap.await?);
                }
                RotationStep::Switch(history) => {
                    keychain.switch(history).await?;
                    rotation.on_switched::<NodeRules>(keychain.state().history());
                }
                RotationStep::Done => return Ok(()),
                RotationStep::Failed(failure) => return Err(RotationError::Failed(failure)),
            }
        }
    }

    fn storage_nodes(&self) -> BTreeSet<NodeKey> {
        let snapshot = self.coordinator.layouts().now();
        let members = snapshot.members();
        let storage_nodes = members.filter(|member| member.role.stores());
        storage_nodes.map(|member| member.key).collect()
    }

    /// Queries the members for whether they have switched, unless all are known to have, and records the result in the
    /// keychain. A member that is not connected is waited for during `resend_time`.
    pub async fn survey_switched(&self, resend_time: Duration) {
        let state = self.keychain().state();
        if state.history().members().is_subset(&state.switched) {
            return;
        }
        let switched = secrets::survey_switched(&self.coordinator, state.history(), resend_time).await;
        // After a failure, the next survey records the result.
        let generation = state.history().generation();
        let _ = self.keychain().record_switched(generation, switched).await;
    }

    /// The encryption keys whose newest version was created under an earlier cluster secret.
    pub async fn outdated_encryption_keys(&self) -> Result<Vec<String>, StoreError> {
        let wrapping = &self.access_keys.wrapping;
        let current = self.keychain().generation();
        let stored = entries::list(&self.coordinator, document::KIND).await?;
        let mut outdated = Vec::new();
        if current > 0 && stored.iter().all(|(name, _)| name != DEFAULT_KEY) {
            outdated.push(DEFAULT_KEY.to_owned());
        }
        for (name, text) in stored {
            if document::generation_in_use(wrapping, &name, &text)?.is_some_and(|generation| generation < current) {
                outdated.push(name);
            }
        }
        Ok(outdated)
    }

    /// The access keys whose secret was created under an earlier cluster secret.
    pub async fn outdated_access_keys(&self) -> Result<Vec<OutdatedKey>, StoreError> {
        let wrapping = &self.access_keys.wrapping;
        let current = self.keychain().generation();
        let rows = system_table(&self.coordinator, &Address::access_key("").key).await?;
        let keys: Vec<KeyRow> = rows.iter().filter_map(|(_, row)| KeyRow::read(row)).collect();
        let by_id: BTreeMap<&String, &KeyRow> = keys.iter().map(|row| (&row.key.id, row)).collect();
        let outdated = |row: &KeyRow| {
            let user = row.attachments.user.as_ref().and_then(|id| by_id.get(id).copied());
            let (_, generation) = wrapping.unwrap_with_generation(&row.key.id, &row.key.wrapped_secret)?;
            (generation < current).then(|| OutdatedKey {
                id: row.key.id.clone(),
                name: user.unwrap_or(row).key.name.clone(),
                is_operator: user.unwrap_or(row).is_operator,
                generation,
            })
        };
        Ok(keys.iter().filter_map(outdated).collect())
    }

    /// Whether a revoked node may know the secret of this key, or `used` is not the key's present secret.
    pub async fn is_exposed_key(&self, id: &AccessKey, used: Option<&SecretAccessKey>) -> Result<bool, StoreError> {
        self.access_keys.is_exposed(id, used).await
    }

    /// Fails if this secret cannot be imported, because a revoked node may know it.
    pub async fn check_imported_secret(&self, key: &NewKey, arrival: Arrival) -> Result<(), StoreError> {
        let generation = self.access_keys.import_generation(key.id.as_str(), &key.secret, arrival);
        generation.await.map(drop)
    }
}

/// The ID of the secret of each generation after the first, according to this node's own replica.
pub fn decided_secrets(replica: &Replica) -> BTreeMap<u32, SecretId> {
    let prefix = Address::entries(KIND);
    let decision = |(key, row): (RowKey, Row)| {
        let Row::Entry(entry) = row else { return None };
        let generation: u32 = str::from_utf8(key.strip_prefix(&prefix[..])?).ok()?.parse().ok()?;
        Some((generation, decode_id(&entry.text)))
    };
    let rows = stale_system_table(replica, &prefix);
    rows.into_iter().filter_map(decision).collect()
}

/// The ID in a decision. Invalid content counts as the ID of a proposal that no node has.
fn decode_id(text: &[u8]) -> SecretId {
    SecretId(str::from_utf8(text).ok().and_then(unhex).unwrap_or_default())
}
