//! ListMultipartUploads and ListParts.

use std::ops::Bound;

use super::upload_id;
use crate::bucket::{AccessKey, Action, BucketInfo, EVERYONE};
use crate::http::error::S3Error;
use crate::http::response::S3Response;
use crate::http::xml::Writer;
use crate::object::STANDARD;
use crate::s3::ops::list::{encoding, limit, write_common_prefixes};
use crate::s3::ops::response::{KeyEncoding, write_checksum_kind, write_identity, write_part_checksum};
use crate::s3::ops::settings::encryption::customer_key;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::Rest;
use crate::store::listing::{Entry, Query, list_uploads_until, page_timer};
use crate::store::multipart::{PART_NUMBER_MAX, PartInfo};
use crate::store::scan::{UploadBound, UploadId, UploadInfo};

pub(crate) async fn list(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Read).await?;
    let encoding = encoding(&request.query)?;
    let query = Query {
        prefix: request.query.get("prefix").unwrap_or_default().to_owned(),
        delimiter: request.query.text("delimiter").map(str::to_owned),
        from: start_bound(request),
        limit: limit(&request.query, "max-uploads")?,
    };
    let max_uploads = query.limit;
    let listing = list_uploads_until(&*server.store, &bucket, query, page_timer()).await?;
    let next = listing.entries.last().filter(|_| listing.truncated);
    let parameter = |name| request.query.get(name).unwrap_or_default();
    let mut writer = Writer::new("ListMultipartUploadsResult");
    writer.text("Bucket", bucket.name.as_str());
    write_common_prefixes(&mut writer, &listing.entries, encoding);
    writer
        .optional("Delimiter", request.query.text("delimiter").map(|text| encoding.apply(text)))
        .optional("EncodingType", encoding.name())
        .value("IsTruncated", listing.truncated)
        .text("KeyMarker", encoding.apply(parameter("key-marker")))
        .value("MaxUploads", max_uploads)
        .optional("NextKeyMarker", next.map(|entry| encoding.apply(entry.name())))
        .optional("NextUploadIdMarker", next.and_then(Entry::item).map(|upload| &upload.id.0))
        .text("Prefix", encoding.apply(parameter("prefix")))
        .text("UploadIdMarker", parameter("upload-id-marker"));
    for upload in listing.entries.iter().filter_map(Entry::item) {
        writer.group("Upload", |writer| write_upload(writer, upload, encoding, &bucket));
    }
    Ok(S3Response::xml(writer.finish()))
}

/// The start of the page: after the upload `upload-id-marker`, or else after all uploads of the key `key-marker`.
fn start_bound(request: &S3Request) -> UploadBound {
    match (request.query.text("key-marker"), request.query.text("upload-id-marker")) {
        (None, _) => UploadBound::Key(Bound::Unbounded),
        (Some(key), None) => UploadBound::Key(Bound::Excluded(key.to_owned())),
        (Some(key), Some(upload)) => UploadBound::After(key.to_owned(), UploadId(upload.to_owned())),
    }
}

/// The initiator of an upload, and the future owner of its object.
fn initiator_and_owner<'u>(upload: &'u UploadInfo, bucket: &'u BucketInfo) -> (&'u str, &'u str) {
    let owner = upload.owner.as_ref().unwrap_or(&bucket.owner).as_str();
    let initiator = upload.initiator.as_ref().map(AccessKey::as_str);
    (initiator.filter(|key| *key != EVERYONE).unwrap_or(owner), owner)
}

fn write_upload(writer: &mut Writer, upload: &UploadInfo, encoding: KeyEncoding, bucket: &BucketInfo) {
    let (initiator, owner) = initiator_and_owner(upload, bucket);
    write_checksum_kind(writer, upload.checksum);
    writer.time("Initiated", upload.initiated);
    write_identity(writer, "Initiator", initiator);
    writer.text("Key", encoding.apply(upload.key.as_str()));
    write_identity(writer, "Owner", owner);
    writer.text("StorageClass", upload.storage_class.as_deref().unwrap_or(STANDARD)).text("UploadId", &upload.id.0);
}

pub(crate) async fn parts(server: &ServerState, request: &S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Read).await?;
    let key = request.object_key()?;
    let upload = upload_id(request);
    let encoding = encoding(&request.query)?;
    let max_parts = limit(&request.query, "max-parts")?;
    let marker = request.query.number("part-number-marker", i32::MAX.unsigned_abs())?.unwrap_or(0);
    let after = u16::try_from(marker).unwrap_or(PART_NUMBER_MAX);
    let customer_key = customer_key(server, request, "")?;
    let page = server.store.list_parts(&bucket, &key, &upload, after, max_parts, customer_key.as_ref()).await?;
    let truncated = page.rest == Rest::More;
    let (initiator, owner) = initiator_and_owner(&page.upload, &bucket);
    let mut writer = Writer::new("ListPartsResult");
    writer.text("Bucket", bucket.name.as_str());
    write_checksum_kind(&mut writer, page.upload.checksum);
    write_identity(&mut writer, "Initiator", initiator);
    writer.value("IsTruncated", truncated).text("Key", encoding.apply(key.as_str())).value("MaxParts", max_parts);
    if let Some(last) = page.parts.last().filter(|_| truncated) {
        writer.value("NextPartNumberMarker", last.number);
    }
    write_identity(&mut writer, "Owner", owner);
    writer
        .value("PartNumberMarker", after)
        .text("StorageClass", page.upload.storage_class.as_deref().unwrap_or(STANDARD))
        .text("UploadId", &upload.0);
    for part in &page.parts {
        writer.group("Part", |writer| write_part(writer, part, &page.upload));
    }
    Ok(S3Response::xml(writer.finish()))
}

fn write_part(writer: &mut Writer, part: &PartInfo, upload: &UploadInfo) {
    writer
        .etag(&part.etag)
        .time("LastModified", part.modified)
        .value("PartNumber", part.number)
        .value("Size", part.size);
    write_part_checksum(writer, upload.checksum.and_then(|(algorithm, _)| part.checksum(algorithm)));
}
