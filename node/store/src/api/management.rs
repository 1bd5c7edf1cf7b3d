//! The operations of [`ClusterStore`] that S3 does not have, and that no single public component provides.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::scan::Scan;
use trellis_spec::register::OpId;
use trellis_spec::row::Blob;
use trellis_spec::shard::ShardMap;

use crate::api::entries;
use crate::common::ids::bucket_id;
use crate::common::support::require_reconciled;
use crate::data::versions::convert::stored_id;
use crate::{Authority, ClusterStore, KeyError, KeyRights, NewKey, Provenance, SecretError, StoredEntry};

impl ClusterStore {
    /// Removes a version whose metadata is lost, whatever its lock was. Returns false for any other version.
    pub async fn discard_version(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: &VersionId,
    ) -> Result<bool, StoreError> {
        self.objects.discard_version(bucket, key, stored_id(id)?).await
    }

    /// Fails while buckets cannot be deleted, because they are being reconciled after a forced layout.
    pub fn require_reconciled(&self) -> impl Future<Output = Result<(), StoreError>> {
        require_reconciled(&self.coordinator)
    }

    /// Waits until no node uses bucket settings or access keys that it cached before this call.
    pub async fn wait_for_cached_settings(&self) {
        let ttl = Duration::from_millis(self.coordinator.limits.metadata_cache_ttl_ms);
        self.coordinator.env.clock.sleep(ttl).await;
    }

    /// Fails unless every shard that serves keys of the bucket has a quorum.
    pub async fn require_all_shards(&self, bucket: &BucketInfo) -> Result<(), StoreError> {
        let map = self.sharding.map(bucket).await?;
        let starts = map.shards().iter().map(|shard| &shard.start);
        let starts: Vec<_> = starts.chain(map.current_move().map(|moving| &moving.keys.from)).collect();
        for start in starts {
            let scan = Scan {
                prefix: String::new(),
                from: Bound::Included(String::from_utf8_lossy(start).into_owned()),
                limit: 1,
                until: None,
            };
            self.scan(bucket, scan).await?;
        }
        Ok(())
    }

    /// The shard map as of this node's last read of the bucket's row, which includes a listing of buckets.
    pub fn cached_shard_map(&self, bucket: &BucketInfo) -> Arc<ShardMap> {
        self.coordinator.shard_maps.of(bucket_id(bucket))
    }

    /// Creates an access key, with or without the permission to create buckets.
    pub fn create_key(&self, name: &str, creates_buckets: bool) -> impl Future<Output = Result<NewKey, KeyError>> {
        let rights = KeyRights { creates_buckets, operator: false };
        self.access_keys.create_key(name, rights, Provenance::default())
    }

    /// Disables an access key and its children, and waits until no node uses a cached copy of them.
    pub async fn disable_key(&self, id: &str, authority: Authority) -> Result<(), KeyError> {
        self.access_keys.disable_key(id, authority).await?;
        self.wait_for_cached_settings().await;
        Ok(())
    }

    /// Enables an access key and the children that were disabled with it, and waits until no node uses a cached copy of
    /// them. Returns `false`, and changes nothing, if only an operator may enable the key.
    pub async fn enable_key(&self, id: &str, authority: Authority) -> Result<bool, KeyError> {
        let is_permitted = self.access_keys.enable_key(id, authority).await?;
        if is_permitted {
            self.wait_for_cached_settings().await;
        }
        Ok(is_permitted)
    }

    /// Deletes an encryption key, which makes its objects unreadable. No write with the key takes effect afterwards.
    pub fn delete_encryption_key(&self, name: &str) -> impl Future<Output = Result<(), SecretError>> {
        self.encryption_keys.delete(name, &self.objects.versions)
    }

    /// Encrypts a secret for an entry, like that of an access key. It can be decrypted only with the same `context`.
    pub fn wrap_secret(&self, context: &str, secret: &str) -> Blob {
        let random = &*self.coordinator.env.random;
        self.access_keys.wrapping.wrap(random, context, secret)
    }

    /// Decrypts the result of [`Self::wrap_secret`].
    pub fn unwrap_secret(&self, context: &str, wrapped: &[u8]) -> Option<String> {
        self.access_keys.wrapping.unwrap(context, wrapped)
    }

    /// Lists all entries of a kind, ordered by name.
    pub fn entries(&self, kind: &str) -> impl Future<Output = Result<Vec<(String, Blob)>, StoreError>> {
        entries::list(&self.coordinator, kind)
    }

    /// Reads an entry from a quorum.
    pub fn entry(&self, kind: &str, name: &str) -> impl Future<Output = Result<Option<StoredEntry>, StoreError>> {
        entries::get(&self.coordinator, kind, name)
    }

    /// Writes an entry, or deletes it if `text` is `None`. Returns `false` and changes nothing unless the entry is
    /// still the one that the operation `expected_op` wrote, or is absent if `expected_op` is `None`.
    pub fn change_entry(
        &self,
        kind: &str,
        name: &str,
        expected_op: Option<OpId>,
        text: Option<Blob>,
    ) -> impl Future<Output = Result<bool, StoreError>> {
        entries::swap(&self.coordinator, kind, name, expected_op, text)
    }
}
