//! PutObject.

use hyper::StatusCode;
use hyper::header::{ETAG, HeaderMap};

use super::response::{with_checksum, with_new_version};
use super::settings::encryption;
use super::settings::lifecycle::with_expiration;
use super::{acl, content_addressing, import, lock, metadata};
use crate::bucket::Action;
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::s3::consistency::with_token;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::{PutObject, Written};

pub(crate) async fn put(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Write).await?;
    let key = request.object_key()?;
    let origin = request.origin()?;
    let hash = content_addressing::required_hash(&request.context.settings(), &key, &request.headers)?;
    let mut put = PutObject {
        metadata: metadata::parse(&request.headers)?,
        condition: headers::write_condition(&request.headers)?,
        is_form: request.context.operation.is_form(),
        needs_change_token: import::is_inspecting(&request),
    };
    acl::record_owner(&request, &bucket, &mut put.metadata)?;
    lock::apply_headers(server, &request, &bucket, &mut put.metadata).await?;
    let is_imported = import::apply_time(server, &request, &mut put.metadata).await?;
    let encryption = encryption::seal(server, &request, &bucket, &mut put.metadata, None).await?;
    let body = request.body.into_sized_body(&request.headers).await?;
    check_content_range(&request.headers, body.declared_size())?;
    let body = body.with_content_address(hash).encrypted(encryption.as_ref());
    let Written { info, token, change_token } = server.store.put_object(&origin, &bucket, &key, put, body).await?;
    let response = S3Response::empty(StatusCode::OK).header(ETAG, info.etag.to_string());
    let response = import::with_change_token(with_token(response, token), change_token);
    let response = if is_imported { import::with_time(response, &info) } else { response };
    let response = with_expiration(with_new_version(response, &info), &request.context.settings(), &key, &info);
    Ok(encryption::with_encryption(with_checksum(response, &info), &info.metadata))
}

/// Rejects a body that is only a piece of a file, because it would replace the whole object (RFC 9110, section 14.5).
fn check_content_range(request_headers: &HeaderMap, size: Option<u64>) -> Result<(), S3Error> {
    let Some(range) = headers::text(request_headers, "content-range")? else {
        return Ok(());
    };
    let total = range.rsplit_once('/').and_then(|(_, total)| total.parse().ok());
    let starts_at_zero = range.starts_with("bytes 0-") || total == Some(0);
    if starts_at_zero && total.is_some() && total == size {
        return Ok(());
    }
    let text = "The Content-Range header does not cover the whole file, and PutObject cannot resume an upload. Send the \
                whole file, or use a multipart upload.";
    Err(S3Error::with(Code::InvalidRequest, text))
}
