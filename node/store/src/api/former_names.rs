//! The released names of methods of [`ClusterStore`] that have been renamed. Each forwards to the current name.

use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, Rate, Secret};

use crate::{ClusterStore, KeyError, KeySummary, RightChange, RightsError, SecretError, SecretSummary};

impl ClusterStore {
    #[doc(hidden)]
    pub fn carry_out_lifecycles(self) -> impl Future<Output = ()> {
        self.run_lifecycle_worker()
    }

    #[doc(hidden)]
    pub fn watch_uploads(self) -> impl Future<Output = ()> {
        self.run_upload_expiry()
    }

    #[doc(hidden)]
    pub fn change_right(
        &self,
        name: &BucketName,
        key: &AccessKey,
        change: RightChange,
    ) -> impl Future<Output = Result<BucketInfo, RightsError>> {
        self.change_permission(name, key, change)
    }

    #[doc(hidden)]
    pub fn renew_key(&self, id: &str) -> impl Future<Output = Result<(KeySummary, Secret), KeyError>> {
        self.rotate_key(id)
    }

    #[doc(hidden)]
    pub fn let_create_buckets(
        &self,
        id: &str,
        creates_buckets: bool,
    ) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_creates_buckets(id, creates_buckets)
    }

    #[doc(hidden)]
    pub fn let_operate(&self, id: &str, is_operator: bool) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_operator(id, is_operator)
    }

    #[doc(hidden)]
    pub fn end_key(&self, id: &str, after_s: Option<u64>) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_key_expiry(id, after_s)
    }

    #[doc(hidden)]
    pub fn limit_key(&self, id: &str, rate: Rate) -> impl Future<Output = Result<KeySummary, KeyError>> {
        self.set_key_rate_limit(id, rate)
    }

    #[doc(hidden)]
    pub fn list_secrets(&self) -> impl Future<Output = Result<Vec<SecretSummary>, SecretError>> {
        self.list_encryption_keys()
    }

    #[doc(hidden)]
    pub fn create_secret(&self, name: &str) -> impl Future<Output = Result<SecretSummary, SecretError>> {
        self.create_encryption_key(name)
    }

    #[doc(hidden)]
    pub fn rotate_secret(&self, name: &str) -> impl Future<Output = Result<SecretSummary, SecretError>> {
        self.rotate_encryption_key(name)
    }

    #[doc(hidden)]
    pub fn delete_secret(&self, name: &str) -> impl Future<Output = Result<(), SecretError>> {
        self.delete_encryption_key(name)
    }
}
