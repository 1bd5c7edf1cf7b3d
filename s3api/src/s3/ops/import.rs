//! The handling of the [headers of `trellis mirror`](crate::object::import).

use hyper::header::HeaderName;

use crate::access::acl::ACL;
use crate::access::identity::{AdminAccess, authorize_admin};
use crate::bucket::{BucketInfo, Caller};
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::object::import::{
    BUCKET_NAME, HAS_ACL, HAS_ANNOTATIONS, HAS_ITEMS, INSPECT, KEEPS_TIMES, LAST_MODIFIED, LIFECYCLE_DAY_MS,
    NEW_CHANGE_TOKEN, NONE, WITHHELD,
};
use crate::object::version::VersionId;
use crate::object::{Metadata, ObjectInfo, ObjectKey};
use crate::s3::authorizer::Authorizer;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::compatibility;
use crate::settings::lifecycle::DAY_MS;
use crate::store::ObjectAddress;
use crate::store::annotations::AnnotationScan;

/// Adds the modification time that a write requests to its metadata, and returns whether it requests one.
pub(super) async fn apply_time(
    server: &ServerState,
    request: &S3Request,
    metadata: &mut Metadata,
) -> Result<bool, S3Error> {
    let Some(text) = headers::text(&request.headers, LAST_MODIFIED)? else {
        return Ok(false);
    };
    let invalid = "The modification time must be a number of milliseconds since the Unix epoch.";
    let time_ms: u64 = text.parse().map_err(|_| S3Error::argument(LAST_MODIFIED, text, invalid))?;
    if !may_set_times(server, request).await? {
        let message = "Only an operator key can set the modification time of an object.";
        return Err(S3Error::with(Code::AccessDenied, message));
    }
    metadata.internal.insert(LAST_MODIFIED.to_owned(), time_ms.to_string());
    Ok(true)
}

async fn may_set_times(server: &ServerState, request: &S3Request) -> Result<bool, S3Error> {
    match &request.caller {
        Caller::Key(key) if !request.context.operation.is_form() => {
            let is_operator = server.store.is_operator(key).await?;
            Ok(is_operator && authorize_admin(request.identity.as_deref(), AdminAccess::Change, is_operator).is_ok())
        }
        Caller::Key(_) | Caller::Anonymous => Ok(false),
    }
}

/// Confirms the modification time of a new object.
pub(super) fn with_time(response: S3Response, info: &ObjectInfo) -> S3Response {
    response.header(HeaderName::from_static(LAST_MODIFIED), info.modified.ms().to_string())
}

/// Reports the change token of a new object.
pub(super) fn with_change_token(response: S3Response, token: Option<u128>) -> S3Response {
    let name = const { HeaderName::from_static(NEW_CHANGE_TOKEN) };
    response.opt_header(name, token.map(format_change_token))
}

pub(super) fn format_change_token(token: u128) -> String {
    format!("{token:032x}")
}

/// Whether a signed request has the header [`INSPECT`].
pub(super) fn is_inspecting(request: &S3Request) -> bool {
    request.headers.contains_key(INSPECT) && request.caller != Caller::Anonymous
}

/// Reports whether the caller may set modification times.
pub(super) async fn inspect_caller(
    server: &ServerState,
    request: &S3Request,
    response: S3Response,
) -> Result<S3Response, S3Error> {
    let keeps_times = may_set_times(server, request).await?;
    Ok(with_properties(response, &[(KEEPS_TIMES, keeps_times)]))
}

/// Reports a bucket's own name, whether it may have K2V items, that this node implements compatibility mode, and a
/// shortened day.
pub(super) async fn inspect_bucket(
    server: &ServerState,
    bucket: &BucketInfo,
    response: S3Response,
) -> Result<S3Response, S3Error> {
    let has_items = server.store.may_have_items(bucket).await?;
    let day_ms = server.store.lifecycle_day_ms();
    let short_day = (day_ms != DAY_MS).then(|| day_ms.to_string());
    let response = response
        .header(HeaderName::from_static(BUCKET_NAME), bucket.name.as_str())
        .opt_header(HeaderName::from_static(LIFECYCLE_DAY_MS), short_day);
    Ok(with_properties(response, &[(HAS_ITEMS, has_items), (compatibility::TAG, true)]))
}

/// Reports whether an object has an ACL or annotations. A property that the caller may not read, or that cannot be
/// determined, is reported as present.
pub(super) async fn inspect_object(
    server: &ServerState,
    authorizer: &Authorizer<'_>,
    (key, info): (&ObjectKey, &ObjectInfo),
    response: S3Response,
) -> S3Response {
    let has_acl = info.metadata.internal.contains_key(ACL) || !authorizer.may_read("GetObjectAcl", key, info);
    let version = VersionId::from_metadata(&info.metadata);
    let address = ObjectAddress { bucket: &authorizer.bucket, key, version: version.as_ref() };
    let scan = AnnotationScan { prefix: String::new(), after: None, limit: 1 };
    let has_annotations = !authorizer.may_read("ListObjectAnnotations", key, info) || {
        let page = server.store.list_annotations(address, scan).await;
        !page.is_ok_and(|page| page.entries.is_empty() && page.resume.is_none())
    };
    let is_withheld = ["GetObjectTagging", "GetObjectRetention", "GetObjectLegalHold"]
        .into_iter()
        .any(|action| !authorizer.may_read(action, key, info));
    let properties = [(HAS_ACL, has_acl), (HAS_ANNOTATIONS, has_annotations), (WITHHELD, is_withheld)];
    with_properties(response, &properties)
}

fn with_properties(response: S3Response, properties: &[(&str, bool)]) -> S3Response {
    let present = properties.iter().filter(|(_, is_present)| *is_present);
    let list = present.map(|(name, _)| *name).collect::<Vec<_>>().join(",");
    let list = if list.is_empty() { NONE } else { &list };
    response.header(HeaderName::from_static(INSPECT), list)
}
