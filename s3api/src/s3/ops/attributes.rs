//! GetObjectAttributes: what HeadObject and ListParts tell, in one answer and without the body.

use hyper::header::{HeaderMap, LAST_MODIFIED};

use super::response::{with_version, write_part_checksum};
use super::settings::encryption;
use crate::bucket::Action;
use crate::checksum::without_parts;
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::xml::Writer;
use crate::http::{clock, headers};
use crate::object::{ObjectInfo, ObjectPart, STANDARD};
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::store::ObjectStore;

const WANTED: &str = "x-amz-object-attributes";
const MAX_PARTS: &str = "x-amz-max-parts";
const MARKER: &str = "x-amz-part-number-marker";

/// As many parts are told at a time, as in other lists.
const PARTS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attribute {
    Etag,
    Checksum,
    Parts,
    StorageClass,
    Size,
}

pub(crate) async fn get<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let wanted = wanted(&call.headers)?;
    let page = Page {
        after: number(&call.headers, MARKER)?.unwrap_or(0),
        limit: number(&call.headers, MAX_PARTS)?.map_or(PARTS_MAX, |limit| PARTS_MAX.min(limit as usize)),
    };
    let (gate, key) = (call.gate(door).await?, call.object()?);
    gate.admit(door, Action::Read).await?;
    let found = encryption::head(door, &call, gate.address(&key)).await;
    let info = found.map_err(|error| gate.about_key(error, &key))?;
    encryption::admit(door, &call, &info).await?;
    let modified = clock::http(info.modified);
    let answer = Answer::xml(document(&info, &wanted, page)).header(LAST_MODIFIED, modified);
    Ok(with_version(answer, &info))
}

/// The header may be sent several times, and name several attributes each time.
fn wanted(headers: &HeaderMap) -> Result<Vec<Attribute>, Fault> {
    let mut wanted = Vec::new();
    for value in headers.get_all(WANTED) {
        let text = String::from_utf8_lossy(value.as_bytes());
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            wanted.push(match name {
                "ETag" => Attribute::Etag,
                "Checksum" => Attribute::Checksum,
                "ObjectParts" => Attribute::Parts,
                "StorageClass" => Attribute::StorageClass,
                "ObjectSize" => Attribute::Size,
                other => return Err(Fault::argument(WANTED, other, "Invalid attribute name specified.")),
            });
        }
    }
    if wanted.is_empty() {
        let message =
            format!("The {WANTED} header specifying the attributes to be retrieved is either missing or empty");
        return Err(Fault::with(Code::InvalidRequest, message));
    }
    Ok(wanted)
}

fn number(headers: &HeaderMap, name: &str) -> Result<Option<u32>, Fault> {
    let Some(text) = headers::text(headers, name)? else {
        return Ok(None);
    };
    let number = text.parse().ok().filter(|number| i32::try_from(*number).is_ok());
    let wrong = || {
        Fault::argument(
            name,
            text,
            format!("{name} must be an integer between 0 and {}", i32::MAX),
        )
    };
    number.map(Some).ok_or_else(wrong)
}

/// Which parts are told.
#[derive(Debug, Clone, Copy)]
struct Page {
    after: u32,
    limit: usize,
}

fn document(info: &ObjectInfo, wanted: &[Attribute], page: Page) -> String {
    let wants = |attribute| wanted.contains(&attribute);
    let mut writer = Writer::new("GetObjectAttributesResponse");
    if wants(Attribute::Etag) {
        // Without quotes, as on S3.
        writer.text("ETag", info.etag.as_str());
    }
    if let Some(checksum) = info.checksum.filter(|_| wants(Attribute::Checksum)) {
        writer.group("Checksum", |writer| {
            let text = checksum.to_text(info.parts.len());
            writer
                .text("ChecksumType", checksum.kind.name())
                .text(checksum.value.algorithm().element(), without_parts(&text));
        });
    }
    if wants(Attribute::Parts) && !info.parts.is_empty() {
        writer.group("ObjectParts", |writer| write_parts(writer, &info.parts, page));
    }
    if wants(Attribute::Size) {
        writer.value("ObjectSize", info.size);
    }
    if wants(Attribute::StorageClass) {
        writer.text(
            "StorageClass",
            info.metadata.storage_class.as_deref().unwrap_or(STANDARD),
        );
    }
    writer.finish()
}

fn write_parts(writer: &mut Writer, parts: &[ObjectPart], Page { after, limit }: Page) {
    writer.value("PartsCount", parts.len());
    // Like S3, list the individual parts only if they have checksums.
    if parts.iter().any(|part| part.checksum.is_none()) {
        return;
    }
    // Parts are numbered by position, as in GetObject, regardless of the numbers that they were uploaded with.
    let mut following = (1_u32..).zip(parts).filter(|(place, _)| *place > after);
    let shown: Vec<(u32, &ObjectPart)> = following.by_ref().take(limit).collect();
    writer
        .value("PartNumberMarker", after)
        .value("MaxParts", limit)
        .value("IsTruncated", following.next().is_some());
    if let Some((last, _)) = shown.last() {
        writer.value("NextPartNumberMarker", last);
    }
    for (place, part) in shown {
        writer.group("Part", |writer| {
            writer.value("PartNumber", place).value("Size", part.size);
            write_part_checksum(writer, part.checksum);
        });
    }
}
