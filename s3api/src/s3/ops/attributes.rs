//! GetObjectAttributes: what HeadObject and ListParts tell, in one answer and without the body.

use std::io::Write;

use hyper::header::{HeaderMap, LAST_MODIFIED};
use s3s::xml::{SerResult, SerializeContent, Serializer};

use super::dto::WithChecksum;
use super::read::{about_key, check_version};
use super::settings::encryption;
use crate::bucket::Action;
use crate::checksum::without_parts;
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::{clock, headers, xml};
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
    let bucket = call.bucket(door, Action::Read).await?;
    check_version(&call)?;
    let found = door.store.head_object(&bucket, &call.object()?).await;
    let info = found.map_err(|error| about_key(error, &call, &bucket))?;
    encryption::admit(door, &call, &info).await?;
    let modified = clock::http(info.modified);
    let document = Attributes { info, wanted, page };
    Ok(Answer::xml(xml::write_as("GetObjectAttributesResponse", &document)?).header(LAST_MODIFIED, modified))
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
        let message = format!("The header {WANTED} must name what is wanted of the object");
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

struct Attributes {
    info: ObjectInfo,
    wanted: Vec<Attribute>,
    page: Page,
}

impl SerializeContent for Attributes {
    fn serialize_content<W: Write>(&self, serializer: &mut Serializer<W>) -> SerResult {
        let Attributes { info, wanted, page } = self;
        let wants = |attribute| wanted.contains(&attribute);
        if wants(Attribute::Etag) {
            // Without quotes, as on S3.
            serializer.content("ETag", info.etag.as_str())?;
        }
        if let Some(checksum) = info.checksum.filter(|_| wants(Attribute::Checksum)) {
            // The number of parts is not in it here.
            let text = without_parts(&checksum.to_text(info.parts.len())).to_owned();
            let kind = ChecksumType(checksum.kind.name());
            let checksum = Some((checksum.value.algorithm(), text));
            serializer.content(
                "Checksum",
                &WithChecksum {
                    content: kind,
                    checksum,
                },
            )?;
        }
        if wants(Attribute::Parts) && !info.parts.is_empty() {
            let parts = &info.parts;
            serializer.content("ObjectParts", &Parts { parts, page: *page })?;
        }
        if wants(Attribute::Size) {
            serializer.content("ObjectSize", &info.size.to_string()[..])?;
        }
        if wants(Attribute::StorageClass) {
            let class = info.metadata.storage_class.as_deref().unwrap_or(STANDARD);
            serializer.content("StorageClass", class)?;
        }
        Ok(())
    }
}

struct ChecksumType(&'static str);

impl SerializeContent for ChecksumType {
    fn serialize_content<W: Write>(&self, serializer: &mut Serializer<W>) -> SerResult {
        serializer.content("ChecksumType", self.0)
    }
}

struct Parts<'a> {
    parts: &'a [ObjectPart],
    page: Page,
}

impl SerializeContent for Parts<'_> {
    fn serialize_content<W: Write>(&self, serializer: &mut Serializer<W>) -> SerResult {
        serializer.content("PartsCount", &self.parts.len().to_string()[..])?;
        // Like S3, only parts with checksums of their own are told one by one.
        if self.parts.iter().any(|part| part.checksum.is_none()) {
            return Ok(());
        }
        let Page { after, limit } = self.page;
        // By their place, as reads of a part count them, no matter which numbers their uploader chose.
        let mut following = (1_u32..).zip(self.parts).filter(|(place, _)| *place > after);
        let shown: Vec<(u32, &ObjectPart)> = following.by_ref().take(limit).collect();
        let is_truncated = following.next().is_some();
        serializer.content("PartNumberMarker", &after.to_string()[..])?;
        serializer.content("MaxParts", &limit.to_string()[..])?;
        serializer.content("IsTruncated", &is_truncated.to_string()[..])?;
        if let Some((last, _)) = shown.last() {
            serializer.content("NextPartNumberMarker", &last.to_string()[..])?;
        }
        for (place, part) in shown {
            serializer.content("Part", &WithChecksum::of(part.checksum, Part(place, part.size)))?;
        }
        Ok(())
    }
}

/// Its place, and its size.
struct Part(u32, u64);

impl SerializeContent for Part {
    fn serialize_content<W: Write>(&self, serializer: &mut Serializer<W>) -> SerResult {
        serializer.content("PartNumber", &self.0.to_string()[..])?;
        serializer.content("Size", &self.1.to_string()[..])
    }
}
