//! Tags of buckets and objects.

use std::collections::BTreeMap;

use hyper::StatusCode;
use hyper::header::HeaderMap;

use super::action;
use super::response::with_version;
use crate::auth::source::Arrival;
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::headers;
use crate::http::xml::schema::group;
use crate::http::xml::{self, Schema, Writer};
use crate::object::{BesideChange, Metadata};
use crate::routing::operation::{Operation, Scope};
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::settings::{Setting, SettingsChange};
use crate::store::ObjectStore;
use crate::tags::{BUCKET_TAGS_MAX, HEADER, InvalidTags, OBJECT_TAGS_MAX, TAG, Tag, Tags};

const DIRECTIVE: &str = "x-amz-tagging-directive";
const TAGGING: Schema = group("Tagging", &[group("TagSet", &[TAG.repeated()]).required()]);

/// The tags of an object that is written with these headers, as [`Metadata::beside`] keeps them.
pub(crate) fn kept(headers: &HeaderMap) -> Result<BTreeMap<String, String>, Fault> {
    let Some(text) = headers::text(headers, HEADER)? else {
        return Ok(BTreeMap::new());
    };
    let wrong = || {
        let message = "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL query parameters without tag \
                       name duplicates.";
        Fault::argument(HEADER, text, message)
    };
    match Tags::decode(text).ok_or_else(wrong)?.checked(OBJECT_TAGS_MAX) {
        Ok(tags) => Ok(beside(&tags)),
        Err(InvalidTags::Twice(_)) => Err(wrong()),
        Err(invalid) => Err(fault(invalid, Scope::Object)),
    }
}

/// Whether a copy has the tags of its source. Otherwise it has those that the headers bring.
pub(crate) fn are_copied(headers: &HeaderMap) -> Result<bool, Fault> {
    match headers::text(headers, DIRECTIVE)? {
        None | Some("COPY") => Ok(true),
        Some("REPLACE") => Ok(false),
        Some(other) => Err(Fault::argument(DIRECTIVE, other, "Unknown tagging directive.")),
    }
}

/// The metadata of a copy, with its tags.
pub(crate) fn of_copy(headers: &HeaderMap, source: &Metadata, mut copy: Metadata) -> Result<Metadata, Fault> {
    copy.beside.remove(HEADER);
    let mut tags = match are_copied(headers)? {
        true => beside(&Tags::of(source)),
        false => kept(headers)?,
    };
    copy.beside.append(&mut tags);
    Ok(copy)
}

/// How many tags an object has, for its `x-amz-tagging-count`; nothing if it has none.
pub(crate) fn count(metadata: &Metadata) -> Option<String> {
    let count = Tags::of(metadata).iter().len();
    (count > 0).then(|| count.to_string())
}

fn beside(tags: &Tags) -> BTreeMap<String, String> {
    let text = (!tags.is_empty()).then(|| (HEADER.to_owned(), tags.encode()));
    text.into_iter().collect()
}

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    match operation.scope {
        Scope::Object => of_object(door, operation, call).await,
        Scope::Service | Scope::Bucket => of_bucket(door, operation, call).await,
    }
}

async fn of_object<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    mut call: Call,
) -> Result<Answer, Fault> {
    let body = call.take_body();
    let gate = call.gate(door).await?;
    let needs_tags = operation.method == "PUT" && gate.needs_new_tags();
    if !needs_tags {
        gate.admit(door, action(operation)).await?;
    }
    let key = call.object()?;
    let about_key = |error| gate.about_subresource(error, &key);
    if operation.method == "GET" {
        let info = gate.address(&key).head(&door.store).await.map_err(about_key)?;
        return Ok(with_version(Answer::xml(document(&Tags::of(&info.metadata))), &info));
    }
    let (origin, status) = (call.origin()?, done(operation));
    let tags = given(door, operation, &call.headers, body).await?;
    if needs_tags {
        call.scene.set_new_tags(tags.clone());
        gate.admit(door, action(operation)).await?;
    }
    let change = BesideChange::from([(HEADER.to_owned(), beside(&tags).remove(HEADER))]);
    let changed = gate.address(&key).change_beside(&door.store, &origin, change).await;
    Ok(with_version(Answer::empty(status), &changed.map_err(about_key)?))
}

async fn of_bucket<S: ObjectStore>(door: &Door<S>, operation: &'static Operation, call: Call) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, action(operation)).await?;
    if operation.method == "GET" {
        let settings = door.store.settings(&bucket).await?;
        let text = settings.get(Setting::Tagging).ok_or(Code::NoSuchTagSet)?;
        return Ok(Answer::xml(document(&Tags::decode(text).unwrap_or_default())));
    }
    let (origin, status) = (call.origin()?, done(operation));
    let tags = given(door, operation, &call.headers, call.body).await?;
    let text = (!tags.is_empty()).then(|| tags.encode());
    let change = SettingsChange::from([(Setting::Tagging, text)]);
    door.store.change_settings(&origin, &bucket, change).await?;
    Ok(Answer::empty(status))
}

/// The tags that a request wants there to be.
async fn given<S: ObjectStore>(
    door: &Door<S>,
    operation: &Operation,
    headers: &HeaderMap,
    body: Arrival,
) -> Result<Tags, Fault> {
    if operation.method == "DELETE" {
        return Ok(Tags::default());
    }
    let document = body.document(headers, door.config.xml_max_bytes).await?;
    checked(read(&document)?, operation.scope)
}

/// Parses a `Tagging` document. The tags are not yet [`checked`].
pub(crate) fn read(document: &[u8]) -> Result<Tags, Fault> {
    let tagging = xml::read(document, &TAGGING)?;
    Ok(tagging.child("TagSet").map(Tags::from_xml).unwrap_or_default())
}

/// Applies the limits on the tags of an object or a bucket.
pub(super) fn checked(tags: Tags, scope: Scope) -> Result<Tags, Fault> {
    let limit = match scope {
        Scope::Object => OBJECT_TAGS_MAX,
        Scope::Service | Scope::Bucket => BUCKET_TAGS_MAX,
    };
    tags.checked(limit).map_err(|invalid| fault(invalid, scope))
}

/// S3 answers a change with nothing, and says so in different ways.
fn done(operation: &Operation) -> StatusCode {
    match operation.name {
        "PutObjectTagging" => StatusCode::OK,
        _ => StatusCode::NO_CONTENT,
    }
}

/// The tags, by their names.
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

/// The errors of S3, in its own words.
fn fault(invalid: InvalidTags, scope: Scope) -> Fault {
    let of_tag = |message: &'static str, key: String| Fault::with(Code::InvalidTag, message).field("TagKey", key);
    match invalid {
        InvalidTags::TooMany(limit) => {
            let owner = if scope == Scope::Object { "Object" } else { "Bucket" };
            Fault::with(Code::BadRequest, format!("{owner} tags cannot be greater than {limit}"))
        }
        InvalidTags::Key(key) => of_tag("The TagKey you have provided is invalid", key),
        InvalidTags::Reserved(key) if scope == Scope::Object => of_tag("Your TagKey cannot be prefixed with aws:", key),
        InvalidTags::Reserved(key) => of_tag("System tags cannot be added/updated by requester", key),
        InvalidTags::Twice(key) => of_tag("Cannot provide multiple Tags with the same key", key),
        InvalidTags::Value(value) => {
            Fault::with(Code::InvalidTag, "The TagValue you have provided is invalid").field("TagValue", value)
        }
    }
}
