//! Tags of buckets and objects.

use std::collections::BTreeMap;

use hyper::StatusCode;
use hyper::header::HeaderMap;

use super::response::with_version;
use super::{compatibility, required_grant};
use crate::auth::source::UnreadBody;
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::http::xml::schema::group;
use crate::http::xml::{self, Schema, Writer};
use crate::object::{InternalMetadataChange, Metadata};
use crate::routing::operation::{Operation, Scope};
use crate::s3::authorizer::Authorizer;
use crate::s3::consistency::with_token;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::{Setting, SettingsChange};
use crate::store::{HeadObject, Written};
use crate::tags::{BUCKET_TAGS_MAX, HEADER, InvalidTags, OBJECT_TAGS_MAX, TAG, Tag, Tags};

const DIRECTIVE: &str = "x-amz-tagging-directive";
const TAGGING: Schema = group("Tagging", &[group("TagSet", &[TAG.repeated()]).required()]);

/// The entry of the internal metadata ([`Metadata::internal`]) that stores the tags in these headers, if there are any.
pub(crate) fn metadata_entry(headers: &HeaderMap) -> Result<BTreeMap<String, String>, S3Error> {
    let Some(text) = headers::text(headers, HEADER)? else {
        return Ok(BTreeMap::new());
    };
    let invalid_header = || {
        let message = "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag \
                       name duplicates.";
        S3Error::argument(HEADER, text, message)
    };
    match Tags::decode(text).ok_or_else(invalid_header)?.checked(OBJECT_TAGS_MAX) {
        Ok(tags) => Ok(to_metadata_entry(&tags)),
        Err(InvalidTags::Twice(_)) => Err(invalid_header()),
        Err(invalid) => Err(tag_error(invalid, Scope::Object)),
    }
}

/// Whether a copy gets the tags of its source instead of those in the headers.
pub(crate) fn are_copied(headers: &HeaderMap) -> Result<bool, S3Error> {
    match headers::text(headers, DIRECTIVE)? {
        None | Some("COPY") => Ok(true),
        Some("REPLACE") => Ok(false),
        Some(other) => Err(S3Error::argument(DIRECTIVE, other, "Unknown tagging directive.")),
    }
}

/// The metadata of a copy, with its tags.
pub(crate) fn apply_to_copy(headers: &HeaderMap, source: &Metadata, mut copy: Metadata) -> Result<Metadata, S3Error> {
    copy.internal.remove(HEADER);
    let mut tags =
        if are_copied(headers)? { to_metadata_entry(&Tags::from_metadata(source)) } else { metadata_entry(headers)? };
    copy.internal.append(&mut tags);
    Ok(copy)
}

/// The value of `x-amz-tagging-count`; `None` if the object has no tags.
pub(crate) fn count(metadata: &Metadata) -> Option<String> {
    let count = Tags::from_metadata(metadata).iter().len();
    (count > 0).then(|| count.to_string())
}

fn to_metadata_entry(tags: &Tags) -> BTreeMap<String, String> {
    let text = (!tags.is_empty()).then(|| (HEADER.to_owned(), tags.encode()));
    text.into_iter().collect()
}

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    match operation.scope {
        Scope::Object => handle_object(server, operation, request).await,
        Scope::Service | Scope::Bucket => handle_bucket(server, operation, request).await,
    }
}

async fn handle_object(
    server: &ServerState,
    operation: &'static Operation,
    mut request: S3Request,
) -> Result<S3Response, S3Error> {
    let body = request.take_body();
    let authorizer = request.authorizer(server).await?;
    let needs_tags = operation.method == "PUT" && authorizer.needs_new_tags();
    if !needs_tags {
        authorizer.authorize(server, required_grant(operation)).await?;
    }
    let key = request.object_key()?;
    let object_error = |error| authorizer.subresource_error(error, &key);
    if operation.method == "GET" {
        let info =
            server.store.head_object(HeadObject::new(authorizer.address(&key))).await.result.map_err(object_error)?;
        return Ok(with_version(S3Response::xml(document(&Tags::from_metadata(&info.metadata))), &info));
    }
    let origin = request.origin()?;
    let status = success_status(operation);
    let tags = requested_tags(server, operation, &request.headers, body).await?;
    if needs_tags {
        request.context.set_new_tags(tags.clone());
        authorizer.authorize(server, required_grant(operation)).await?;
    }
    let change = InternalMetadataChange::from([(HEADER.to_owned(), to_metadata_entry(&tags).remove(HEADER))]);
    let result = server.store.change_internal_metadata(&origin, authorizer.address(&key), change).await;
    let Written { info, token, .. } = result.map_err(object_error)?;
    Ok(with_version(with_token(S3Response::empty(status), token), &info))
}

async fn handle_bucket(
    server: &ServerState,
    operation: &'static Operation,
    mut request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    if operation.method == "GET" {
        let settings = server.store.settings(&bucket).await?;
        let text = settings.get(Setting::Tagging).ok_or(Code::NoSuchTagSet)?;
        return Ok(S3Response::xml(document(&Tags::decode(text).unwrap_or_default())));
    }
    let origin = request.origin()?;
    let status = success_status(operation);
    let body = request.take_body();
    let tags = requested_tags(server, operation, &request.headers, body).await?;
    let authorizer = Authorizer::for_authorized(&request, &bucket);
    let tags = compatibility::replacement_tags(server, &authorizer, tags).await?;
    let tags = validate(tags, Scope::Bucket)?;
    let text = (!tags.is_empty()).then(|| tags.encode());
    let change = SettingsChange::from([(Setting::Tagging, text)]);
    server.store.change_settings(&origin, &bucket, change).await?;
    Ok(S3Response::empty(status))
}

/// The tags that the request sets, which are empty for a DELETE.
async fn requested_tags(
    server: &ServerState,
    operation: &Operation,
    headers: &HeaderMap,
    body: UnreadBody,
) -> Result<Tags, S3Error> {
    if operation.method == "DELETE" {
        return Ok(Tags::default());
    }
    let document = body.document(headers, server.config.xml_max_bytes).await?;
    validate(parse_document(&document)?, operation.scope)
}

/// Parses a `Tagging` document. The caller must still [`validate`] the tags.
pub(crate) fn parse_document(document: &[u8]) -> Result<Tags, S3Error> {
    let tagging = xml::read(document, &TAGGING)?;
    Ok(tagging.child("TagSet").map(Tags::from_xml).unwrap_or_default())
}

/// Applies the limits on the tags of an object or a bucket.
pub(super) fn validate(tags: Tags, scope: Scope) -> Result<Tags, S3Error> {
    let limit = match scope {
        Scope::Object => OBJECT_TAGS_MAX,
        Scope::Service | Scope::Bucket => BUCKET_TAGS_MAX,
    };
    tags.checked(limit).map_err(|invalid| tag_error(invalid, scope))
}

/// The status of a successful change. S3 returns `200` for PutObjectTagging, and `204` for the other operations.
fn success_status(operation: &Operation) -> StatusCode {
    match operation.name {
        "PutObjectTagging" => StatusCode::OK,
        _ => StatusCode::NO_CONTENT,
    }
}

/// The `Tagging` document, sorted by key.
fn document(tags: &Tags) -> String {
    let mut tags: Vec<&Tag> = tags.iter().collect();
    tags.sort();
    let mut writer = Writer::new("Tagging");
    writer.group("TagSet", |writer| {
        for tag in tags {
            writer.group("Tag", |writer| {
                writer.text("Key", &tag.key).text("Value", &tag.value);
            });
        }
    });
    writer.finish()
}

/// Converts a validation error, using the same codes and messages as S3.
fn tag_error(invalid: InvalidTags, scope: Scope) -> S3Error {
    let invalid_tag =
        |message: &'static str, key: String| S3Error::with(Code::InvalidTag, message).field("TagKey", key);
    match invalid {
        InvalidTags::TooMany(limit) => {
            let resource = if scope == Scope::Object { "Object" } else { "Bucket" };
            S3Error::with(Code::BadRequest, format!("{resource} tags cannot be greater than {limit}"))
        }
        InvalidTags::Key(key) => invalid_tag("The TagKey you have provided is invalid", key),
        InvalidTags::Reserved(key) if scope == Scope::Object => {
            invalid_tag("Your TagKey cannot be prefixed with aws:", key)
        }
        InvalidTags::Reserved(key) => invalid_tag("System tags cannot be added/updated by requester", key),
        InvalidTags::Twice(key) => invalid_tag("Cannot provide multiple Tags with the same key", key),
        InvalidTags::Value(value) => {
            S3Error::with(Code::InvalidTag, "The TagValue you have provided is invalid").field("TagValue", value)
        }
    }
}
