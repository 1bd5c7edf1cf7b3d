//! The handlers of the S3 operations. Each parses its parameters, authorises the request, calls the store and builds
//! the response.

pub(crate) mod acl;
pub(super) mod annotations;
mod attributes;
pub(crate) mod bucket;
pub(crate) mod compatibility;
mod content_addressing;
mod copy;
pub(crate) mod delete;
mod early;
pub(super) mod form;
mod import;
mod list;
mod lock;
pub(crate) mod metadata;
mod multipart;
mod put;
mod read;
mod response;
pub(crate) mod settings;
pub(crate) mod tagging;

use futures_util::future::{BoxFuture, ready};
use hyper::header::USER_AGENT;

use super::consistency;
use super::request::S3Request;
use super::server::ServerState;
use crate::bucket::{Action, Caller};
use crate::encryption::CUSTOMER_KEY_MD5;
use crate::http::budget::{meter, transfer};
use crate::http::error::{Code, S3Error};
use crate::http::first_chunk::await_first_chunk;
use crate::http::headers;
use crate::http::response::{Content, S3Response};
use crate::http::xml::escape;
use crate::routing::operation::{Handler, Operation, Scope, Support};

pub(crate) use multipart::completion::parse_parts;

/// Runs an operation, unless the request uses a feature that it does not support.
///
/// It is not an `async fn`, whose future would hold two more copies of the request.
pub(crate) fn run(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> impl Future<Output = Result<S3Response, S3Error>> + Send {
    let user_agent = request.headers.get(USER_AGENT).cloned();
    // Unsupported anonymous requests are not logged, because anyone can send them. A form is not authenticated yet, so
    // it is logged.
    let should_log = request.caller != Caller::Anonymous || operation.is_form();
    let key_md5 = headers::find(&request.headers, CUSTOMER_KEY_MD5).cloned();
    let requester = request.body.raw_body.requester();
    let is_read = matches!(operation.method, "GET" | "HEAD");
    let condition = if is_read { None } else { headers::write_condition_name(&request.headers) };
    let handler: BoxFuture<'_, _> = match operation.check(&request.query, &request.headers) {
        Ok(()) if is_read => start(server, operation, request),
        Ok(()) => {
            let details = request.body.raw_body.details.clone();
            Box::pin(consistency::run_write(start(server, operation, request), details))
        }
        Err(error) => Box::pin(ready(Err(error))),
    };
    async move {
        let mut result = handler.await;
        if let (Ok(response), Some(md5)) = (&mut result, key_md5) {
            settings::encryption::echo_key_md5(response, md5);
        }
        if let Err(error) = &result
            && error.code == Code::NotImplemented
            && should_log
        {
            server.unsupported_log.log(&error.message, user_agent.as_ref());
        }
        let mut response = result.map_err(|error| match condition {
            // A store does not report which condition has failed.
            Some(name) if error.code == Code::PreconditionFailed && error.fields.is_empty() => {
                error.field("Condition", name)
            }
            Some(_) | None => error,
        })?;
        response.content = match response.content {
            Content::Stream(body, length) => {
                await_first_chunk(transfer::download(body, length, &requester).await?, length).await?
            }
            content @ (Content::Empty
            | Content::Absent(_)
            | Content::Short(_)
            | Content::Chunked(_)
            | Content::Delayed(_)) => content,
        };
        Ok(response)
    }
}

/// Dispatches a request, after adapting it to the compatibility mode of its bucket.
fn start<'a>(
    server: &'a ServerState,
    operation: &'static Operation,
    mut request: S3Request,
) -> BoxFuture<'a, Result<S3Response, S3Error>> {
    if !compatibility::may_adapt(&request) {
        return dispatch(server, operation, request);
    }
    Box::pin(async move {
        compatibility::adapt(server, &mut request).await?;
        dispatch(server, operation, request).await
    })
}

/// Selects the handler of an operation.
///
/// Each handler is boxed, because a single future for all of them would be as large as the largest.
fn dispatch<'a>(
    server: &'a ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> BoxFuture<'a, Result<S3Response, S3Error>> {
    let handler = match operation.support {
        Support::Refused => return Box::pin(ready(Err(S3Error::not_implemented(operation.name)))),
        Support::Fixed => return Box::pin(settings::fixed::handle(server, operation, request)),
        Support::AsIs => return Box::pin(settings::no_op::handle(server, operation, request)),
        Support::Full(handler) => handler,
    };
    /// Runs a handler whose memory depends on the stored data. It changes nothing, so it can start again.
    macro_rules! metered {
        ($handler:path) => {
            Box::pin(async move { meter::respond(request.account(), || $handler(server, &request)).await })
        };
    }
    match handler {
        Handler::ListBuckets => metered!(bucket::list),
        Handler::CreateBucket => Box::pin(bucket::create(server, request)),
        Handler::HeadBucket => Box::pin(bucket::head(server, request)),
        Handler::DeleteBucket => Box::pin(bucket::delete(server, request)),
        Handler::GetBucketLocation => Box::pin(bucket::location(server, request)),
        Handler::ListObjects => metered!(list::list_objects_v1),
        Handler::ListObjectsV2 => metered!(list::list_objects_v2),
        Handler::ListObjectVersions => metered!(list::versions),
        Handler::GetObject => metered!(read::get),
        Handler::HeadObject => metered!(read::head),
        Handler::GetObjectAttributes => metered!(attributes::get),
        Handler::PutObject => Box::pin(put::put(server, request)),
        Handler::CopyObject => Box::pin(copy::copy_object(server, request)),
        Handler::DeleteObject => Box::pin(delete::delete_object(server, request)),
        Handler::DeleteObjects => Box::pin(delete::delete_objects(server, request)),
        Handler::CreateMultipartUpload => Box::pin(multipart::create(server, request)),
        Handler::UploadPart => Box::pin(multipart::part(server, request)),
        Handler::UploadPartCopy => Box::pin(copy::copy_part(server, request)),
        Handler::CompleteMultipartUpload => Box::pin(multipart::complete(server, request)),
        Handler::AbortMultipartUpload => Box::pin(multipart::abort(server, request)),
        Handler::ListParts => metered!(multipart::uploads::parts),
        Handler::ListMultipartUploads => metered!(multipart::uploads::list),
        Handler::BucketPolicy => Box::pin(settings::policy::handle(server, operation, request)),
        Handler::PublicAccessBlock => Box::pin(settings::public_access::handle(server, operation, request)),
        Handler::OwnershipControls => Box::pin(settings::ownership::handle(server, operation, request)),
        Handler::Acl => Box::pin(acl::handle(server, operation, request)),
        Handler::BucketCors => Box::pin(settings::cors::handle(server, operation, request)),
        Handler::BucketWebsite => Box::pin(settings::website::handle(server, operation, request)),
        Handler::Annotations => Box::pin(annotations::handle(server, operation, request)),
        Handler::Tagging => Box::pin(tagging::handle(server, operation, request)),
        Handler::BucketEncryption => Box::pin(settings::encryption::handle(server, operation, request)),
        Handler::Lifecycle => Box::pin(settings::lifecycle::handle(server, operation, request)),
        Handler::Notification => Box::pin(settings::notification::handle(server, operation, request)),
        Handler::GetBucketVersioning => Box::pin(settings::versioning::get_versioning(server, request)),
        Handler::PutBucketVersioning => Box::pin(settings::versioning::put_versioning(server, request)),
        Handler::GetObjectLockConfiguration => Box::pin(settings::versioning::get_object_lock(server, request)),
        Handler::PutObjectLockConfiguration => Box::pin(settings::versioning::put_object_lock(server, request)),
        Handler::GetObjectRetention => Box::pin(lock::get_retention(server, request)),
        Handler::GetObjectLegalHold => Box::pin(lock::get_legal_hold(server, request)),
        Handler::PutObjectLock => Box::pin(lock::put(server, request)),
        Handler::PostObject => Box::pin(form::handle(server, operation, request)),
    }
}

/// The per-bucket permission (*grant*) that an access key needs for an operation on a bucket or object setting.
fn required_grant(operation: &Operation) -> Action {
    match (operation.method, operation.scope) {
        ("GET", _) => Action::Read,
        (_, Scope::Object) => Action::Write,
        (_, Scope::Service | Scope::Bucket) => Action::Administer,
    }
}

/// The content of an `Owner` or `Grantee` element for an access key.
fn identity_xml(key: &str) -> String {
    format!("<ID>{0}</ID><DisplayName>{0}</DisplayName>", escape(key))
}
