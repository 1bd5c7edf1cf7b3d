//! GetObjectAttributes, which combines the results of HeadObject and ListParts.

use hyper::header::{HeaderMap, LAST_MODIFIED};

use super::response::{with_version, write_part_checksum};
use super::settings::encryption;
use crate::bucket::Action;
use crate::checksum::without_parts;
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::xml::Writer;
use crate::http::{clock, headers};
use crate::object::{ObjectInfo, ObjectPart, STANDARD};
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::HeadObject;

const ATTRIBUTES: &str = "x-amz-object-attributes";
const MAX_PARTS: &str = "x-amz-max-parts";
const MARKER: &str = "x-amz-part-number-marker";

/// The maximum number of parts in a response, as in other listings.
const PARTS_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attribute {
    Etag,
    Checksum,
    Parts,
    StorageClass,
    Size,
}

pub(crate) async fn get(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let requested = parse_attributes(&request.headers)?;
    let page = Page {
        after: integer_header(&request.headers, MARKER)?.unwrap_or(0),
        limit: integer_header(&request.headers, MAX_PARTS)?.map_or(PARTS_MAX, |limit| PARTS_MAX.min(limit as usize)),
    };
    let authorizer = request.authorizer(server).await?;
    let key = request.object_key()?;
    authorizer.authorize(server, Action::Read).await?;
    let head =
        HeadObject { needs_parts: requested.contains(&Attribute::Parts), ..HeadObject::new(authorizer.address(&key)) };
    let result = encryption::head(server, request, head, None).await;
    let info = result.map_err(|error| authorizer.object_error(error, &key))?;
    encryption::verify_customer_key(server, request, &info).await?;
    let modified = clock::http(info.modified);
    let response = S3Response::xml(document(&info, &requested, page)).header(LAST_MODIFIED, modified);
    Ok(with_version(response, &info))
}

/// Parses `x-amz-object-attributes`, which can be repeated and can list several attributes each time.
fn parse_attributes(headers: &HeaderMap) -> Result<Vec<Attribute>, S3Error> {
    let mut requested = Vec::new();
    for value in headers.get_all(ATTRIBUTES) {
        let text = String::from_utf8_lossy(value.as_bytes());
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            requested.push(match name {
                "ETag" => Attribute::Etag,
                "Checksum" => Attribute::Checksum,
                "ObjectParts" => Attribute::Parts,
                "StorageClass" => Attribute::StorageClass,
                "ObjectSize" => Attribute::Size,
                other => {
                    return Err(S3Error::argument(ATTRIBUTES, other, "Invalid attribute name specified."));
                }
            });
        }
    }
    if requested.is_empty() {
        let message =
            format!("The {ATTRIBUTES} header specifying the attributes to be retrieved is either missing or empty");
        return Err(S3Error::with(Code::InvalidRequest, message));
    }
    Ok(requested)
}

fn integer_header(headers: &HeaderMap, name: &str) -> Result<Option<u32>, S3Error> {
    let Some(text) = headers::text(headers, name)? else {
        return Ok(None);
    };
    let number = text.parse().ok().filter(|number| i32::try_from(*number).is_ok());
    let invalid = || S3Error::argument(name, text, format!("{name} must be an integer between 0 and {}", i32::MAX));
    number.map(Some).ok_or_else(invalid)
}

/// The range of parts to return.
#[derive(Debug, Clone, Copy)]
struct Page {
    after: u32,
    limit: usize,
}

fn document(info: &ObjectInfo, requested: &[Attribute], page: Page) -> String {
    let is_requested = |attribute| requested.contains(&attribute);
    let mut writer = Writer::new("GetObjectAttributesResponse");
    if is_requested(Attribute::Etag) {
        // The ETag has no quotes here, as on S3.
        writer.text("ETag", info.etag.as_str());
    }
    if let Some(checksum) = info.checksum.filter(|_| is_requested(Attribute::Checksum)) {
        writer.group("Checksum", |writer| {
            let text = checksum.to_text(info.etag.parts());
            writer
                .text("ChecksumType", checksum.kind.name())
                .text(checksum.value.algorithm().element(), without_parts(&text));
        });
    }
    if is_requested(Attribute::Parts) && !info.parts.is_empty() {
        writer.group("ObjectParts", |writer| write_parts(writer, &info.parts, page));
    }
    if is_requested(Attribute::Size) {
        writer.value("ObjectSize", info.size);
    }
    if is_requested(Attribute::StorageClass) {
        writer.text("StorageClass", info.metadata.storage_class.as_deref().unwrap_or(STANDARD));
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
    let mut remaining = (1_u32..).zip(parts).filter(|(position, _)| *position > after);
    let listed: Vec<(u32, &ObjectPart)> = remaining.by_ref().take(limit).collect();
    writer.value("PartNumberMarker", after).value("MaxParts", limit).value("IsTruncated", remaining.next().is_some());
    if let Some((last, _)) = listed.last() {
        writer.value("NextPartNumberMarker", last);
    }
    for (position, part) in listed {
        writer.group("Part", |writer| {
            writer.value("PartNumber", position).value("Size", part.size);
            write_part_checksum(writer, part.checksum);
        });
    }
}
