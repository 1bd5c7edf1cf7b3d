//! The access key and the buckets that a cluster creates at its first start, and later changes of their
//! variables.
//!
//! Every step is idempotent, so any number of nodes may run them concurrently, and a restart completes an interrupted
//! start.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use trellis_admin::{bucket_name, check_key_id, check_key_secret};
use trellis_cluster::folder::read_name;
use trellis_config::variables::{ACCESS_KEY_ID, BUCKETS, PUBLIC_BUCKETS, SECRET_ACCESS_KEY, Variables, invalid, items};
use trellis_config::{Config, ConfigError};
use trellis_env::{Env, audit, boxed};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::{AccessKey, BucketName, Secret};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_spec::row::Blob;
use trellis_store::{
    Arrival, ClusterStore, ImportOutcome, KeyError, KeyRights, NewKey, Provenance, RightChange, RightsError,
};

use crate::bucket_variables::{Applier, BucketVariables, report_still_public};
use crate::replaced_keys::{ReplacedKeys, credentials_digest, secret_subject};
use crate::variable_history::{Observation, Verdict};

const RETRY_DELAY: Duration = Duration::from_millis(200);
const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(5);
const KEY_NAME: &str = "first";
/// The permissions of a cluster's first access key.
pub(crate) const FIRST_KEY_RIGHTS: KeyRights = KeyRights { creates_buckets: true, operator: true };
/// The kind of the entries (small replicated records) that list the created buckets, so that a restart does not
/// recreate a deleted bucket.
const CREATED_BUCKETS: &str = "first-bucket";

/// The requested key and buckets.
pub struct FirstStart {
    pub key: Option<NewKey>,
    /// Whether the key is from variables, as opposed to `first_access_key_file`.
    is_key_from_variables: bool,
    /// The buckets to create, including the public ones.
    buckets: Vec<BucketName>,
    /// Whether `TRELLIS_BUCKETS` lists any of them.
    has_bucket_list: bool,
    bucket_variables: BucketVariables,
}

/// Records that could not be written, for example on a full disk. No request depends on them, so they do not delay
/// readiness.
#[derive(Default)]
pub(crate) struct Deferred {
    /// The key that this start has created.
    new_key: Option<AccessKey>,
    unrecorded_buckets: Vec<BucketName>,
    unrecorded_variables: Vec<Observation>,
}

impl FirstStart {
    /// Reads and validates the variables.
    pub fn from_variables(variables: &Variables) -> Result<FirstStart, ConfigError> {
        let missing = |name, other| invalid(name, format!("required, because {other} is set"));
        let key = match (variables.value(ACCESS_KEY_ID)?, variables.value(SECRET_ACCESS_KEY)?) {
            (None, None) => None,
            (Some(_), None) => return Err(missing(SECRET_ACCESS_KEY, ACCESS_KEY_ID)),
            (None, Some(_)) => return Err(missing(ACCESS_KEY_ID, SECRET_ACCESS_KEY)),
            (Some(id), Some(secret)) => {
                check_key_id(&id).map_err(|problem| invalid(ACCESS_KEY_ID, problem))?;
                check_key_secret(&secret).map_err(|problem| invalid(SECRET_ACCESS_KEY, problem))?;
                let id = AccessKey(id);
                let secret = Secret(secret);
                Some(NewKey { id, secret })
            }
        };
        let names = variables.value(BUCKETS)?.unwrap_or_default();
        let buckets: Result<Vec<BucketName>, _> = items(&names).map(bucket_name).collect();
        let mut buckets = buckets.map_err(|problem| invalid(BUCKETS, problem))?;
        // `doubtful_variables` reports the errors.
        let (bucket_variables, _) = BucketVariables::read(variables);
        for bucket in bucket_variables.public_buckets() {
            if !buckets.contains(bucket) {
                buckets.push(bucket.clone());
            }
        }
        Ok(FirstStart {
            is_key_from_variables: key.is_some(),
            key,
            buckets,
            has_bucket_list: items(&names).next().is_some(),
            bucket_variables,
        })
    }

    /// The variables of this process, and `first_access_key_file` if they define no key.
    pub fn of(config: &Config, path: &Path) -> Result<FirstStart, ConfigError> {
        let mut first_start = FirstStart::from_variables(&Variables::from_environment())?;
        if first_start.key.is_none() {
            first_start.key = config.first_access_key(path)?;
        }
        first_start.require_owner()?;
        Ok(first_start)
    }

    /// Fails if there are buckets but no key to own them. Public buckets only cause a warning.
    pub fn require_owner(&self) -> Result<(), ConfigError> {
        if self.key.is_none() && !self.buckets.is_empty() {
            let problem = format!("the buckets need an owner; set {ACCESS_KEY_ID} and {SECRET_ACCESS_KEY}");
            if self.has_bucket_list {
                return Err(invalid(BUCKETS, problem));
            }
            tracing::warn!("{PUBLIC_BUCKETS} was ignored: {problem}");
        }
        Ok(())
    }

    /// Creates the key and its buckets, applies the variables that have changed on `node`, and retries until the cluster
    /// has a quorum.
    #[boxed]
    pub(crate) async fn create(&self, env: &Env, store: &ClusterStore, node: &str) -> Deferred {
        let mut deferred = Deferred::default();
        while let Err(error) = self.try_create(store, node, &mut deferred).await {
            tracing::debug!(%error, "cannot create the first access key and its buckets yet");
            env.clock.sleep(RETRY_DELAY).await;
        }
        deferred
    }

    async fn try_create(&self, store: &ClusterStore, node: &str, deferred: &mut Deferred) -> Result<(), KeyError> {
        if let Some(key) = self.import_key(store, node, deferred).await? {
            self.create_buckets(store, node, &key.id, deferred).await?;
        } else {
            report_still_public(store, node).await?;
        }
        Ok(())
    }

    /// Creates the key unless its ID was ever used, and applies a change of its ID or its secret. Returns the key, or
    /// `None` if none is configured, or if it was deleted, is disabled, has expired or has a secret that cannot be imported.
    pub(crate) async fn import_key(
        &self,
        store: &ClusterStore,
        node: &str,
        deferred: &mut Deferred,
    ) -> Result<Option<&NewKey>, KeyError> {
        let Some(key) = &self.key else { return Ok(None) };
        let replaced =
            if self.is_key_from_variables { Some(ReplacedKeys::find(store, node, key).await?) } else { None };
        let is_id_used = self.create_key(store, key, deferred).await?;
        if let Some(replaced) = replaced {
            apply_secret(store, node, key, replaced.is_first_to_change().await?, deferred).await?;
            // This does not depend on the new key, because the operator may be responding to a leak.
            replaced.discard_secrets().await?;
        }
        if !is_id_used {
            return Ok(None);
        }
        if !self.is_key_from_variables && self.buckets.is_empty() {
            return Ok(Some(key));
        }
        if let Some(user) = store.user_of(&key.id).await? {
            tracing::warn!(
                id = %key.id,
                %user,
                "the first access key belongs to a user and cannot own buckets, so none are created; set {ACCESS_KEY_ID} to \
                 another ID"
            );
            return Ok(None);
        }
        if store.signer(&key.id).await?.is_none() {
            tracing::warn!(
                id = %key.id,
                "the first access key was deleted, is disabled or has expired, so neither it nor its buckets are created; set \
                 {ACCESS_KEY_ID} to a new ID to create another key"
            );
            return Ok(None);
        }
        Ok(Some(key))
    }

    /// Creates the key unless its ID was ever used. Returns `false` if its secret cannot be imported.
    async fn create_key(&self, store: &ClusterStore, key: &NewKey, deferred: &mut Deferred) -> Result<bool, KeyError> {
        if store.access_keys.is_key_id_used(&key.id).await? {
            return Ok(true);
        }
        // The key is noted before it is imported, because an import can take effect even if it fails or reports that
        // the key exists.
        deferred.new_key = Some(key.id.clone());
        let name = unused_key_name(store).await?;
        let outcome =
            store.access_keys.import_key(&name, key, FIRST_KEY_RIGHTS, Provenance::default(), Arrival::Local).await;
        if let Err(KeyError::Store(StoreError::InvalidRequest(reason))) = &outcome {
            tracing::warn!(%reason, "neither the first access key nor its buckets are created");
            deferred.new_key = None;
            return Ok(false);
        }
        if outcome? == ImportOutcome::Created {
            let actor = if self.is_key_from_variables { ACCESS_KEY_ID } else { "first_access_key_file" };
            audit::automatic(actor, "create the first access key", json!({ "id": key.id.as_str() }));
        }
        Ok(true)
    }

    /// Creates the buckets that no earlier start created, and applies the changes of their variables.
    pub(crate) async fn create_buckets(
        &self,
        store: &ClusterStore,
        node: &str,
        owner: &AccessKey,
        deferred: &mut Deferred,
    ) -> Result<(), StoreError> {
        let origin = Origin::new(owner.clone());
        for bucket in &self.buckets {
            if deferred.unrecorded_buckets.contains(bucket) {
                continue;
            }
            if store.entry(CREATED_BUCKETS, bucket.as_str()).await?.is_some() {
                continue;
            }
            // Applications that come from MinIO's image send public ACLs, and expect private objects.
            let block = PublicAccessBlock::IGNORE_ACLS;
            match store.buckets.new_bucket(&origin, bucket, block, None).await {
                Ok(_) => {
                    let details = json!({ "bucket": bucket.as_str(), "owner": owner.as_str() });
                    audit::automatic(BUCKETS, "create a bucket", details);
                }
                Err(StoreError::BucketAlreadyOwnedByYou | StoreError::BucketAlreadyExists) => {}
                Err(error) => return Err(error),
            }
            if record_bucket(store, bucket).await.is_err() {
                deferred.unrecorded_buckets.push(bucket.clone());
            }
        }
        let applier = Applier { store, node, owner };
        let mut observations = Vec::new();
        if !self.buckets.is_empty() {
            let is_new_key = deferred.new_key.as_ref() == Some(owner);
            observations.push(self.transfer_buckets(&applier, is_new_key).await?);
        }
        self.bucket_variables.apply(&applier, &self.buckets, &mut observations).await?;
        for observation in observations {
            deferred.record(store, observation).await;
        }
        Ok(())
    }

    /// Transfers the buckets from the previous first key if the operator has changed the key's ID. A restart with the same
    /// ID changes nothing, and the buckets of other keys are never transferred.
    async fn transfer_buckets(&self, applier: &Applier<'_>, is_new_key: bool) -> Result<Observation, StoreError> {
        let Applier { store, node, owner } = *applier;
        let (observation, verdict) = Observation::compare(store, node, "owner".to_owned(), owner.0.clone()).await?;
        // The record repeats an interrupted transfer. A cluster that has just been upgraded has no record yet.
        let has_changed = self.is_key_from_variables && (is_new_key || matches!(verdict, Verdict::Changed(_)));
        for name in &self.buckets {
            let Some(bucket) = store.buckets.bucket_uncached(name).await?.filter(|bucket| bucket.owner != *owner)
            else {
                continue;
            };
            let previous = bucket.owner;
            let was_first_key = verdict == Verdict::Changed(previous.0.clone())
                || store.access_keys.key_uncached(&previous).await?.is_some_and(|key| is_first_key_name(&key.name));
            if has_changed && was_first_key {
                // A transfer would suspend the keys that the previous owner has created for this bucket.
                let keys =
                    store.access_keys.list_keys().await.map_err(|error| StoreError::Internal(error.to_string()))?;
                let mut children = keys.iter().filter(|key| key.parent.as_ref() == Some(&previous.0));
                let (change, action) = if children.any(|key| key.bucket.as_deref() == Some(bucket.name.as_str())) {
                    (RightChange::AllowWrite, "grant access to a bucket")
                } else {
                    (RightChange::Own, "transfer a bucket")
                };
                store.buckets.change_permission(name, owner, change).await.map_err(|error| match error {
                    RightsError::Store(error) => error,
                    RightsError::IsOwner(_) | RightsError::EverybodyReads => StoreError::Internal(error.to_string()),
                })?;
                let details = json!({ "bucket": name.as_str(), "key": owner.as_str() });
                audit::automatic(ACCESS_KEY_ID, action, details);
            } else if bucket.grants.iter().all(|grant| grant.key != *owner) {
                tracing::warn!(
                    bucket = %name,
                    "a bucket of {BUCKETS} belongs to another access key; grant access with `trellis bucket allow`"
                );
            }
        }
        Ok(observation)
    }
}

/// Reports the buckets that stay public if the node has no first access key. It does not delay readiness.
pub fn report_removed_variables(env: &Env, store: &ClusterStore, config: &Config, path: &Path) {
    if Variables::from_environment().is_set(ACCESS_KEY_ID) || matches!(config.first_access_key(path), Ok(Some(_))) {
        return;
    }
    let Ok(node) = read_name(&config.data_dir) else {
        return;
    };
    let clock = env.clock.clone();
    let store = store.clone();
    let node = node.to_string();
    let report = async move {
        while report_still_public(&store, &node).await.is_err() {
            clock.sleep(REPORT_RETRY_DELAY).await;
        }
    };
    env.spawner.spawn("removed-variables", Box::pin(report));
}

/// The first of the names `first`, `first-2` and so on that no access key has.
async fn unused_key_name(store: &ClusterStore) -> Result<String, KeyError> {
    let keys = store.access_keys.list_keys().await?;
    let mut name = KEY_NAME.to_owned();
    let mut number = 1;
    while keys.iter().any(|key| key.name == name) {
        number += 1;
        name = format!("{KEY_NAME}-{number}");
    }
    Ok(name)
}

pub fn is_first_key_name(name: &str) -> bool {
    let numbered = name.split_once('-').filter(|(_, number)| number.parse::<u32>().is_ok());
    numbered.map_or(name, |(stem, _)| stem) == KEY_NAME
}

/// Gives the key the secret from the variable if the operator has changed that variable, or if this node
/// `is_first_to_change` to this ID.
async fn apply_secret(
    store: &ClusterStore,
    node: &str,
    key: &NewKey,
    is_first_to_change: bool,
    deferred: &mut Deferred,
) -> Result<(), KeyError> {
    let Some(has_secret) = store.access_keys.key_has_secret(key).await? else {
        return Ok(());
    };
    let id = key.id.as_str();
    let digest = credentials_digest(store, id, &key.secret);
    let (observation, verdict) = Observation::compare(store, node, secret_subject(id), digest).await?;
    let is_change = is_first_to_change || matches!(verdict, Verdict::Changed(_));
    match (has_secret, is_change) {
        (true, _) => {}
        (false, true) => {
            let result = store.access_keys.import_secret(key.id.as_str(), &key.secret, Arrival::Local).await;
            if let Err(KeyError::Store(StoreError::InvalidRequest(reason))) = &result {
                tracing::warn!(%reason, "the new value of {SECRET_ACCESS_KEY} was ignored");
                return Ok(());
            }
            result?;
            let details = json!({ "id": key.id.as_str() });
            audit::automatic(SECRET_ACCESS_KEY, "change the secret of the first access key", details);
        }
        (false, false) => tracing::warn!(
            id = %key.id,
            "{SECRET_ACCESS_KEY} was ignored, because the access key has got another secret from a command or another \
             node, or before an upgrade; the variable takes effect when you give it a new value"
        ),
    }
    let observation = if is_change { observation.into_change() } else { observation };
    deferred.record(store, observation).await;
    Ok(())
}

/// Records that a bucket of the variables has been created.
async fn record_bucket(store: &ClusterStore, bucket: &BucketName) -> Result<(), StoreError> {
    let record = Some(Blob::from(&[][..]));
    store.change_entry(CREATED_BUCKETS, bucket.as_str(), None, record).await?;
    Ok(())
}

impl Deferred {
    /// Records the value of a variable now if possible, so that a change after the shortest run is detected.
    async fn record(&mut self, store: &ClusterStore, observation: Observation) {
        if !self.unrecorded_variables.is_empty() || observation.record(store).await.is_err() {
            self.unrecorded_variables.push(observation);
        }
    }

    /// Retries the records until they are written.
    #[boxed]
    pub(crate) async fn finish(self, env: &Env, store: &ClusterStore) {
        for bucket in &self.unrecorded_buckets {
            while let Err(error) = record_bucket(store, bucket).await {
                tracing::debug!(%error, %bucket, "cannot record the creation of a bucket yet");
                env.clock.sleep(RECORD_RETRY_DELAY).await;
            }
        }
        for observation in &self.unrecorded_variables {
            while let Err(error) = observation.record(store).await {
                tracing::debug!(%error, "cannot record the value of a variable yet");
                env.clock.sleep(RECORD_RETRY_DELAY).await;
            }
        }
    }
}
