//! Looks up the secret, the limits and the policies of an access key for a request, through the cache.

use std::sync::Arc;

use trellis_env::boxed;
use trellis_s3api::access::identity::Signer;
use trellis_s3api::bucket::{AccessKey, BucketCreation, BucketId, Credential, Secret, UserKey};
use trellis_s3api::error::StoreError;
use trellis_spec::row as rows;

use super::AccessKeys;
use super::delegation::EffectiveKey;
use crate::common::cache::Lookup;
use crate::common::credentials::CachedKey;
use crate::common::support::CoordinatorExt;

impl AccessKeys {
    /// The credential and the policies of an access key; `None` if the key does not exist, is disabled or suspended,
    /// has expired, or is a role or a user without a secret.
    #[boxed]
    pub(crate) async fn find_signer(&self, key: &AccessKey) -> Result<Option<Signer>, StoreError> {
        let cached = self.cached_key(key).await?;
        let valid_key =
            cached.filter(|cached| cached.has_secret && !cached.identity.is_role && self.is_unexpired(cached));
        Ok(valid_key.map(|cached| Signer {
            credential: cached.credential,
            identity: cached.has_policies.then_some(cached.identity),
        }))
    }

    /// Like [`Self::find_signer`], but also finds roles, and always includes the identity.
    #[boxed]
    pub(crate) async fn find_session_parent(&self, id: &AccessKey) -> Result<Option<Signer>, StoreError> {
        Ok(self.with_identity(self.cached_key(id).await?.filter(|cached| cached.has_secret)))
    }

    /// Like [`Self::find_session_parent`], but also finds users without a secret.
    #[boxed]
    pub(crate) async fn find_principal(&self, id: &AccessKey) -> Result<Option<Signer>, StoreError> {
        Ok(self.with_identity(self.cached_key(id).await?))
    }

    fn with_identity(&self, cached: Option<CachedKey>) -> Option<Signer> {
        let cached = cached.filter(|cached| self.is_unexpired(cached))?;
        Some(Signer { credential: cached.credential, identity: Some(cached.identity) })
    }

    /// Makes this node read all policies and groups again.
    pub(crate) fn evict_policies(&self) {
        self.credentials.remove_where(|cached| cached.has_policies);
        self.resolver.evict_groups();
    }

    fn is_unexpired(&self, cached: &CachedKey) -> bool {
        (cached.expires_ms).is_none_or(|expires_ms| self.coordinator.now_ms() < expires_ms)
    }

    pub(crate) async fn cached_key(&self, key: &AccessKey) -> Result<Option<CachedKey>, StoreError> {
        match self.credentials.get(key).await {
            Lookup::Fresh(cached) => Ok(Some(cached)),
            Lookup::NeedsRefresh(cached) => {
                let this = self.clone();
                let key = key.clone();
                self.coordinator.spawn_refresh("key-renewal", async move { this.look_up_key(&key).await.map(drop) });
                Ok(Some(cached))
            }
            Lookup::Miss => Box::pin(self.look_up_key(key)).await,
        }
    }

    pub(crate) async fn look_up_key(&self, key: &AccessKey) -> Result<Option<CachedKey>, StoreError> {
        let (found, reading) = self.credentials.read(self.read_key(key)).await?;
        match &found {
            Some(cached) => self.credentials.insert(key.clone(), cached.clone(), reading),
            None => self.credentials.remove(key),
        }
        Ok(found)
    }

    #[boxed]
    async fn read_key(&self, key: &AccessKey) -> Result<Option<CachedKey>, StoreError> {
        let Some(found) = self.effective_key(key.as_str()).await? else {
            return Ok(None);
        };
        let Some((secret, _)) = self.stored_secret(found.signing_row()) else {
            return Err(StoreError::Internal(format!("the secret of access key {key} cannot be decrypted")));
        };
        let has_secret = found.signing_row().has_secret();
        let EffectiveKey { principal: effective, user_key, ancestors } = found;
        let has_policies = !effective.attachments.is_empty() || ancestors.iter().any(|row| !row.attachments.is_empty());
        let identity = Arc::new(self.resolver.identity(&effective, &ancestors).await?);
        let delegation = effective.delegation();
        let expires_ms = effective.expires_ms;
        let rate = effective.rate;
        let namespace = effective.provenance.namespace().map(|bucket| BucketId(bucket.id));
        let row = effective.key;
        let user_key = user_key.map(|_| Arc::new(UserKey { id: key.clone(), user: AccessKey(row.id) }));
        let bucket_creation = match row.rights {
            rows::KeyRights::CreateBuckets => BucketCreation::Allowed,
            rows::KeyRights::None => BucketCreation::Denied,
        };
        let credential = Credential { secret: Secret(secret), bucket_creation, rate, user_key };
        let cached = CachedKey {
            credential,
            has_secret,
            expires_ms,
            is_operator: effective.is_operator,
            delegation,
            name: row.name.into(),
            namespace,
            identity,
            has_policies,
        };
        Ok(Some(cached))
    }
}
