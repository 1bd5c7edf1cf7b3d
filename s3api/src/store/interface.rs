//! The [`ObjectStore`] trait.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use super::annotations::{self, AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation};
use super::multipart::{Completion, PartInfo};
use super::scan::{BucketPage, BucketScan, ObjectPage, Page, Scan, UploadId, UploadPage, UploadScan};
use super::search::{self, Search, SearchPage};
use super::sessions::{SessionError, SessionSigner};
use super::versions::{self, DeleteObject, Deletion, ObjectVersion, TrackedPage, VersionPage, VersionScan, if_null};
use super::{CompleteUpload, CopyObject, NewUpload, ObjectReader, Origin, PartPage, PartTarget, PutObject};
use crate::access::identity::{Attached, Identity, Signer};
use crate::body::Body;
use crate::bucket::{AccessKey, BucketInfo, BucketName, Credential, Delegation};
use crate::encryption::{CustomerKey, KeyRing};
use crate::error::StoreError;
use crate::object::{InternalMetadataChange, Metadata, ObjectInfo, ObjectKey};
use crate::object::{condition::WriteCondition, lock::Bypass, lock::LockChange, version::VersionId};
use crate::reads::{Guarantee, Observed};
use crate::session::Rejection;
use crate::settings::{Settings, SettingsChange, consistency::ContentAddressing};

/// A store of buckets and objects. See the [module](super) for what it must guarantee.
///
/// The S3 server has authenticated and authorised every call. Operations on objects accept the [`BucketInfo`] that
/// [`ObjectStore::bucket`] has just returned, which saves a second lookup. They can still fail with
/// [`StoreError::NoSuchBucket`] if the bucket has been deleted since then.
pub trait ObjectStore: KeyRing + 'static {
    /// An opened object.
    type Reader: ObjectReader;

    /// The credential of an access key, or `None` if the key does not exist.
    fn credential(&self, key: &AccessKey) -> impl Future<Output = Result<Option<Credential>, StoreError>> + Send;

    /// The credential of an access key together with its policies, or `None` if the key cannot sign requests. Servers
    /// call this instead of [`credential`](Self::credential), so a store that wraps another one must forward it.
    fn signer(&self, key: &AccessKey) -> impl Future<Output = Result<Option<Signer>, StoreError>> + Send {
        async move {
            let identity = None;
            Ok((self.credential(key).await?).map(|credential| Signer { credential, identity }))
        }
    }

    /// Verifies the token of a [session](crate::session) whose temporary access key is `key`. Called for every request
    /// of the session, before its signature is verified. By default, every token is rejected.
    fn session_signer(
        &self,
        _key: &AccessKey,
        _token: &str,
    ) -> impl Future<Output = Result<SessionSigner, SessionError>> + Send {
        ready(Err(Rejection::UnknownFormat.into()))
    }

    /// Like [`signer`](Self::signer), but also finds roles, and always includes the identity.
    fn session_parent(&self, id: &AccessKey) -> impl Future<Output = Result<Option<Signer>, StoreError>> + Send {
        async move {
            let mut signer = self.signer(id).await?;
            if let Some(signer) = &mut signer {
                signer.identity.get_or_insert_with(|| {
                    Arc::new(Identity {
                        id: id.0.clone(),
                        ..Identity::default()
                    })
                });
            }
            Ok(signer)
        }
    }

    /// The policies of these groups. A group that does not exist yields a missing policy.
    fn group_policies(&self, groups: &[String]) -> impl Future<Output = Result<Vec<Attached>, StoreError>> + Send {
        let missing = |name| Attached {
            source: format!("group \"{name}\""),
            policy: None,
        };
        ready(Ok(groups.iter().map(missing).collect()))
    }

    /// All buckets, ordered by name. Called only for callers that have an [`Identity`].
    fn all_buckets(&self) -> impl Future<Output = Result<Vec<BucketInfo>, StoreError>> + Send {
        ready(Err(StoreError::Unavailable(
            "this store does not support identity policies".to_owned(),
        )))
    }

    /// Whether an access key exists, even if it cannot sign requests at present. Policies and ACLs can name such a key.
    fn has_key(&self, key: &AccessKey) -> impl Future<Output = Result<bool, StoreError>> + Send {
        async move { Ok(self.credential(key).await?.is_some()) }
    }

    /// The access keys with this display name. Names are not unique.
    fn keys_named(&self, _name: &str) -> impl Future<Output = Result<Vec<AccessKey>, StoreError>> + Send {
        ready(Ok(Vec::new()))
    }

    /// The name of an access key in the policy of `bucket`, or `None` if it has no name there. The owner of another
    /// bucket must not be able to choose this name. Called for every request under a policy that uses names.
    fn key_name(
        &self,
        _key: &AccessKey,
        _bucket: &BucketInfo,
    ) -> impl Future<Output = Result<Option<String>, StoreError>> + Send {
        ready(Ok(None))
    }

    /// The buckets that `caller` owns or has a grant for, ordered by name.
    fn list_buckets(&self, caller: &AccessKey) -> impl Future<Output = Result<Vec<BucketInfo>, StoreError>> + Send;

    /// One page of [`ObjectStore::list_buckets`].
    fn list_buckets_page(
        &self,
        caller: &AccessKey,
        scan: &BucketScan,
    ) -> impl Future<Output = Result<BucketPage, StoreError>> + Send {
        async move { Ok(scan.page_of(self.list_buckets(caller).await?)) }
    }

    /// The keys that a name refers to in the policy of `bucket`. Keys that were created for the bucket take precedence.
    fn keys_named_in(
        &self,
        _bucket: &BucketInfo,
        name: &str,
    ) -> impl Future<Output = Result<Vec<AccessKey>, StoreError>> + Send {
        self.keys_named(name)
    }

    /// The restrictions of an authenticated key, if a bucket owner created it. Called for each request of a key that
    /// may not create buckets, so a store caches the result with the credential.
    fn delegation(&self, _key: &AccessKey) -> impl Future<Output = Result<Option<Delegation>, StoreError>> + Send {
        ready(Ok(None))
    }

    /// Creates a bucket that the caller owns. Fails with [`StoreError::BucketAlreadyOwnedByYou`] or
    /// [`StoreError::BucketAlreadyExists`] if the name is in use.
    fn create_bucket(
        &self,
        origin: &Origin,
        name: &BucketName,
    ) -> impl Future<Output = Result<BucketInfo, StoreError>> + Send;

    /// Like [`create_bucket`](Self::create_bucket). The bucket has [`ContentAddressing::settings`] before its name can
    /// be found.
    fn create_content_addressed_bucket(
        &self,
        _origin: &Origin,
        _name: &BucketName,
        _addressing: ContentAddressing,
    ) -> impl Future<Output = Result<BucketInfo, StoreError>> + Send {
        let message = "This store does not support content-addressed buckets.";
        ready(Err(StoreError::InvalidRequest(message.to_owned())))
    }

    /// Looks up a bucket by name.
    fn bucket(&self, name: &BucketName) -> impl Future<Output = Result<BucketInfo, StoreError>> + Send;

    /// Whether an access key is an operator key. Only its writes can have the entry
    /// [`LAST_MODIFIED`](crate::object::import::LAST_MODIFIED) in their internal metadata, which the store must then apply.
    fn is_operator(&self, _key: &AccessKey) -> impl Future<Output = Result<bool, StoreError>> + Send {
        ready(Ok(false))
    }

    /// Whether K2V items may have been written to a bucket.
    fn may_have_items(&self, _bucket: &BucketInfo) -> impl Future<Output = Result<bool, StoreError>> + Send {
        ready(Ok(true))
    }

    /// The length of a day in lifecycle rules, in milliseconds. A node for development can shorten it.
    fn lifecycle_day_ms(&self) -> impl Future<Output = Result<u64, StoreError>> + Send {
        ready(Ok(crate::settings::lifecycle::DAY_MS))
    }

    /// Deletes an empty bucket.
    fn delete_bucket(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// The settings of a bucket. Called for every request, so a store caches them for as long as it caches the bucket.
    fn settings(&self, _bucket: &BucketInfo) -> impl Future<Output = Result<Arc<Settings>, StoreError>> + Send {
        ready(Ok(Arc::default()))
    }

    /// Changes the settings of a bucket atomically, if [`Settings::check_transition`] allows the change.
    fn change_settings(
        &self,
        _origin: &Origin,
        _bucket: &BucketInfo,
        _change: SettingsChange,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        ready(Err(StoreError::Unavailable(
            "this store does not support bucket settings".to_owned(),
        )))
    }

    /// Changes an object's internal metadata ([`Metadata::beside`]), such as its tags or ACL. Its content, ETag and
    /// modification time do not change.
    fn change_beside(
        &self,
        _origin: &Origin,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
        _change: InternalMetadataChange,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        ready(Err(StoreError::Unavailable(
            "this store does not support changing object metadata".to_owned(),
        )))
    }

    /// Creates or replaces an annotation of an object's current version. The store encrypts the text with
    /// [`annotations::seal`].
    fn put_annotation(
        &self,
        _origin: &Origin,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
        _put: PutAnnotation,
        _text: Body,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        ready(Err(annotations::unsupported()))
    }

    /// Opens the text of an annotation.
    fn get_annotation(
        &self,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
        _name: &AnnotationName,
    ) -> impl Future<Output = Result<Self::Reader, StoreError>> + Send {
        ready(Err(annotations::unsupported()))
    }

    /// Annotations of the current version of an object, in the order of their names.
    fn list_annotations(
        &self,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
        _scan: AnnotationScan,
    ) -> impl Future<Output = Result<AnnotationPage, StoreError>> + Send {
        ready(Err(annotations::unsupported()))
    }

    /// Deletes an annotation if the object satisfies the condition. Deleting a missing annotation succeeds.
    fn delete_annotation(
        &self,
        _origin: &Origin,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
        _name: &AnnotationName,
        _object: WriteCondition,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        ready(Err(annotations::unsupported()))
    }

    /// Writes an object and returns its attributes.
    fn put_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send;

    /// Like [`put_object`](Self::put_object), for a browser form upload, which has a different event type.
    fn post_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutObject,
        body: Body,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        self.put_object(origin, bucket, key, put, body)
    }

    /// Opens the current version of an object.
    fn get_object(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
    ) -> impl Future<Output = Result<Self::Reader, StoreError>> + Send;

    /// Like [`get_object`](Self::get_object), for the source of a [`copy_object`](Self::copy_object). A store can read
    /// whatever else the copy needs at the same time.
    fn get_copy_source(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
    ) -> impl Future<Output = Result<Self::Reader, StoreError>> + Send {
        self.get_object(bucket, key)
    }

    /// The attributes of an object's current version.
    fn head_object(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send;

    /// Like [`head_object`](Self::head_object), but includes checksums that are stored encrypted, if the object's key
    /// can be unwrapped. A wrong or missing customer key is not an error here.
    fn head_object_with_key(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        _customer_key: Option<&CustomerKey>,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        self.head_object(bucket, key)
    }

    /// Like [`get_object`](Self::get_object), in a bucket that allows [local reads](crate::reads).
    fn get_object_with(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        _guarantee: Guarantee,
    ) -> impl Future<Output = Observed<Self::Reader>> + Send {
        async move { Observed::linearizable(self.get_object(bucket, key).await) }
    }

    /// Like [`head_object_with_key`](Self::head_object_with_key), in a bucket that allows local reads.
    fn head_object_with(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        customer_key: Option<&CustomerKey>,
        _guarantee: Guarantee,
    ) -> impl Future<Output = Observed<ObjectInfo>> + Send {
        async move { Observed::linearizable(self.head_object_with_key(bucket, key, customer_key).await) }
    }

    /// Deletes an object. An unconditional delete of a missing object succeeds. A condition is evaluated as for a write
    /// ([`WriteCondition::holds`]).
    fn delete_object(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        condition: WriteCondition,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// Writes an object with the content of `source`. The caller has evaluated the source conditions on that version.
    ///
    /// A store may reuse the stored data, in which case the copy has the ETag and parts of the source. If it rewrites
    /// the content instead (see [`read_as_body`](super::read_as_body)), the copy has the ETag of a single-part object.
    fn copy_object(
        &self,
        origin: &Origin,
        source: Self::Reader,
        bucket: &BucketInfo,
        key: &ObjectKey,
        copy: CopyObject,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send;

    /// Initiates a multipart upload.
    fn create_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: NewUpload,
    ) -> impl Future<Output = Result<UploadId, StoreError>> + Send;

    /// The metadata with which an upload was created, by which policies authorise its parts. It remains available for
    /// as long as a completion can be repeated.
    fn upload_metadata(
        &self,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
        _upload: &UploadId,
    ) -> impl Future<Output = Result<Metadata, StoreError>> + Send {
        ready(Ok(Metadata::default()))
    }

    /// Stores a part, replacing one of the same number. Prepare the body with
    /// [`multipart::prepare_part`](crate::store::multipart::prepare_part) and
    /// [`multipart::encrypt_part`](crate::store::multipart::encrypt_part).
    fn put_part(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        target: &PartTarget,
        body: Body,
    ) -> impl Future<Output = Result<PartInfo, StoreError>> + Send;

    /// Stores a part with the bytes of `source` in `range`.
    fn copy_part(
        &self,
        origin: &Origin,
        source: Self::Reader,
        range: Range<u64>,
        bucket: &BucketInfo,
        target: &PartTarget,
    ) -> impl Future<Output = Result<PartInfo, StoreError>> + Send {
        async move {
            let body = Body::from_stream(source.read(range.clone()), range.end - range.start);
            self.put_part(origin, bucket, target, body).await
        }
    }

    /// Completes a multipart upload, creating the object that [`assemble`](crate::store::multipart::assemble)
    /// describes.
    ///
    /// A retry with the same parts returns the original result for as long as that object is current.
    fn complete_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        completion: Completion,
        condition: WriteCondition,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send;

    /// Like [`complete_upload`](Self::complete_upload), for stores that need the customer key to decrypt the parts'
    /// checksums.
    fn complete_upload_with_key(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        request: CompleteUpload,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        async move {
            self.complete_upload(
                origin,
                bucket,
                key,
                &request.upload,
                request.completion,
                request.condition,
            )
            .await
        }
    }

    /// Aborts a multipart upload and discards its parts.
    fn abort_upload(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
    ) -> impl Future<Output = Result<(), StoreError>> + Send;

    /// At most `limit` parts of an upload with numbers above `after`.
    fn list_parts(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        after: u16,
        limit: usize,
    ) -> impl Future<Output = Result<PartPage, StoreError>> + Send;

    /// Like [`list_parts`](Self::list_parts), for stores that need the customer key to decrypt the parts' checksums.
    fn list_parts_with_key(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        upload: &UploadId,
        after: u16,
        limit: usize,
        _customer_key: Option<&CustomerKey>,
    ) -> impl Future<Output = Result<PartPage, StoreError>> + Send {
        self.list_parts(bucket, key, upload, after, limit)
    }

    /// Objects in key order.
    fn scan(&self, bucket: &BucketInfo, scan: Scan) -> impl Future<Output = Result<ObjectPage, StoreError>> + Send;

    /// The keys that a [`scan`](Self::scan) would probably return, if the store can tell much faster than it can scan.
    /// They only select the scans that a listing runs concurrently, so they may be wrong.
    fn guess_scan(
        &self,
        _bucket: &BucketInfo,
        _scan: Scan,
    ) -> impl Future<Output = Option<Page<String, String>>> + Send {
        ready(None)
    }

    /// Announces a request for this bucket before it is authenticated, so that a store can refresh its caches meanwhile.
    fn prefetch_bucket(&self, _name: &BucketName) {}

    /// Incomplete multipart uploads, ordered by key and upload ID.
    fn scan_uploads(
        &self,
        bucket: &BucketInfo,
        scan: UploadScan,
    ) -> impl Future<Output = Result<UploadPage, StoreError>> + Send;

    /// Whether the store implements the methods below, whose defaults support only null versions. If not, the S3 server
    /// rejects requests to enable versioning or Object Lock.
    fn supports_versioning(&self) -> bool {
        false
    }

    /// Opens one version of an object.
    fn get_version(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
    ) -> impl Future<Output = Result<Self::Reader, StoreError>> + Send {
        if_null(object, || self.get_object(bucket, object.key))
    }

    /// Like [`head_object_with_key`](Self::head_object_with_key), for one version.
    fn head_version(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        key: Option<&CustomerKey>,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        if_null(object, move || self.head_object_with_key(bucket, object.key, key))
    }

    /// Deletes an object or one version. The lock is checked in the same atomic step.
    fn delete(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        delete: DeleteObject,
    ) -> impl Future<Output = Result<Deletion, StoreError>> + Send {
        versions::delete_null(self, origin, bucket, key, delete)
    }

    /// Like [`change_beside`](Self::change_beside), for one version.
    fn change_version_beside(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        change: InternalMetadataChange,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        if_null(object, || self.change_beside(origin, bucket, object.key, change))
    }

    /// Atomically applies [`Lock::changed`](crate::object::lock::Lock::changed) to one version, by default the current
    /// one.
    fn change_lock(
        &self,
        _origin: &Origin,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
        _version: Option<&VersionId>,
        _change: LockChange,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        ready(Err(versions::no_object_lock()))
    }

    /// One page of the current objects that match a filter. A search sees every write that a listing would see.
    fn search(
        &self,
        bucket: &BucketInfo,
        search: Search,
    ) -> impl Future<Output = Result<SearchPage, StoreError>> + Send {
        search::scan_and_filter(self, bucket, search)
    }

    /// Versions and delete markers in key order, and newest first within a key.
    fn scan_versions(
        &self,
        bucket: &BucketInfo,
        scan: VersionScan,
    ) -> impl Future<Output = Result<VersionPage, StoreError>> + Send {
        versions::scan_null(self, bucket, scan)
    }

    /// Like [`scan_versions`](Self::scan_versions), with the change token of each version.
    fn scan_tracked_versions(
        &self,
        bucket: &BucketInfo,
        scan: VersionScan,
    ) -> impl Future<Output = Result<TrackedPage, StoreError>> + Send {
        let page = self.scan_versions(bucket, scan);
        async move { page.await.map(versions::without_tokens) }
    }

    /// A version ID marker with which [`scan_versions`](Self::scan_versions) resumes at this non-null version itself,
    /// rather than after it. It need not be the ID of any version. `None` if the store has no such IDs.
    fn marker_before(&self, _version: &VersionId) -> Option<VersionId> {
        None
    }

    /// An ID for the version that a copy or a completion in progress is going to add; see
    /// [`reservation`](super::reservation). Called only while versioning is enabled. While this returns `None`, the
    /// response does not start before the write has finished.
    fn reserve_version(
        &self,
        _bucket: &BucketInfo,
        _key: &ObjectKey,
    ) -> impl Future<Output = Option<VersionId>> + Send {
        ready(None)
    }

    /// Like [`put_annotation`](Self::put_annotation), for one version. Annotations have no versions of their own, so a
    /// lock that prevents the deletion of the version also makes replacing or deleting one fail with
    /// [`StoreError::ObjectLocked`].
    fn put_version_annotation(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        put: PutAnnotation,
        text: Body,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        if_null(object, || self.put_annotation(origin, bucket, object.key, put, text))
    }

    /// Like [`put_version_annotation`](Self::put_version_annotation), overriding the retention that `bypass` names.
    fn put_version_annotation_with(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        put: PutAnnotation,
        text: Body,
        _bypass: Bypass,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        self.put_version_annotation(origin, bucket, object, put, text)
    }

    /// Like [`get_annotation`](Self::get_annotation), for one version.
    fn get_version_annotation(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        name: &AnnotationName,
    ) -> impl Future<Output = Result<Self::Reader, StoreError>> + Send {
        if_null(object, || self.get_annotation(bucket, object.key, name))
    }

    /// Like [`list_annotations`](Self::list_annotations), for one version.
    fn list_version_annotations(
        &self,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        scan: AnnotationScan,
    ) -> impl Future<Output = Result<AnnotationPage, StoreError>> + Send {
        if_null(object, || self.list_annotations(bucket, object.key, scan))
    }

    /// Like [`delete_annotation`](Self::delete_annotation), for one version.
    fn delete_version_annotation(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        name: &AnnotationName,
        condition: WriteCondition,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        if_null(object, || {
            self.delete_annotation(origin, bucket, object.key, name, condition)
        })
    }

    /// Like [`delete_version_annotation`](Self::delete_version_annotation), overriding the retention that `bypass`
    /// names.
    fn delete_version_annotation_with(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        name: &AnnotationName,
        condition: WriteCondition,
        _bypass: Bypass,
    ) -> impl Future<Output = Result<(), StoreError>> + Send {
        self.delete_version_annotation(origin, bucket, object, name, condition)
    }

    /// Writes a new current version with the content, metadata, tags, ACL, annotations and encryption of `object`,
    /// without copying data or needing its key. It gets only the default retention. `condition` applies to the current
    /// version.
    fn restore_version(
        &self,
        _origin: &Origin,
        bucket: &BucketInfo,
        object: ObjectVersion<'_>,
        condition: WriteCondition,
    ) -> impl Future<Output = Result<ObjectInfo, StoreError>> + Send {
        versions::restore_null(self, bucket, object, condition)
    }
}
