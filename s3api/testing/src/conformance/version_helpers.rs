//! Operations on versions that several cases use.

use std::ops::Bound;

use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{Metadata, ObjectInfo};
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::versions::{DeleteObject, Deletion, ListedVersion, VersionBound, VersionScan};
use trellis_s3api::store::{CompleteUpload, CopyObject, GetObject, HeadObject, NewUpload, ObjectAddress, PartTarget};

use super::{CaseResult, Fixture, check_eq, check_ok, key, read};

/// The version ID that a store must have put into `info`.
pub(super) fn id_of(info: &ObjectInfo) -> Result<VersionId, String> {
    VersionId::from_metadata(&info.metadata).ok_or_else(|| format!("no version ID in {info:?}"))
}

impl Fixture<'_> {
    pub(super) async fn set(&self, setting: Setting, document: Option<String>) -> Result<(), StoreError> {
        let change = SettingsChange::from([(setting, document)]);
        self.store.change_settings(&self.origin, &self.bucket, change).await
    }

    pub(super) async fn set_versioning(&self, versioning: Versioning) -> CaseResult {
        check_ok("set versioning", self.set(Setting::Versioning, versioning.document()).await)
    }

    pub(super) async fn put_version(&self, name: &str, text: &'static str) -> Result<VersionId, String> {
        id_of(&check_ok("put", self.put(name, text).await)?)
    }

    pub(super) async fn head_by_id(&self, name: &str, version: &VersionId) -> Result<ObjectInfo, StoreError> {
        let key = &key(name);
        self.store.head_object(HeadObject::new(ObjectAddress::by_id(&self.bucket, key, version))).await.result
    }

    pub(super) async fn get_by_id(&self, name: &str, version: &VersionId) -> Result<Vec<u8>, StoreError> {
        let key = &key(name);
        let reader =
            self.store.get_object(GetObject::new(ObjectAddress::by_id(&self.bucket, key, version))).await.result?;
        let size = reader.info().size;
        read(reader, 0..size).await
    }

    pub(super) async fn remove(
        &self,
        name: &str,
        version: Option<&VersionId>,
        bypass: Bypass,
    ) -> Result<Deletion, StoreError> {
        let delete = DeleteObject { version: version.cloned(), bypass, ..DeleteObject::default() };
        self.store.delete_object(&self.origin, &self.bucket, &key(name), delete).await
    }

    pub(super) async fn create_marker(&self, name: &str) -> Result<VersionId, String> {
        let deletion = check_ok("delete without an ID", self.remove(name, None, Bypass::None).await)?;
        check_eq("a delete marker is reported", deletion.is_delete_marker, true)?;
        deletion.version.ok_or_else(|| "the delete marker has no ID".to_owned())
    }

    /// Copies a version of `from` to the key `to`.
    pub(super) async fn copy_by_id(&self, from: &str, version: &VersionId, to: &str) -> Result<ObjectInfo, StoreError> {
        let from = key(from);
        let object = ObjectAddress::by_id(&self.bucket, &from, version);
        let source = self.store.get_object(GetObject::new(object)).await.result?;
        let copy = CopyObject::default();
        self.store.copy_object(&self.origin, source, &self.bucket, &key(to), copy).await.map(|written| written.info)
    }

    /// Writes an object as a multipart upload, and checks that a repeated completion does not add a version.
    pub(super) async fn put_in_one_part(&self, name: &str, metadata: Metadata) -> Result<ObjectInfo, String> {
        let store = self.store;
        let origin = &self.origin;
        let bucket = &self.bucket;
        let key = key(name);
        let new_upload = NewUpload { metadata, checksum: None };
        let upload = check_ok("create an upload", store.create_upload(origin, bucket, &key, new_upload).await)?;
        let target = PartTarget { key, upload, number: 1 };
        let part = check_ok("put a part", store.put_part(origin, bucket, &target, Body::from_bytes("part")).await)?;
        let parts = vec![NamedPart { number: 1, etag: part.etag, checksum: None }];
        let completion = Completion { parts, ..Completion::default() };
        let complete = || {
            store.complete_upload(
                origin,
                bucket,
                &target.key,
                CompleteUpload::new(&target.upload, completion.clone(), WriteCondition::none()),
            )
        };
        let info = check_ok("complete", complete().await)?.info;
        check_eq(
            "ID of a repeated completion",
            id_of(&check_ok("complete again", complete().await)?.info)?,
            id_of(&info)?,
        )?;
        Ok(info)
    }

    /// All versions under a prefix, by scans of `limit` entries.
    pub(super) async fn versions(&self, prefix: &str, limit: usize) -> Result<Vec<ListedVersion>, StoreError> {
        let mut versions = Vec::new();
        let mut next = Some(VersionBound::Key(Bound::Unbounded));
        while let Some(from) = next {
            let scan = VersionScan::new(prefix.to_owned(), from, limit);
            let page = self.store.scan_versions(&self.bucket, scan).await?;
            versions.extend(page.entries);
            next = page.resume;
        }
        Ok(versions)
    }

    /// Checks the history of the key `key`, newest first, and that only the newest version is the latest.
    pub(super) async fn expect_history(&self, expected: &[&VersionId]) -> CaseResult {
        let listed = check_ok("scan versions", self.versions("key", 2).await)?;
        let actual = listed.iter().map(|listed| (&listed.version, listed.is_latest));
        let expected = expected.iter().enumerate().map(|(position, id)| (*id, position == 0));
        check_eq("versions, newest first", actual.collect::<Vec<_>>(), expected.collect())
    }
}
