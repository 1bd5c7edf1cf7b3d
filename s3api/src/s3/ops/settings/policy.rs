//! GetBucketPolicy, GetBucketPolicyStatus, PutBucketPolicy and DeleteBucketPolicy.

use std::collections::{BTreeMap, BTreeSet};

use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderName};
use tracing::warn;

use crate::access::PolicyRule;
use crate::access::policy::{POLICY_MAX_BYTES, Policy};
use crate::bucket::{AccessKey, BucketInfo, BucketName};
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::response::{Content, S3Response};
use crate::http::xml::document;
use crate::object::import::{INSPECT, REJECTED_PRINCIPAL, ResolvedPolicy};
use crate::routing::operation::Operation;
use crate::s3::ops::import::is_inspecting;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::access::policy_warnings;
use crate::settings::{Setting, Settings, SettingsChange};
use crate::store::ObjectStore;
use crate::tags::{Tag, Tags};

const WARNING: HeaderName = HeaderName::from_static("x-trellis-warning");
/// The value of the warning header. It is fixed, because the details can exceed the header limit of a proxy.
const WARNING_TEXT: &str = "The bucket policy protects less than it appears to. With versioning, a Deny must also list version \
    actions such as s3:DeleteObjectVersion. For details, see the console or run `trellis bucket show`.";
/// The maximum size of a [`ResolvedPolicy`]. A short name can have an ID of 128 bytes.
const RESOLVED_MAX_BYTES: usize = 32 * POLICY_MAX_BYTES;

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    let settings = server.store.settings(&bucket).await?;
    let has_key_ids = is_inspecting(&request);
    if operation.method == "GET" {
        let text = settings.get(Setting::Policy).ok_or(Code::NoSuchBucketPolicy)?;
        if operation.name == "GetBucketPolicy" {
            let mut response = S3Response::empty(StatusCode::OK).header(CONTENT_TYPE, "application/json");
            let body = if has_key_ids { resolved(text, &bucket, &settings).to_bytes() } else { text.into() };
            response.content = Content::Short(body.into());
            return Ok(response);
        }
        let is_public = matches!(&settings.rules(&bucket).policy, PolicyRule::Parsed { is_public: true, .. });
        let status = format!("<IsPublic>{is_public}</IsPublic>");
        return Ok(S3Response::xml(document("PolicyStatus", &status)));
    }
    let origin = request.origin()?;
    let change = match operation.method {
        "PUT" => {
            let ResolvedPolicy { policy, key_ids } = receive(request, has_key_ids).await?;
            change_with_ids(&*server.store, &bucket, &settings, Some(policy), &key_ids).await?
        }
        _ => change(&*server.store, &bucket, &settings, None).await?,
    };
    if change.iter().any(|(setting, text)| text.as_deref() != settings.get(*setting)) {
        server.store.change_settings(&origin, &bucket, change.clone()).await?;
    }
    Ok(with_warning(S3Response::empty(StatusCode::NO_CONTENT), &bucket, &settings, &change))
}

/// A stored policy with the IDs that its principals were resolved to when it was set.
fn resolved(text: &str, bucket: &BucketInfo, settings: &Settings) -> ResolvedPolicy {
    let names = settings.get(Setting::PolicyKeys).and_then(Tags::decode).unwrap_or_default();
    let policy = Policy::parse(text, &bucket.name);
    let principals = policy.iter().flat_map(Policy::keys);
    let key_ids = principals.map(|key| (key.to_owned(), names.get(key).unwrap_or(key).to_owned()));
    ResolvedPolicy::new(text.to_owned(), key_ids.collect())
}

/// Reads the body of PutBucketPolicy.
async fn receive(request: S3Request, has_key_ids: bool) -> Result<ResolvedPolicy, S3Error> {
    let malformed = |reason: String| S3Error::with(Code::MalformedPolicy, reason);
    let max_bytes = if has_key_ids { RESOLVED_MAX_BYTES } else { POLICY_MAX_BYTES };
    let document = match request.body.document(&request.headers, max_bytes as u64).await {
        Err(error) if error.code == Code::MaxMessageLengthExceeded => {
            return Err(malformed(format!("The policy is larger than {POLICY_MAX_BYTES} bytes")));
        }
        document => document?,
    };
    let text = String::from_utf8(document.into()).map_err(|_| malformed("The policy is not valid UTF-8".to_owned()))?;
    if has_key_ids {
        serde_json::from_str(&text)
            .map_err(|error| malformed(format!("With {INSPECT}, the body must have policy and key_ids: {error}")))
    } else {
        Ok(ResolvedPolicy::new(text, BTreeMap::new()))
    }
}

/// Adds a header to the response, and logs the details, if the policy has [warnings](policy_warnings) after a change.
pub(super) fn with_warning(
    response: S3Response,
    bucket: &BucketInfo,
    settings: &Settings,
    change: &SettingsChange,
) -> S3Response {
    let changed = settings.changed(change);
    let warnings = changed.map_or_else(Vec::new, |changed| policy_warnings(bucket, &changed));
    if warnings.is_empty() {
        return response;
    }
    let bucket = bucket.name.as_str();
    let details = warnings.join("; ");
    warn!(bucket, details, "the bucket policy protects less than it appears to");
    response.header(WARNING, WARNING_TEXT)
}

/// Parses a new policy, with the checks that need no store.
pub(crate) fn parse(text: &str, bucket: &BucketName) -> Result<Policy, S3Error> {
    let policy = Policy::parse(text, bucket);
    let policy = policy.and_then(|policy| policy.check_conditions().map(|()| policy));
    policy.map_err(|reason| S3Error::with(Code::MalformedPolicy, reason.to_string()))
}

/// Validates a policy and returns the change that sets it, or that removes the policy if `text` is `None`.
pub(crate) async fn change(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    settings: &Settings,
    text: Option<String>,
) -> Result<SettingsChange, S3Error> {
    change_with_ids(store, bucket, settings, text, &BTreeMap::new()).await
}

/// Like [`change`], but the principals in `expected_ids` must resolve to those IDs.
async fn change_with_ids(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    settings: &Settings,
    text: Option<String>,
    expected_ids: &BTreeMap<String, String>,
) -> Result<SettingsChange, S3Error> {
    let mut names = Tags::default();
    if let Some(text) = &text {
        let policy = parse(text, &bucket.name)?;
        check_source_buckets(store, &policy).await?;
        names = resolve_key_names(store, bucket, &policy, expected_ids).await?;
        if settings.rules(bucket).block.block_policy && policy.is_public() {
            let message = "Public policies are blocked by the BlockPublicPolicy setting of the bucket.";
            return Err(S3Error::with(Code::AccessDenied, message));
        }
    }
    let names = (!names.is_empty()).then(|| names.encode());
    Ok(SettingsChange::from([(Setting::Policy, text), (Setting::PolicyKeys, names)]))
}

/// Rejects an alias in `s3:x-amz-copy-source`, because a request could evade the condition with another name of the
/// bucket.
async fn check_source_buckets(store: &dyn ObjectStore, policy: &Policy) -> Result<(), S3Error> {
    for name in policy.source_buckets() {
        let Ok(name) = BucketName::parse(name) else { continue };
        match store.bucket(&name).await {
            Ok(bucket) if bucket.name != name => {
                let text = format!(
                    "s3:x-amz-copy-source: \"{name}\" is an alias; use the name that the bucket was created with"
                );
                return Err(S3Error::with(Code::MalformedPolicy, text));
            }
            Ok(_) | Err(StoreError::NoSuchBucket) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Resolves the key names in a policy to their current IDs, so that a key that gets such a name later gains no
/// permissions.
async fn resolve_key_names(
    store: &dyn ObjectStore,
    bucket: &BucketInfo,
    policy: &Policy,
    expected_ids: &BTreeMap<String, String>,
) -> Result<Tags, S3Error> {
    let mut names = Vec::new();
    for key in policy.keys().collect::<BTreeSet<_>>() {
        let as_id = AccessKey(key.to_owned());
        let ids = if store.has_key(&as_id).await? { vec![as_id] } else { store.keys_named(bucket, key).await? };
        let [prefix, name] = REJECTED_PRINCIPAL;
        let invalid = |reason: &str| S3Error::with(Code::MalformedPolicy, format!("{prefix}{reason}{name}\"{key}\""));
        let id = match ids.as_slice() {
            [id] => match store.user_of(id).await? {
                None => id.as_str(),
                Some(user) => {
                    return Err(invalid(&format!("name the user {user}, and not its access key with the id or")));
                }
            },
            [] => return Err(invalid("no access key has the id or")),
            [_, ..] => return Err(invalid("use an access key id, because several keys have the")),
        };
        if expected_ids.get(key).is_some_and(|expected| expected != id) {
            return Err(invalid("another access key has the"));
        }
        if id != key {
            names.push(Tag { key: key.to_owned(), value: id.to_owned() });
        }
    }
    Ok(names.into_iter().collect())
}
