//! Access keys. Their secrets are encrypted at rest under a key that is derived from the cluster secret.
//!
//! A *child* key is one that the owner of a bucket, its *parent*, has created for that bucket. It is *suspended* while
//! the parent does not exist, is disabled or does not own the bucket.
//!
//! A key can also be a *user*, for which further keys sign (`users.rs`).

mod delegation;
mod disabling;
mod exposure;
mod import;
mod local;
mod lookup;
mod rotation;
pub mod row;
pub mod sessions;
mod users;
pub mod wrapping;

use std::sync::Arc;

use trellis_cluster::{ClusterError, Coordinator, Swapped, Target};
use trellis_s3api::bucket::{AccessKey, Rate, Secret};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::register::{Accepted, Content};
use trellis_spec::row as rows;
use trellis_spec::row::{Address, Guard, Row, Swap};

use crate::access::identity::labels::{self, Holder};
use crate::access::identity::resolver::Resolver;
use crate::buckets::Buckets;
use crate::common::credentials::CredentialCache;
use crate::common::support::{CoordinatorExt, system_table};
use crate::write_failed;
use delegation::EffectiveKey;
pub use delegation::Provenance;
pub use disabling::{Authority, KeyReport};
pub use exposure::Arrival;
use rotation::Cause;
use row::{KeyRow, RowKind};
use users::KEYS_PER_USER_MAX;
pub use wrapping::SecretWrapping;

/// A newly created access key. This is the only time that its secret is shown.
#[derive(Debug, Clone)]
pub struct NewKey {
    /// The access key ID.
    pub id: AccessKey,
    /// The secret access key.
    pub secret: Secret,
}

/// The permissions of an access key that do not depend on a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyRights {
    /// Whether the key may create buckets.
    pub creates_buckets: bool,
    /// Whether the key has full access to the admin API.
    pub operator: bool,
}

impl Default for KeyRights {
    fn default() -> Self {
        KeyRights { creates_buckets: true, operator: false }
    }
}

/// The result of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportOutcome {
    /// The key was created.
    Created,
    /// A key with this ID exists or was deleted. Nothing was changed.
    Known,
}

/// An access key, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Key"))]
pub struct KeySummary {
    /// The access key ID.
    pub id: String,
    /// The name of the access key.
    pub name: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Whether the key may create buckets.
    pub creates_buckets: bool,
    /// Whether the key has full access to the admin API.
    #[serde(default)]
    pub operator: bool,
    /// The expiry time, in milliseconds since the Unix epoch. Omitted if the key never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ends_ms: Option<u64>,
    /// The rate limits of the key on each node.
    #[serde(default, skip_serializing_if = "Rate::is_unset")]
    pub rate: Rate,
    /// The ID of the access key that created this key, or `token NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created_by: Option<String>,
    /// The name of the bucket that the key was created for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The ID of that bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket_id: Option<String>,
    /// `BUCKET/NAME`, if the name is in the namespace of the bucket instead of the global one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub qualified_name: Option<String>,
    /// The ID of the bucket owner that created this key and whose limits apply to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Whether the key is rejected because its parent was deleted, is disabled or no longer owns the bucket, or because
    /// its user was deleted, is disabled or has expired.
    #[serde(default)]
    pub suspended: bool,
    /// False for a user without a secret of its own, for which only its access keys sign. Omitted if true.
    #[serde(default = "default_true", skip_serializing_if = "Clone::clone")]
    pub has_secret: bool,
    /// The ID of the user as which this access key signs. Such a key has no name and no permissions of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

fn default_true() -> bool {
    true
}

impl Default for KeySummary {
    fn default() -> Self {
        KeySummary {
            id: String::new(),
            name: String::new(),
            created_ms: 0,
            creates_buckets: false,
            operator: false,
            ends_ms: None,
            rate: Rate::default(),
            created_by: None,
            bucket: None,
            bucket_id: None,
            qualified_name: None,
            parent: None,
            suspended: false,
            has_secret: true,
            user: None,
        }
    }
}

/// Why an access key could not be created, changed or deleted.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// No key has this ID.
    #[error("there is no access key {0}")]
    NoSuchKey(String),
    /// The key cannot be deleted, because it owns these buckets.
    #[error("the access key owns buckets ({0}); delete them or transfer them to another key first")]
    OwnsBuckets(String),
    /// The change would give a child key more than its parent has. Nothing was changed.
    #[error(
        "the access key {id} was created by the bucket owner {parent}: it is limited to that bucket and shares the owner's \
         rate limit; run `trellis key detach {id}` to make it independent first"
    )]
    HasParent {
        /// The ID of the child key.
        id: String,
        /// The ID of its parent.
        parent: String,
    },
    /// The request would give a user's access key a name, a permission or a bucket. Nothing was changed.
    #[error("{id} is an access key of the user {user}, and has only that user's permissions; specify the user instead")]
    BelongsToUser {
        /// The ID of the access key.
        id: String,
        /// The ID of its user.
        user: String,
    },
    /// The key with this ID cannot have access keys.
    #[error("{0} is not a user, but a role, a key of a bucket or an access key of a user")]
    NotAUser(String),
    /// The user with this ID cannot get another access key.
    #[error("the user {0} can have at most {KEYS_PER_USER_MAX} access keys; delete one first")]
    TooManyKeys(String),
    /// A new user cannot have this name.
    #[error("{0} is already the name or the ID of a user, key or role, ignoring case; choose another name")]
    NameInUse(String),
    /// A concurrent change, or an earlier one with an unknown outcome, took effect first, and this one changed nothing.
    /// If both were rotations, the other one's secret is now valid.
    #[error("the access key {0} was modified concurrently, so nothing was changed; retry the command")]
    RenewedMeanwhile(String),
    /// The outcome of a rotation is unknown. The valid secret is either the old one or one that was never shown, so the
    /// caller must rotate the key again.
    #[error(
        "{why}; the old secret of the access key {id} may no longer work; run the command again to get a valid secret"
    )]
    RenewalUnknown {
        /// The access key ID.
        id: String,
        /// The underlying error.
        why: StoreError,
    },
    /// The outcome of a creation is unknown. The key may exist with a secret that was never shown.
    #[error(
        "{why}; the access key {id} may have been created with an unknown secret: get a new secret with \
         `trellis key rotate {id}`, or remove the key with `trellis key delete {id}`"
    )]
    CreationUnknown {
        /// The access key ID.
        id: String,
        /// The underlying error.
        why: StoreError,
    },
    /// The cluster operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Access keys: their secrets, permissions and limits.
#[derive(Clone)]
pub struct AccessKeys {
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) wrapping: Arc<SecretWrapping>,
    pub(crate) credentials: Arc<CredentialCache>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) resolver: Arc<Resolver>,
}

impl AccessKeys {
    /// Creates an access key and records who created it.
    pub async fn create_key(&self, name: &str, rights: KeyRights, provenance: Provenance) -> Result<NewKey, KeyError> {
        let parent = provenance.parent.clone();
        let new_key = self.create_row(name, rights, provenance, RowKind::Key).await?;
        if let Some(parent) = parent {
            self.hide_children(&parent).await?;
        }
        Ok(new_key)
    }

    /// Writes a row with a random ID and a random secret.
    pub(crate) async fn create_row(
        &self,
        name: &str,
        rights: KeyRights,
        provenance: Provenance,
        kind: RowKind,
    ) -> Result<NewKey, KeyError> {
        let prefix = if matches!(kind, RowKind::Role(..)) { "TR" } else { "TK" };
        let mut random = [0; 9];
        self.coordinator.env.random.fill(&mut random);
        let new_key =
            NewKey { id: AccessKey(format!("{prefix}{}", hex(&random).to_uppercase())), secret: self.fresh_secret() };
        let target = Target::of(Address::access_key(new_key.id.as_str()));
        let generation = self.wrapping.keychain().generation();
        let row = self.new_row(name, (&new_key, generation), rights, provenance);
        let content = Content::Value(row.with_kind(kind).write());
        let result = self.coordinator.write_once(&target, self.coordinator.fresh_op(), content, u64::MAX).await;
        let id = new_key.id.0.clone();
        result
            .map(|_| new_key)
            .map_err(|error| change_failed(error, |cause| KeyError::CreationUnknown { id, why: cause }))
    }

    fn fresh_secret(&self) -> Secret {
        let mut random = [0; 20];
        self.coordinator.env.random.fill(&mut random);
        Secret(hex(&random))
    }

    fn new_row(&self, name: &str, key: (&NewKey, u32), rights: KeyRights, provenance: Provenance) -> KeyRow {
        let random = &*self.coordinator.env.random;
        let (NewKey { id, secret }, generation) = key;
        let key = rows::AccessKey {
            id: id.as_str().to_owned(),
            name: name.to_owned(),
            created_ms: self.coordinator.now_ms(),
            wrapped_secret: self.wrapping.wrap_in(generation, random, id.as_str(), &secret.0),
            rights: stored_rights(rights.creates_buckets),
        };
        KeyRow::new(key, rights.operator, provenance)
    }

    /// All access keys, without the limits that children inherit from their parents.
    pub async fn list_keys(&self) -> Result<Vec<KeySummary>, KeyError> {
        Ok(self.key_rows().await?.into_iter().map(summary).collect())
    }

    pub(crate) async fn key_rows(&self) -> Result<Vec<KeyRow>, StoreError> {
        let rows = system_table(&self.coordinator, b"k").await?;
        Ok(rows.iter().filter_map(|(_, row)| KeyRow::read(row)).collect())
    }

    /// Changes the name of an access key. Policies keep the IDs of their principals, but conditions see the new name.
    pub async fn rename_key(&self, id: &str, name: String) -> Result<KeySummary, KeyError> {
        let change = |row: &mut KeyRow| row.key.name = name;
        self.change_key(id, change, KeyError::Store).await
    }

    /// Sets whether an access key may create buckets.
    pub async fn set_creates_buckets(&self, id: &str, creates_buckets: bool) -> Result<KeySummary, KeyError> {
        let change = |row: &mut KeyRow| row.key.rights = stored_rights(creates_buckets);
        self.change_key(id, change, KeyError::Store).await
    }

    /// Sets whether an access key has full access to the admin API.
    pub async fn set_operator(&self, id: &str, is_operator: bool) -> Result<KeySummary, KeyError> {
        let change = |row: &mut KeyRow| row.is_operator = is_operator;
        self.change_key(id, change, KeyError::Store).await
    }

    /// Reads a key or role or, for a user's access key, the user, bypassing the cache. `None` if it is disabled or
    /// suspended, or has expired.
    pub async fn key_uncached(&self, key: &AccessKey) -> Result<Option<KeySummary>, StoreError> {
        Ok(self.unexpired_key(key).await?.map(|key| summary(key.principal)))
    }

    /// Like [`Self::key_uncached`], for the key that has signed a request or is the parent of its session. Also `None`
    /// if its secret was deleted.
    pub async fn signer_uncached(&self, signing_key: &AccessKey) -> Result<Option<KeySummary>, StoreError> {
        let key = self.unexpired_key(signing_key).await?.filter(|key| key.signing_row().has_secret());
        Ok(key.map(|key| summary(key.principal)))
    }

    async fn unexpired_key(&self, id: &AccessKey) -> Result<Option<EffectiveKey>, StoreError> {
        let key = self.effective_key(id.as_str()).await?;
        Ok(key.filter(|key| !key.principal.has_expired(self.coordinator.now_ms())))
    }

    /// Whether a key or role with this ID exists, according to a quorum.
    pub async fn exists(&self, id: &str) -> Result<bool, StoreError> {
        Ok(self.key_row(id).await?.is_some())
    }

    /// Makes an access key expire in `after_s` seconds, or never if that is `None`. An expired key is rejected as if it
    /// did not exist.
    pub async fn set_expiry(&self, id: &str, after_s: Option<u64>) -> Result<KeySummary, KeyError> {
        let expires_ms = after_s.map(|seconds| self.coordinator.now_ms().saturating_add(seconds.saturating_mul(1000)));
        self.set_expiry_time(id, expires_ms).await
    }

    /// Sets the rate limits of an access key, which apply to each node separately.
    pub async fn set_rate_limit(&self, id: &str, rate: Rate) -> Result<KeySummary, KeyError> {
        let change = |row: &mut KeyRow| row.rate = rate;
        self.change_key(id, change, KeyError::Store).await
    }

    pub(crate) fn change_key(
        &self,
        id: &str,
        change: impl FnOnce(&mut KeyRow),
        unknown_outcome: impl FnOnce(StoreError) -> KeyError,
    ) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.change_key_for(Cause::Other, id, change, unknown_outcome)
    }

    async fn change_key_for(
        &self,
        cause: Cause<'_>,
        id: &str,
        change: impl FnOnce(&mut KeyRow),
        unknown_outcome: impl FnOnce(StoreError) -> KeyError,
    ) -> Result<KeySummary, KeyError> {
        let target = Target::of(Address::access_key(id));
        let found = self.coordinator.read_head(&target).await?;
        let no_such_key = || KeyError::NoSuchKey(id.to_owned());
        let op = found.accepted.as_ref().map(|accepted| accepted.op);
        let row = found.into_live().as_ref().and_then(KeyRow::read);
        let (op, mut row) = op.zip(row).ok_or_else(no_such_key)?;
        let previous = row.clone();
        change(&mut row);
        if let Some(delegation) = row.delegation().filter(|_| row.exceeds_child()) {
            let id = id.to_owned();
            let parent = delegation.parent.0;
            return Err(KeyError::HasParent { id, parent });
        }
        row.check_user_unchanged(&previous)?;
        if row.key.wrapped_secret != previous.key.wrapped_secret {
            self.prepare_replacement(&previous, cause).await?;
        }
        let swap = Swap { guard: Guard::WrittenBy(op), content: Content::Value(row.clone().write()) };
        let swap_result = self.coordinator.swap_row(&target, self.coordinator.fresh_op(), swap, u64::MAX).await;
        // Evict the key even after a failure, because the swap may have taken effect.
        self.credentials.evict_key(id);
        match swap_result.map_err(|error| change_failed(error, unknown_outcome))? {
            Swapped::Written(_) => Ok(summary(row)),
            Swapped::Refused(current) => Err(conflict_error(id, current.as_ref())),
        }
    }

    /// Deletes a key or role that owns no bucket, and then its access keys and its tags.
    pub async fn delete_key(&self, id: &str) -> Result<(), KeyError> {
        self.delete_row(id).await?;
        // The deletion has taken effect. Keys that remain stay suspended, because the ID of their user is never reused.
        if let Err(error) = self.delete_user_keys(id).await {
            tracing::warn!(id, %error, "a deleted user may have left suspended access keys; check `trellis key list`");
        }
        labels::remove_after_holder(&self.coordinator, &Holder::Key(id.to_owned())).await;
        Ok(())
    }

    async fn delete_row(&self, id: &str) -> Result<(), KeyError> {
        let target = Target::of(Address::access_key(id));
        let found = self.coordinator.read_head(&target).await?;
        let no_such_key = || KeyError::NoSuchKey(id.to_owned());
        let row = KeyRow::read(found.live().ok_or_else(no_such_key)?);
        let op = found.accepted.map(|accepted| accepted.op).ok_or_else(no_such_key)?;
        let owned: Vec<String> = self
            .buckets
            .buckets_of(&AccessKey(id.to_owned()))
            .await?
            .into_iter()
            .filter(|bucket| bucket.owner.as_str() == id)
            .map(|bucket| bucket.name.to_string())
            .collect();
        if !owned.is_empty() {
            return Err(KeyError::OwnsBuckets(owned.join(", ")));
        }
        if let Some(row) = &row {
            // A user's keys are rotated by deleting them, so the secret must not return under another ID.
            let cause = if row.attachments.user.is_some() { Cause::Rotation } else { Cause::Other };
            self.prepare_replacement(row, cause).await?;
        }
        let swap = Swap { guard: Guard::WrittenBy(op), content: Content::Tombstone };
        let swap_result = self
            .coordinator
            .swap_row(&target, self.coordinator.fresh_op(), swap, u64::MAX)
            .await
            .map_err(write_failed)?;
        self.credentials.evict_key(id);
        match swap_result {
            Swapped::Written(_) => Ok(()),
            Swapped::Refused(current) => Err(conflict_error(id, current.as_ref())),
        }
    }
}

/// The error for a swap that failed because the key was changed or deleted after it was read.
fn conflict_error(id: &str, current: Option<&Accepted<Row>>) -> KeyError {
    match current.and_then(|current| current.content.live()) {
        Some(_) => KeyError::RenewedMeanwhile(id.to_owned()),
        None => KeyError::NoSuchKey(id.to_owned()),
    }
}

/// Converts a failed write of a key. `unknown_outcome` builds the error for a write that may have taken effect.
fn change_failed(error: ClusterError, unknown_outcome: impl FnOnce(StoreError) -> KeyError) -> KeyError {
    match error {
        // Even if too many disks are full, the other replicas may have accepted the write.
        ClusterError::Unknown | ClusterError::Full | ClusterError::Unwritable(_) | ClusterError::Overloaded => {
            unknown_outcome(write_failed(error))
        }
        ClusterError::NoQuorum | ClusterError::Corrupt | ClusterError::Gated | ClusterError::Clock => {
            write_failed(error).into()
        }
    }
}

pub(crate) fn stored_rights(creates_buckets: bool) -> rows::KeyRights {
    if creates_buckets { rows::KeyRights::CreateBuckets } else { rows::KeyRights::None }
}

pub(crate) fn summary(row: KeyRow) -> KeySummary {
    let ends_ms = row.configured_expiry();
    let has_secret = row.has_secret();
    let key = row.key;
    let provenance = row.provenance;
    let bucket = provenance.bucket.as_ref();
    let namespace = provenance.namespace();
    KeySummary {
        qualified_name: namespace.map(|bucket| format!("{}/{}", bucket.name, key.name)),
        bucket: bucket.map(|bucket| bucket.name.clone()),
        bucket_id: bucket.map(|bucket| hex(&bucket.id)),
        created_by: provenance.created_by,
        parent: provenance.parent,
        suspended: false,
        has_secret,
        user: row.attachments.user,
        id: key.id,
        name: key.name,
        created_ms: key.created_ms,
        creates_buckets: key.rights == rows::KeyRights::CreateBuckets,
        operator: row.is_operator,
        ends_ms,
        rate: row.rate,
    }
}
