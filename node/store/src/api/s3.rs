//! The [`ObjectStore`] trait of `trellis-s3api`, implemented by delegation.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::access::identity::{Attached, Signer};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, Delegation};
use trellis_s3api::encryption::{ClusterKey, CustomerKey, KeyRing};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, LockChange};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey};
use trellis_s3api::reads::Observed;
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_s3api::settings::{Settings, SettingsChange};
use trellis_s3api::store::annotations::{AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use trellis_s3api::store::multipart::PartInfo;
use trellis_s3api::store::scan::{
    BucketPage, BucketScan, DeleteMarkers, ObjectPage, Page, Scan, UploadId, UploadPage, UploadScan,
};
use trellis_s3api::store::search::{Search, SearchPage};
use trellis_s3api::store::versions::{DeleteObject, Deletion, VersionPage, VersionScan};
use trellis_s3api::store::{
    CompleteUpload, CopyObject, GetObject, HeadObject, NewUpload, ObjectAddress, ObjectStore, Origin, PartPage,
    PartTarget, PutObject, Reader, SessionError, SessionSigner, Written,
};

use crate::ClusterStore;
use crate::common::cause::ChangeCause;
use crate::data::object::locate::ObjectRef;
use crate::data::object::{OpenObject, PartList, Writer};
use crate::data::uploads::assembly::Request;
use crate::data::versions::convert::marker_before;

#[async_trait]
impl ObjectStore for ClusterStore {
    async fn signer(&self, key: &AccessKey) -> Result<Option<Signer>, StoreError> {
        self.access_keys.find_signer(key).await
    }

    async fn session_signer(&self, key: &AccessKey, token: &str) -> Result<SessionSigner, SessionError> {
        self.verify_session(key, token).await
    }

    async fn principal(&self, id: &AccessKey) -> Result<Option<Signer>, StoreError> {
        self.access_keys.find_principal(id).await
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

    async fn user_of(&self, key: &AccessKey) -> Result<Option<AccessKey>, StoreError> {
        self.access_keys.find_user(key).await
    }

    async fn list_buckets(&self, caller: &AccessKey, scan: &BucketScan) -> Result<BucketPage, StoreError> {
        self.buckets.buckets_page(caller, scan).await
    }

    async fn keys_named(&self, bucket: &BucketInfo, name: &str) -> Result<Vec<AccessKey>, StoreError> {
        self.access_keys.find_named(bucket, name).await
    }

    async fn key_name(&self, key: &AccessKey, bucket: &BucketInfo) -> Result<Option<String>, StoreError> {
        self.access_keys.find_name(key, bucket).await
    }

    async fn delegation(&self, key: &AccessKey) -> Result<Option<Delegation>, StoreError> {
        self.access_keys.find_delegation(key).await
    }

    async fn create_bucket(
        &self,
        origin: &Origin,
        name: &BucketName,
        addressing: Option<ContentAddressing>,
    ) -> Result<BucketInfo, StoreError> {
        let block = PublicAccessBlock::NEW_BUCKET;
        self.buckets.new_bucket(origin, name, block, addressing).await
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

    fn lifecycle_day_ms(&self) -> u64 {
        self.lifecycle.day_ms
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

    async fn put_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> Result<Written, StoreError> {
        let cause = if put.is_form { ChangeCause::Post } else { ChangeCause::Put };
        let upload = self.objects.upload(Writer { origin, cause }, bucket, key, put, body);
        upload.await
    }

    async fn get_object(&self, get: GetObject<'_>) -> Observed<Reader> {
        let object = match ObjectRef::parse(get.object) {
            Ok(object) => object,
            Err(error) => return Observed::linearizable(Err(error)),
        };
        let parts = PartList::of(get.needs_parts);
        let observed = match (object.id, get.guarantee) {
            (None, Some(guarantee)) => self.objects.open_with(object.bucket, object.key, guarantee, parts).await,
            (None, None) if get.is_copy_source => Observed::linearizable(self.objects.open_source(object).await),
            (None, None) | (Some(_), _) => Observed::linearizable(self.objects.open(object, parts).await),
        };
        observed.map(OpenObject::into_reader)
    }

    async fn head_object(&self, head: HeadObject<'_>) -> Observed<ObjectInfo> {
        let object = match ObjectRef::parse(head.object) {
            Ok(object) => object,
            Err(error) => return Observed::linearizable(Err(error)),
        };
        let parts = PartList::of(head.needs_parts);
        let result = match (object.id, head.guarantee) {
            (None, Some(guarantee)) => {
                return self.objects.head_with(object, head.customer_key, guarantee, parts).await;
            }
            (None, None) if !head.needs_checksums && !head.needs_parts => self.objects.head(object).await,
            (None, None) | (Some(_), _) => self.objects.head_with_key(object, head.customer_key, parts).await,
        };
        Observed::linearizable(result)
    }

    async fn restore_version(
        &self,
        origin: &Origin,
        source: ObjectAddress<'_>,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let source = ObjectRef::parse(source)?;
        self.objects.restore(origin, source, &condition).await
    }

    async fn change_internal_metadata(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        change: InternalMetadataChange,
    ) -> Result<Written, StoreError> {
        let object = ObjectRef::parse(object)?;
        self.objects.change_headers(origin, object, change).await
    }

    async fn change_lock(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        change: LockChange,
    ) -> Result<ObjectInfo, StoreError> {
        let object = ObjectRef::parse(object)?;
        self.objects.change_lock(origin, object, change).await
    }

    async fn put_annotation(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        put: PutAnnotation,
        text: Body,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError> {
        let object = ObjectRef::parse(object)?;
        self.objects.annotate(origin, object, put, text, bypass).await
    }

    async fn get_annotation(&self, object: ObjectAddress<'_>, name: &AnnotationName) -> Result<Reader, StoreError> {
        let text = self.objects.open_annotation(ObjectRef::parse(object)?, name).await?;
        Ok(text.into_reader())
    }

    async fn list_annotations(
        &self,
        object: ObjectAddress<'_>,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        self.objects.annotations_page(ObjectRef::parse(object)?, &scan).await
    }

    async fn delete_annotation(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        name: &AnnotationName,
        condition: WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError> {
        let object = ObjectRef::parse(object)?;
        self.objects.remove_annotation(origin, object, name, &condition, bypass).await
    }

    async fn delete_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        delete: DeleteObject,
    ) -> Result<Deletion, StoreError> {
        self.objects.delete(origin, bucket, key, delete).await
    }

    async fn scan_versions(&self, bucket: &BucketInfo, scan: VersionScan) -> Result<VersionPage, StoreError> {
        if scan.with_tokens {
            self.objects.scan_tracked_versions(bucket, &scan).await
        } else {
            self.objects.scan_versions(bucket, &scan).await
        }
    }

    async fn reserve_version(&self, bucket: &BucketInfo, key: &ObjectKey) -> Option<VersionId> {
        self.objects.versions.reserve(bucket, key).await
    }

    fn marker_before(&self, version: &VersionId) -> Option<VersionId> {
        marker_before(version)
    }

    async fn copy_object(
        &self,
        origin: &Origin,
        source: Reader,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> Result<Written, StoreError> {
        self.objects.copy(origin, source.downcast(), bucket, key, copy).await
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
        source: Reader,
        range: Range<u64>,
        bucket: &BucketInfo,
        target: &PartTarget,
    ) -> Result<PartInfo, StoreError> {
        self.uploads.copy_part(*source.downcast(), range, bucket, target).await
    }

    async fn complete_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        complete: CompleteUpload,
    ) -> Result<Written, StoreError> {
        let request = Request { origin, completion: &complete.completion, customer: complete.customer_key.as_ref() };
        self.uploads.complete(bucket, key, &complete.upload, request, &complete.condition).await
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
        customer_key: Option<&CustomerKey>,
    ) -> Result<PartPage, StoreError> {
        self.uploads.parts_page(bucket, key, upload, after, limit, customer_key).await
    }

    async fn scan(&self, bucket: &BucketInfo, scan: Scan) -> Result<ObjectPage, StoreError> {
        self.objects.scan_objects(bucket, &scan).await
    }

    async fn guess_scan(
        &self,
        bucket: &BucketInfo,
        scan: Scan,
        markers: DeleteMarkers,
    ) -> Option<Page<String, String>> {
        self.objects.guess_scan(bucket, &scan, markers).await
    }

    async fn search(&self, bucket: &BucketInfo, search: Search) -> Result<SearchPage, StoreError> {
        self.objects.search(bucket, &search).await
    }

    async fn scan_uploads(&self, bucket: &BucketInfo, scan: UploadScan) -> Result<UploadPage, StoreError> {
        self.uploads.scan_open_uploads(bucket, &scan).await
    }
}

// The trait through which `trellis-s3api` obtains encryption keys.

#[async_trait]
impl KeyRing for ClusterStore {
    async fn cluster_key(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        self.encryption_keys.key_version(name, version).await
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.encryption_keys.fill_random(bytes);
    }
}
