//! The data of the in-memory store, and the synchronous operations on it.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use trellis_s3api::access::identity::Identity;
use trellis_s3api::access::owner_of;
use trellis_s3api::body::{ByteStream, stream_of};
use trellis_s3api::bucket::{Access, AccessKey, BucketId, BucketInfo, BucketName, Caller, Credential, access};
use trellis_s3api::encryption::{BodyKey, Scheme, SecretKey, Stream, StreamId, StreamRange};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Metadata, ObjectInfo, ObjectKey, PART_MIN_BYTES, Timestamp};
use trellis_s3api::settings::Settings;
use trellis_s3api::store::annotations::AnnotationName;
use trellis_s3api::store::multipart::{Completion, PartInfo, assemble, check_completion};
use trellis_s3api::store::scan::{
    ListedObject, ObjectPage, Page, Scan, UploadBound, UploadId, UploadInfo, UploadPage, UploadScan,
};
use trellis_s3api::store::{NewUpload, Origin, PartPage, Rest};

use super::history::History;
use super::items::Items;

#[derive(Default)]
pub(crate) struct State {
    pub(crate) keys: BTreeMap<AccessKey, Credential>,
    /// The policies of the access keys that have any.
    pub(super) identities: BTreeMap<AccessKey, Arc<Identity>>,
    /// The display names of the access keys.
    pub(crate) key_names: Vec<(String, AccessKey)>,
    pub(crate) buckets: BTreeMap<BucketName, Bucket>,
    /// The name of the bucket for each alias.
    pub(super) aliases: BTreeMap<BucketName, BucketName>,
    /// The versions of each encryption key, oldest first.
    pub(super) secrets: BTreeMap<String, Vec<SecretKey>>,
    next_id: u64,
}

pub(crate) struct Bucket {
    pub(crate) info: BucketInfo,
    pub(crate) settings: Arc<Settings>,
    pub(super) objects: BTreeMap<ObjectKey, History>,
    pub(super) items: Items,
    pub(crate) uploads: BTreeMap<(ObjectKey, UploadId), Upload>,
    completed: BTreeMap<(ObjectKey, UploadId), (Completion, ObjectInfo)>,
}

#[derive(Debug, Clone)]
pub(crate) struct Object {
    pub(crate) info: ObjectInfo,
    pub(super) segments: Vec<Segment>,
    /// The annotations, each of which is stored as an object.
    pub(super) annotations: BTreeMap<AnnotationName, Arc<Object>>,
}

/// The bytes of one PUT or one part. If they are encrypted, they form one cipher stream.
#[derive(Debug, Clone)]
pub(super) struct Segment {
    pub(super) stream: Stream,
    /// The size of the plaintext.
    pub(super) size: u64,
    pub(super) bytes: Bytes,
}

pub(super) struct Upload {
    pub(crate) info: UploadInfo,
    pub(super) parts: BTreeMap<u16, (PartInfo, Segment)>,
    pub(super) metadata: Metadata,
}

impl State {
    pub(super) fn buckets_of(&self, caller: &AccessKey) -> Vec<BucketInfo> {
        let caller = Caller::Key(caller.clone());
        let visible = self.buckets.values().filter(|bucket| access(&caller, &bucket.info) != Access::None);
        visible.map(|bucket| bucket.info.clone()).collect()
    }

    pub(crate) fn create_bucket(
        &mut self,
        origin: &Origin,
        name: &BucketName,
        now: Timestamp,
    ) -> Result<BucketInfo, StoreError> {
        match self.buckets.get(name) {
            Some(bucket) if bucket.info.owner == origin.caller => return Err(StoreError::BucketAlreadyOwnedByYou),
            Some(_) => return Err(StoreError::BucketAlreadyExists),
            None => {}
        }
        let mut id = [0; 16];
        id[8..].copy_from_slice(&self.allocate_id().to_be_bytes());
        let info = BucketInfo {
            id: BucketId(id),
            name: name.clone(),
            created: now,
            owner: origin.caller.clone(),
            grants: Vec::new(),
        };
        let bucket = Bucket {
            info: info.clone(),
            settings: Arc::default(),
            objects: BTreeMap::new(),
            items: Items::default(),
            uploads: BTreeMap::new(),
            completed: BTreeMap::new(),
        };
        self.buckets.insert(name.clone(), bucket);
        Ok(info)
    }

    pub(crate) fn delete_bucket(&mut self, bucket: &BucketInfo) -> Result<(), StoreError> {
        let stored = self.bucket(bucket)?;
        if !stored.objects.is_empty() || stored.items.has_live_value() {
            return Err(StoreError::BucketNotEmpty);
        }
        self.buckets.remove(&bucket.name);
        Ok(())
    }

    pub(crate) fn bucket(&self, bucket: &BucketInfo) -> Result<&Bucket, StoreError> {
        self.buckets.get(&bucket.name).filter(|stored| stored.info.id == bucket.id).ok_or(StoreError::NoSuchBucket)
    }

    pub(super) fn bucket_mut(&mut self, bucket: &BucketInfo) -> Result<&mut Bucket, StoreError> {
        self.buckets.get_mut(&bucket.name).filter(|stored| stored.info.id == bucket.id).ok_or(StoreError::NoSuchBucket)
    }

    pub(crate) fn create_upload(
        &mut self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        new_upload: NewUpload,
        now: Timestamp,
    ) -> Result<UploadId, StoreError> {
        let id = UploadId(format!("{:016x}", self.allocate_id()));
        let info = UploadInfo {
            key: key.clone(),
            id: id.clone(),
            initiated: now,
            checksum: new_upload.checksum,
            storage_class: new_upload.metadata.storage_class.clone(),
            initiator: Some(origin.caller.clone()),
            owner: owner_of(&new_upload.metadata),
        };
        let upload = Upload { info, parts: BTreeMap::new(), metadata: new_upload.metadata };
        self.bucket_mut(bucket)?.uploads.insert((key.clone(), id.clone()), upload);
        Ok(id)
    }

    pub(crate) fn upload(&self, bucket: &BucketInfo, key: &ObjectKey, id: &UploadId) -> Result<&Upload, StoreError> {
        self.bucket(bucket)?.uploads.get(&(key.clone(), id.clone())).ok_or(StoreError::NoSuchUpload)
    }

    pub(super) fn upload_mut(
        &mut self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: &UploadId,
    ) -> Result<&mut Upload, StoreError> {
        self.bucket_mut(bucket)?.uploads.get_mut(&(key.clone(), id.clone())).ok_or(StoreError::NoSuchUpload)
    }

    pub(crate) fn complete_upload(
        &mut self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: &UploadId,
        completion: Completion,
        condition: &WriteCondition,
        now: Timestamp,
    ) -> Result<ObjectInfo, StoreError> {
        let upload_key = (key.clone(), id.clone());
        if let Some(info) = self.bucket(bucket)?.retried_completion(&upload_key, &completion) {
            return Ok(info);
        }
        let object = self.upload(bucket, key, id)?.assemble(&completion, now)?;
        let info = self.write(bucket, key, condition, object)?;
        let bucket = self.bucket_mut(bucket)?;
        bucket.uploads.remove(&upload_key);
        bucket.completed.insert(upload_key, (completion, info.clone()));
        Ok(info)
    }

    pub(super) fn allocate_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}

impl Bucket {
    /// The metadata of an upload that is in progress or completed.
    pub(super) fn upload_metadata(&self, key: &ObjectKey, id: &UploadId) -> Option<Metadata> {
        let upload_key = (key.clone(), id.clone());
        let completed = || self.completed.get(&upload_key).map(|(_, info)| &info.metadata);
        self.uploads.get(&upload_key).map(|upload| &upload.metadata).or_else(completed).cloned()
    }

    /// The original result if this completion is a retry and its object is still current.
    fn retried_completion(&self, upload_key: &(ObjectKey, UploadId), completion: &Completion) -> Option<ObjectInfo> {
        let (original, info) = self.completed.get(upload_key)?;
        let current = self.objects.get(&upload_key.0)?.current()?;
        (original == completion && current.info == *info).then(|| info.clone())
    }

    pub(crate) fn scan(&self, scan: &Scan) -> ObjectPage {
        let from = match &scan.from {
            Bound::Unbounded => "",
            Bound::Included(key) | Bound::Excluded(key) => key,
        };
        let matching = self.histories(&scan.prefix, from).filter(|(key, _)| scan.matches(key.as_str()));
        let matching = matching.filter_map(|(key, history)| Some((key, history.current()?)));
        let mut entries: Vec<ListedObject> =
            matching.take(scan.limit.saturating_add(1)).map(|(key, object)| object.listed(key)).collect();
        let has_more = entries.len() > scan.limit;
        entries.truncate(scan.limit);
        let resume = match entries.last() {
            Some(last) if has_more => Some(last.key.as_str().to_owned()),
            Some(_) | None => None,
        };
        Page { entries, resume }
    }

    pub(crate) fn scan_uploads(&self, scan: &UploadScan) -> UploadPage {
        let from = match &scan.from {
            UploadBound::Key(Bound::Unbounded) => "",
            UploadBound::Key(Bound::Included(key) | Bound::Excluded(key)) | UploadBound::After(key, _) => key,
        };
        let remaining = self.uploads.iter().skip_while(|((key, _), _)| key.as_str() < from);
        let matching = remaining.filter(|((key, id), _)| scan.matches(key.as_str(), id));
        let mut entries: Vec<UploadInfo> =
            matching.take(scan.limit.saturating_add(1)).map(|(_, upload)| upload.info.clone()).collect();
        let has_more = entries.len() > scan.limit;
        entries.truncate(scan.limit);
        let resume = match entries.last() {
            Some(last) if has_more => Some((last.key.as_str().to_owned(), last.id.clone())),
            Some(_) | None => None,
        };
        Page { entries, resume }
    }
}

impl Object {
    pub(super) fn listed(&self, key: &ObjectKey) -> ListedObject {
        ListedObject {
            key: key.clone(),
            size: self.info.size,
            etag: self.info.etag.clone(),
            modified: self.info.modified,
            checksum: self.info.checksum.map(|checksum| (checksum.value.algorithm(), checksum.kind)),
            storage_class: self.info.metadata.storage_class.clone(),
        }
    }

    /// The segments that overlap `range`, each with the offsets of the overlap in its plaintext.
    fn overlaps(&self, range: Range<u64>) -> Vec<(&Segment, Range<u64>)> {
        let mut overlaps = Vec::new();
        let mut start = 0;
        for segment in &self.segments {
            let from = range.start.max(start);
            let to = range.end.min(start + segment.size);
            if from < to {
                overlaps.push((segment, from - start..to - start));
            }
            start += segment.size;
        }
        overlaps
    }

    /// The stored bytes at the offsets of `range`, which are ciphertext if the object is encrypted.
    pub(super) fn stored(&self, range: Range<u64>) -> Vec<Bytes> {
        let overlaps = self.overlaps(range).into_iter();
        overlaps.map(|(segment, range)| segment.slice(range)).collect()
    }

    /// The plaintext in `range` of an encrypted object.
    pub(super) fn decrypt(&self, range: Range<u64>, key: &BodyKey) -> ByteStream {
        let mut chunks = Vec::new();
        let mut stream_ranges = Vec::new();
        for (segment, range) in self.overlaps(range) {
            if key.scheme() == Scheme::Ctr {
                chunks.push(key.decrypt(segment.stream, range.start, segment.slice(range)));
                continue;
            }
            let id = match segment.stream {
                Stream::Whole => StreamId::default(),
                Stream::Part(id) => id,
            };
            let stream_range = StreamRange { id, size: segment.size, range };
            chunks.push(segment.slice(stream_range.stored()));
            stream_ranges.push(stream_range);
        }
        match key.scheme() {
            Scheme::Ctr => stream_of(chunks),
            Scheme::Gcm => Box::pin(key.decrypt_ranges(stream_ranges, stream_of(chunks))),
        }
    }
}

impl Segment {
    fn slice(&self, range: Range<u64>) -> Bytes {
        let index = |offset: u64| usize::try_from(offset).expect("the bytes are in memory");
        self.bytes.slice(index(range.start)..index(range.end))
    }
}

impl Upload {
    fn assemble(&self, completion: &Completion, now: Timestamp) -> Result<Object, StoreError> {
        check_completion(&self.metadata, self.info.checksum.is_some(), completion)?;
        let assembly =
            assemble(&self.info, completion, PART_MIN_BYTES, |number| self.parts.get(&number).map(|(part, _)| part))?;
        let stored = assembly.parts.iter().filter_map(|part| self.parts.get(&part.number));
        let segments = stored.map(|(_, segment)| segment.clone()).collect();
        let info = ObjectInfo {
            size: assembly.size,
            etag: assembly.etag,
            modified: now,
            metadata: self.metadata.clone(),
            checksum: assembly.checksum,
            parts: assembly.parts,
        };
        Ok(Object { info, segments, annotations: BTreeMap::new() })
    }

    pub(crate) fn list(&self, after: u16, limit: usize) -> PartPage {
        let remaining = self.parts.range((Bound::Excluded(after), Bound::Unbounded));
        let mut parts: Vec<PartInfo> =
            remaining.take(limit.saturating_add(1)).map(|(_, (part, _))| part.clone()).collect();
        let rest = if parts.len() > limit { Rest::More } else { Rest::End };
        parts.truncate(limit);
        PartPage { upload: self.info.clone(), parts, rest }
    }
}
