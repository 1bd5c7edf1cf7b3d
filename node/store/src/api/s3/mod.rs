//! The [`ObjectStore`] trait of `trellis-s3api`, implemented by delegation.

mod encryption;

use std::ops::Range;
use std::sync::Arc;

use trellis_s3api::access::identity::{Attached, Signer};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, Credential, Delegation};
use trellis_s3api::encryption::CustomerKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey};
use trellis_s3api::object::{condition::WriteCondition, lock::Bypass, lock::LockChange, version::VersionId};
use trellis_s3api::reads::{Guarantee, Observed};
use trellis_s3api::settings::{Settings, SettingsChange, consistency::ContentAddressing};
use trellis_s3api::store::annotations::{AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use trellis_s3api::store::multipart::{Completion, PartInfo};
use trellis_s3api::store::scan::{BucketPage, BucketScan, ObjectPage, Page, Scan, UploadId, UploadPage, UploadScan};
use trellis_s3api::store::search::{Search, SearchPage};
use trellis_s3api::store::versions::{DeleteObject, Deletion, ObjectVersion, TrackedPage, VersionPage, VersionScan};
use trellis_s3api::store::{
    CompleteUpload, CopyObject, NewUpload, ObjectStore, Origin, PartPage, PartTarget, PutObject, SessionError,
    SessionSigner,
};

use crate::ClusterStore;
use crate::common::cause::ChangeCause;
use crate::data::object::locate::ObjectRef;
use crate::data::object::{OpenObject, Writer};
use crate::data::uploads::assembly::Request;
use crate::data::versions::convert::{marker_before, stored_id};

impl ObjectStore for ClusterStore {
    type Reader = OpenObject;

    fn supports_versioning(&self) -> bool {
        true
    }

    async fn credential(&self, key: &AccessKey) -> Result<Option<Credential>, StoreError> {
        Ok(self.access_keys.find_signer(key).await?.map(|signer| signer.credential))
    }

    async fn signer(&self, key: &AccessKey) -> Result<Option<Signer>, StoreError> {
        self.access_keys.find_signer(key).await
    }

    async fn session_signer(&self, key: &AccessKey, token: &str) -> Result<SessionSigner, SessionError> {
        self.verify_session(key, token).await
    }

    async fn session_parent(&self, id: &AccessKey) -> Result<Option<Signer>, StoreError> {
        self.access_keys.find_session_parent(id).await
    }

    async fn group_policies(&self, groups: &[String]) -> Result<Vec<Attached>, StoreError> {
        self.access_keys.resolver.group_policies(groups).await
    }

    async fn all_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        self.buckets.all_buckets().await
    }

    async fn has_key(&self, key: &AccessKey) -> Result<bool, StoreError> {
        self.access_keys.has_key(key).await
    }

    async fn keys_named(&self, name: &str) -> Result<Vec<AccessKey>, StoreError> {
        self.access_keys.find_named(None, name).await
    }

    async fn list_buckets(&self, caller: &AccessKey) -> Result<Vec<BucketInfo>, StoreError> {
        self.buckets.buckets_of(caller).await
    }

    async fn list_buckets_page(&self, caller: &AccessKey, scan: &BucketScan) -> Result<BucketPage, StoreError> {
        self.buckets.buckets_page(caller, scan).await
    }

    async fn keys_named_in(&self, bucket: &BucketInfo, name: &str) -> Result<Vec<AccessKey>, StoreError> {
        self.access_keys.find_named(Some(bucket), name).await
    }

    async fn key_name(&self, key: &AccessKey, bucket: &BucketInfo) -> Result<Option<String>, StoreError> {
        self.access_keys.find_name(key, bucket).await
    }

    async fn delegation(&self, key: &AccessKey) -> Result<Option<Delegation>, StoreError> {
        self.access_keys.find_delegation(key).await
    }

    async fn create_bucket(&self, origin: &Origin, name: &BucketName) -> Result<BucketInfo, StoreError> {
        self.buckets.new_bucket(origin, name, None).await
    }

    async fn create_content_addressed_bucket(
        &self,
        origin: &Origin,
        name: &BucketName,
        addressing: ContentAddressing,
    ) -> Result<BucketInfo, StoreError> {
        self.buckets.new_bucket(origin, name, Some(addressing)).await
    }

    async fn bucket(&self, name: &BucketName) -> Result<BucketInfo, StoreError> {
        self.buckets.find_bucket(name).await
    }

    fn prefetch_bucket(&self, name: &BucketName) {
        if let Some(settings) = self.buckets.prefetch(name) {
            self.encryption_keys.prefetch(&settings);
        }
    }

    async fn is_operator(&self, key: &AccessKey) -> Result<bool, StoreError> {
        self.access_keys.has_operator_flag(key).await
    }

    async fn may_have_items(&self, bucket: &BucketInfo) -> Result<bool, StoreError> {
        self.buckets.may_have_items(bucket).await
    }

    async fn lifecycle_day_ms(&self) -> Result<u64, StoreError> {
        Ok(self.lifecycle.day_ms)
    }

    async fn delete_bucket(&self, _: &Origin, bucket: &BucketInfo) -> Result<(), StoreError> {
        self.buckets.remove_bucket(bucket).await
    }

    async fn settings(&self, bucket: &BucketInfo) -> Result<Arc<Settings>, StoreError> {
        self.buckets.settings_of(bucket).await
    }

    async fn change_settings(&self, _: &Origin, bucket: &BucketInfo, change: SettingsChange) -> Result<(), StoreError> {
        self.buckets.set(bucket, &change).await
    }

    async fn change_beside(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        change: InternalMetadataChange,
    ) -> Result<ObjectInfo, StoreError> {
        let current = ObjectRef::current(bucket, key);
        self.objects.change_headers(current, &change).await
    }

    async fn put_annotation(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutAnnotation,
        text: Body,
    ) -> Result<ObjectInfo, StoreError> {
        let object_ref = ObjectRef::current(bucket, key);
        self.objects.annotate(object_ref, put, text, Bypass::None).await
    }

    async fn get_annotation(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        name: &AnnotationName,
    ) -> Result<OpenObject, StoreError> {
        let object_ref = ObjectRef::current(bucket, key);
        self.objects.open_annotation(object_ref, name).await
    }

    async fn list_annotations(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        let object_ref = ObjectRef::current(bucket, key);
        self.objects.annotations_page(object_ref, &scan).await
    }

    async fn delete_annotation(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        name: &AnnotationName,
        condition: WriteCondition,
    ) -> Result<(), StoreError> {
        let (current, bypass) = (ObjectRef::current(bucket, key), Bypass::None);
        self.objects.remove_annotation(current, name, &condition, bypass).await
    }

    async fn put_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> Result<ObjectInfo, StoreError> {
        let cause = ChangeCause::Put;
        let upload = self.objects.upload(Writer { origin, cause }, bucket, key, put, body);
        upload.await
    }

    async fn post_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> Result<ObjectInfo, StoreError> {
        let cause = ChangeCause::Post;
        let upload = self.objects.upload(Writer { origin, cause }, bucket, key, put, body);
        upload.await
    }

    async fn get_object(&self, bucket: &BucketInfo, key: &ObjectKey) -> Result<OpenObject, StoreError> {
        self.objects.open(ObjectRef::current(bucket, key)).await
    }

    async fn get_copy_source(&self, bucket: &BucketInfo, key: &ObjectKey) -> Result<OpenObject, StoreError> {
        self.objects.open_source(ObjectRef::current(bucket, key)).await
    }

    async fn head_object(&self, bucket: &BucketInfo, key: &ObjectKey) -> Result<ObjectInfo, StoreError> {
        self.objects.head(ObjectRef::current(bucket, key)).await
    }

    async fn head_object_with_key(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        customer_key: Option<&CustomerKey>,
    ) -> Result<ObjectInfo, StoreError> {
        let object_ref = ObjectRef::current(bucket, key);
        self.objects.head_with_key(object_ref, customer_key).await
    }

    async fn get_object_with(&self, bucket: &BucketInfo, key: &ObjectKey, mode: Guarantee) -> Observed<OpenObject> {
        self.objects.open_with(bucket, key, mode).await
    }

    async fn head_object_with(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        customer_key: Option<&CustomerKey>,
        mode: Guarantee,
    ) -> Observed<ObjectInfo> {
        let object_ref = ObjectRef::current(bucket, key);
        self.objects.head_with(object_ref, customer_key, mode).await
    }

    async fn delete_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        condition: WriteCondition,
    ) -> Result<(), StoreError> {
        let request = DeleteObject {
            condition,
            ..DeleteObject::default()
        };
        self.objects.delete(origin, bucket, key, request).await.map(drop)
    }

    async fn delete(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        delete: DeleteObject,
    ) -> Result<Deletion, StoreError> {
        self.objects.delete(origin, bucket, key, delete).await
    }

    async fn get_version(&self, bucket: &BucketInfo, object: ObjectVersion<'_>) -> Result<OpenObject, StoreError> {
        self.objects.open(ObjectRef::version(bucket, object)?).await
    }

    async fn head_version(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        key: Option<&CustomerKey>,
    ) -> Result<ObjectInfo, StoreError> {
        let version = ObjectRef::version(bucket, object)?;
        self.objects.head_with_key(version, key).await
    }

    async fn change_version_beside(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        change: InternalMetadataChange,
    ) -> Result<ObjectInfo, StoreError> {
        let version = ObjectRef::version(bucket, object)?;
        self.objects.change_headers(version, &change).await
    }

    async fn change_lock(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        version: Option<&VersionId>,
        change: LockChange,
    ) -> Result<ObjectInfo, StoreError> {
        let id = version.map(stored_id).transpose()?;
        self.objects.change_lock(ObjectRef { bucket, key, id }, change).await
    }

    async fn restore_version(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        self.objects
            .restore(origin, ObjectRef::version(bucket, object)?, &condition)
            .await
    }

    async fn scan_tracked_versions(&self, bucket: &BucketInfo, scan: VersionScan) -> Result<TrackedPage, StoreError> {
        self.objects.scan_tracked_versions(bucket, &scan).await
    }

    async fn scan_versions(&self, bucket: &BucketInfo, scan: VersionScan) -> Result<VersionPage, StoreError> {
        self.objects.scan_versions(bucket, &scan).await
    }

    async fn reserve_version(&self, bucket: &BucketInfo, key: &ObjectKey) -> Option<VersionId> {
        self.objects.versions.reserve(bucket, key).await
    }

    fn marker_before(&self, version: &VersionId) -> Option<VersionId> {
        marker_before(version)
    }

    async fn put_version_annotation(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        put: PutAnnotation,
        text: Body,
    ) -> Result<ObjectInfo, StoreError> {
        self.put_version_annotation_with(origin, bucket, object, put, text, Bypass::None)
            .await
    }

    async fn put_version_annotation_with(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        put: PutAnnotation,
        text: Body,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError> {
        let version = ObjectRef::version(bucket, object)?;
        self.objects.annotate(version, put, text, bypass).await
    }

    async fn get_version_annotation(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        name: &AnnotationName,
    ) -> Result<OpenObject, StoreError> {
        self.objects
            .open_annotation(ObjectRef::version(bucket, object)?, name)
            .await
    }

    async fn list_version_annotations(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        self.objects
            .annotations_page(ObjectRef::version(bucket, object)?, &scan)
            .await
    }

    async fn delete_version_annotation(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        name: &AnnotationName,
        condition: WriteCondition,
    ) -> Result<(), StoreError> {
        self.delete_version_annotation_with(origin, bucket, object, name, condition, Bypass::None)
            .await
    }

    async fn delete_version_annotation_with(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        name: &AnnotationName,
        condition: WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError> {
        let version = ObjectRef::version(bucket, object)?;
        self.objects.remove_annotation(version, name, &condition, bypass).await
    }

    async fn copy_object(
        &self,
        origin: &Origin,
        source: OpenObject,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> Result<ObjectInfo, StoreError> {
        self.objects.copy(origin, source, bucket, key, copy).await
    }

    async fn create_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: NewUpload,
    ) -> Result<UploadId, StoreError> {
        self.uploads.create_upload(origin, bucket, key, upload).await
    }

    async fn upload_metadata(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<Metadata, StoreError> {
        self.uploads.metadata_of_upload(bucket, key, upload).await
    }

    async fn put_part(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        target: &PartTarget,
        body: Body,
    ) -> Result<PartInfo, StoreError> {
        self.uploads.store_part(bucket, target, body, None).await
    }

    async fn copy_part(
        &self,
        _: &Origin,
        source: OpenObject,
        range: Range<u64>,
        bucket: &BucketInfo,
        target: &PartTarget,
    ) -> Result<PartInfo, StoreError> {
        self.uploads.copy_part(source, range, bucket, target).await
    }

    async fn complete_upload(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        completion: Completion,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let request = Request {
            completion: &completion,
            customer: None,
        };
        self.uploads.complete(bucket, key, upload, request, &condition).await
    }

    async fn complete_upload_with_key(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        complete: CompleteUpload,
    ) -> Result<ObjectInfo, StoreError> {
        let request = Request {
            completion: &complete.completion,
            customer: complete.customer_key.as_ref(),
        };
        self.uploads
            .complete(bucket, key, &complete.upload, request, &complete.condition)
            .await
    }

    async fn abort_upload(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<(), StoreError> {
        self.uploads.abort(bucket, key, upload).await
    }

    async fn list_parts(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        after: u16,
        limit: usize,
    ) -> Result<PartPage, StoreError> {
        self.uploads.parts_page(bucket, key, upload, after, limit, None).await
    }

    async fn list_parts_with_key(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        after: u16,
        limit: usize,
        customer_key: Option<&CustomerKey>,
    ) -> Result<PartPage, StoreError> {
        self.uploads
            .parts_page(bucket, key, upload, after, limit, customer_key)
            .await
    }

    async fn scan(&self, bucket: &BucketInfo, scan: Scan) -> Result<ObjectPage, StoreError> {
        self.objects.scan_objects(bucket, &scan).await
    }

    async fn guess_scan(&self, bucket: &BucketInfo, scan: Scan) -> Option<Page<String, String>> {
        self.objects.guess_scan(bucket, &scan).await
    }

    async fn search(&self, bucket: &BucketInfo, search: Search) -> Result<SearchPage, StoreError> {
        self.objects.search(bucket, &search).await
    }

    async fn scan_uploads(&self, bucket: &BucketInfo, scan: UploadScan) -> Result<UploadPage, StoreError> {
        self.uploads.scan_open_uploads(bucket, &scan).await
    }
}
