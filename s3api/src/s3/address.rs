//! The object or version that a request addresses.
//!
//! A request without a version ID uses the store's methods for the current version. The futures of the other methods
//! are boxed on the paths that every read takes, so that they do not enlarge those requests.

use super::consistency::ReadWithMode;
use crate::body::Body;
use crate::bucket::BucketInfo;
use crate::encryption::CustomerKey;
use crate::error::StoreError;
use crate::http::error::S3Error;
use crate::object::condition::WriteCondition;
use crate::object::lock::Bypass;
use crate::object::version::VersionId;
use crate::object::{InternalMetadataChange, ObjectInfo, ObjectKey};
use crate::store::annotations::{AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use crate::store::erased::{AnyReader, AnyStore};
use crate::store::versions::ObjectVersion;
use crate::store::{ObjectStore, Origin};

/// One version of an object, or else its current version.
#[derive(Clone, Copy)]
pub(crate) struct Address<'a> {
    pub(crate) bucket: &'a BucketInfo,
    pub(crate) key: &'a ObjectKey,
    pub(crate) version: Option<&'a VersionId>,
}

/// Parses a version ID from the request argument `name`.
pub(crate) fn parse_version(name: &str, text: &str) -> Result<VersionId, S3Error> {
    VersionId::parse(text).ok_or_else(|| S3Error::argument(name, text, "Invalid version id specified"))
}

impl<'a> Address<'a> {
    fn by_id(self) -> Option<ObjectVersion<'a>> {
        self.version.map(|version| ObjectVersion { key: self.key, version })
    }

    pub(crate) async fn get(self, store: &AnyStore) -> Result<AnyReader, StoreError> {
        match self.by_id() {
            None => store.get_object(self.bucket, self.key).await,
            Some(object) => Box::pin(store.get_version(self.bucket, object)).await,
        }
    }

    /// Like [`Self::get`], for the source of a CopyObject.
    pub(crate) async fn get_copy_source(self, store: &AnyStore) -> Result<AnyReader, StoreError> {
        match self.by_id() {
            None => store.get_copy_source(self.bucket, self.key).await,
            Some(object) => store.get_version(self.bucket, object).await,
        }
    }

    pub(crate) async fn head(self, store: &AnyStore) -> Result<ObjectInfo, StoreError> {
        match self.by_id() {
            None => store.head_object(self.bucket, self.key).await,
            Some(object) => Box::pin(store.head_version(self.bucket, object, None)).await,
        }
    }

    pub(crate) async fn head_with_key(
        self,
        store: &AnyStore,
        customer_key: Option<&CustomerKey>,
    ) -> Result<ObjectInfo, StoreError> {
        match self.by_id() {
            None => store.head_object_with_key(self.bucket, self.key, customer_key).await,
            Some(object) => Box::pin(store.head_version(self.bucket, object, customer_key)).await,
        }
    }

    /// Like [`head_with_key`](Self::head_with_key), in the request's [read mode](crate::reads) if it has one.
    pub(crate) async fn head_in_mode(
        self,
        store: &AnyStore,
        customer_key: Option<&CustomerKey>,
        read_with_mode: Option<&ReadWithMode>,
    ) -> Result<ObjectInfo, StoreError> {
        let Some(read_with_mode) = read_with_mode else {
            return self.head_with_key(store, customer_key).await;
        };
        read_with_mode.record(
            Box::pin(store.head_object_with(self.bucket, self.key, customer_key, read_with_mode.guarantee)).await,
        )
    }

    /// Changes the internal metadata, such as the tags or the ACL.
    pub(crate) async fn change_internal_metadata(
        self,
        store: &AnyStore,
        origin: &Origin,
        change: InternalMetadataChange,
    ) -> Result<ObjectInfo, StoreError> {
        match self.by_id() {
            None => store.change_beside(origin, self.bucket, self.key, change).await,
            Some(object) => store.change_version_beside(origin, self.bucket, object, change).await,
        }
    }

    pub(crate) async fn put_annotation(
        self,
        store: &AnyStore,
        origin: &Origin,
        put: PutAnnotation,
        text: Body,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError> {
        match self.by_id() {
            None => store.put_annotation(origin, self.bucket, self.key, put, text).await,
            Some(object) => {
                store
                    .put_version_annotation_with(origin, self.bucket, object, put, text, bypass)
                    .await
            }
        }
    }

    pub(crate) async fn get_annotation(self, store: &AnyStore, name: &AnnotationName) -> Result<AnyReader, StoreError> {
        match self.by_id() {
            None => store.get_annotation(self.bucket, self.key, name).await,
            Some(object) => store.get_version_annotation(self.bucket, object, name).await,
        }
    }

    pub(crate) async fn list_annotations(
        self,
        store: &AnyStore,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        match self.by_id() {
            None => store.list_annotations(self.bucket, self.key, scan).await,
            Some(object) => store.list_version_annotations(self.bucket, object, scan).await,
        }
    }

    pub(crate) async fn delete_annotation(
        self,
        store: &AnyStore,
        origin: &Origin,
        name: &AnnotationName,
        condition: WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError> {
        match self.by_id() {
            None => {
                store
                    .delete_annotation(origin, self.bucket, self.key, name, condition)
                    .await
            }
            Some(object) => {
                store
                    .delete_version_annotation_with(origin, self.bucket, object, name, condition, bypass)
                    .await
            }
        }
    }
}
