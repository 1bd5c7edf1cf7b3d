//! The released names of methods of [`ClusterStore`] that have been renamed. Each forwards to the current name.

use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, Rate, Secret};

use crate::{ClusterStore, KeyError, KeySummary, RightChange, RightsError, SecretError, SecretSummary};

#[doc(hidden)]
impl ClusterStore {
    pub fn carry_out_lifecycles(self) -> impl Future<Output = ()> {
        self.run_lifecycle_worker()
    }

    pub fn watch_uploads(self) -> impl Future<Output = ()> {
        self.run_upload_expiry()
    }

    pub fn change_right(
        &self,
        name: &BucketName,
        key: &AccessKey,
        change: RightChange,
    ) -> impl Future<Output = Result<BucketInfo, RightsError>> {
        self.change_permission(name, key, change)
    }

    pub fn renew_key(&self, id: &str) -> impl Future<Output = Result<(KeySummary, Secret), KeyError>> {
        self.rotate_key(id)
    }

    pub fn let_create_buckets(
        &self,
        id: &str,
        creates_buckets: bool,
    ) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_creates_buckets(id, creates_buckets)
    }

    pub fn let_operate(&self, id: &str, is_operator: bool) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_operator(id, is_operator)
    }

    pub fn end_key(&self, id: &str, after_s: Option<u64>) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_key_expiry(id, after_s)
    }

    pub fn limit_key(&self, id: &str, rate: Rate) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_key_rate_limit(id, rate)
    }

    pub fn list_secrets(&self) -> impl Future<Output = Result<Vec<SecretSummary>, SecretError>> {
        self.list_encryption_keys()
    }

    pub fn create_secret(&self, name: &str) -> impl Future<Output = Result<SecretSummary, SecretError>> {
        self.create_encryption_key(name)
    }

    pub fn rotate_secret(&self, name: &str) -> impl Future<Output = Result<SecretSummary, SecretError>> {
        self.rotate_encryption_key(name)
    }

    pub fn delete_secret(&self, name: &str) -> impl Future<Output = Result<(), SecretError>> {
        self.delete_encryption_key(name)
    }
}
