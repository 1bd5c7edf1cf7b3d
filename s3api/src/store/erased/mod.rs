//! Stores behind trait objects.
//!
//! [`ObjectStore`] returns unnamed futures, so code that uses it is compiled again for each store, in each crate that
//! serves one. The servers use [`AnyStore`] instead, and are compiled once. Each call costs one allocation.
//!
//! `Metadata::beside` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

mod items;
mod reader;

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;

pub(crate) use items::DynItemStore;
pub(crate) use reader::AnyReader;

use super::annotations::{AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use super::multipart::{Completion, PartInfo};
use super::scan::{BucketPage, BucketScan, ObjectPage, Page, Scan, UploadId, UploadPage, UploadScan};
use super::search::{Search, SearchPage};
use super::sessions::{SessionError, SessionSigner};
use super::versions::{DeleteObject, Deletion, ObjectVersion, TrackedPage, VersionPage, VersionScan};
use super::{CompleteUpload, CopyObject, NewUpload, ObjectStore, Origin, PartPage, PartTarget, PutObject};
use crate::access::identity::{Attached, Signer};
use crate::body::Body;
use crate::bucket::{AccessKey, BucketInfo, BucketName, Credential, Delegation};
use crate::encryption::{ClusterKey, CustomerKey, KeyRing, Scheme};
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::lock::{Bypass, LockChange};
use crate::object::version::VersionId;
use crate::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey};
use crate::reads::{Guarantee, Observed};
use crate::settings::consistency::ContentAddressing;
use crate::settings::{Settings, SettingsChange};

/// An [`ObjectStore`] whose type has been erased.
#[derive(Clone)]
pub(crate) struct AnyStore(Arc<dyn DynStore>);

impl AnyStore {
    pub(crate) fn new(store: Arc<impl ObjectStore>) -> AnyStore {
        AnyStore(store)
    }
}

impl KeyRing for AnyStore {
    async fn cluster_key(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        self.0.cluster_key(name, version).await
    }

    async fn scheme(&self) -> Scheme {
        self.0.scheme().await
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.0.fill_random(bytes);
    }
}

/// Defines `DynStore`, implements it for every store, and implements [`ObjectStore`] for [`AnyStore`] with it. The
/// `plain` methods are forwarded as they are. The `opening` methods return a reader, whose type is erased too.
macro_rules! erase {
    (
        plain { $(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)* }
        opening { $(fn $open:ident($($open_argument:ident: $open_type:ty),*);)* }
    ) => {
        #[async_trait]
        trait DynStore: Send + Sync {
            $(async fn $name(&self, $($argument: $type),*) -> $output;)*
            $(async fn $open(&self, $($open_argument: $open_type),*) -> Result<AnyReader, StoreError>;)*
            async fn get_object_with(&self, bucket: &BucketInfo, key: &ObjectKey, mode: Guarantee)
                -> Observed<AnyReader>;
            async fn copy_object(
                &self, origin: &Origin, source: AnyReader, bucket: &BucketInfo, key: &ObjectKey, copy: CopyObject,
            ) -> Result<ObjectInfo, StoreError>;
            async fn copy_part(
                &self, origin: &Origin, source: AnyReader, range: Range<u64>, bucket: &BucketInfo, part: &PartTarget,
            ) -> Result<PartInfo, StoreError>;
            fn supports_versioning(&self) -> bool;
            fn prefetch_bucket(&self, name: &BucketName);
            fn marker_before(&self, version: &VersionId) -> Option<VersionId>;
            async fn cluster_key(&self, name: &str, version: Option<u32>)
                -> Result<Option<ClusterKey>, StoreError>;
            async fn scheme(&self) -> Scheme;
            fn fill_random(&self, bytes: &mut [u8]);
        }

        #[async_trait]
        impl<S: ObjectStore> DynStore for S {
            $(async fn $name(&self, $($argument: $type),*) -> $output {
                ObjectStore::$name(self, $($argument),*).await
            })*

            $(async fn $open(&self, $($open_argument: $open_type),*) -> Result<AnyReader, StoreError> {
                ObjectStore::$open(self, $($open_argument),*).await.map(AnyReader::new)
            })*

            async fn get_object_with(&self, bucket: &BucketInfo, key: &ObjectKey, mode: Guarantee)
                -> Observed<AnyReader>
            {
                let Observed { result, token, staleness } = ObjectStore::get_object_with(self, bucket, key, mode).await;
                Observed { result: result.map(AnyReader::new), token, staleness }
            }

            async fn copy_object(
                &self, origin: &Origin, source: AnyReader, bucket: &BucketInfo, key: &ObjectKey, copy: CopyObject,
            ) -> Result<ObjectInfo, StoreError> {
                ObjectStore::copy_object(self, origin, source.into_original(), bucket, key, copy).await
            }

            async fn copy_part(
                &self, origin: &Origin, source: AnyReader, range: Range<u64>, bucket: &BucketInfo, part: &PartTarget,
            ) -> Result<PartInfo, StoreError> {
                ObjectStore::copy_part(self, origin, source.into_original(), range, bucket, part).await
            }

            fn supports_versioning(&self) -> bool {
                ObjectStore::supports_versioning(self)
            }

            fn prefetch_bucket(&self, name: &BucketName) {
                ObjectStore::prefetch_bucket(self, name);
            }

            fn marker_before(&self, version: &VersionId) -> Option<VersionId> {
                ObjectStore::marker_before(self, version)
            }

            async fn cluster_key(&self, name: &str, version: Option<u32>)
                -> Result<Option<ClusterKey>, StoreError>
            {
                KeyRing::cluster_key(self, name, version).await
            }

            async fn scheme(&self) -> Scheme {
                KeyRing::scheme(self).await
            }

            fn fill_random(&self, bytes: &mut [u8]) {
                KeyRing::fill_random(self, bytes);
            }
        }

        // A method that was left out would silently run the default of the trait instead of the store's own.
        #[deny(clippy::missing_trait_methods)]
        impl ObjectStore for AnyStore {
            type Reader = AnyReader;

            $(async fn $name(&self, $($argument: $type),*) -> $output {
                self.0.$name($($argument),*).await
            })*

            $(async fn $open(&self, $($open_argument: $open_type),*) -> Result<AnyReader, StoreError> {
                self.0.$open($($open_argument),*).await
            })*

            async fn get_object_with(&self, bucket: &BucketInfo, key: &ObjectKey, mode: Guarantee)
                -> Observed<AnyReader>
            {
                self.0.get_object_with(bucket, key, mode).await
            }

            async fn copy_object(
                &self, origin: &Origin, source: AnyReader, bucket: &BucketInfo, key: &ObjectKey, copy: CopyObject,
            ) -> Result<ObjectInfo, StoreError> {
                self.0.copy_object(origin, source, bucket, key, copy).await
            }

            async fn copy_part(
                &self, origin: &Origin, source: AnyReader, range: Range<u64>, bucket: &BucketInfo, part: &PartTarget,
            ) -> Result<PartInfo, StoreError> {
                self.0.copy_part(origin, source, range, bucket, part).await
            }

            fn supports_versioning(&self) -> bool {
                self.0.supports_versioning()
            }

            fn prefetch_bucket(&self, name: &BucketName) {
                self.0.prefetch_bucket(name);
            }

            fn marker_before(&self, version: &VersionId) -> Option<VersionId> {
                self.0.marker_before(version)
            }
        }
    };
}

erase! {
    plain {
        fn credential(key: &AccessKey) -> Result<Option<Credential>, StoreError>;
        fn signer(key: &AccessKey) -> Result<Option<Signer>, StoreError>;
        fn session_signer(key: &AccessKey, token: &str) -> Result<SessionSigner, SessionError>;
        fn session_parent(id: &AccessKey) -> Result<Option<Signer>, StoreError>;
        fn group_policies(groups: &[String]) -> Result<Vec<Attached>, StoreError>;
        fn all_buckets() -> Result<Vec<BucketInfo>, StoreError>;
        fn has_key(key: &AccessKey) -> Result<bool, StoreError>;
        fn keys_named(name: &str) -> Result<Vec<AccessKey>, StoreError>;
        fn key_name(key: &AccessKey, bucket: &BucketInfo) -> Result<Option<String>, StoreError>;
        fn list_buckets(caller: &AccessKey) -> Result<Vec<BucketInfo>, StoreError>;
        fn list_buckets_page(caller: &AccessKey, scan: &BucketScan) -> Result<BucketPage, StoreError>;
        fn keys_named_in(bucket: &BucketInfo, name: &str) -> Result<Vec<AccessKey>, StoreError>;
        fn delegation(key: &AccessKey) -> Result<Option<Delegation>, StoreError>;
        fn create_bucket(origin: &Origin, name: &BucketName) -> Result<BucketInfo, StoreError>;
        fn create_content_addressed_bucket(
            origin: &Origin, name: &BucketName, addressing: ContentAddressing
        ) -> Result<BucketInfo, StoreError>;
        fn bucket(name: &BucketName) -> Result<BucketInfo, StoreError>;
        fn is_operator(key: &AccessKey) -> Result<bool, StoreError>;
        fn may_have_items(bucket: &BucketInfo) -> Result<bool, StoreError>;
        fn lifecycle_day_ms() -> Result<u64, StoreError>;
        fn delete_bucket(origin: &Origin, bucket: &BucketInfo) -> Result<(), StoreError>;
        fn settings(bucket: &BucketInfo) -> Result<Arc<Settings>, StoreError>;
        fn change_settings(origin: &Origin, bucket: &BucketInfo, change: SettingsChange) -> Result<(), StoreError>;
        fn change_beside(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, change: InternalMetadataChange
        ) -> Result<ObjectInfo, StoreError>;
        fn put_annotation(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, put: PutAnnotation, text: Body
        ) -> Result<ObjectInfo, StoreError>;
        fn list_annotations(
            bucket: &BucketInfo, key: &ObjectKey, scan: AnnotationScan
        ) -> Result<AnnotationPage, StoreError>;
        fn delete_annotation(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, name: &AnnotationName, object: WriteCondition
        ) -> Result<(), StoreError>;
        fn put_object(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, put: PutObject, body: Body
        ) -> Result<ObjectInfo, StoreError>;
        fn post_object(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, put: PutObject, body: Body
        ) -> Result<ObjectInfo, StoreError>;
        fn head_object(bucket: &BucketInfo, key: &ObjectKey) -> Result<ObjectInfo, StoreError>;
        fn head_object_with_key(
            bucket: &BucketInfo, key: &ObjectKey, customer_key: Option<&CustomerKey>
        ) -> Result<ObjectInfo, StoreError>;
        fn head_object_with(
            bucket: &BucketInfo, key: &ObjectKey, customer_key: Option<&CustomerKey>, guarantee: Guarantee
        ) -> Observed<ObjectInfo>;
        fn delete_object(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, condition: WriteCondition
        ) -> Result<(), StoreError>;
        fn create_upload(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, upload: NewUpload
        ) -> Result<UploadId, StoreError>;
        fn upload_metadata(bucket: &BucketInfo, key: &ObjectKey, upload: &UploadId) -> Result<Metadata, StoreError>;
        fn put_part(
            origin: &Origin, bucket: &BucketInfo, target: &PartTarget, body: Body
        ) -> Result<PartInfo, StoreError>;
        fn complete_upload(
            origin: &Origin,
            bucket: &BucketInfo,
            key: &ObjectKey,
            upload: &UploadId,
            completion: Completion,
            condition: WriteCondition
        ) -> Result<ObjectInfo, StoreError>;
        fn complete_upload_with_key(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, request: CompleteUpload
        ) -> Result<ObjectInfo, StoreError>;
        fn abort_upload(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, upload: &UploadId
        ) -> Result<(), StoreError>;
        fn list_parts(
            bucket: &BucketInfo, key: &ObjectKey, upload: &UploadId, after: u16, limit: usize
        ) -> Result<PartPage, StoreError>;
        fn list_parts_with_key(
            bucket: &BucketInfo,
            key: &ObjectKey,
            upload: &UploadId,
            after: u16,
            limit: usize,
            customer_key: Option<&CustomerKey>
        ) -> Result<PartPage, StoreError>;
        fn reserve_version(bucket: &BucketInfo, key: &ObjectKey) -> Option<VersionId>;
        fn scan(bucket: &BucketInfo, scan: Scan) -> Result<ObjectPage, StoreError>;
        fn scan_uploads(bucket: &BucketInfo, scan: UploadScan) -> Result<UploadPage, StoreError>;
        fn head_version(
            bucket: &BucketInfo, object: ObjectVersion<'_>, key: Option<&CustomerKey>
        ) -> Result<ObjectInfo, StoreError>;
        fn delete(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, delete: DeleteObject
        ) -> Result<Deletion, StoreError>;
        fn change_version_beside(
            origin: &Origin, bucket: &BucketInfo, object: ObjectVersion<'_>, change: InternalMetadataChange
        ) -> Result<ObjectInfo, StoreError>;
        fn change_lock(
            origin: &Origin, bucket: &BucketInfo, key: &ObjectKey, version: Option<&VersionId>, change: LockChange
        ) -> Result<ObjectInfo, StoreError>;
        fn search(bucket: &BucketInfo, search: Search) -> Result<SearchPage, StoreError>;
        fn guess_scan(bucket: &BucketInfo, scan: Scan) -> Option<Page<String, String>>;
        fn scan_tracked_versions(bucket: &BucketInfo, scan: VersionScan) -> Result<TrackedPage, StoreError>;
        fn scan_versions(bucket: &BucketInfo, scan: VersionScan) -> Result<VersionPage, StoreError>;
        fn put_version_annotation(
            origin: &Origin, bucket: &BucketInfo, object: ObjectVersion<'_>, put: PutAnnotation, text: Body
        ) -> Result<ObjectInfo, StoreError>;
        fn put_version_annotation_with(
            origin: &Origin,
            bucket: &BucketInfo,
            object: ObjectVersion<'_>,
            put: PutAnnotation,
            text: Body,
            bypass: Bypass
        ) -> Result<ObjectInfo, StoreError>;
        fn list_version_annotations(
            bucket: &BucketInfo, object: ObjectVersion<'_>, scan: AnnotationScan
        ) -> Result<AnnotationPage, StoreError>;
        fn delete_version_annotation(
            origin: &Origin,
            bucket: &BucketInfo,
            object: ObjectVersion<'_>,
            name: &AnnotationName,
            condition: WriteCondition
        ) -> Result<(), StoreError>;
        fn delete_version_annotation_with(
            origin: &Origin,
            bucket: &BucketInfo,
            object: ObjectVersion<'_>,
            name: &AnnotationName,
            condition: WriteCondition,
            bypass: Bypass
        ) -> Result<(), StoreError>;
        fn restore_version(
            origin: &Origin, bucket: &BucketInfo, object: ObjectVersion<'_>, condition: WriteCondition
        ) -> Result<ObjectInfo, StoreError>;
    }
    opening {
        fn get_copy_source(bucket: &BucketInfo, key: &ObjectKey);
        fn get_annotation(bucket: &BucketInfo, key: &ObjectKey, name: &AnnotationName);
        fn get_object(bucket: &BucketInfo, key: &ObjectKey);
        fn get_version(bucket: &BucketInfo, object: ObjectVersion<'_>);
        fn get_version_annotation(bucket: &BucketInfo, object: ObjectVersion<'_>, name: &AnnotationName);
    }
}
