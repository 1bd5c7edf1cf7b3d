//! The [`ObjectStore`] implementation of [`MemoryStore`].
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::ops::{Bound, Range};
use std::sync::Arc;

use async_trait::async_trait;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::access::identity::{Attached, Identity, Signer};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, Delegation};
use trellis_s3api::encryption::{CustomerKey, Stream};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, Lock, LockChange};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey, PUT_MAX_BYTES};
use trellis_s3api::reads::{Observed, SessionToken};
use trellis_s3api::session::Rejection;
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_s3api::settings::lifecycle::DAY_MS;
use trellis_s3api::settings::{Settings, SettingsChange};
use trellis_s3api::store::annotations::{AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use trellis_s3api::store::multipart::{PartInfo, encrypt_part, open_upload, prepare_part};
use trellis_s3api::store::scan::{
    BucketPage, BucketScan, DeleteMarkers, ObjectPage, Page, Scan, UploadId, UploadPage, UploadScan,
};
use trellis_s3api::store::search::{FoundObject, Search, SearchPage};
use trellis_s3api::store::versions::{DeleteObject, Deletion, VersionPage, VersionScan};
use trellis_s3api::store::{
    CompleteUpload, CopyObject, GetObject, HeadObject, NewUpload, ObjectAddress, ObjectStore, Origin, PartPage,
    PartTarget, PutObject, Reader, SessionError, SessionSigner, Written, read_as_body,
};

use super::state::{Object, Segment};
use super::{MemoryReader, MemoryStore, collect_object, now};

/// The maximum number of objects that one page of a search examines.
const EXAMINED_MAX_OBJECTS: usize = 1000;

/// The result of a write. Every read of this store is linearizable, so its tokens have no position.
fn written(info: ObjectInfo) -> Written {
    Written::new(info, SessionToken::Quorum)
}

#[async_trait]
impl ObjectStore for MemoryStore {
    async fn signer(&self, key: &AccessKey) -> Result<Option<Signer>, StoreError> {
        let state = self.state();
        let credential = state.keys.get(key).cloned();
        let identity = state.identities.get(key).cloned();
        Ok(credential.map(|credential| Signer { credential, identity }))
    }

    async fn session_signer(&self, _: &AccessKey, _: &str) -> Result<SessionSigner, SessionError> {
        // This store issues no sessions.
        Err(Rejection::UnknownFormat.into())
    }

    async fn principal(&self, id: &AccessKey) -> Result<Option<Signer>, StoreError> {
        let mut signer = self.signer(id).await?;
        if let Some(signer) = &mut signer {
            let without_policies = Identity { id: id.0.clone(), ..Identity::default() };
            signer.identity.get_or_insert(Arc::new(without_policies));
        }
        Ok(signer)
    }

    async fn group_policies(&self, groups: &[String]) -> Result<Vec<Attached>, StoreError> {
        let missing = |name| Attached { source: format!("group \"{name}\""), policy: None };
        Ok(groups.iter().map(missing).collect())
    }

    async fn has_key(&self, key: &AccessKey) -> Result<bool, StoreError> {
        Ok(self.state().keys.contains_key(key))
    }

    async fn user_of(&self, _: &AccessKey) -> Result<Option<AccessKey>, StoreError> {
        Ok(None)
    }

    async fn delegation(&self, _: &AccessKey) -> Result<Option<Delegation>, StoreError> {
        Ok(None)
    }

    async fn is_operator(&self, _: &AccessKey) -> Result<bool, StoreError> {
        Ok(false)
    }

    async fn all_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        Ok(self.state().buckets.values().map(|bucket| bucket.info.clone()).collect())
    }

    async fn keys_named(&self, _: &BucketInfo, name: &str) -> Result<Vec<AccessKey>, StoreError> {
        let state = self.state();
        let named = state.key_names.iter().filter(|(key_name, _)| key_name == name);
        Ok(named.map(|(_, key)| key.clone()).collect())
    }

    async fn key_name(&self, key: &AccessKey, _: &BucketInfo) -> Result<Option<String>, StoreError> {
        let state = self.state();
        let entry = state.key_names.iter().find(|(_, named_key)| named_key == key);
        Ok(entry.map(|(name, _)| name.clone()))
    }

    async fn list_buckets(&self, caller: &AccessKey, scan: &BucketScan) -> Result<BucketPage, StoreError> {
        Ok(scan.page_of(self.state().buckets_of(caller)))
    }

    async fn create_bucket(
        &self,
        origin: &Origin,
        name: &BucketName,
        addressing: Option<ContentAddressing>,
    ) -> Result<BucketInfo, StoreError> {
        let mut state = self.state();
        let bucket = state.create_bucket(origin, name, now())?;
        let settings = Settings::for_new_bucket(PublicAccessBlock::NEW_BUCKET, addressing);
        state.bucket_mut(&bucket)?.settings = Arc::new(settings);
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

    fn prefetch_bucket(&self, _: &BucketName) {}

    async fn may_have_items(&self, _: &BucketInfo) -> Result<bool, StoreError> {
        Ok(true)
    }

    fn lifecycle_day_ms(&self) -> u64 {
        DAY_MS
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

    async fn put_object(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> Result<Written, StoreError> {
        let object = collect_object(put.metadata, body).await?;
        self.state().write(bucket, key, &put.condition, object).map(written)
    }

    async fn copy_object(
        &self,
        _: &Origin,
        source: Reader,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> Result<Written, StoreError> {
        let _guard = self.pause_lock.read().await;
        let source = source.downcast::<MemoryReader>();
        let annotations = self.copied_annotations(&source.object, &copy).await?;
        let body = read_as_body(source, copy.checksum).encrypted(copy.key.as_ref());
        let object = Object { annotations, ..collect_object(copy.metadata, body).await? };
        self.state().write(bucket, key, &copy.condition, object).map(written)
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
            (upload.info.clone(), upload.metadata.clone(), u128::from(id).to_be_bytes())
        };
        prepare_part(&upload, &mut body)?;
        encrypt_part(self, &metadata, id, &mut body).await?;
        let (bytes, digests) = body.collect(PUT_MAX_BYTES).await?;
        let part = PartInfo::new(target.number, now(), &digests);
        let mut state = self.state();
        let upload = state.upload_mut(bucket, &target.key, &target.upload)?;
        let stream = Stream::Part(id);
        let segment = Segment { stream, size: digests.size, bytes };
        upload.parts.insert(target.number, (part.clone(), segment));
        Ok(part)
    }

    async fn copy_part(
        &self,
        origin: &Origin,
        source: Reader,
        range: Range<u64>,
        bucket: &BucketInfo,
        target: &PartTarget,
    ) -> Result<PartInfo, StoreError> {
        let size = range.end - range.start;
        let body = Body::from_stream(source.read(range), size);
        self.put_part(origin, bucket, target, body).await
    }

    async fn complete_upload(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        complete: CompleteUpload,
    ) -> Result<Written, StoreError> {
        let _guard = self.pause_lock.read().await;
        let metadata = self.state().bucket(bucket)?.upload_metadata(key, &complete.upload);
        if let (Some(metadata), Some(customer_key)) = (metadata, &complete.customer_key) {
            open_upload(self, &metadata, Some(customer_key)).await?;
        }
        let upload = &complete.upload;
        let condition = &complete.condition;
        let result = self.state().complete_upload(bucket, key, upload, complete.completion, condition, now());
        result.map(written)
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
        _: Option<&CustomerKey>,
    ) -> Result<PartPage, StoreError> {
        Ok(self.state().upload(bucket, key, upload)?.list(after, limit))
    }

    async fn scan(&self, bucket: &BucketInfo, scan: Scan) -> Result<ObjectPage, StoreError> {
        Ok(self.state().bucket(bucket)?.scan(&scan))
    }

    async fn guess_scan(&self, _: &BucketInfo, _: Scan, _: DeleteMarkers) -> Option<Page<String, String>> {
        None
    }

    async fn search(&self, bucket: &BucketInfo, search: Search) -> Result<SearchPage, StoreError> {
        let state = self.state();
        let bucket = state.bucket(bucket)?;
        let scanned = bucket.scan(&Scan {
            prefix: search.prefix,
            from: Bound::Included(search.from),
            limit: EXAMINED_MAX_OBJECTS,
            until: None,
        });
        let mut page = SearchPage { objects: Vec::new(), next: scanned.resume.map(|last| format!("{last}\0")) };
        for listed in scanned.entries {
            let metadata = bucket.object((&listed.key, None))?.info.metadata.clone();
            let object = FoundObject { listed, metadata };
            if search.filter.as_ref().is_none_or(|filter| filter.matches(&object)) {
                page.objects.push(object);
            }
        }
        page.truncate(search.limit);
        Ok(page)
    }

    async fn scan_uploads(&self, bucket: &BucketInfo, scan: UploadScan) -> Result<UploadPage, StoreError> {
        Ok(self.state().bucket(bucket)?.scan_uploads(&scan))
    }

    async fn reserve_version(&self, _: &BucketInfo, _: &ObjectKey) -> Option<VersionId> {
        self.state().reserve_version()
    }

    async fn get_object(&self, get: GetObject<'_>) -> Observed<Reader> {
        Observed::linearizable(self.open(get.object)).map(MemoryReader::into_reader)
    }

    async fn head_object(&self, head: HeadObject<'_>) -> Observed<ObjectInfo> {
        Observed::linearizable(self.open(head.object)).map(|reader| reader.object.info.clone())
    }

    async fn restore_version(
        &self,
        _: &Origin,
        source: ObjectAddress<'_>,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError> {
        let mut state = self.state();
        let mut restored = Object::clone(state.bucket(source.bucket)?.object((source.key, source.version))?);
        restored.info.modified = now();
        Lock::take_from(&mut restored.info.metadata);
        state.write(source.bucket, source.key, &condition, restored)
    }

    async fn change_internal_metadata(
        &self,
        _: &Origin,
        object: ObjectAddress<'_>,
        change: InternalMetadataChange,
    ) -> Result<Written, StoreError> {
        let mut state = self.state();
        let bucket = state.bucket_mut(object.bucket)?;
        bucket.change_internal_metadata((object.key, object.version), &change).map(written)
    }

    async fn change_lock(
        &self,
        _: &Origin,
        object: ObjectAddress<'_>,
        change: LockChange,
    ) -> Result<ObjectInfo, StoreError> {
        let mut state = self.state();
        let bucket = state.bucket_mut(object.bucket)?;
        bucket.change_lock((object.key, object.version), change, now())
    }

    async fn put_annotation(
        &self,
        _: &Origin,
        object: ObjectAddress<'_>,
        put: PutAnnotation,
        text: Body,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError> {
        self.annotate(object, put, text, bypass).await
    }

    async fn get_annotation(&self, object: ObjectAddress<'_>, name: &AnnotationName) -> Result<Reader, StoreError> {
        Ok(self.open(object)?.annotation(name)?.into_reader())
    }

    async fn list_annotations(
        &self,
        object: ObjectAddress<'_>,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError> {
        Ok(self.open(object)?.object.list_annotations(&scan))
    }

    async fn delete_annotation(
        &self,
        _: &Origin,
        object: ObjectAddress<'_>,
        name: &AnnotationName,
        condition: WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError> {
        self.remove_annotation(object, name, &condition, bypass)
    }

    async fn delete_object(
        &self,
        _: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        delete: DeleteObject,
    ) -> Result<Deletion, StoreError> {
        self.state().delete(bucket, key, delete, now())
    }

    async fn scan_versions(&self, bucket: &BucketInfo, scan: VersionScan) -> Result<VersionPage, StoreError> {
        self.state().bucket(bucket)?.scan_versions(&scan)
    }

    fn marker_before(&self, version: &VersionId) -> Option<VersionId> {
        super::history::marker_before(version)
    }
}
