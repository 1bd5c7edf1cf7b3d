//! ListMultipartUploads and ListParts.

use std::ops::Bound;

use s3s::dto;

use super::upload_id;
use crate::bucket::{AccessKey, Action, BucketInfo, EVERYONE};
use crate::http::answer::Answer;
use crate::http::fault::Fault;
use crate::http::xml;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::dto as ours;
use crate::s3::ops::dto::{Coding, PartList, WithChecksum};
use crate::s3::ops::list::{coding, common_prefixes, count, limit};
use crate::store::listing::{Entry, Query, list_uploads};
use crate::store::multipart::{PART_NUMBER_MAX, PartInfo};
use crate::store::scan::{UploadBound, UploadId, UploadInfo};
use crate::store::{ObjectStore, Rest};

pub(crate) async fn list<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, Action::Read).await?;
    let coding = coding(&call.query)?;
    let query = Query {
        prefix: call.query.get("prefix").unwrap_or_default().to_owned(),
        delimiter: call.query.text("delimiter").map(str::to_owned),
        from: beginning(&call),
        limit: limit(&call.query, "max-uploads")?,
    };
    let max_uploads = query.limit;
    let listing = list_uploads(&door.store, &bucket, query).await?;
    let next = listing.entries.last().filter(|_| listing.truncated);
    let uploads = listing.entries.iter().filter_map(Entry::item);
    let document = dto::ListMultipartUploadsOutput {
        bucket: Some(bucket.name.as_str().to_owned()),
        common_prefixes: Some(common_prefixes(&listing.entries, coding)),
        delimiter: call.query.text("delimiter").map(|text| coding.apply(text)),
        encoding_type: coding.name(),
        is_truncated: Some(listing.truncated),
        key_marker: Some(coding.apply(call.query.get("key-marker").unwrap_or_default())),
        max_uploads: Some(count(max_uploads)),
        next_key_marker: next.map(|entry| coding.apply(entry.name())),
        next_upload_id_marker: next.and_then(Entry::item).map(|upload| upload.id.0.clone()),
        prefix: Some(coding.apply(call.query.get("prefix").unwrap_or_default())),
        upload_id_marker: Some(call.query.get("upload-id-marker").unwrap_or_default().to_owned()),
        uploads: Some(uploads.map(|upload| line(upload, coding, &bucket)).collect()),
        ..dto::ListMultipartUploadsOutput::default()
    };
    Ok(Answer::xml(xml::write(&document)?))
}

/// After an upload of the marked key, or after the key altogether.
fn beginning(call: &Call) -> UploadBound {
    match (call.query.text("key-marker"), call.query.text("upload-id-marker")) {
        (None, _) => UploadBound::Key(Bound::Unbounded),
        (Some(key), None) => UploadBound::Key(Bound::Excluded(key.to_owned())),
        (Some(key), Some(upload)) => UploadBound::After(key.to_owned(), UploadId(upload.to_owned())),
    }
}

/// Who started an upload, and who will own its object.
fn people<'u>(upload: &'u UploadInfo, bucket: &'u BucketInfo) -> (&'u str, &'u str) {
    let owner = upload.owner.as_ref().unwrap_or(&bucket.owner).as_str();
    let initiator = upload.initiator.as_ref().map(AccessKey::as_str);
    (initiator.filter(|key| *key != EVERYONE).unwrap_or(owner), owner)
}

fn line(upload: &UploadInfo, coding: Coding, bucket: &BucketInfo) -> dto::MultipartUpload {
    let (initiator, owner) = people(upload, bucket);
    dto::MultipartUpload {
        checksum_algorithm: upload.checksum.map(|(algorithm, _)| ours::algorithm(algorithm)),
        checksum_type: upload.checksum.map(|(_, kind)| ours::kind(kind)),
        initiated: xml::time(upload.initiated),
        initiator: ours::initiator(initiator),
        key: Some(coding.apply(upload.key.as_str())),
        owner: ours::owner(owner),
        storage_class: ours::storage_class(upload.storage_class.as_deref()),
        upload_id: Some(upload.id.0.clone()),
    }
}

pub(crate) async fn parts<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, Action::Read).await?;
    let (key, upload, coding) = (call.object()?, upload_id(&call), coding(&call.query)?);
    let max_parts = limit(&call.query, "max-parts")?;
    let marker = call
        .query
        .number("part-number-marker", i32::MAX.unsigned_abs())?
        .unwrap_or(0);
    let after = u16::try_from(marker).unwrap_or(PART_NUMBER_MAX);
    let page = door.store.list_parts(&bucket, &key, &upload, after, max_parts).await?;
    let truncated = page.rest == Rest::More;
    let (initiator, owner) = people(&page.upload, &bucket);
    let agreed = page.upload.checksum;
    let document = dto::ListPartsOutput {
        bucket: Some(bucket.name.as_str().to_owned()),
        checksum_algorithm: agreed.map(|(algorithm, _)| ours::algorithm(algorithm)),
        checksum_type: agreed.map(|(_, kind)| ours::kind(kind)),
        initiator: ours::initiator(initiator),
        is_truncated: Some(truncated),
        key: Some(coding.apply(key.as_str())),
        max_parts: Some(count(max_parts)),
        next_part_number_marker: page
            .parts
            .last()
            .filter(|_| truncated)
            .map(|part| i32::from(part.number)),
        owner: ours::owner(owner),
        part_number_marker: Some(i32::from(after)),
        storage_class: ours::storage_class(page.upload.storage_class.as_deref()),
        upload_id: Some(upload.0),
        ..dto::ListPartsOutput::default()
    };
    let parts = page.parts.iter().map(|part| part_line(part, &page.upload)).collect();
    Ok(Answer::xml(xml::write_as(
        "ListPartsResult",
        &PartList { document, parts },
    )?))
}

fn part_line(part: &PartInfo, upload: &UploadInfo) -> WithChecksum<dto::Part> {
    let line = dto::Part {
        e_tag: ours::etag(&part.etag),
        last_modified: xml::time(part.modified),
        part_number: Some(i32::from(part.number)),
        size: i64::try_from(part.size).ok(),
        ..dto::Part::default()
    };
    let agreed = upload.checksum.and_then(|(algorithm, _)| part.checksum(algorithm));
    WithChecksum::of(agreed, line)
}
