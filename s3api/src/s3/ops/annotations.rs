//! PutObjectAnnotation, GetObjectAnnotation, ListObjectAnnotations, DeleteObjectAnnotation, and the handling of
//! annotations in CopyObject.
//!
//! Annotations are named texts that are attached to an object; see [`crate::store::annotations`].

use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, ETAG, HeaderName, LAST_MODIFIED};

use super::read::object_error;
use super::response::with_checksum;
use super::settings::encryption::with_encryption;
use super::{list, lock, required_grant};
use crate::body::Body;
use crate::bucket::{Action, BucketInfo};
use crate::error::BodyError;
use crate::http::budget::meter;
use crate::http::clock::{self, WallTime};
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::{Content, S3Response};
use crate::http::xml::{document, escape};
use crate::object::condition::WriteCondition;
use crate::object::version::VersionId;
use crate::routing::headers::OBJECT_IF_MATCH;
use crate::routing::operation::Operation;
use crate::s3::authorizer::Authorizer;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::annotations::{
    self, ANNOTATIONS_MAX, Annotation, AnnotationDirective, AnnotationName, AnnotationPage, AnnotationScan,
    InvalidName, NAME_MAX_BYTES, PutAnnotation, TEXT_MAX_BYTES,
};
use crate::store::{HeadObject, ObjectAddress};

const DIRECTIVE: &str = "x-amz-object-annotation-directive";
const OBJECT_VERSION_ID: HeaderName = HeaderName::from_static("x-amz-object-version-id");
const PREFIX: &str = "annotation-prefix";
const LIMIT: &str = "max-annotation-results";

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    let key = request.object_key()?;
    let mut version = request.version()?;
    if version.is_none() && Authorizer::for_authorized(&request, &bucket).rules().is_versioned {
        // The response names the version, so the operation must apply to exactly that one.
        let current = server.store.head_object(HeadObject::current(&bucket, &key)).await.result;
        version = VersionId::from_metadata(&current.map_err(|error| object_error(error, &request, &bucket))?.metadata);
    }
    let object = ObjectAddress { bucket: &bucket, key: &key, version: version.as_ref() };
    let response = match operation.name {
        "PutObjectAnnotation" => put(server, request, object).await,
        "GetObjectAnnotation" => meter::respond(request.account(), || get(server, &request, object)).await,
        "ListObjectAnnotations" => meter::respond(request.account(), || list(server, &request, object)).await,
        _ => delete(server, &request, object).await,
    };
    Ok(response?.opt_header(OBJECT_VERSION_ID, version.as_ref().map(VersionId::as_str)))
}

async fn put(server: &ServerState, mut request: S3Request, object: ObjectAddress<'_>) -> Result<S3Response, S3Error> {
    let origin = request.origin()?;
    let put = PutAnnotation { name: parse_name(&request)?, object: parse_condition(&request)? };
    let name = put.name.clone();
    let text = read_payload(&mut request).await?;
    let bypass = lock::bypass(server, &request, &Authorizer::for_authorized(&request, object.bucket), object).await?;
    let result = server.store.put_annotation(&origin, object, put, text, bypass).await;
    let info = result.map_err(|error| object_error(error, &request, object.bucket))?;
    let content = format!("<Key>{}</Key><AnnotationName>{name}</AnnotationName>", escape(object.key.as_str()));
    let response = S3Response::xml(document("PutObjectAnnotationResult", &content)).header(ETAG, info.etag.to_string());
    Ok(with_encryption(with_checksum(response, &info), &info.metadata))
}

/// Reads and validates the annotation in the request body. It is small, so it is buffered before anything is stored.
async fn read_payload(request: &mut S3Request) -> Result<Body, S3Error> {
    let too_large = || {
        let limit = TEXT_MAX_BYTES.to_string();
        S3Error::new(Code::EntityTooLarge).field("MaxSizeAllowed", limit)
    };
    let body = request.take_body().into_sized_body(&request.headers).await?;
    if let Some(size) = body.declared_size().filter(|size| *size > TEXT_MAX_BYTES) {
        return Err(too_large().field("ProposedSize", size.to_string()));
    }
    let algorithm = body.declared_algorithm();
    let text = match body.collect(TEXT_MAX_BYTES).await {
        Ok((text, _)) => text,
        Err(BodyError::TooLarge) => return Err(too_large()),
        Err(error) => return Err(error.into()),
    };
    if text.is_empty() {
        let message = "The annotation payload must be between 1 byte and 1 MiB in size.";
        return Err(S3Error::with(Code::InvalidRequest, message));
    }
    match std::str::from_utf8(&text) {
        Ok(_) => Ok(Body::from_bytes(text).with_checksum_algorithm(algorithm)),
        Err(_) => Err(Code::UnsupportedMediaType.into()),
    }
}

async fn get(server: &ServerState, request: &S3Request, object: ObjectAddress<'_>) -> Result<S3Response, S3Error> {
    let name = parse_name(request)?;
    let result = server.store.get_annotation(object, &name).await;
    let mut reader = result.map_err(|error| object_error(error, request, object.bucket))?;
    annotations::unlock(&*server.store, &mut reader).await?;
    let info = reader.info();
    let mut response = S3Response::empty(StatusCode::OK)
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .header(ETAG, info.etag.to_string())
        .header(LAST_MODIFIED, clock::http(info.modified));
    response = with_encryption(response, &info.metadata);
    let mode = headers::text(&request.headers, "x-amz-checksum-mode")?;
    if mode.is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED")) {
        response = with_checksum(response, info);
    }
    let size = info.size;
    let content = Content::Stream(reader.read(0..size), size);
    Ok(S3Response { content, ..response })
}

async fn list(server: &ServerState, request: &S3Request, object: ObjectAddress<'_>) -> Result<S3Response, S3Error> {
    let prefix = request.query.text(PREFIX).unwrap_or_default();
    if prefix.len() > NAME_MAX_BYTES || !annotations::has_only_name_characters(prefix) {
        return Err(Code::InvalidPrefix.into());
    }
    let max = u32::try_from(ANNOTATIONS_MAX).unwrap_or(u32::MAX);
    let limit = request.query.number(LIMIT, max)?.unwrap_or(max);
    if limit == 0 {
        return Err(S3Error::argument(LIMIT, "0", "max-annotation-results must be at least 1."));
    }
    let token = request.query.text("continuation-token");
    let scan = AnnotationScan {
        prefix: prefix.to_owned(),
        after: token.map(list::decode_token).transpose()?,
        limit: limit as usize,
    };
    let page = server.store.list_annotations(object, scan).await;
    let AnnotationPage { entries, resume } = page.map_err(|error| object_error(error, request, object.bucket))?;
    let element = |name: &str, value: Option<String>| {
        let value = value.map(|value| format!("<{name}>{}</{name}>", escape(&value)));
        value.unwrap_or_default()
    };
    let count = entries.len().to_string();
    let entries: String = entries.iter().map(format_entry).collect();
    let content = [
        element("Bucket", Some(object.bucket.name.to_string())),
        element("Key", Some(object.key.as_str().to_owned())),
        element("AnnotationPrefix", request.query.text(PREFIX).map(str::to_owned)),
        element("MaxAnnotationResults", Some(limit.to_string())),
        element("AnnotationCount", Some(count)),
        element("ContinuationToken", token.map(str::to_owned)),
        element("NextContinuationToken", resume.as_deref().map(list::encode_token)),
        format!("<Annotations>{entries}</Annotations>"),
    ];
    Ok(S3Response::xml(document("ListObjectAnnotationsResult", &content.concat())))
}

fn format_entry(Annotation { name, info }: &Annotation) -> String {
    let modified = clock::iso(WallTime::from_seconds(info.modified.seconds().cast_signed()));
    let algorithm = info.checksum.map(|checksum| checksum.value.algorithm().name());
    let algorithm = algorithm.map(|name| format!("<ChecksumAlgorithm>{name}</ChecksumAlgorithm>"));
    format!(
        "<AnnotationEntry><AnnotationName>{name}</AnnotationName><LastModified>{modified}</LastModified><ETag>{}</ETag>{}\
         <Size>{}</Size></AnnotationEntry>",
        escape(&info.etag.to_string()),
        algorithm.unwrap_or_default(),
        info.size
    )
}

async fn delete(server: &ServerState, request: &S3Request, object: ObjectAddress<'_>) -> Result<S3Response, S3Error> {
    let origin = request.origin()?;
    let name = parse_name(request)?;
    let condition = parse_condition(request)?;
    let bypass = lock::bypass(server, request, &Authorizer::for_authorized(request, object.bucket), object).await?;
    let deleted = server.store.delete_annotation(&origin, object, &name, condition, bypass);
    deleted.await.map_err(|error| object_error(error, request, object.bucket))?;
    Ok(S3Response::empty(StatusCode::NO_CONTENT))
}

fn parse_name(request: &S3Request) -> Result<AnnotationName, S3Error> {
    let name = request.query.get("annotationName").unwrap_or_default();
    AnnotationName::parse(name).map_err(|invalid| match invalid {
        InvalidName::TooLong => Code::AnnotationNameTooLong.into(),
        InvalidName::Characters | InvalidName::Reserved => {
            let message = format!("The annotation name you provided is invalid: {invalid}.");
            S3Error::with(Code::InvalidAnnotationName, message).field("AnnotationName", name)
        }
    })
}

/// The precondition on the annotated object.
fn parse_condition(request: &S3Request) -> Result<WriteCondition, S3Error> {
    Ok(WriteCondition { if_match: headers::etags(&request.headers, OBJECT_IF_MATCH)?, if_none_match: None })
}

/// Whether a copy gets the annotations of its source. If the source has any, that requires permission to read and to
/// write annotations.
pub(super) async fn copy_directive(
    server: &ServerState,
    request: &S3Request,
    source: ObjectAddress<'_>,
    destination: &BucketInfo,
) -> Result<AnnotationDirective, S3Error> {
    match headers::text(&request.headers, DIRECTIVE)? {
        None | Some("COPY") => {}
        Some("EXCLUDE") => return Ok(AnnotationDirective::Exclude),
        Some(other) => return Err(S3Error::argument(DIRECTIVE, other, "Unknown annotation directive.")),
    }
    let mut source_authorizer =
        Authorizer::for_bucket(request, server, &source.bucket.name, "x-amz-source-expected-bucket-owner").await?;
    let authorizer = Authorizer::for_authorized(request, destination);
    source_authorizer.version = source.version.cloned();
    let read = "GetObjectAnnotation";
    let write = "PutObjectAnnotation";
    if source_authorizer.allows(server, read, Action::Read, Some(source.key)).await?
        && authorizer.allows(server, write, Action::Write, request.target.key()).await?
    {
        return Ok(AnnotationDirective::Copy);
    }
    let first_page = server.store.list_annotations(source, AnnotationScan::first(1)).await?;
    if first_page.entries.is_empty() { Ok(AnnotationDirective::Exclude) } else { Err(Code::AccessDenied.into()) }
}
