//! The [`ObjectStore`] implementation of [`MemoryStore`].
//!
//! `Metadata::beside` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::sync::Arc;

use trellis_s3api::access::identity::Signer;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, Credential};
use trellis_s3api::encryption::{CustomerKey, Stream};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, Lock, LockChange};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey, PUT_MAX_BYTES};
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_s3api::settings::{Settings, SettingsChange};
use trellis_s3api::store::annotations::{AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use trellis_s3api::store::multipart::{Completion, PartInfo, encrypt_part, prepare_part};
use trellis_s3api::store::scan::{ObjectPage, Scan, UploadId, UploadPage, UploadScan};
use trellis_s3api::store::versions::{DeleteObject, Deletion, ObjectVersion, VersionPage, VersionScan};
use trellis_s3api::store::{CopyObject, NewUpload, ObjectStore, Origin, PartPage, PartTarget, PutObject, read_as_body};

use super::state::{Object, Segment};
use super::{MemoryReader, MemoryStore, collect_object, now};

impl ObjectStore for MemoryStore {
    type Reader = MemoryReader;

    async fn credential(&self, key: &AccessKey) -> Result<Option<Credential>, StoreError> {
        Ok(self.state().keys.get(key).cloned())
    }

    async fn signer(&self, key: &AccessKey) -> Result<Option<Signer>, StoreError> {
        let state = self.state();
        let (credential, identity) = (state.keys.get(key).cloned(), state.identities.get(key).cloned());
        Ok(credential.map(|credential| Signer { credential, identity }))
    }

    async fn all_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        Ok(self
            .state()
            .buckets
            .values()
            .map(|bucket| bucket.info.clone())
            .collect())
    }

    async fn keys_named(&self, name: &str) -> Result<Vec<AccessKey>, StoreError> {
        let state = self.state();
        let named = state.key_names.iter().filter(|(key_name, _)| key_name == name);
        Ok(named.map(|(_, key)| key.clone()).collect())
    }

    async fn key_name(&self, key: &AccessKey, _: &BucketInfo) -> Result<Option<String>, StoreError> {
        let state = self.state();
        let entry = state.key_names.iter().find(|(_, named_key)| named_key == key);
        Ok(entry.map(|(name, _)| name.clone()))
    }

    async fn list_buckets(&self, caller: &AccessKey) -> Result<Vec<BucketInfo>, StoreError> {
        Ok(self.state().buckets_of(caller))
    }

    async fn create_bucket(&self, origin: &Origin, name: &BucketName) -> Result<BucketInfo, StoreError> {
        self.state().create_bucket(origin, name, now())
    }

    async fn create_content_addressed_bucket(
        &self,
        origin: &Origin,
        name: &BucketName,
        addressing: ContentAddressing,
    ) -> Result<BucketInfo, StoreError> {
        let mut state = self.state();
        let bucket = state.create_bucket(origin, name, now())?;
        state.bucket_mut(&bucket)?.settings = Arc::new(addressing.settings());
        Ok(bucket)
    }

    async fn bucket(&self, name: &BucketName) -> Result<BucketInfo, StoreError> {
        let state = self.state();
        state
            .buckets
            .get(state.aliases.get(name).unwrap_or(name))
            .map(|bucket| bucket.info.clone())
            .ok_or(StoreError::NoSuchBucket)
    }

    async fn delete_bucket(&self, _: &Origin, bucket: &BucketInfo) -> Result<(), StoreError> {
        self.state().delete_bucket(bucket)
    }

    async fn settings(&self, bucket: &BucketInfo) -> Result<Arc<Settings>, StoreError> {
        Ok(Arc::clone(&self.state().bucket(bucket)?.settings))
    }

    async fn change_settings(&self, _: &Origin, bucket: &BucketInfo, change: SettingsChange) -> Result<(), StoreError> {
        self.state().bucket_mut(bucket)?.change_settings(&change)
    }

    async fn change_beside(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        change: InternalMetadataChange,
    ) -> Result<ObjectInfo, StoreError> {
        self.state()
            .bucket_mut(bucket)?
            .change_internal_metadata((key, None), &change)
    }

    async fn put_object(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> Result<ObjectInfo, StoreError> {
        let object = collect_object(put.metadata, body).await?;
        self.state().write(bucket, key, &put.condition, object)
    }

    async fn put_annotation(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutAnnotation,
        text: Body,
    ) -> Result<ObjectInfo, StoreError> {
        self.annotate(bucket, (key, None), put, text, Bypass::None).await
    }

    async fn get_annotation(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        name: &AnnotationName,
    ) -> Result<MemoryReader, StoreError> {
        self.open(bucket, (key, None))?.annotation(name)
    }

    async fn list_annotations(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        Ok(self.get_object(bucket, key).await?.object.list_annotations(&scan))
    }

    async fn delete_annotation(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        name: &AnnotationName,
        condition: WriteCondition,
    ) -> Result<(), StoreError> {
        self.remove_annotation(bucket, (key, None), name, &condition, Bypass::None)
    }

    async fn get_object(&self, bucket: &BucketInfo, key: &ObjectKey) -> Result<MemoryReader, StoreError> {
        self.open(bucket, (key, None))
    }

    async fn head_object(&self, bucket: &BucketInfo, key: &ObjectKey) -> Result<ObjectInfo, StoreError> {
        self.get_object(bucket, key)
            .await
            .map(|reader| reader.object.info.clone())
    }

    async fn delete_object(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        condition: WriteCondition,
    ) -> Result<(), StoreError> {
        let delete = DeleteObject {
            condition,
            ..DeleteObject::default()
        };
        self.state().delete(bucket, key, delete, now()).map(drop)
    }

    async fn copy_object(
        &self,
        _: &Origin,
        source: MemoryReader,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> Result<ObjectInfo, StoreError> {
        let _guard = self.pause_lock.read().await;
        let annotations = self.copied_annotations(&source.object, &copy).await?;
        let body = read_as_body(source, copy.checksum).encrypted(copy.key.as_ref());
        let object = Object {
            annotations,
            ..collect_object(copy.metadata, body).await?
        };
        self.state().write(bucket, key, &copy.condition, object)
    }

    async fn create_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: NewUpload,
    ) -> Result<UploadId, StoreError> {
        self.state().create_upload(origin, bucket, key, upload, now())
    }

    async fn upload_metadata(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<Metadata, StoreError> {
        let metadata = self.state().bucket(bucket)?.upload_metadata(key, upload);
        metadata.ok_or(StoreError::NoSuchUpload)
    }

    async fn put_part(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        target: &PartTarget,
        mut body: Body,
    ) -> Result<PartInfo, StoreError> {
        let _guard = self.pause_lock.read().await;
        let (upload, metadata, id) = {
            let mut state = self.state();
            let id = state.allocate_id();
            let upload = state.upload(bucket, &target.key, &target.upload)?;
            (
                upload.info.clone(),
                upload.metadata.clone(),
                u128::from(id).to_be_bytes(),
            )
        };
        prepare_part(&upload, &mut body)?;
        encrypt_part(self, &metadata, id, &mut body).await?;
        let (bytes, digests) = body.collect(PUT_MAX_BYTES).await?;
        let part = PartInfo::new(target.number, now(), &digests);
        let mut state = self.state();
        let upload = state.upload_mut(bucket, &target.key, &target.upload)?;
        let stream = Stream::Part(id);
        upload
            .parts
            .insert(target.number, (part.clone(), Segment { stream, bytes }));
        Ok(part)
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
        let _guard = self.pause_lock.read().await;
        self.state()
            .complete_upload(bucket, key, upload, completion, &condition, now())
    }

    async fn abort_upload(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<(), StoreError> {
        let mut state = self.state();
        state.upload(bucket, key, upload)?;
        state.bucket_mut(bucket)?.uploads.remove(&(key.clone(), upload.clone()));
        Ok(())
    }

    async fn list_parts(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        after: u16,
        limit: usize,
    ) -> Result<PartPage, StoreError> {
        Ok(self.state().upload(bucket, key, upload)?.list(after, limit))
    }

    async fn scan(&self, bucket: &BucketInfo, scan: Scan) -> Result<ObjectPage, StoreError> {
        Ok(self.state().bucket(bucket)?.scan(&scan))
    }

    async fn scan_uploads(&self, bucket: &BucketInfo, scan: UploadScan) -> Result<UploadPage, StoreError> {
        Ok(self.state().bucket(bucket)?.scan_uploads(&scan))
    }

    fn supports_versioning(&self) -> bool {
        true
    }

    async fn reserve_version(&self, _: &BucketInfo, _: &ObjectKey) -> Option<VersionId> {
        self.state().reserve_version()
    }

    async fn get_version(&self, bucket: &BucketInfo, object: ObjectVersion<'_>) -> Result<MemoryReader, StoreError> {
        self.open(bucket, (object.key, Some(object.version)))
    }

    async fn head_version(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        _: Option<&CustomerKey>,
    ) -> Result<ObjectInfo, StoreError> {
        Ok(self.get_version(bucket, object).await?.object.info.clone())
    }

    async fn delete(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        delete: DeleteObject,
    ) -> Result<Deletion, StoreError> {
        self.state().delete(bucket, key, delete, now())
    }

    async fn change_version_beside(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        change: InternalMetadataChange,
    ) -> Result<ObjectInfo, StoreError> {
        self.state()
            .bucket_mut(bucket)?
            .change_internal_metadata((object.key, Some(object.version)), &change)
    }

    async fn change_lock(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        version: Option<&VersionId>,
        change: LockChange,
    ) -> Result<ObjectInfo, StoreError> {
        self.state()
            .bucket_mut(bucket)?
            .change_lock((key, version), change, now())
    }

    async fn scan_versions(&self, bucket: &BucketInfo, scan: VersionScan) -> Result<VersionPage, StoreError> {
        self.state().bucket(bucket)?.scan_versions(&scan)
    }

    fn marker_before(&self, version: &VersionId) -> Option<VersionId> {
        super::history::marker_before(version)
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
        self.annotate(bucket, (object.key, Some(object.version)), put, text, bypass)
            .await
    }

    async fn get_version_annotation(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        name: &AnnotationName,
    ) -> Result<MemoryReader, StoreError> {
        self.get_version(bucket, object).await?.annotation(name)
    }

    async fn list_version_annotations(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        Ok(self.get_version(bucket, object).await?.object.list_annotations(&scan))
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
        self.remove_annotation(bucket, (object.key, Some(object.version)), name, &condition, bypass)
    }

    async fn restore_version(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let mut state = self.state();
        let mut restored = Object::clone(state.bucket(bucket)?.object((object.key, Some(object.version)))?);
        restored.info.modified = now();
        Lock::take_from(&mut restored.info.metadata);
        state.write(bucket, object.key, &condition, restored)
    }
}
