//! The operations of [`ClusterStore`] that S3 does not have. Each returns the future of the component that implements
//! it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::{ObjectCounts, Usage};
use trellis_s3api::bucket::{AccessKey, BucketId, BucketInfo, BucketName, Rate, Secret};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::scan::Scan;
use trellis_spec::register::OpId;
use trellis_spec::row::Blob;
use trellis_spec::shard::ShardMap;

use crate::access::keys::Arrival;
use crate::api::entries;
use crate::common::ids::bucket_id;
use crate::common::support::require_reconciled;
use crate::data::versions::convert::stored_id;
use crate::{
    Authority, BucketMove, ClusterStore, ImportOutcome, KeyError, KeyReport, KeyRights, KeySummary, NewKey,
    ObjectGrants, Provenance, PublicObjects, RightChange, RightsError, SecretError, SecretSummary, ShardError,
    ShardReport, StoredEntry,
};

/// Buckets.
impl ClusterStore {
    /// Lists all buckets, ordered by name.
    pub fn all_buckets(&self) -> impl Future<Output = Result<Vec<BucketInfo>, StoreError>> {
        self.buckets.all_buckets()
    }

    /// Lists the buckets that the caller owns or has a permission for.
    pub async fn buckets_of(&self, caller: &AccessKey) -> Result<Vec<BucketInfo>, StoreError> {
        self.buckets.buckets_of(caller).await
    }

    /// Lists the buckets that match `filter` with their settings, ordered by name.
    pub fn buckets_with_settings(
        &self,
        filter: impl Fn(&BucketInfo) -> bool,
    ) -> impl Future<Output = Result<Vec<(BucketInfo, Arc<Settings>)>, StoreError>> {
        self.buckets.buckets_with_settings(filter)
    }

    /// Reads a bucket from a quorum, bypassing the cache.
    pub fn bucket_uncached(&self, name: &BucketName) -> impl Future<Output = Result<Option<BucketInfo>, StoreError>> {
        self.buckets.bucket_uncached(name)
    }

    /// Reads the settings of a bucket from a quorum, bypassing the cache.
    pub fn settings_uncached(&self, bucket: &BucketInfo) -> impl Future<Output = Result<Arc<Settings>, StoreError>> {
        self.buckets.settings_uncached(bucket)
    }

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

    /// Reads from a quorum whether the bucket has lifecycle rules that a forced layout has paused.
    pub fn is_lifecycle_paused(&self, bucket: &BucketInfo) -> impl Future<Output = Result<bool, StoreError>> {
        self.buckets.is_lifecycle_paused(bucket)
    }

    /// The buckets whose lifecycle rules were recently found to be paused.
    pub fn paused_lifecycles(&self) -> Vec<BucketName> {
        self.buckets.paused_lifecycles()
    }

    /// Resumes the lifecycle rules of a bucket, if they are still `rules`.
    pub fn confirm_lifecycle(
        &self,
        bucket: &BucketInfo,
        rules: String,
    ) -> impl Future<Output = Result<(), StoreError>> {
        self.buckets.confirm_lifecycle(bucket, rules)
    }

    /// Waits until no node uses bucket settings or access keys that it cached before this call.
    pub async fn wait_for_cached_settings(&self) {
        let ttl = Duration::from_millis(self.coordinator.limits.metadata_cache_ttl_ms);
        self.coordinator.env.clock.sleep(ttl).await;
    }

    /// Reads the settings of each of these buckets. A deleted bucket has none.
    pub fn settings_of_all(
        &self,
        buckets: &[BucketInfo],
    ) -> impl Future<Output = Result<Vec<Arc<Settings>>, StoreError>> {
        self.buckets.settings_of_all(buckets)
    }

    /// Lists the name and the aliases of every bucket, by bucket ID.
    pub fn names_of_buckets(&self) -> impl Future<Output = Result<BTreeMap<[u8; 16], Vec<String>>, StoreError>> {
        self.buckets.names_of_buckets()
    }

    /// Adds an alias to a bucket.
    pub fn add_alias(&self, bucket: &BucketInfo, alias: &BucketName) -> impl Future<Output = Result<(), StoreError>> {
        self.buckets.add_alias(bucket, alias)
    }

    /// Removes an alias. The name under which the bucket was created cannot be removed.
    pub fn remove_alias(
        &self,
        bucket: &BucketInfo,
        alias: &BucketName,
    ) -> impl Future<Output = Result<(), StoreError>> {
        self.buckets.remove_alias(bucket, alias)
    }

    /// Changes the permissions of an access key in a bucket. Other nodes apply them within `limits.control_cache_ms`.
    pub fn change_permission(
        &self,
        name: &BucketName,
        key: &AccessKey,
        change: RightChange,
    ) -> impl Future<Output = Result<BucketInfo, RightsError>> {
        self.buckets.change_permission(name, key, change)
    }

    /// Sets the quota of a bucket. Other nodes apply it within `limits.control_cache_ms`.
    pub fn set_quota(&self, bucket: &BucketInfo, quota: &Quota) -> impl Future<Output = Result<(), StoreError>> {
        self.buckets.set_quota(bucket, quota)
    }

    /// Sets whether a bucket uses the layout's erasure code. Its blocks are converted in the background. This checks
    /// neither that the layout has a code, nor that full copies would fit on the disks.
    pub async fn set_bucket_coded(&self, bucket_name: &str, is_coded: bool) -> Result<(), StoreError> {
        self.buckets.set_coded(bucket_name, is_coded).await
    }

    /// Reads from a quorum whether a bucket is coded.
    pub async fn is_bucket_coded(&self, bucket: &BucketInfo) -> Result<bool, StoreError> {
        self.buckets.is_coded(bucket).await
    }

    /// Lists the coded buckets, ordered by name.
    pub async fn coded_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        self.buckets.coded_buckets().await
    }

    /// Lists the buckets that were switched back to copies, whether or not their conversion has finished.
    pub async fn formerly_coded_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        self.buckets.formerly_coded_buckets().await
    }

    /// Queries the usage of buckets in one round trip. A bucket is omitted if no replica reports it.
    pub fn usage(&self, buckets: &[BucketInfo]) -> impl Future<Output = BTreeMap<BucketId, Usage>> {
        self.buckets.usage(buckets)
    }

    /// Like [`Self::usage`], and also divides the objects of each bucket by kind, if the replicas can report that.
    pub fn usage_with_counts(
        &self,
        buckets: &[(BucketInfo, Arc<Settings>)],
    ) -> impl Future<Output = BTreeMap<BucketId, (Usage, Option<ObjectCounts>)>> {
        self.buckets.usage_with_counts(buckets)
    }

    /// Searches a bucket for the keys to which the ACLs of its objects give access.
    pub fn find_object_grants(&self, bucket: &BucketInfo) -> impl Future<Output = Result<ObjectGrants, StoreError>> {
        self.buckets.find_object_grants(bucket)
    }

    /// Searches a bucket for an object with a public ACL.
    pub fn find_public_object(&self, bucket: &BucketInfo) -> impl Future<Output = Result<PublicObjects, StoreError>> {
        self.buckets.find_public_object(bucket)
    }

    /// Turns all settings of a bucket's public access block on or off.
    pub fn block_public_access(
        &self,
        bucket: &BucketInfo,
        is_blocked: bool,
    ) -> impl Future<Output = Result<(), StoreError>> {
        self.buckets.block_public_access(bucket, is_blocked)
    }
}

/// Shards.
impl ClusterStore {
    /// Reads the shard map of a bucket from a quorum.
    pub async fn shard_map(&self, bucket: &BucketInfo) -> Result<ShardMap, StoreError> {
        self.sharding.map(bucket).await
    }

    /// Fails unless every shard that serves keys of the bucket has a quorum.
    pub async fn require_all_shards(&self, bucket: &BucketInfo) -> Result<(), StoreError> {
        let map = self.shard_map(bucket).await?;
        let starts = map.shards().iter().map(|shard| &shard.start);
        let starts: Vec<_> = starts
            .chain(map.current_move().map(|moving| &moving.keys.from))
            .collect();
        for start in starts {
            let scan = Scan {
                prefix: String::new(),
                from: Bound::Included(String::from_utf8_lossy(start).into_owned()),
                limit: 1,
            };
            self.scan(bucket, scan).await?;
        }
        Ok(())
    }

    /// Starts to move the keys from `boundary` to the end of their shard into a new shard. Without a key, the largest
    /// shard is split in the middle. Returns the map with the new move, which continues in the background.
    pub async fn split_shard(&self, bucket: &BucketInfo, boundary: Option<&ObjectKey>) -> Result<ShardMap, ShardError> {
        self.sharding.split(bucket, boundary.cloned()).await
    }

    /// Starts to merge the shard that starts at `boundary` with the one before it. Returns the map with the new move.
    pub async fn merge_shards(&self, bucket: &BucketInfo, boundary: &ObjectKey) -> Result<ShardMap, ShardError> {
        self.sharding.merge(bucket, boundary).await
    }

    /// The shard map as of this node's last read of the bucket's row, which includes a listing of buckets.
    pub fn cached_shard_map(&self, bucket: &BucketInfo) -> Arc<ShardMap> {
        self.coordinator.shard_maps.of(bucket_id(bucket))
    }

    /// Describes the shards of a map, with the sizes that their replicas report within a few seconds.
    pub async fn shard_report(&self, map: &ShardMap) -> Result<ShardReport, ShardError> {
        self.sharding.report(map).await
    }

    /// Describes the moves in progress in buckets that have just been listed.
    pub async fn shard_moves(&self, buckets: &[BucketInfo]) -> Vec<BucketMove> {
        self.sharding.moves(buckets).await
    }

    /// Describes all moves in progress. Returns `None` instead of waiting for a quorum.
    pub async fn all_shard_moves(&self) -> Option<Vec<BucketMove>> {
        self.sharding.all_moves().await
    }
}

/// Access keys.
impl ClusterStore {
    /// Creates an access key, with or without the permission to create buckets.
    pub fn create_key(&self, name: &str, creates_buckets: bool) -> impl Future<Output = Result<NewKey, KeyError>> {
        let rights = KeyRights {
            creates_buckets,
            operator: false,
        };
        self.create_key_from(name, rights, Provenance::default())
    }

    /// Creates an access key and records who created it.
    pub fn create_key_from(
        &self,
        name: &str,
        rights: KeyRights,
        provenance: Provenance,
    ) -> impl Future<Output = Result<NewKey, KeyError>> {
        self.access_keys.create_key(name, rights, provenance)
    }

    /// Creates an access key with the given ID and secret, unless a key with that ID exists or was deleted.
    pub async fn import_key(
        &self,
        name: &str,
        new_key: &NewKey,
        rights: KeyRights,
        provenance: Provenance,
        arrival: Arrival,
    ) -> Result<ImportOutcome, KeyError> {
        self.access_keys
            .import_key(name, new_key, rights, provenance, arrival)
            .await
    }

    /// Whether an access key with this ID exists or was deleted.
    pub fn is_key_id_used(&self, id: &AccessKey) -> impl Future<Output = Result<bool, StoreError>> {
        self.access_keys.is_key_id_used(id)
    }

    /// Whether an access key has this secret, or `None` if the key does not exist.
    pub fn key_has_secret(&self, key: &NewKey) -> impl Future<Output = Result<Option<bool>, StoreError>> {
        self.access_keys.key_has_secret(key)
    }

    /// Replaces the secret of an access key with the given one.
    pub fn import_secret(
        &self,
        id: &str,
        secret: &Secret,
        arrival: Arrival,
    ) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.access_keys.import_secret(id, secret, arrival)
    }

    /// Lists all access keys, without the limits that children inherit from their parents.
    pub fn list_keys(&self) -> impl Future<Output = Result<Vec<KeySummary>, KeyError>> {
        self.access_keys.list_keys()
    }

    /// Lists all access keys, with the limits that children inherit from their parents.
    pub async fn list_effective_keys(&self) -> Result<Vec<KeySummary>, StoreError> {
        let reports = self.list_effective_key_reports().await?;
        Ok(reports.into_iter().map(|report| report.key).collect())
    }

    /// Like [`Self::list_keys`], and also reports which keys are disabled.
    pub fn list_key_reports(&self) -> impl Future<Output = Result<Vec<KeyReport>, StoreError>> {
        self.access_keys.list_key_reports()
    }

    /// Like [`Self::list_effective_keys`], and also reports which keys are disabled.
    pub fn list_effective_key_reports(&self) -> impl Future<Output = Result<Vec<KeyReport>, StoreError>> {
        self.access_keys.list_effective_keys()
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

    /// Reads an access key from a quorum. Returns `None` unless the key can sign requests.
    pub fn key_uncached(&self, key: &AccessKey) -> impl Future<Output = Result<Option<KeySummary>, StoreError>> {
        self.access_keys.key_uncached(key)
    }

    /// Whether this node can serve reads in some bucket although the partition of buckets and keys has no quorum.
    pub fn serves_offline(&self) -> impl Future<Output = bool> {
        self.buckets.serves_offline()
    }

    /// Reads an access key and its secret from this node's replica. The outer option is `None` if there is no replica.
    pub fn stale_key(&self, key: &AccessKey) -> Option<Option<(KeySummary, Secret)>> {
        self.access_keys.stale_key(key)
    }

    /// Replaces the secret of an access key. Of several concurrent rotations, one succeeds.
    pub fn rotate_key(&self, id: &str) -> impl Future<Output = Result<(KeySummary, Secret), KeyError>> {
        self.access_keys.rotate_key(id)
    }

    /// Changes the name of an access key. Policies keep the IDs of their principals, but conditions see the new name.
    pub fn rename_key(&self, id: &str, name: String) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.access_keys.rename_key(id, name)
    }

    /// Sets whether an access key may create buckets.
    pub fn set_creates_buckets(
        &self,
        id: &str,
        creates_buckets: bool,
    ) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.access_keys.set_creates_buckets(id, creates_buckets)
    }

    /// Sets whether an access key is an operator key.
    pub fn set_operator(&self, id: &str, is_operator: bool) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.access_keys.set_operator(id, is_operator)
    }

    /// Sets an access key to expire after `after_s` seconds, or never.
    pub fn set_key_expiry(&self, id: &str, after_s: Option<u64>) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.access_keys.set_expiry(id, after_s)
    }

    /// Sets the rate limit of an access key, which applies to each node.
    pub fn set_key_rate_limit(&self, id: &str, rate: Rate) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.access_keys.set_rate_limit(id, rate)
    }

    /// Makes an access key independent of its parent, and moves its name to the global namespace.
    pub fn detach_key(&self, id: &str) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.access_keys.detach_key(id)
    }

    /// Deletes an access key that owns no bucket.
    pub fn delete_key(&self, id: &str) -> impl Future<Output = Result<(), KeyError>> {
        self.access_keys.delete_key(id)
    }
}

/// Encryption keys.
impl ClusterStore {
    /// Lists all encryption keys, ordered by name.
    pub fn list_encryption_keys(&self) -> impl Future<Output = Result<Vec<SecretSummary>, SecretError>> {
        self.encryption_keys.list()
    }

    /// Creates an encryption key.
    pub fn create_encryption_key(&self, name: &str) -> impl Future<Output = Result<SecretSummary, SecretError>> {
        self.encryption_keys.create(name)
    }

    /// Adds a version to an encryption key. New objects use that version.
    pub fn rotate_encryption_key(&self, name: &str) -> impl Future<Output = Result<SecretSummary, SecretError>> {
        self.encryption_keys.rotate(name)
    }

    /// Deletes an encryption key, which makes its objects unreadable. No write with the key takes effect afterwards.
    pub fn delete_encryption_key(&self, name: &str) -> impl Future<Output = Result<(), SecretError>> {
        self.encryption_keys.delete(name, &self.objects.versions)
    }
}

/// Entries: named cluster-wide records.
impl ClusterStore {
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
