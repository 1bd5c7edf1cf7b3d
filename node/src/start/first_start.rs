//! The access key and the buckets that a cluster creates at its first start.
//!
//! Every step is idempotent, so any number of nodes may run them concurrently, and a restart completes an interrupted
//! start.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use trellis_admin::{bucket_name, check_key_id, check_key_secret};
use trellis_config::variables::{ACCESS_KEY_ID, BUCKETS, SECRET_ACCESS_KEY, Variables, invalid, items};
use trellis_config::{Config, ConfigError};
use trellis_env::{Env, audit, boxed};
use trellis_s3api::bucket::{AccessKey, BucketName, Secret};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_spec::row::Blob;
use trellis_store::{ClusterStore, ImportOutcome, KeyError, NewKey};

use super::operator::make_operator;

const RETRY_DELAY: Duration = Duration::from_millis(200);
const RECORD_RETRY_DELAY: Duration = Duration::from_secs(1);
const KEY_NAME: &str = "first";
/// The kind of the entries (small replicated records) that list the created buckets, so that a restart does not
/// recreate a deleted bucket.
const CREATED_BUCKETS: &str = "first-bucket";

/// The requested key and buckets.
pub(crate) struct FirstStart {
    pub(crate) key: Option<NewKey>,
    /// Whether the key is from variables, as opposed to `first_access_key_file`.
    is_key_from_variables: bool,
    buckets: Vec<BucketName>,
}

/// Work that has to wait until all nodes are online, and therefore must not delay readiness.
#[derive(Default)]
pub(super) struct Deferred {
    pub(super) new_operator: Option<AccessKey>,
    unrecorded_buckets: Vec<BucketName>,
}

impl FirstStart {
    /// Reads and validates the variables.
    pub(crate) fn from_variables(variables: &Variables) -> Result<FirstStart, ConfigError> {
        let missing = |name, other| invalid(name, format!("required, because {other} is set"));
        let key = match (variables.value(ACCESS_KEY_ID)?, variables.value(SECRET_ACCESS_KEY)?) {
            (None, None) => None,
            (Some(_), None) => return Err(missing(SECRET_ACCESS_KEY, ACCESS_KEY_ID)),
            (None, Some(_)) => return Err(missing(ACCESS_KEY_ID, SECRET_ACCESS_KEY)),
            (Some(id), Some(secret)) => {
                check_key_id(&id).map_err(|problem| invalid(ACCESS_KEY_ID, problem))?;
                check_key_secret(&secret).map_err(|problem| invalid(SECRET_ACCESS_KEY, problem))?;
                let (id, secret) = (AccessKey(id), Secret(secret));
                Some(NewKey { id, secret })
            }
        };
        let names = variables.value(BUCKETS)?.unwrap_or_default();
        let buckets: Result<Vec<BucketName>, _> = items(&names).map(bucket_name).collect();
        Ok(FirstStart {
            is_key_from_variables: key.is_some(),
            key,
            buckets: buckets.map_err(|problem| invalid(BUCKETS, problem))?,
        })
    }

    /// The variables of this process, and `first_access_key_file` if they define no key.
    pub(super) fn of(config: &Config, path: &Path) -> Result<FirstStart, ConfigError> {
        let mut first_start = FirstStart::from_variables(&Variables::from_environment())?;
        if first_start.key.is_none() {
            first_start.key = config.first_access_key(path)?;
        }
        first_start.require_owner()?;
        Ok(first_start)
    }

    /// Fails if there are buckets but no key to own them.
    pub(crate) fn require_owner(&self) -> Result<(), ConfigError> {
        if self.key.is_none() && !self.buckets.is_empty() {
            let problem = format!("the buckets need an owner; set {ACCESS_KEY_ID} and {SECRET_ACCESS_KEY}");
            return Err(invalid(BUCKETS, problem));
        }
        Ok(())
    }

    /// Creates the key and its buckets, and retries until the cluster has a quorum.
    #[boxed]
    pub(super) async fn create(&self, env: &Env, store: &ClusterStore) -> Deferred {
        let mut deferred = Deferred::default();
        while let Err(error) = self.try_create(store, &mut deferred).await {
            tracing::debug!(%error, "cannot create the first access key and its buckets yet");
            env.clock.sleep(RETRY_DELAY).await;
        }
        deferred
    }

    async fn try_create(&self, store: &ClusterStore, deferred: &mut Deferred) -> Result<(), KeyError> {
        if let Some(key) = self.import_key(store, deferred).await? {
            self.create_buckets(store, &key.id, deferred).await?;
        }
        Ok(())
    }

    /// Creates the key unless its ID was ever used. Returns the key, or `None` if none is configured, or if it was
    /// deleted, is disabled, has expired or has a secret that a revoked node may know.
    pub(super) async fn import_key(
        &self,
        store: &ClusterStore,
        deferred: &mut Deferred,
    ) -> Result<Option<&NewKey>, KeyError> {
        let Some(key) = &self.key else { return Ok(None) };
        if !store.is_key_id_used(&key.id).await? {
            // The key is noted for the operator role before it is imported, because an import can take effect even if
            // it fails or reports that the key exists.
            deferred.new_operator = Some(key.id.clone());
            let outcome = store.import_key(KEY_NAME, key).await;
            if let Err(KeyError::Store(StoreError::InvalidRequest(reason))) = &outcome {
                tracing::warn!(%reason, "neither the first access key nor its buckets are created");
                deferred.new_operator = None;
                return Ok(None);
            }
            if outcome? == ImportOutcome::Created {
                let actor = if self.is_key_from_variables {
                    ACCESS_KEY_ID
                } else {
                    "first_access_key_file"
                };
                audit::automatic(actor, "create the first access key", json!({ "id": key.id.as_str() }));
            }
        }
        if !self.is_key_from_variables && self.buckets.is_empty() {
            return Ok(Some(key));
        }
        let Some(stored) = store.credential(&key.id).await? else {
            tracing::warn!(
                id = %key.id,
                "the first access key was deleted, is disabled or has expired, so neither it nor its buckets are created; set \
                 {ACCESS_KEY_ID} to a new ID to create another key"
            );
            return Ok(None);
        };
        if self.is_key_from_variables && stored.secret != key.secret {
            tracing::warn!(
                id = %key.id,
                "{SECRET_ACCESS_KEY} was ignored, because the access key already exists with a different secret; change \
                 the secret with `trellis apply`"
            );
        }
        Ok(Some(key))
    }

    /// Creates the buckets that no earlier start created.
    pub(super) async fn create_buckets(
        &self,
        store: &ClusterStore,
        owner: &AccessKey,
        deferred: &mut Deferred,
    ) -> Result<(), StoreError> {
        let origin = Origin {
            caller: owner.clone(),
            invocation: None,
        };
        for bucket in &self.buckets {
            if deferred.unrecorded_buckets.contains(bucket) {
                continue;
            }
            if store.entry(CREATED_BUCKETS, bucket.as_str()).await?.is_some() {
                if deferred.new_operator.is_some() {
                    tracing::warn!(
                        %bucket,
                        "a bucket of {BUCKETS} was created before this access key; grant access with `trellis bucket allow`"
                    );
                }
                continue;
            }
            match store.create_bucket(&origin, bucket).await {
                Ok(_) => {
                    let details = json!({ "bucket": bucket.as_str(), "owner": owner.as_str() });
                    audit::automatic(BUCKETS, "create a bucket", details);
                }
                Err(StoreError::BucketAlreadyOwnedByYou) => {}
                Err(StoreError::BucketAlreadyExists) => tracing::warn!(
                    %bucket,
                    "a bucket of {BUCKETS} belongs to another access key; grant access with `trellis bucket allow`"
                ),
                Err(error) => return Err(error),
            }
            deferred.unrecorded_buckets.push(bucket.clone());
        }
        Ok(())
    }
}

impl Deferred {
    /// Records the buckets and makes the key an operator key.
    #[boxed]
    pub(super) async fn finish(self, env: &Env, store: &ClusterStore) {
        for bucket in &self.unrecorded_buckets {
            let record = || store.change_entry(CREATED_BUCKETS, bucket.as_str(), None, Some(Blob::from(&[][..])));
            while let Err(error) = record().await {
                tracing::debug!(%error, %bucket, "cannot record the creation of a bucket yet");
                env.clock.sleep(RECORD_RETRY_DELAY).await;
            }
        }
        if let Some(key) = &self.new_operator {
            make_operator(env, store, key).await;
        }
    }
}
