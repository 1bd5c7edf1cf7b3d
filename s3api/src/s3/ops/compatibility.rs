//! Adapts the requests to a bucket in [compatibility mode](crate::settings::compatibility).
//!
//! A request is adapted before it is authorised, so policies apply to the key that is actually read or written.

use hyper::header::{AUTHORIZATION, HeaderMap, USER_AGENT};
use tracing::warn;

use super::acl::{CREATING_OPERATIONS, GRANT_HEADERS};
use crate::access::acl::ACL;
use crate::access::{Ownership, PublicAccessBlock};
use crate::auth::unsigned_headers_error;
use crate::bucket::{Action, BucketInfo};
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::uri::{self, Target};
use crate::object::ObjectKey;
use crate::routing::headers::OWNERSHIP;
use crate::s3::authorizer::Authorizer;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::compatibility::{Dialect, TAG};
use crate::settings::{Setting, Settings, SettingsChange};
use crate::store::HeadObject;
use crate::store::listing::{Query, list_uploads};
use crate::store::versions::list_versions;
use crate::tags::{Tag, Tags};

/// Removes an `x-amz-acl` that the signature of a presigned URL does not cover, and returns whether there was one. The
/// request must then pass [`check_unsigned_acl`]. Neither a policy nor an operation ever sees the header.
pub(crate) fn take_unsigned_acl(headers: &mut HeaderMap, query: &uri::Query) -> bool {
    let signed = query.text("X-Amz-SignedHeaders");
    let is_unsigned = signed.is_some_and(|names| names.split(';').all(|name| name != ACL));
    is_unsigned && !headers.contains_key(AUTHORIZATION) && headers.remove(ACL).is_some()
}

/// Rejects a request that had an unsigned ACL, unless it is an upload whose ACL the mode would discard anyway.
pub(crate) async fn check_unsigned_acl(server: &ServerState, request: &S3Request) -> Result<(), S3Error> {
    if let Target::Object(name, _) = &request.target
        && CREATING_OPERATIONS.contains(&request.context.operation.name)
    {
        let bucket = server.store.bucket(name).await?;
        if dialect(request, &*server.store.settings(&bucket).await?).is_some() {
            return Ok(());
        }
    }
    Err(unsigned_headers_error(ACL))
}

/// The error for a PutObjectAcl that would otherwise fail with another code. Applications of MinIO and Garage expect this one.
pub(crate) fn acl_change_error(request: &S3Request, settings: &Settings) -> Option<S3Error> {
    let is_expected = request.context.operation.name == "PutObjectAcl" && dialect(request, settings).is_some();
    is_expected.then(|| S3Error::with(Code::NotImplemented, "Object ACLs are not supported in compatibility mode."))
}

/// Whether an anonymous request may set this `Content-Disposition`, of which only the type takes effect.
pub(super) fn allows_disposition(settings: &Settings, value: &str) -> bool {
    let kind = value.split(';').next().unwrap_or_default();
    settings.dialect().is_some() && kind.trim().eq_ignore_ascii_case("attachment")
}

/// Whether the mode would change the request. Other requests need no additional lookup of their bucket.
pub(super) fn may_adapt(request: &S3Request) -> bool {
    let key = request.target.key();
    key.is_some_and(|key| key.as_str().starts_with('/') || is_upload_with_acl(request))
}

/// Drops the leading slashes of the key and the ACL of an upload, if the bucket is in compatibility mode.
pub(super) async fn adapt(server: &ServerState, request: &mut S3Request) -> Result<(), S3Error> {
    let Target::Object(name, key) = request.target.clone() else {
        return Ok(());
    };
    let bucket_error = |error: StoreError| S3Error::from(error).field("BucketName", name.as_str());
    let bucket = server.store.bucket(&name).await.map_err(bucket_error)?;
    let settings = server.store.settings(&bucket).await.map_err(bucket_error)?;
    if dialect(request, &settings).is_none() {
        return Ok(());
    }
    let key = stored_key(server, request, &request.authorizer(server).await?, key).await?;
    request.target = Target::Object(name, key);
    if is_upload_with_acl(request) {
        remove_acl(&mut request.headers);
    }
    Ok(())
}

/// The stored form of a key in a path, a header or a document.
///
/// A mirror or a node of an earlier release can store a key with its leading slash. A request for that key could mean
/// either object, so it is rejected. Preferring the exact key would not be safe: the retry of a deletion would find it
/// missing, and delete the other object.
pub(super) async fn stored_key(
    server: &ServerState,
    request: &S3Request,
    authorizer: &Authorizer<'_>,
    key: ObjectKey,
) -> Result<ObjectKey, S3Error> {
    let dialect = key.as_str().starts_with('/').then(|| dialect(request, &authorizer.settings));
    let stored = dialect.flatten().map(|dialect| dialect.stored_key(key.clone()));
    let Some(stored) = stored.filter(|stored| *stored != key) else {
        return Ok(key);
    };
    match server.store.head_object(HeadObject::current(&authorizer.bucket, &key)).await.result {
        Err(StoreError::NoSuchKey) => Ok(stored),
        Ok(_) | Err(StoreError::DeleteMarker { .. }) => Err(authorizer.ambiguous_key_error(&key)),
        Err(error) => Err(error.into()),
    }
}

fn dialect(request: &S3Request, settings: &Settings) -> Option<Dialect> {
    settings.dialect().filter(|_| !is_from_mirror(request))
}

/// Mirrors and backups, including those of earlier releases, must address exactly the keys that they have listed. A
/// client that imitates them gets the ordinary S3 behaviour, which is authorised as usual.
fn is_from_mirror(request: &S3Request) -> bool {
    let agent = request.headers.get(USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"trellis-mirror/"))
}

/// The two canned ACLs that grant nothing do not count, because a policy can require them.
fn is_upload_with_acl(request: &S3Request) -> bool {
    CREATING_OPERATIONS.contains(&request.context.operation.name)
        && request.headers.iter().any(|(name, value)| match name.as_str() {
            ACL => value != "private" && value != "bucket-owner-full-control",
            name => name.starts_with("x-amz-grant-"),
        })
}

fn remove_acl(headers: &mut HeaderMap) {
    headers.remove(ACL);
    for (name, _) in GRANT_HEADERS {
        headers.remove(name);
    }
}

/// Drops the ACL of a CreateBucket by an imported key, and returns the mode of the new bucket. A client that specifies
/// the object ownership gets an ordinary bucket.
pub(super) fn adapt_creation(request: &mut S3Request) -> Option<Dialect> {
    let dialect = request.identity.as_ref()?.policy_ids().find_map(Dialect::from_tags)?;
    if request.headers.contains_key(OWNERSHIP) || is_from_mirror(request) {
        return None;
    }
    remove_acl(&mut request.headers);
    Some(dialect)
}

/// Adds the mode, and the settings that disable ACLs, to the settings of a new bucket.
fn add_initial_settings(dialect: Dialect, settings: &mut SettingsChange) {
    let tags = with_default_mode(tags_in(settings), Some(dialect.name()));
    let block = PublicAccessBlock::IGNORE_ACLS;
    let ownership = Ownership::BucketOwnerEnforced.name().to_owned();
    settings.insert(Setting::Tagging, Some(tags.encode()));
    settings.insert(Setting::PublicAccessBlock, Some(block.to_text()));
    settings.insert(Setting::Ownership, Some(ownership));
}

/// Applies the settings of a new bucket. If the cluster is not ready for the mode, the other settings still apply, so that
/// the bucket is private. The request then fails only if it has named the mode itself.
pub(super) async fn initialize(
    server: &ServerState,
    request: &S3Request,
    bucket: &BucketInfo,
    dialect: Option<Dialect>,
    mut settings: SettingsChange,
) -> Result<(), S3Error> {
    let origin = request.origin()?;
    let tags = tags_in(&settings);
    let is_requested = tags.get(TAG).is_some();
    if let Some(dialect) = dialect {
        add_initial_settings(dialect, &mut settings);
    }
    if settings.is_empty() {
        return Ok(());
    }
    let reason = match server.store.change_settings(&origin, bucket, settings.clone()).await {
        Err(StoreError::InvalidBucketState(reason)) if is_requested || dialect.is_some() => reason,
        result => return result.map_err(S3Error::from),
    };
    let others: Tags = tags.iter().filter(|tag| tag.key != TAG).cloned().collect();
    settings.insert(Setting::Tagging, (!others.is_empty()).then(|| others.encode()));
    server.store.change_settings(&origin, bucket, settings).await?;
    if is_requested {
        let message = format!("The bucket was created without compatibility mode. {reason}");
        return Err(S3Error::with(Code::InvalidBucketState, message));
    }
    warn!(bucket = bucket.name.as_str(), %reason, "bucket created without compatibility mode");
    Ok(())
}

/// The bucket tags that a change sets.
pub(super) fn tags_in(settings: &SettingsChange) -> Tags {
    let text = settings.get(&Setting::Tagging).and_then(Option::as_deref);
    text.and_then(Tags::decode).unwrap_or_default()
}

/// The tags that replace those of a bucket. The mode is kept unless they name it, because applications that manage their
/// bucket's tags do not know it. It affects authorisation, so changing it requires the permission to set the policy.
pub(super) async fn replacement_tags(
    server: &ServerState,
    authorizer: &Authorizer<'_>,
    requested: Tags,
) -> Result<Tags, S3Error> {
    let current = authorizer.settings.get(Setting::Tagging).and_then(Tags::decode);
    let mode = current.as_ref().and_then(|tags| tags.get(TAG));
    let tags = with_default_mode(requested, mode);
    if tags.get(TAG) != mode {
        authorizer.require(server, "PutBucketPolicy", Action::Administer, None).await?;
    }
    if authorizer.settings.dialect().is_none() && Dialect::from_tags(&tags.encode()).is_some() {
        Box::pin(reject_leading_slashes(server, &authorizer.bucket)).await?;
    }
    Ok(tags)
}

/// In compatibility mode, a request for such a key would read or delete another object.
async fn reject_leading_slashes(server: &ServerState, bucket: &BucketInfo) -> Result<(), S3Error> {
    let query = Query::first_page("/", 1);
    // Uploads come first, so that one that completes in between is found as a version.
    let uploads = list_uploads(&*server.store, bucket, query.clone()).await?;
    let versions = list_versions(&*server.store, bucket, query).await?;
    if uploads.entries.is_empty() && versions.entries.is_empty() {
        return Ok(());
    }
    let message = "The tag trellis-compatibility would make keys with a leading slash unreachable. Move the objects with \
                   the prefix / to other keys, remove their versions and multipart uploads, and try again.";
    Err(S3Error::with(Code::InvalidBucketState, message))
}

fn with_default_mode(tags: Tags, mode: Option<&str>) -> Tags {
    let tag = mode.filter(|_| tags.get(TAG).is_none()).map(|mode| Tag { key: TAG.to_owned(), value: mode.to_owned() });
    tags.iter().cloned().chain(tag).collect()
}
