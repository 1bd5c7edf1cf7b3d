//! ListBuckets, CreateBucket, HeadBucket, DeleteBucket and GetBucketLocation.

use std::ops::Bound;

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName, LOCATION};

use super::response::write_identity;
use super::settings::versioning;
use super::{acl, compatibility, content_addressing, import, tagging};
use crate::access::actions::LIST_BUCKETS;
use crate::access::identity::{Context, Identity};
use crate::access::{Ownership, Rules};
use crate::auth::region;
use crate::bucket::{AccessKey, Action, BucketCreation, BucketInfo, BucketName};
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::http::xml::schema::{group, opaque, token};
use crate::http::xml::{self, Element, Schema, Writer};
use crate::routing::headers::OWNERSHIP;
use crate::routing::minio;
use crate::routing::operation::Scope;
use crate::s3::authorizer::require_global;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::consistency::ContentAddressing;
use crate::settings::{Setting, SettingsChange};
use crate::store::scan::BucketScan;
use crate::store::versions::{VersionBound, VersionScan};
use crate::store::{ObjectStore, Rest};
use crate::tags::{TAG, Tags};

/// The maximum number of buckets on a page.
const BUCKETS_MAX: u32 = 10_000;
/// The region where creating a bucket twice succeeds, for historical reasons.
const LEGACY_REGION: &str = "us-east-1";

/// The settings that CreateBucket can include, each with the action that sets it.
const INITIAL_SETTINGS: [(Setting, &str); 5] = [
    (Setting::Versioning, "PutBucketVersioning"),
    (Setting::ObjectLock, "PutBucketObjectLockConfiguration"),
    (Setting::Acl, "PutBucketAcl"),
    (Setting::Ownership, "PutBucketOwnershipControls"),
    (Setting::Tagging, "PutBucketTagging"),
];

/// The body of CreateBucket. `Bucket` and `Location` describe a directory bucket.
pub(crate) const CONFIGURATION: Schema = group(
    "CreateBucketConfiguration",
    &[token("LocationConstraint"), group("Tags", &[TAG.repeated()]), opaque("Bucket"), opaque("Location")],
);

pub(crate) async fn list(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let caller = request.access_key()?;
    require_global(request, LIST_BUCKETS, "", true)?;
    let limit = request.query.number("max-buckets", BUCKETS_MAX)?.unwrap_or(BUCKETS_MAX);
    let prefix = request.query.text("prefix");
    let token = request.query.text("continuation-token");
    let is_this_region =
        request.query.text("bucket-region").is_none_or(|requested| region::accepts(&server.config.region, requested));
    let scan = BucketScan {
        prefix: prefix.unwrap_or_default().to_owned(),
        after: token.map(str::to_owned),
        limit: limit as usize,
    };
    let listing = match (is_this_region, &request.identity) {
        (true, None) => server.store.list_buckets(caller, &scan).await?,
        (true, Some(identity)) => scan.page_of(visible_buckets(server, request, identity).await?),
        (false, _) => scan.page_of(Vec::new()),
    };
    let page: Vec<&BucketInfo> = listing.buckets.iter().collect();
    let has_more = listing.rest == Rest::More;
    let next = page.last().filter(|_| has_more).map(|last| last.name.as_str().to_owned());
    let mut writer = Writer::new("ListAllMyBucketsResult");
    writer.group("Buckets", |writer| {
        for bucket in page {
            writer.group("Bucket", |writer| {
                writer
                    .text("BucketRegion", server.config.reported_region())
                    .time("CreationDate", bucket.created)
                    .text("Name", bucket.name.as_str());
            });
        }
    });
    writer.optional("ContinuationToken", next);
    write_identity(&mut writer, "Owner", caller.as_str());
    writer.optional("Prefix", prefix);
    let response = S3Response::xml(writer.finish());
    if import::is_inspecting(request) { import::inspect_caller(server, request, response).await } else { Ok(response) }
}

/// The buckets that a caller with policies has a grant for, or that its policies open.
async fn visible_buckets(
    server: &ServerState,
    request: &S3Request,
    identity: &Identity,
) -> Result<Vec<BucketInfo>, S3Error> {
    let delegation = server.delegation(&request.caller, request.credential.as_ref()).await?;
    let context = Context::of_peer(&request.context.peer, request.context.now);
    let mut buckets = server.store.all_buckets().await?;
    buckets.retain(|bucket| {
        delegation.as_ref().is_none_or(|delegation| delegation.bucket == bucket.id) && identity.sees(bucket, &context)
    });
    Ok(buckets)
}

pub(crate) async fn create(server: &ServerState, mut request: S3Request) -> Result<S3Response, S3Error> {
    let origin = request.origin()?;
    let may_create = request.credential.as_ref().is_some_and(|key| key.bucket_creation == BucketCreation::Allowed);
    let name = request.target.bucket().ok_or(Code::InvalidURI)?.clone();
    let delegation = server.delegation(&request.caller, request.credential.as_ref()).await?;
    if delegation.is_some() || require_global(&request, "CreateBucket", name.as_str(), may_create).is_err() {
        return Err(creation_error(server, &request, Code::AccessDenied.into()).await);
    }
    let dialect = compatibility::adapt_creation(&mut request);
    let mut settings = parse_access_settings(server, &request.headers, &origin.caller).await?;
    settings.append(&mut versioning::for_new_bucket(&request.headers)?);
    let addressing = content_addressing::for_new_bucket(&request.headers)?;
    if let Some(initial) = addressing.map(|addressing| addressing.settings()) {
        initial.check_transition(&initial.changed(&settings).ok_or(StoreError::EntityTooLarge)?)?;
    }
    let document = request.take_body().document(&request.headers, server.config.xml_max_bytes).await?;
    if !document.is_empty() {
        let configuration = xml::read(&document, &CONFIGURATION)?;
        check_location(&configuration, &server.config.region)?;
        let tags = configuration.child("Tags").map(Tags::from_xml).unwrap_or_default();
        let tags = tagging::validate(tags, Scope::Bucket)?;
        if !tags.is_empty() {
            settings.insert(Setting::Tagging, Some(tags.encode()));
        }
    }
    for (setting, action) in INITIAL_SETTINGS {
        if settings.contains_key(&setting) {
            require_global(&request, action, name.as_str(), true)?;
        }
    }
    reject_public_acl(server, &request.headers, &name).await?;
    let created = server.store.create_bucket(&origin, &name, addressing).await;
    let is_new = created.is_ok();
    let bucket = match created {
        Err(StoreError::BucketAlreadyOwnedByYou) if server.config.reported_region() == LEGACY_REGION => {
            Ok(recreate(server, &request, addressing, &mut settings).await?)
        }
        Err(error @ StoreError::BucketAlreadyExists) if request.identity.is_some() => {
            let error = S3Error::from(error).field("BucketName", name.as_str());
            return Err(creation_error(server, &request, error).await);
        }
        created => created,
    };
    let bucket = bucket.map_err(|error| S3Error::from(error).field("BucketName", name.as_str()))?;
    if is_new {
        Box::pin(compatibility::initialize(server, &request, &bucket, dialect, settings)).await?;
    } else if !settings.is_empty() {
        server.store.change_settings(&origin, &bucket, settings).await?;
    }
    let response = S3Response::empty(StatusCode::OK).header(LOCATION, format!("/{name}"));
    Ok(content_addressing::with_header(response, addressing))
}

/// Rejects a public ACL for a new bucket, whose block would ignore it. An existing bucket decides by its own settings,
/// because clients such as rclone send CreateBucket with their ACL before each upload.
async fn reject_public_acl(server: &ServerState, headers: &HeaderMap, name: &BucketName) -> Result<(), S3Error> {
    if !acl::parse_headers(headers)?.is_some_and(|acl| acl.is_public()) {
        return Ok(());
    }
    match server.store.bucket(name).await {
        Ok(_) => Ok(()),
        Err(StoreError::NoSuchBucket) => Err(Code::InvalidBucketAclWithBlockPublicAccessError.into()),
        Err(error) => Err(error.into()),
    }
}

/// The error for a bucket that the key cannot create. It is `default`, unless the key may write to the bucket: clients
/// such as rclone create a bucket before they write to it, and continue only if it is theirs.
async fn creation_error(server: &ServerState, request: &S3Request, default: S3Error) -> S3Error {
    if request.credential.is_none() {
        return default;
    }
    match request.authorizer(server).await {
        Ok(authorizer) if authorizer.is_shared_for_writing() => {
            let text = "The bucket already exists, and this access key may write to it.";
            S3Error::with(Code::BucketAlreadyOwnedByYou, text)
        }
        Err(error) if error.code != Code::NoSuchBucket => error,
        Ok(_) | Err(_) => default,
    }
}

/// Handles CreateBucket for a bucket that the caller already owns. Returns the bucket if its rules allow the caller to
/// apply `settings`.
async fn recreate(
    server: &ServerState,
    request: &S3Request,
    addressing: Option<ContentAddressing>,
    settings: &mut SettingsChange,
) -> Result<BucketInfo, S3Error> {
    let authorizer = request.authorizer(server).await?;
    if addressing.is_some() && addressing != authorizer.settings.content_addressing() {
        let message = "The bucket already exists, and its content addressing cannot be changed. Choose another name.";
        return Err(S3Error::with(Code::BucketAlreadyOwnedByYou, message));
    }
    if authorizer.settings.object_lock().is_some() {
        // Leave the existing Object Lock configuration unchanged, so that its default retention is kept.
        settings.retain(|setting, _| ![Setting::Versioning, Setting::ObjectLock].contains(setting));
    }
    for (setting, action) in INITIAL_SETTINGS {
        if settings.contains_key(&setting) {
            authorizer.require(server, action, Action::Administer, None).await?;
        }
    }
    if let Some(acl) = acl::parse_headers(&request.headers)? {
        acl::check(server, authorizer.rules(), &authorizer.bucket.owner, &acl).await?;
    }
    if settings.contains_key(&Setting::Tagging) {
        let tags = compatibility::replacement_tags(server, &authorizer, compatibility::tags_in(settings)).await?;
        settings.insert(Setting::Tagging, Some(tagging::validate(tags, Scope::Bucket)?.encode()));
    }
    // A retry may complete an interrupted creation. It must not enable Object Lock on a bucket that is in use, because
    // that cannot be undone.
    if settings.contains_key(&Setting::ObjectLock) && !is_empty(&*server.store, &authorizer.bucket).await? {
        let message = "The bucket already exists without Object Lock. Use PutObjectLockConfiguration to enable it.";
        return Err(S3Error::with(Code::BucketAlreadyOwnedByYou, message));
    }
    Ok(authorizer.bucket)
}

async fn is_empty(store: &dyn ObjectStore, bucket: &BucketInfo) -> Result<bool, StoreError> {
    let scan = VersionScan::new(String::new(), VersionBound::Key(Bound::Unbounded), 1);
    let page = store.scan_versions(bucket, scan).await?;
    Ok(page.entries.is_empty() && page.resume.is_none())
}

/// The ACL and the ownership controls that the headers specify for a new bucket.
async fn parse_access_settings(
    server: &ServerState,
    headers: &HeaderMap,
    owner: &AccessKey,
) -> Result<SettingsChange, S3Error> {
    let ownership = match headers::text(headers, OWNERSHIP)? {
        Some(name) => Some(
            Ownership::parse(name)
                .ok_or_else(|| S3Error::argument(OWNERSHIP, name, "Invalid x-amz-object-ownership header"))?,
        ),
        None => None,
    };
    let acl = acl::parse_headers(headers)?;
    if let Some(acl) = &acl {
        if ownership == Some(Ownership::BucketOwnerEnforced) && !acl.is_private(owner) {
            return Err(Code::InvalidBucketAclWithObjectOwnership.into());
        }
        acl::check(server, &Rules::default(), owner, acl).await?;
    }
    let acl = acl.as_ref().and_then(acl::stored_text).map(|text| (Setting::Acl, Some(text)));
    let ownership = ownership.map(|ownership| (Setting::Ownership, Some(ownership.name().to_owned())));
    Ok(acl.into_iter().chain(ownership).collect())
}

/// Rejects directory buckets and other regions. An empty location constraint means this region.
fn check_location(configuration: &Element, region: &str) -> Result<(), S3Error> {
    if configuration.has("Bucket") || configuration.has("Location") {
        return Err(S3Error::not_implemented("A directory bucket"));
    }
    let requested = configuration.text("LocationConstraint").unwrap_or_default();
    if requested.is_empty() || region::accepts(region, requested) {
        return Ok(());
    }
    let text = format!(
        "The {requested} location constraint is incompatible for the region specific endpoint this request was sent to."
    );
    Err(S3Error::with(Code::IllegalLocationConstraintException, text))
}

pub(crate) async fn head(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Read).await?;
    let region = HeaderName::from_static("x-amz-bucket-region");
    let mut response = S3Response::empty(StatusCode::OK).header(region, server.config.reported_region());
    if import::is_inspecting(&request) {
        response = import::inspect_bucket(server, &bucket, response).await?;
    }
    Ok(content_addressing::with_header(response, request.context.settings().content_addressing()))
}

pub(crate) async fn delete(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Administer).await?;
    let result = server.store.delete_bucket(&request.origin()?, &bucket).await;
    result.map_err(|error| minio::explain_forced_deletion(error.into(), &request.headers))?;
    Ok(S3Response::empty(StatusCode::NO_CONTENT))
}

pub(crate) async fn location(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    request.authorize(server, Action::Read).await?;
    // S3 reports `us-east-1` as an empty location constraint.
    let region = match server.config.reported_region() {
        LEGACY_REGION => "",
        region => region,
    };
    Ok(S3Response::xml(xml::document("LocationConstraint", &xml::escape(region))))
}
