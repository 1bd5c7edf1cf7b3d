//! DeleteObject and DeleteObjects.

use futures_util::{StreamExt as _, stream};
use hyper::StatusCode;
use hyper::header::HeaderMap;
use s3s::dto;
use tokio::task::yield_now;

use super::read::check_version;
use crate::bucket::{Action, BucketInfo};
use crate::error::StoreError;
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::{clock, headers, xml};
use crate::object::condition::{EtagSet, WriteCondition};
use crate::object::{Etag, ObjectKey, Timestamp};
use crate::routing::headers::{IF_MODIFIED, IF_SIZE};
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::gate::Gate;
use crate::store::{ObjectStore, Origin};

/// The most keys in one request.
const KEYS_MAX: usize = 1000;

pub(crate) async fn one<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, Action::Write).await?;
    check_version(&call)?;
    let wanted = Wanted::of_headers(&call.headers)?;
    wanted.delete(door, &call.origin()?, &bucket, &call.object()?).await?;
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// What an object must be like to be deleted.
struct Wanted {
    condition: WriteCondition,
    size: Option<u64>,
    /// In whole seconds, as clients are told it.
    modified: Option<u64>,
}

impl Wanted {
    fn of_headers(given: &HeaderMap) -> Result<Wanted, Fault> {
        let wrong = |name, value, text| Fault::argument(name, value, text);
        let size = headers::text(given, IF_SIZE)?.map(|text| {
            let size = text.parse().ok();
            size.ok_or_else(|| wrong(IF_SIZE, text, "The size is not a number"))
        });
        let modified = headers::text(given, IF_MODIFIED)?.map(|text| {
            let time = clock::parse_http(text).map(Timestamp::seconds);
            time.ok_or_else(|| wrong(IF_MODIFIED, text, "The time is not a date of HTTP"))
        });
        Ok(Wanted {
            condition: headers::write_condition(given)?,
            size: size.transpose()?,
            modified: modified.transpose()?,
        })
    }

    /// Deletes the object if it is like that. Where there is none, size and time have nothing against it.
    async fn delete<S: ObjectStore>(
        self,
        door: &Door<S>,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
    ) -> Result<(), Fault> {
        let Wanted {
            condition,
            size,
            modified,
        } = self;
        if size.is_none() && modified.is_none() {
            return Ok(door.store.delete_object(origin, bucket, key, condition).await?);
        }
        let found = match door.store.head_object(bucket, key).await {
            Err(StoreError::NoSuchKey) if condition.is_none() => return Ok(()),
            found => found?,
        };
        let is_alike = size.is_none_or(|size| size == found.size)
            && modified.is_none_or(|seconds| seconds == found.modified.seconds());
        if !is_alike {
            return Err(Code::PreconditionFailed.into());
        }
        condition.holds(Some(&found.etag)).map_err(StoreError::from)?;
        // What has been written since then stays, unless it has the same bytes: stores are asked for an entity tag alone.
        let same = WriteCondition::replace(found.etag);
        match door.store.delete_object(origin, bucket, key, same).await {
            Err(StoreError::NoSuchKey) if condition.is_none() => Ok(()),
            deleted => Ok(deleted?),
        }
    }
}

/// Each key is decided about by itself, so that a client may name some that it may not delete.
pub(crate) async fn many<S: ObjectStore>(door: &Door<S>, mut call: Call) -> Result<Answer, Fault> {
    let body = call.take_body();
    let gate = call.gate(door).await?;
    let origin = call.origin()?;
    let document = body.document(&call.headers, door.config.xml_max_bytes).await?;
    let delete: dto::Delete = xml::read(&document)?;
    if delete.objects.is_empty() || delete.objects.len() > KEYS_MAX {
        return Err(Code::MalformedXML.into());
    }
    let results: Vec<(String, Result<(), Fault>)> = stream::iter(delete.objects)
        .map(|object| remove(door, &origin, &gate, object))
        .buffered(door.config.delete_parallelism.max(1))
        .collect()
        .await;
    Ok(Answer::xml(xml::write(&report(
        results,
        delete.quiet.unwrap_or(false),
    ))?))
}

/// Deletes one of many; the key is reported with what became of it.
async fn remove<S: ObjectStore>(
    door: &Door<S>,
    origin: &Origin,
    gate: &Gate<'_>,
    object: dto::ObjectIdentifier,
) -> (String, Result<(), Fault>) {
    let name = object.key.clone();
    let result = async {
        let names_version = object.version_id.is_some();
        let (key, wanted) = parse(object)?;
        // Judging takes time if the policy is long, and others wait for this thread.
        yield_now().await;
        if names_version {
            gate.require(door, "DeleteObjectVersion", Action::Write, Some(&key))
                .await?;
        }
        gate.require(door, "DeleteObject", Action::Write, Some(&key)).await?;
        wanted.delete(door, origin, &gate.bucket, &key).await
    };
    (name, result.await)
}

fn parse(object: dto::ObjectIdentifier) -> Result<(ObjectKey, Wanted), Fault> {
    if object.version_id.as_ref().is_some_and(|version| version != "null") {
        return Err(Fault::with(Code::InvalidArgument, "Invalid version id specified"));
    }
    let size = object.size.map(u64::try_from).transpose();
    let modified = object.last_modified_time.as_ref();
    let modified = modified
        .map(|time| xml::read_time(time).ok_or(Code::MalformedXML))
        .transpose()?;
    let key = ObjectKey::parse(object.key).map_err(|_| Code::KeyTooLongError)?;
    let if_match = object.e_tag.map(|etag| match etag.value() {
        "*" => EtagSet::Any,
        value => EtagSet::Of(vec![Etag::parse(value)]),
    });
    let condition = WriteCondition {
        if_match,
        if_none_match: None,
    };
    let wanted = Wanted {
        condition,
        size: size.map_err(|_| Code::MalformedXML)?,
        modified: modified.map(Timestamp::seconds),
    };
    Ok((key, wanted))
}

fn report(results: Vec<(String, Result<(), Fault>)>, quiet: bool) -> dto::DeleteObjectsOutput {
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (key, result) in results {
        match result {
            Ok(()) if quiet => {}
            Ok(()) => deleted.push(dto::DeletedObject {
                key: Some(key),
                ..dto::DeletedObject::default()
            }),
            Err(fault) => errors.push(dto::Error {
                code: Some(fault.code.name().to_owned()),
                key: Some(key),
                message: Some(fault.message.into_owned()),
                ..dto::Error::default()
            }),
        }
    }
    dto::DeleteObjectsOutput {
        deleted: Some(deleted),
        errors: Some(errors),
        ..dto::DeleteObjectsOutput::default()
    }
}
