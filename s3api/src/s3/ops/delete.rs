//! DeleteObject and DeleteObjects.

use futures_util::{StreamExt as _, stream};
use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName};
use tokio::task::yield_now;

use super::{compatibility, content_addressing, lock};
use crate::bucket::Action;
use crate::error::StoreError;
use crate::http::budget;
use crate::http::error::{Code, DELETE_MARKER, S3Error};
use crate::http::response::S3Response;
use crate::http::xml::schema::{boolean, group, http_time, integer, text, token};
use crate::http::xml::{self, Element, Schema, Writer};
use crate::http::{clock, headers};
use crate::object::condition::{EtagSet, WriteCondition};
use crate::object::lock::Bypass;
use crate::object::version::{VERSION_ID, VersionId};
use crate::object::{Etag, ObjectKey, Timestamp};
use crate::reads::SessionToken;
use crate::routing::headers::{IF_MODIFIED, IF_SIZE};
use crate::s3::address::parse_version;
use crate::s3::authorizer::Authorizer;
use crate::s3::consistency::with_token;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::versions::{DeleteObject, Deletion};
use crate::store::{HeadObject, ObjectAddress};

/// The maximum number of keys in one request.
const KEYS_MAX: usize = 1000;
/// The approximate memory of a deletion that is in progress.
const DELETION_BYTES: usize = 24 << 10;
const NOW_VERSIONED: &str = "Versioning was enabled during the request. Retry it if you may delete versions.";

/// The body of DeleteObjects.
pub(crate) const DELETE: Schema = group("Delete", &[OBJECT.required().at_most(KEYS_MAX), boolean("Quiet")]);
const OBJECT: Schema = group(
    "Object",
    &[
        text("Key").required(),
        token("VersionId"),
        token("ETag"),
        http_time("LastModifiedTime"),
        integer("Size", 0, i64::MAX),
    ],
);

pub(crate) async fn delete_object(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let authorizer = request.authorizer(server).await?;
    let key = request.object_key()?;
    authorizer.authorize(server, Action::Write).await?;
    let preconditions = Preconditions::from_headers(&request.headers)?;
    let deletion = preconditions.delete(server, &request, &authorizer, authorizer.address(&key)).await?;
    let name = HeaderName::from_static;
    Ok(with_token(S3Response::empty(StatusCode::NO_CONTENT), deletion.token)
        .opt_header(name(VERSION_ID), deletion.version.as_ref().map(VersionId::as_str))
        .opt_header(name(DELETE_MARKER), deletion.is_delete_marker.then_some("true")))
}

/// The preconditions that an object must meet to be deleted.
struct Preconditions {
    condition: WriteCondition,
    size: Option<u64>,
    /// The modification time in seconds, which is the precision that clients see.
    modified: Option<u64>,
}

impl Preconditions {
    fn from_headers(request_headers: &HeaderMap) -> Result<Preconditions, S3Error> {
        let invalid = |name, value, text| S3Error::argument(name, value, text);
        let size = headers::text(request_headers, IF_SIZE)?.map(|text| {
            let size = text.parse().ok();
            size.ok_or_else(|| invalid(IF_SIZE, text, "The size must be a non-negative integer."))
        });
        let modified = headers::text(request_headers, IF_MODIFIED)?.map(|text| {
            let time = clock::parse_http(text).map(Timestamp::seconds);
            time.ok_or_else(|| invalid(IF_MODIFIED, text, "The time must be an HTTP date."))
        });
        Ok(Preconditions {
            condition: headers::write_condition(request_headers)?,
            size: size.transpose()?,
            modified: modified.transpose()?,
        })
    }

    /// Deletes the addressed object or version if it meets the conditions. A delete marker meets none.
    async fn delete(
        self,
        server: &ServerState,
        request: &S3Request,
        authorizer: &Authorizer<'_>,
        address: ObjectAddress<'_>,
    ) -> Result<Deletion, S3Error> {
        content_addressing::check_delete(&authorizer.settings)?;
        let mut delete =
            DeleteObject { version: address.version.cloned(), condition: self.condition.clone(), bypass: Bypass::None };
        if address.version.is_some() {
            delete.bypass = lock::bypass(server, request, authorizer, address).await?;
        }
        // The request was authorised for a bucket without versioning, but the store may find versioning enabled by
        // now. It must then not delete a version for a caller that may only write.
        if let Some(version) = address.version
            && !authorizer.rules().is_versioned
            && !authorizer.has_grant(Action::Administer)
        {
            if !version.is_null() {
                return match server.store.head_object(HeadObject::new(address)).await.result {
                    Ok(_) | Err(StoreError::DeleteMarker { .. }) => {
                        Err(S3Error::with(Code::AccessDenied, NOW_VERSIONED))
                    }
                    Err(error) => self.handle_missing(error, address),
                };
            }
            // This deletes the same object without versioning, and adds a delete marker with it.
            delete.version = None;
        }
        if self.size.is_some() || self.modified.is_some() {
            let current = match server.store.head_object(HeadObject::new(address)).await.result {
                Ok(current) => current,
                Err(error) => return self.handle_missing(error, address),
            };
            if self.size.is_some_and(|size| size != current.size) {
                return Err(S3Error::failed_condition(IF_SIZE));
            }
            if self.modified.is_some_and(|seconds| seconds != current.modified.seconds()) {
                return Err(S3Error::failed_condition(IF_MODIFIED));
            }
            self.condition.holds(Some(&current.etag)).map_err(StoreError::from)?;
            // The store compares only ETags, so an object that was written since the lookup is kept unless it has the
            // same content.
            delete.condition = WriteCondition::replace(current.etag);
        }
        let origin = request.origin()?;
        match server.store.delete_object(&origin, address.bucket, address.key, delete).await {
            Ok(deletion) => Ok(Deletion { version: deletion.version.or_else(|| address.version.cloned()), ..deletion }),
            // A condition does not distinguish a delete marker from a missing object.
            Err(StoreError::NoSuchKey) if authorizer.rules().is_versioned => {
                match server.store.head_object(HeadObject::new(address)).await.result {
                    Ok(_) => Err(Code::PreconditionFailed.into()),
                    Err(error) => self.handle_missing(error, address),
                }
            }
            Err(error) => self.handle_missing(error, address),
        }
    }

    /// The result if the store did not find the object. A missing object fails `If-Match`, unless the request has a
    /// unique version ID: such a version cannot have been replaced, so the request is a retry.
    fn handle_missing(&self, error: StoreError, address: ObjectAddress<'_>) -> Result<Deletion, S3Error> {
        let counts_as_deleted = self.condition.is_none() || address.version.is_some_and(|version| !version.is_null());
        match (error, counts_as_deleted) {
            (StoreError::NoSuchKey | StoreError::NoSuchVersion, true) => {
                Ok(Deletion { version: address.version.cloned(), is_delete_marker: false, token: SessionToken::Quorum })
            }
            (StoreError::NoSuchVersion, false) => Err(Code::NoSuchKey.into()),
            (StoreError::DeleteMarker { .. }, _) => Err(Code::PreconditionFailed.into()),
            (error, _) => Err(error.into()),
        }
    }
}

/// DeleteObjects. Each key is authorised separately, so a denied key does not fail the whole request.
pub(crate) async fn delete_objects(server: &ServerState, mut request: S3Request) -> Result<S3Response, S3Error> {
    let body = request.take_body();
    let authorizer = request.authorizer(server).await?;
    let document = body.document(&request.headers, server.config.xml_max_bytes).await?;
    let delete = xml::read(&document, &DELETE)?;
    let objects: Vec<&Element> = delete.children("Object").collect();
    let parallelism = server.config.delete_parallelism.max(1);
    let _memory =
        budget::reserve_for_stream(request.account(), objects.len().min(parallelism) * DELETION_BYTES).await?;
    let results: Vec<Result<Deletion, S3Error>> = stream::iter(0..objects.len())
        .map(|index| delete_entry(server, &request, &authorizer, objects[index]))
        .buffered(parallelism)
        .collect()
        .await;
    let report = report(&objects, &results, delete.boolean("Quiet") == Some(true));
    // A token covers only one key, and makes a read of any other key linearizable.
    let tokens = results.iter().flatten().map(|deletion| deletion.token);
    let token = tokens.rev().find(|token| *token != SessionToken::Quorum);
    Ok(with_token(S3Response::xml(report), token.unwrap_or(SessionToken::Quorum)))
}

/// Deletes one entry of a DeleteObjects.
async fn delete_entry(
    server: &ServerState,
    request: &S3Request,
    authorizer: &Authorizer<'_>,
    object: &Element,
) -> Result<Deletion, S3Error> {
    let version = object.text("VersionId").map(|text| parse_version("VersionId", text));
    let version = version.transpose()?;
    let (key, preconditions) = parse_entry(object)?;
    let key = compatibility::stored_key(server, request, authorizer, key).await?;
    let address = ObjectAddress { version: version.as_ref(), ..authorizer.address(&key) };
    // Yield, because evaluating a long policy takes time, and other requests wait for this thread.
    yield_now().await;
    authorizer.require_delete(server, address, object.text("ETag")).await?;
    preconditions.delete(server, request, authorizer, address).await
}

fn parse_entry(object: &Element) -> Result<(ObjectKey, Preconditions), S3Error> {
    let name = object.text("Key").unwrap_or_default();
    let key = ObjectKey::parse(name).map_err(|_| Code::KeyTooLongError)?;
    let etag = object.text("ETag").map(|etag| Etag::parse(etag.strip_prefix("W/").unwrap_or(etag)));
    let if_match = etag.map(|etag| match etag.as_str() {
        "*" => EtagSet::Any,
        _ => EtagSet::Of(vec![etag]),
    });
    let condition = WriteCondition { if_match, if_none_match: None };
    let preconditions = Preconditions {
        condition,
        size: object.integer("Size").map(i64::unsigned_abs),
        modified: object.time("LastModifiedTime").map(Timestamp::seconds),
    };
    Ok((key, preconditions))
}

fn report(objects: &[&Element], results: &[Result<Deletion, S3Error>], quiet: bool) -> String {
    let mut writer = Writer::new("DeleteResult");
    for (object, result) in objects.iter().zip(results).filter(|_| !quiet) {
        let Ok(deletion) = result else { continue };
        writer.group("Deleted", |writer| {
            writer.optional("Key", object.text("Key")).optional("VersionId", object.text("VersionId"));
            if deletion.is_delete_marker {
                let marker = deletion.version.as_ref().map(VersionId::as_str);
                writer.value("DeleteMarker", true).optional("DeleteMarkerVersionId", marker);
            }
        });
    }
    for (object, result) in objects.iter().zip(results) {
        let Err(error) = result else { continue };
        writer.group("Error", |writer| {
            writer
                .text("Code", error.code.name())
                .optional("Key", object.text("Key"))
                .optional("VersionId", object.text("VersionId"))
                .text("Message", &error.message);
        });
    }
    writer.finish()
}
