//! CopyObject and UploadPartCopy.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::future::ready;
use std::pin::pin;

use hyper::header::{HeaderMap, HeaderName};

use super::early::{Predictor, with_early_response};
use super::multipart::target;
use super::read::now;
use super::response::{with_new_version, write_object_checksum, write_part_checksum};
use super::settings::encryption;
use super::settings::lifecycle::with_expiration;
use super::{acl, annotations, compatibility, content_addressing, lock, metadata, tagging};
use crate::body::Body;
use crate::bucket::{Action, BucketInfo, BucketName};
use crate::encryption::{BodyKey, Seal};
use crate::error::StoreError;
use crate::http::budget::transfer;
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::uri::{self, Target};
use crate::http::xml::Writer;
use crate::http::{headers, range};
use crate::object::condition::ReadVerdict;
use crate::object::version::VersionId;
use crate::object::{Metadata, ObjectInfo, ObjectKey, PUT_MAX_BYTES};
use crate::s3::address::parse_version;
use crate::s3::authorizer::Authorizer;
use crate::s3::consistency::with_token;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::content_addressing::hash_in;
use crate::store::{CopyObject, GetObject, ObjectAddress, Reader, Written};
use crate::tags::Tags;

const SOURCE_VERSION_ID: HeaderName = HeaderName::from_static("x-amz-copy-source-version-id");

/// The prefixes of the headers that make a copy differ from its source.
const MODIFYING_HEADERS: [&str; 7] = [
    "x-amz-acl",
    "x-amz-checksum-algorithm",
    "x-amz-grant-",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];

pub(crate) async fn copy_object(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let opened = open_source(server, &request).await?;
    let source_address = ObjectAddress { bucket: &opened.bucket, key: &opened.key, version: opened.version.as_ref() };
    let source = opened.reader;
    let encryption = opened.encryption;
    let source_version = VersionId::from_metadata(&source.info().metadata);
    let bucket = request.authorize(server, Action::Write).await?;
    let key = request.object_key()?;
    let origin = request.origin()?;
    // Look the settings up again. If the source bucket has the same name, the request context has the settings from
    // that earlier lookup, and the bucket may have been deleted and recreated since.
    let settings = server.store.settings(&bucket).await?;
    content_addressing::check_copy(&settings, &key, &request.headers, opened.verified_hash)?;
    if source.info().size > PUT_MAX_BYTES {
        let text = format!(
            "The specified copy source is larger than the maximum allowable size for a copy source: {PUT_MAX_BYTES}"
        );
        return Err(S3Error::with(Code::InvalidRequest, text));
    }
    // Copying a version onto its own key restores it, which is a change.
    let onto_itself = (source_address.bucket, source_address.key, source_address.version) == (&bucket, &key, None);
    let mut metadata = tagging::apply_to_copy(
        &request.headers,
        &source.info().metadata,
        copy_metadata(&request, source.info(), onto_itself)?,
    )?;
    acl::record_owner(&request, &bucket, &mut metadata)?;
    lock::apply_headers(server, &request, &bucket, &mut metadata).await?;
    let copy = CopyObject {
        key: encryption::seal(server, &request, &bucket, &mut metadata, encryption).await?,
        metadata,
        condition: headers::write_condition(&request.headers)?,
        checksum: headers::algorithm(&request.headers, "x-amz-checksum-algorithm")?,
        annotations: annotations::copy_directive(server, &request, source_address, &bucket).await?,
    };
    let predictor = Predictor::new(server, &request, &bucket, &key);
    let metadata = copy.metadata.clone();
    let size = source.info().size;
    let _memory = transfer::reserve_for_copy(request.account(), size).await?;
    let prediction = async { Some(with_source(predictor.object(&metadata, size).await?, source_version.as_ref())) };
    let write = server.store.copy_object(&origin, source, &bucket, &key, copy);
    let Written { info, token, .. } = with_early_response(write, prediction).await?;
    let mut writer = Writer::new("CopyObjectResult");
    writer
        .optional("ChecksumType", info.checksum.map(|checksum| checksum.kind.name()))
        .etag(&info.etag)
        .time("LastModified", info.modified);
    write_object_checksum(&mut writer, &info);
    let response = with_source(S3Response::xml(writer.finish()), source_version.as_ref());
    let response =
        with_expiration(with_new_version(with_token(response, token), &info), &request.context.settings(), &key, &info);
    Ok(encryption::with_encryption(response, &info.metadata))
}

pub(crate) async fn copy_part(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let source = open_source(server, &request).await?.reader;
    let source_version = VersionId::from_metadata(&source.info().metadata);
    let bucket = request.authorize(server, Action::Write).await?;
    let origin = request.origin()?;
    let target = target(&request)?;
    let size = source.info().size;
    let range = match headers::text(&request.headers, "x-amz-copy-source-range")? {
        Some(text) => range::resolve_copy_source(text, size)?,
        None => 0..size,
    };
    if range.end - range.start > PUT_MAX_BYTES {
        return Err(Code::EntityTooLarge.into());
    }
    let customer_key = encryption::customer_key(server, &request, "")?;
    let _memory = transfer::reserve_for_copy(request.account(), range.end - range.start).await?;
    let write = async {
        match customer_key {
            None => server.store.copy_part(&origin, source, range, &bucket, &target).await,
            customer_key => {
                let size = range.end - range.start;
                let body = Body::from_stream(source.read(range), size).with_customer_key(customer_key);
                server.store.put_part(&origin, &bucket, &target, body).await
            }
        }
    };
    let predictor = Predictor::new(server, &request, &bucket, &target.key);
    let prediction = async { Some(with_source(predictor.part(&target.upload).await?, source_version.as_ref())) };
    let part = with_early_response(write, prediction).await?;
    let mut writer = Writer::new("CopyPartResult");
    writer.etag(&part.etag).time("LastModified", part.modified);
    write_part_checksum(&mut writer, part.checksums.first().copied());
    let response = with_source(S3Response::xml(writer.finish()), source_version.as_ref());
    Ok(encryption::with_part_encryption(response, &part))
}

/// Adds the version ID of the source, if it has one.
fn with_source(response: S3Response, version: Option<&VersionId>) -> S3Response {
    response.opt_header(SOURCE_VERSION_ID, version.map(VersionId::as_str))
}

/// The opened source of a copy.
struct Source {
    bucket: BucketInfo,
    key: ObjectKey,
    /// The version that the request names, if the bucket has ever had versioning.
    version: Option<VersionId>,
    /// The SHA-256 of the source, if its bucket is content-addressed.
    verified_hash: Option<[u8; 32]>,
    reader: Reader,
    encryption: Option<(Seal, BodyKey)>,
}

/// Opens the source, if the caller may read it and its preconditions hold. This precedes the authorisation of the
/// destination, whose policy can depend on the source.
async fn open_source(server: &ServerState, request: &S3Request) -> Result<Source, S3Error> {
    let header = headers::text(&request.headers, "x-amz-copy-source")?.unwrap_or_default();
    let (bucket, mut key, version) = parse_source(header)?;
    let mut authorizer = Authorizer::for_bucket(request, server, &bucket, "x-amz-source-expected-bucket-owner").await?;
    // Without versioning, the null version is the object itself, and s3:GetObject suffices.
    authorizer.version = version.filter(|version| authorizer.rules().is_versioned || !version.is_null());
    key = compatibility::stored_key(server, request, &authorizer, key).await?;
    let copies_object = request.context.operation.name == "CopyObject";
    let get = GetObject { is_copy_source: copies_object, ..GetObject::new(authorizer.address(&key)) };
    let mut lookup = server.store.get_object(get).await.result;
    let is_missing = match lookup {
        Err(StoreError::NoSuchKey | StoreError::NoSuchVersion) => true,
        Err(StoreError::DeleteMarker { .. }) => authorizer.version.is_none(),
        Ok(_) | Err(_) => false,
    };
    // Some clients (Go's `url.QueryEscape`) encode a space as `+`, whereas others send a literal `+` unencoded.
    if is_missing && header.contains('+') {
        (_, key, _) = parse_source(&header.replace('+', "%20"))?;
        key = compatibility::stored_key(server, request, &authorizer, key).await?;
        lookup = server.store.get_object(GetObject::new(authorizer.address(&key))).await.result;
    }
    let read = authorizer.read(&key, pin!(ready(lookup)), |reader| reader.info()).await;
    let mut reader = read.map_err(source_error)?;
    let encryption = encryption::unlock(server, request, "x-amz-copy-source-", &mut reader).await?;
    request.context.set_copy_source(&authorizer.bucket, &bucket, &key);
    if copies_object {
        let metadata = &reader.info().metadata;
        if tagging::are_copied(&request.headers)? && !Tags::from_metadata(metadata).is_empty() {
            authorizer.require(server, "GetObjectTagging", Action::Read, Some(&key)).await?;
        }
        let copy = tagging::apply_to_copy(&request.headers, metadata, Metadata::default())?;
        request.context.set_new_tags(Tags::from_metadata(&copy));
    }
    let verified_hash = authorizer.settings.content_addressing().and_then(|_| hash_in(&key));
    let bucket = authorizer.bucket;
    let version = authorizer.version;
    let condition = headers::read_condition(&request.headers, "x-amz-copy-source-")?;
    match condition.evaluate(now(server), reader.info()) {
        ReadVerdict::Send => Ok(Source { bucket, key, version, verified_hash, reader, encryption }),
        verdict @ (ReadVerdict::NotModified | ReadVerdict::Failed) => {
            let header = condition.deciding_header(verdict);
            Err(S3Error::failed_condition(format!("x-amz-copy-source-{header}")))
        }
    }
}

/// Adapts an error about the source. The headers of a delete marker would seem to describe the destination, so they are
/// dropped.
fn source_error(error: S3Error) -> S3Error {
    if error.code == Code::MethodNotAllowed {
        let text = "The source of a copy request may not specifically refer to a delete marker by version id.";
        return S3Error::with(Code::InvalidRequest, text);
    }
    S3Error { headers: Vec::new(), ..error }
}

/// Parses a percent-encoded `[/]bucket/key[?versionId=…]`.
fn parse_source(text: &str) -> Result<(BucketName, ObjectKey, Option<VersionId>), S3Error> {
    let invalid = || {
        S3Error::argument(
            "x-amz-copy-source",
            text,
            "Copy Source must mention the source bucket and key: sourcebucket/sourcekey",
        )
    };
    let (path, version) = text.split_once("?versionId=").map_or((text, None), |(path, version)| (path, Some(version)));
    let version = version.map(|version| parse_version("x-amz-copy-source", &uri::decode(version)?));
    let version = version.transpose()?;
    let path = path.strip_prefix('/').unwrap_or(path);
    // Some clients also encode the slash after the bucket name.
    let path = if path.contains('/') { path.to_owned() } else { uri::encode(uri::decode(path)?.as_bytes(), b"/") };
    match Target::parse(&format!("/{path}"), "", None) {
        Ok(Target::Object(bucket, key)) => Ok((bucket, key, version)),
        Ok(Target::Service | Target::Bucket(_)) => Err(invalid()),
        Err(error) => Err(error),
    }
}

fn copy_metadata(request: &S3Request, source: &ObjectInfo, onto_itself: bool) -> Result<Metadata, S3Error> {
    let requested = metadata::parse(&request.headers)?;
    match headers::text(&request.headers, "x-amz-metadata-directive")? {
        Some("REPLACE") => Ok(requested),
        None | Some("COPY") if onto_itself && !modifies_object(&request.headers) => Err(S3Error::with(
            Code::InvalidRequest,
            "This copy request is illegal because it is trying to copy an object to itself without changing the object's \
             metadata, storage class, website redirect location or encryption attributes.",
        )),
        None | Some("COPY") => Ok(Metadata {
            website_redirect_location: requested.website_redirect_location,
            storage_class: requested.storage_class,
            // The ACL, the lock and the version ID are never copied.
            internal: requested.internal,
            ..source.metadata.clone()
        }),
        Some(other) => Err(S3Error::argument("x-amz-metadata-directive", other, "Unknown metadata directive.")),
    }
}

/// Whether the request changes more than the copy's metadata. A header counts even if it repeats the source's value,
/// because users rewrite objects in place with `--storage-class STANDARD`.
fn modifies_object(headers: &HeaderMap) -> bool {
    let is_modifying = |name: &str| MODIFYING_HEADERS.iter().any(|prefix| name.starts_with(prefix));
    let directive = headers.get("x-amz-tagging-directive");
    headers.keys().any(|name| is_modifying(name.as_str())) || directive.is_some_and(|directive| directive == "REPLACE")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_source_is_parsed_in_every_supported_form() {
        let parse =
            |text| parse_source(text).map(|(bucket, key, _)| format!("{bucket} {key}")).map_err(|error| error.code);
        assert_eq!(parse("/bucket/a/b"), Ok("bucket a/b".to_owned()));
        assert_eq!(parse("bucket/a%20b%2Fc+d"), Ok("bucket a b/c+d".to_owned()));
        assert_eq!(parse("bucket%2Fa%2525"), Ok("bucket a%25".to_owned()));
        assert_eq!(parse("bucket/a?versionId=null"), Ok("bucket a".to_owned()));
        assert_eq!(parse("bucket/a?versionId=a%2Fb"), Err(Code::InvalidArgument));
        assert_eq!(parse("bucket"), Err(Code::InvalidArgument));
        assert_eq!(parse("/"), Err(Code::InvalidArgument));
        assert_eq!(parse("arn:aws:s3:us-east-1:1:accesspoint/x/object/y"), Err(Code::InvalidBucketName));
    }
}
