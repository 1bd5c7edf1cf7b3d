//! The [`ObjectStore`] trait.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;

use super::annotations::{AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use super::items::ItemStore;
use super::multipart::PartInfo;
use super::scan::{BucketPage, BucketScan, DeleteMarkers, ObjectPage, Page, Scan, UploadId, UploadPage, UploadScan};
use super::search::{Search, SearchPage};
use super::sessions::{SessionError, SessionSigner};
use super::versions::{DeleteObject, Deletion, VersionPage, VersionScan};
use super::{
    CompleteUpload, CopyObject, GetObject, HeadObject, NewUpload, ObjectAddress, Origin, PartPage, PartTarget,
    PutObject, Reader, Written,
};
use crate::access::identity::{Attached, Signer};
use crate::body::Body;
use crate::bucket::{AccessKey, BucketInfo, BucketName, Delegation};
use crate::encryption::{CustomerKey, KeyRing};
use crate::error::StoreError;
use crate::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey};
use crate::object::{condition::WriteCondition, lock::Bypass, lock::LockChange, version::VersionId};
use crate::reads::Observed;
use crate::settings::{Settings, SettingsChange, consistency::ContentAddressing};

/// A store of buckets and objects. See the [module](super) for what it must guarantee.
///
/// The S3 server has authenticated and authorised every call. Operations on objects accept the [`BucketInfo`] that
/// [`ObjectStore::bucket`] has just returned, which saves a second lookup. They can still fail with
/// [`StoreError::NoSuchBucket`] if the bucket has been deleted since then.
#[async_trait]
pub trait ObjectStore: ItemStore + KeyRing + 'static {
    /// The credential of an access key together with its policies, or `None` if the key cannot sign requests.
    async fn signer(&self, key: &AccessKey) -> Result<Option<Signer>, StoreError>;

    /// Verifies the token of a [session](crate::session) whose temporary access key is `key`. Called for every request
    /// of the session, before its signature is verified.
    async fn session_signer(&self, key: &AccessKey, token: &str) -> Result<SessionSigner, SessionError>;

    /// Like [`signer`](Self::signer), but also finds roles and users without a secret, and always includes the identity.
    /// It serves to explain decisions: its secret must not verify a signature.
    async fn principal(&self, id: &AccessKey) -> Result<Option<Signer>, StoreError>;

    /// The policies of these groups. A group that does not exist yields a missing policy.
    async fn group_policies(&self, groups: &[String]) -> Result<Vec<Attached>, StoreError>;

    /// Whether an access key exists, even if it cannot sign requests at present. Policies and ACLs can name such a key.
    async fn has_key(&self, key: &AccessKey) -> Result<bool, StoreError>;

    /// The user as which an access key signs, even if it cannot sign at present. Policies and ACLs must name that user,
    /// because the key is never a caller.
    async fn user_of(&self, key: &AccessKey) -> Result<Option<AccessKey>, StoreError>;

    /// The keys that a name refers to in the policy of `bucket`. Names are not unique. Keys that were created for the
    /// bucket take precedence.
    async fn keys_named(&self, bucket: &BucketInfo, name: &str) -> Result<Vec<AccessKey>, StoreError>;

    /// The name of an access key in the policy of `bucket`, or `None` if it has no name there. The owner of another
    /// bucket must not be able to choose this name. Called for every request under a policy that uses names.
    async fn key_name(&self, key: &AccessKey, bucket: &BucketInfo) -> Result<Option<String>, StoreError>;

    /// The restrictions of an authenticated key, if a bucket owner created it. Called for each request of a key that
    /// may not create buckets, so a store caches the result with the credential.
    async fn delegation(&self, key: &AccessKey) -> Result<Option<Delegation>, StoreError>;

    /// Whether an access key is an operator key. Only its writes can have the entry
    /// [`LAST_MODIFIED`](crate::object::import::LAST_MODIFIED) in their internal metadata, which the store must then apply.
    async fn is_operator(&self, key: &AccessKey) -> Result<bool, StoreError>;

    /// All buckets, ordered by name. Called only for callers that have an [`Identity`](crate::access::identity::Identity).
    async fn all_buckets(&self) -> Result<Vec<BucketInfo>, StoreError>;

    /// One page of the buckets that `caller` owns or has a grant for, ordered by name.
    async fn list_buckets(&self, caller: &AccessKey, scan: &BucketScan) -> Result<BucketPage, StoreError>;

    /// Creates a bucket that the caller owns. Fails with [`StoreError::BucketAlreadyOwnedByYou`] or
    /// [`StoreError::BucketAlreadyExists`] if the name is in use. Before its name can be found, the bucket has the
    /// [block of a new bucket](crate::access::PublicAccessBlock::NEW_BUCKET) and, with `addressing`,
    /// [`ContentAddressing::settings`].
    async fn create_bucket(
        &self,
        origin: &Origin,
        name: &BucketName,
        addressing: Option<ContentAddressing>,
    ) -> Result<BucketInfo, StoreError>;

    /// Looks up a bucket by name.
    async fn bucket(&self, name: &BucketName) -> Result<BucketInfo, StoreError>;

    /// Announces a request for this bucket before it is authenticated, so that a store can refresh its caches meanwhile.
    fn prefetch_bucket(&self, name: &BucketName);

    /// Whether K2V items may have been written to a bucket.
    async fn may_have_items(&self, bucket: &BucketInfo) -> Result<bool, StoreError>;

    /// The length of a day in lifecycle rules, in milliseconds. A node for development can shorten it.
    fn lifecycle_day_ms(&self) -> u64;

    /// Deletes an empty bucket.
    async fn delete_bucket(&self, origin: &Origin, bucket: &BucketInfo) -> Result<(), StoreError>;

    /// The settings of a bucket. Called for every request, so a store caches them for as long as it caches the bucket.
    async fn settings(&self, bucket: &BucketInfo) -> Result<Arc<Settings>, StoreError>;

    /// Changes the settings of a bucket atomically, if [`Settings::check_transition`] allows the change.
    async fn change_settings(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        change: SettingsChange,
    ) -> Result<(), StoreError>;

    /// Writes an object.
    async fn put_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> Result<Written, StoreError>;

    /// Opens a version of an object.
    async fn get_object(&self, get: GetObject<'_>) -> Observed<Reader>;

    /// The attributes of a version of an object.
    async fn head_object(&self, head: HeadObject<'_>) -> Observed<ObjectInfo>;

    /// Deletes an object or one version. The lock is checked in the same atomic step. An unconditional delete of a
    /// missing object succeeds. A condition is evaluated as for a write ([`WriteCondition::holds`]).
    async fn delete_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        delete: DeleteObject,
    ) -> Result<Deletion, StoreError>;

    /// Writes an object with the content of `source`, which this store has opened. The caller has evaluated the source
    /// conditions on that version.
    ///
    /// A store may reuse the stored data, in which case the copy has the ETag and parts of the source. If it rewrites
    /// the content instead (see [`read_as_body`](super::read_as_body)), the copy has the ETag of a single-part object.
    async fn copy_object(
        &self,
        origin: &Origin,
        source: Reader,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> Result<Written, StoreError>;

    /// Writes a new current version with the content, metadata, tags, ACL, annotations and encryption of `source`,
    /// without copying data or needing its key. It gets only the default retention. `condition` applies to the current
    /// version.
    async fn restore_version(
        &self,
        origin: &Origin,
        source: ObjectAddress<'_>,
        condition: WriteCondition,
    ) -> Result<ObjectInfo, StoreError>;

    /// Changes a version's internal metadata ([`Metadata::internal`]), such as its tags or ACL. Its content, ETag and
    /// modification time do not change.
    async fn change_internal_metadata(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        change: InternalMetadataChange,
    ) -> Result<Written, StoreError>;

    /// Atomically applies [`Lock::changed`](crate::object::lock::Lock::changed) to a version.
    async fn change_lock(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        change: LockChange,
    ) -> Result<ObjectInfo, StoreError>;

    /// An ID for the version that a copy or a completion in progress is going to add; see
    /// [`reservation`](super::reservation). Called only while versioning is enabled. While this returns `None`, the
    /// response does not start before the write has finished.
    async fn reserve_version(&self, bucket: &BucketInfo, key: &ObjectKey) -> Option<VersionId>;

    /// Creates or replaces an annotation of a version. The store encrypts the text with
    /// [`annotations::seal`](super::annotations::seal).
    ///
    /// Annotations have no versions of their own, so a lock that prevents the deletion of the version also makes
    /// replacing or deleting one fail with [`StoreError::ObjectLocked`], unless `bypass` overrides it.
    async fn put_annotation(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        put: PutAnnotation,
        text: Body,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError>;

    /// Opens the text of an annotation.
    async fn get_annotation(&self, object: ObjectAddress<'_>, name: &AnnotationName) -> Result<Reader, StoreError>;

    /// Annotations of a version, in the order of their names.
    async fn list_annotations(
        &self,
        object: ObjectAddress<'_>,
        scan: AnnotationScan,
    ) -> Result<AnnotationPage, StoreError>;

    /// Deletes an annotation if the version satisfies the condition. Deleting a missing annotation succeeds.
    async fn delete_annotation(
        &self,
        origin: &Origin,
        object: ObjectAddress<'_>,
        name: &AnnotationName,
        condition: WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError>;

    /// Initiates a multipart upload.
    async fn create_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: NewUpload,
    ) -> Result<UploadId, StoreError>;

    /// The metadata with which an upload was created, by which policies authorise its parts. It remains available for
    /// as long as a completion can be repeated.
    async fn upload_metadata(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<Metadata, StoreError>;

    /// Stores a part, replacing one of the same number. Prepare the body with
    /// [`multipart::prepare_part`](crate::store::multipart::prepare_part) and
    /// [`multipart::encrypt_part`](crate::store::multipart::encrypt_part).
    async fn put_part(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        target: &PartTarget,
        body: Body,
    ) -> Result<PartInfo, StoreError>;

    /// Stores a part with the bytes in `range` of `source`, which this store has opened.
    async fn copy_part(
        &self,
        origin: &Origin,
        source: Reader,
        range: Range<u64>,
        bucket: &BucketInfo,
        target: &PartTarget,
    ) -> Result<PartInfo, StoreError>;

    /// Completes a multipart upload, creating the object that [`assemble`](crate::store::multipart::assemble)
    /// describes.
    ///
    /// A retry with the same parts returns the original result for as long as that object is current.
    async fn complete_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        complete: CompleteUpload,
    ) -> Result<Written, StoreError>;

    /// Aborts a multipart upload and discards its parts.
    async fn abort_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> Result<(), StoreError>;

    /// At most `limit` parts of an upload with numbers above `after`. `customer_key` decrypts their checksums.
    async fn list_parts(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        after: u16,
        limit: usize,
        customer_key: Option<&CustomerKey>,
    ) -> Result<PartPage, StoreError>;

    /// Objects in key order.
    async fn scan(&self, bucket: &BucketInfo, scan: Scan) -> Result<ObjectPage, StoreError>;

    /// The keys that a [`scan`](Self::scan) would probably return, if the store can tell much faster than it can scan.
    /// They only select the scans that a listing runs concurrently, so they may be wrong.
    async fn guess_scan(&self, bucket: &BucketInfo, scan: Scan, markers: DeleteMarkers)
    -> Option<Page<String, String>>;

    /// One page of the current objects that match a filter. A search sees every write that a listing would see.
    async fn search(&self, bucket: &BucketInfo, search: Search) -> Result<SearchPage, StoreError>;

    /// Incomplete multipart uploads, ordered by key and upload ID.
    async fn scan_uploads(&self, bucket: &BucketInfo, scan: UploadScan) -> Result<UploadPage, StoreError>;

    /// Versions and delete markers in key order, and newest first within a key.
    async fn scan_versions(&self, bucket: &BucketInfo, scan: VersionScan) -> Result<VersionPage, StoreError>;

    /// A version ID marker with which [`scan_versions`](Self::scan_versions) resumes at this non-null version itself,
    /// rather than after it. It need not be the ID of any version. `None` if the version has no such marker.
    fn marker_before(&self, version: &VersionId) -> Option<VersionId>;
}
