//! CreateMultipartUpload, UploadPart, CompleteMultipartUpload and AbortMultipartUpload.

pub(crate) mod completion;
pub(crate) mod uploads;

use hyper::StatusCode;
use hyper::header::{ETAG, HeaderName};

use super::early::{Predictor, with_early_response};
use super::response::{object_url, with_new_version, write_object_checksum};
use super::settings::encryption::{self, with_encryption};
use super::settings::lifecycle::with_expiration;
use super::{acl, content_addressing, import, lock, metadata};
use crate::bucket::Action;
use crate::checksum::{Algorithm, Checksum, ChecksumKind, without_parts};
use crate::http::budget;
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::http::xml::Writer;
use crate::s3::consistency::with_token;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::s3::upload_context::UploadContext;
use crate::store::multipart::{Completion, PART_NUMBER_MAX};
use crate::store::scan::UploadId;
use crate::store::{CompleteUpload, NewUpload, PartTarget, Written};
use completion::parse_parts;

/// The approximate memory that a store needs for each part while it completes an upload.
const COMPLETION_BYTES_PER_PART: usize = 1 << 10;

pub(crate) async fn create(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Write).await?;
    let key = request.object_key()?;
    let origin = request.initiator()?;
    content_addressing::check_multipart(&request.context.settings())?;
    let checksum = requested_checksum(&request)?;
    let mut new_upload = NewUpload { metadata: metadata::parse(&request.headers)?, checksum };
    acl::record_owner(&request, &bucket, &mut new_upload.metadata)?;
    lock::apply_headers(server, &request, &bucket, &mut new_upload.metadata).await?;
    import::apply_time(server, &request, &mut new_upload.metadata).await?;
    encryption::seal(server, &request, &bucket, &mut new_upload.metadata, None).await?;
    UploadContext::record(&request.headers, &mut new_upload.metadata);
    let metadata = new_upload.metadata.clone();
    let upload = server.store.create_upload(&origin, &bucket, &key, new_upload).await?;
    let mut writer = Writer::new("InitiateMultipartUploadResult");
    writer.text("Bucket", bucket.name.as_str()).text("Key", key.as_str()).text("UploadId", &upload.0);
    let response = with_encryption(S3Response::xml(writer.finish()), &metadata);
    let name = HeaderName::from_static;
    Ok(response
        .opt_header(name("x-amz-checksum-algorithm"), checksum.map(|(algorithm, _)| algorithm.name()))
        .opt_header(name("x-amz-checksum-type"), checksum.map(|(_, kind)| kind.name())))
}

/// The checksum algorithm and type that the request selects for the upload.
fn requested_checksum(request: &S3Request) -> Result<Option<(Algorithm, ChecksumKind)>, S3Error> {
    let algorithm = headers::algorithm(&request.headers, "x-amz-checksum-algorithm")?;
    let invalid = |text: String| S3Error::with(Code::InvalidRequest, text);
    match (algorithm, headers::checksum_kind(&request.headers)?) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(invalid(
            "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.".to_owned(),
        )),
        (Some(algorithm), kind) => {
            let kind = kind.unwrap_or(algorithm.default_kind());
            let message = format!(
                "The {} checksum type cannot be used with the {} checksum algorithm.",
                kind.name(),
                algorithm.name().to_lowercase()
            );
            if algorithm.supports(kind) { Ok(Some((algorithm, kind))) } else { Err(invalid(message)) }
        }
    }
}

/// The part that a request names.
pub(crate) fn target(request: &S3Request) -> Result<PartTarget, S3Error> {
    let text = request.query.get("partNumber").unwrap_or_default();
    let message = format!("Part number must be an integer between 1 and {PART_NUMBER_MAX}, inclusive");
    let number = text.parse::<u16>().ok().filter(|number| (1..=PART_NUMBER_MAX).contains(number));
    let number = number.ok_or_else(|| S3Error::argument("partNumber", text, message))?;
    Ok(PartTarget { key: request.object_key()?, upload: upload_id(request), number })
}

pub(crate) fn upload_id(request: &S3Request) -> UploadId {
    UploadId(request.query.get("uploadId").unwrap_or_default().to_owned())
}

pub(crate) async fn part(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Write).await?;
    let origin = request.origin()?;
    let target = target(&request)?;
    let customer_key = encryption::customer_key(server, &request, "")?;
    let body = request.body.into_sized_body(&request.headers).await?.with_customer_key(customer_key);
    let part = server.store.put_part(&origin, &bucket, &target, body).await?;
    let response = S3Response::empty(StatusCode::OK).header(ETAG, part.etag.to_string());
    let response = encryption::with_part_encryption(response, &part);
    Ok(match part.checksums.first() {
        Some(checksum) => response.header(HeaderName::from_static(checksum.algorithm().header()), checksum.to_base64()),
        None => response,
    })
}

pub(crate) async fn complete(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Write).await?;
    let key = request.object_key()?;
    let origin = request.origin()?;
    let upload = upload_id(&request);
    let condition = headers::write_condition(&request.headers)?;
    let checksum = object_checksum(&request)?;
    let kind = headers::checksum_kind(&request.headers)?;
    let size = declared_size(&request)?;
    let customer_key = encryption::customer_key(server, &request, "")?;
    let predictor = Predictor::new(server, &request, &bucket, &key);
    let name = request.target.bucket().unwrap_or(&bucket.name);
    let is_tls = request.body.raw_body.details.peer.secure;
    let location = object_url(server, &request.headers, is_tls, name, &key);
    let rejects_public_acl = request.context.settings().rules(&bucket).block.block_acls;
    // The checksum headers are about the object, not about the document.
    let mut document_headers = request.headers.clone();
    for algorithm in Algorithm::ALL {
        document_headers.remove(algorithm.header());
    }
    let account = request.account();
    let document = request.body.document(&document_headers, server.config.xml_max_bytes).await?;
    let parts = parse_parts(&document)?;
    let _memory = budget::reserve_for_stream(account, parts.len() * COMPLETION_BYTES_PER_PART).await?;
    let numbers: Vec<u16> = parts.iter().map(|part| part.number).collect();
    let completion = Completion {
        parts,
        checksum,
        kind,
        size,
        customer_md5: customer_key.as_ref().map(|key| key.md5().to_owned()),
        rejects_public_acl,
    };
    let complete_upload = CompleteUpload { upload: upload.clone(), completion, condition, customer_key };
    let write = server.store.complete_upload(&origin, &bucket, &key, complete_upload);
    let Written { info, token, .. } = with_early_response(write, predictor.completion(&upload, &numbers)).await?;
    let mut writer = Writer::new("CompleteMultipartUploadResult");
    writer
        .text("Bucket", bucket.name.as_str())
        .optional("ChecksumType", info.checksum.map(|checksum| checksum.kind.name()))
        .etag(&info.etag)
        .text("Key", key.as_str())
        .text("Location", location);
    write_object_checksum(&mut writer, &info);
    let response = with_token(S3Response::xml(writer.finish()), token);
    let response = with_expiration(with_new_version(response, &info), &request.context.settings(), &key, &info);
    Ok(with_encryption(response, &info.metadata))
}

/// The expected checksum of the complete object. A composite checksum may end in `-` and the number of parts.
fn object_checksum(request: &S3Request) -> Result<Option<Checksum>, S3Error> {
    let mut bare_headers = request.headers.clone();
    for algorithm in Algorithm::ALL {
        let Some(text) = headers::text(&request.headers, algorithm.header())? else {
            continue;
        };
        let invalid = || S3Error::argument(algorithm.header(), text, "The checksum is not valid Base64.");
        bare_headers.insert(algorithm.header(), without_parts(text).parse().map_err(|_| invalid())?);
    }
    headers::checksum(&bare_headers)
}

fn declared_size(request: &S3Request) -> Result<Option<u64>, S3Error> {
    let Some(text) = headers::text(&request.headers, "x-amz-mp-object-size")? else {
        return Ok(None);
    };
    let invalid = || S3Error::argument("x-amz-mp-object-size", text, "The object size must be a non-negative integer.");
    text.parse().map(Some).map_err(|_| invalid())
}

pub(crate) async fn abort(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Write).await?;
    server.store.abort_upload(&request.origin()?, &bucket, &request.object_key()?, &upload_id(&request)).await?;
    Ok(S3Response::empty(StatusCode::NO_CONTENT))
}
