//! Copies a version as a multipart upload with the part boundaries of its source.

use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::Method;
use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind};
use trellis_s3api::object::{PART_MIN_BYTES, PUT_MAX_BYTES, hex};

use super::request::WriteRequest;
use super::resume::Parts;
use super::stream::{Digests, Sent, stream as stream_body};
use super::{Transfer, Written, is_normalised};
use crate::bucket::{Bucket, Version};
use crate::client::{Call, bare_etag, header};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::loss::Loss;
use crate::object::{Encryption, StoredChecksum};
use crate::xml::Element;

pub(super) const PARTS_MAX: u64 = 10_000;
/// The size of parts if those of the source cannot be kept.
const PART_DEFAULT_BYTES: u64 = 16 << 20;
/// The number of concurrent requests for the sizes of one object's parts.
const SIZE_REQUESTS: usize = 8;

/// A multipart upload in the destination.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Upload {
    pub(super) key: String,
    pub(super) id: String,
}

/// A part that the destination has stored.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) etag: String,
    pub(super) size: u64,
    pub(super) md5: Vec<u8>,
    pub(super) checksum: Option<Checksum>,
}

impl Bucket {
    pub(crate) fn call_upload(&self, operation: &'static str, method: Method, upload: &Upload) -> Call {
        self.call(operation, method).key(&upload.key).query("uploadId", &upload.id)
    }

    /// The sizes of a multipart object's parts; `None` if the store does not report them.
    pub(crate) async fn part_sizes(
        &self,
        version: Version<'_>,
        customer_key: Option<usize>,
    ) -> Result<Option<Vec<u64>>> {
        let count = match version.entry.parts() {
            Some(1) => return Ok(Some(vec![version.entry.size])),
            Some(count @ 2..=PARTS_MAX) => count,
            Some(_) | None => return Ok(None),
        };
        let size = |number: u64| async move {
            let call = self.call_content(Method::HEAD, version, customer_key);
            let reply = self.client.send(call.query("partNumber", &number.to_string())).await?;
            let size = reply.header("content-length").and_then(|text| text.parse::<u64>().ok());
            size.ok_or_else(|| reply.malformed())
        };
        let sizes = stream::iter(1..count + 1).map(size).buffered(SIZE_REQUESTS);
        match sizes.try_collect::<Vec<u64>>().await {
            Ok(sizes) => Ok((sizes.iter().sum::<u64>() == version.entry.size).then_some(sizes)),
            Err(error) if error.has_status(&[400, 416, 501]) => Ok(None),
            Err(error) => Err(error.or_changed()),
        }
    }
}

impl Job {
    /// Creates an upload, and aborts those that an earlier run with the same access key left for its object key.
    pub(crate) async fn create_upload(&self, key: &str, call: Call) -> Result<Upload> {
        let destination = &self.destination;
        let reply = destination.client.send(call.key(key).query("uploads", "")).await?;
        let document = reply.xml(&["InitiateMultipartUploadResult"])?;
        let upload =
            Upload { key: key.to_owned(), id: document.get("UploadId").ok_or_else(|| reply.malformed())?.to_owned() };
        self.uploads.lock().insert(upload.clone());

        let list = destination.call("ListMultipartUploads", Method::GET).query("uploads", "");
        let listing = match destination.client.send(list.query("prefix", key)).await {
            Ok(reply) => reply.xml(&["ListMultipartUploadsResult"]).unwrap_or_default(),
            Err(_) => Element::default(),
        };
        let uploads: Vec<&Element> = listing.all("Upload").filter(|listed| listed.get("Key") == Some(key)).collect();
        let is_new = |listed: &Element| listed.get("UploadId") == Some(upload.id.as_str());
        let initiator = uploads.iter().find(|listed| is_new(listed)).map(|listed| listed.child("Initiator"));
        let is_abandoned = |listed: &&&Element| !is_new(listed) && Some(listed.child("Initiator")) == initiator;
        let abandoned = uploads.iter().filter(is_abandoned).filter_map(|listed| listed.get("UploadId"));
        let abandoned: Vec<String> = abandoned.map(str::to_owned).collect();
        for id in abandoned {
            let key = key.to_owned();
            self.abort_upload(&Upload { key, id }).await;
        }
        Ok(upload)
    }

    /// Why the destination cannot store a key that is not a normalised path, if that is so.
    ///
    /// A store that normalises the key would overwrite or delete another object. An upload shows that without harm.
    pub(crate) async fn key_obstacle(&self, key: &str) -> Result<Option<String>> {
        let destination = &self.destination;
        if (is_normalised(key) && !key.contains('\\')) || destination.is_trellis() || self.options().dry_run {
            return Ok(None);
        }
        let call = destination.call("CreateMultipartUpload", Method::POST).key(key);
        let document = match destination.client.send(call.query("uploads", "")).await {
            Ok(reply) => reply.xml(&["InitiateMultipartUploadResult"]).unwrap_or_default(),
            Err(error) if error.is_invalid_key() || error.has_status(&[301, 307, 308]) => {
                return Ok(Some(error.to_string()));
            }
            Err(error) if error.is_final_rejection() => return Ok(None),
            Err(error) => return Err(error),
        };
        if let Some(id) = document.get("UploadId") {
            let key = key.to_owned();
            let id = id.to_owned();
            self.abort_upload(&Upload { key, id }).await;
        }
        // XML cannot represent all control characters, so stores drop or replace them.
        let printable =
            |text: &str| text.replace(|character: char| character.is_control() || character == '\u{fffd}', "");
        let stored = document.get("Key").filter(|stored| printable(stored) != printable(key));
        Ok(stored.map(|stored| format!("the destination would store it as {stored:?}")))
    }

    /// Aborts an upload. If that fails, the next copy of its key aborts it.
    pub(crate) async fn abort_upload(&self, upload: &Upload) {
        let call = self.destination.call_upload("AbortMultipartUpload", Method::DELETE, upload);
        let _ = self.destination.client.send_with_retries(call, 1).await;
        self.uploads.lock().remove(upload);
    }
}

impl Transfer<'_> {
    /// The error with which the destination has rejected parts of unequal sizes, if this version has such parts.
    pub(super) async fn known_rejection_of_parts(&self) -> Result<Option<String>> {
        let cause = self.job.rejections.lock().get(&(Loss::Parts, String::new())).cloned();
        if cause.is_none() {
            return Ok(None);
        }
        let (sizes, _) = self.layout(true).await?;
        Ok(cause.filter(|_| sizes.iter().rev().skip(1).any(|size| *size != sizes[0])))
    }

    /// The sizes of the parts to upload, and whether they are those of the source.
    async fn layout(&self, keeps_parts: bool) -> Result<(Vec<u64>, bool)> {
        let customer_key = self.original.attributes.encryption.customer_key();
        let is_valid = |sizes: &Vec<u64>| {
            sizes.iter().rev().skip(1).all(|size| *size >= PART_MIN_BYTES)
                && sizes.iter().all(|size| *size <= PUT_MAX_BYTES)
        };
        if keeps_parts
            && let Some(sizes) = self.job.source.part_sizes(self.version, customer_key).await?.filter(is_valid)
        {
            return Ok((sizes, true));
        }
        let size = self.version.entry.size;
        let mut part_bytes = PART_DEFAULT_BYTES.max(size.div_ceil(PARTS_MAX));
        // Later runs see only the number of parts, so another layout must not have the same number.
        if Some(size.div_ceil(part_bytes)) == self.version.entry.parts() {
            part_bytes = (2 * part_bytes).min(PUT_MAX_BYTES);
        }
        let offsets = (0..size.div_ceil(part_bytes).max(1)).map(|index| index * part_bytes);
        Ok((offsets.map(|offset| part_bytes.min(size - offset)).collect(), false))
    }

    pub(super) async fn put_parts(&self, request: &WriteRequest) -> Result<Written> {
        let job = self.job;
        let (sizes, is_original) = self.layout(request.keeps_parts).await?;
        let checksum = request.attributes.checksum.filter(|checksum| {
            checksum.value.algorithm().supports(checksum.kind)
                && (is_original || checksum.kind == ChecksumKind::FullObject)
        });
        let mut call = request.apply(job, job.destination.call("CreateMultipartUpload", Method::POST));
        if let Some((algorithm, kind)) = checksum.map(|checksum| checksum.method()) {
            call = call.header("x-amz-checksum-algorithm", algorithm.name());
            call = call.header("x-amz-checksum-type", kind.name());
        }
        let label = self.label(request, &call, &sizes);
        let earlier = match &label {
            Some(label) => job.find_upload(self.version.key, label).await?,
            None => None,
        };
        let mut is_labelled = earlier.is_some();
        let (upload, stored) = match earlier {
            Some(earlier) => earlier,
            None => (job.create_upload(self.version.key, call).await?, Parts::new()),
        };
        let result = async {
            self.check_destination().await?;
            if !is_labelled && let Some(label) = &label {
                let algorithm = checksum.map(|checksum| checksum.value.algorithm());
                is_labelled = job.put_label(&upload, label, algorithm).await?;
            }
            if is_labelled {
                job.uploads.lock().remove(&upload);
            }
            let parts = self.upload_parts(request, &upload, &sizes, checksum, &stored).await?;
            if request.checks_source {
                self.check_parts(&parts, checksum, is_original)?;
            }
            self.complete(request, &upload, &parts, checksum).await
        };
        let result = result.await;
        match result {
            Ok(_) => drop(job.uploads.lock().take(&upload)),
            Err(Error::Unavailable(_)) if is_labelled => {}
            Err(_) => job.abort_upload(&upload).await,
        }
        result
    }

    /// Checks that the key has not changed since it was listed. A store continues to complete an upload after its
    /// client was killed, so the version may have appeared since.
    async fn check_destination(&self) -> Result<()> {
        let destination = &self.job.destination;
        if destination.is_versioned() && destination.newest_version(self.version.key).await?.as_deref() != self.replaces
        {
            return Err(Error::Changed);
        }
        Ok(())
    }

    async fn upload_parts(
        &self,
        request: &WriteRequest,
        upload: &Upload,
        sizes: &[u64],
        checksum: Option<StoredChecksum>,
        stored: &Parts,
    ) -> Result<Vec<Part>> {
        // Without an MD5 in the response, only a checksum protects the upload.
        let needs_checksum = !request.attributes.encryption.shows_md5() && request.allows_trailers;
        let trailer = checksum.map(|checksum| checksum.value.algorithm());
        let trailer = trailer.or(needs_checksum.then_some(Algorithm::Crc32));
        // The checksum covers both connections and is much cheaper than the MD5, but other stores may ignore it.
        let digests = Digests { md5: checksum.is_none() || !self.job.destination.is_trellis(), trailer };
        let mut ranges = Vec::new();
        let mut offset = 0;
        for size in sizes {
            ranges.push(offset..offset + size);
            offset += size;
        }
        let put = |(index, range): (usize, Range<u64>)| async move {
            let is_usable = |part: &Part| {
                let algorithm = part.checksum.map(|checksum| checksum.algorithm());
                part.size == range.end - range.start && (trailer.is_none() || algorithm == trailer)
            };
            if let Some(part) = stored.get(&(index as u64 + 1)).cloned().filter(is_usable) {
                return Ok((index, part));
            }
            let session = &self.job.session;
            let mut retry = 0;
            let _permit = session.stream_permit(range.end - range.start).await;
            loop {
                match self.put_part(request, upload, index + 1, range.clone(), digests).await {
                    Err(error) if error.is_temporary() && retry == session.options.retries => {
                        return Err(Error::Unavailable(error.to_string()));
                    }
                    Err(error) if error.is_temporary() => session.back_off(retry).await,
                    result => return result.map(|part| (index, part)),
                }
                retry += 1;
            }
        };
        let concurrency = self.job.options().concurrency as usize;
        let parts = stream::iter(ranges.into_iter().enumerate()).map(put).buffer_unordered(concurrency);
        let mut parts: Vec<(usize, Part)> = parts.try_collect().await?;
        parts.sort_unstable_by_key(|(index, _)| *index);
        Ok(parts.into_iter().map(|(_, part)| part).collect())
    }

    async fn put_part(
        &self,
        request: &WriteRequest,
        upload: &Upload,
        number: usize,
        range: Range<u64>,
        digests: Digests,
    ) -> Result<Part> {
        let source = &self.job.source;
        let destination = &self.job.destination;
        let size = range.end - range.start;
        let mut download = None;
        if size > 0 {
            let call =
                source.call_content(Method::GET, self.version, self.original.attributes.encryption.customer_key());
            let bytes = format!("{}-{}", range.start, range.end - 1);
            let call = call.header("range", format!("bytes={bytes}"));
            // A store that decompresses objects would ignore the range.
            let coding =
                self.original.attributes.headers.get("content-encoding").filter(|coding| coding.as_slice() == b"gzip");
            let call = call.headers(coding.map(|coding| ("accept-encoding", coding)));
            let response = source.client.open(&call).await.map_err(Error::or_changed)?;
            if header(&response.headers, "etag").map(bare_etag).unwrap_or_default() != self.original.attributes.etag {
                return Err(Error::Changed);
            }
            let is_range = header(&response.headers, "content-range")
                .is_some_and(|text| text.starts_with(&format!("bytes {bytes}/")));
            if !is_range && size != self.version.entry.size {
                return Err(Error::Other("the source ignored the Range header of a request".to_owned()));
            }
            download = Some(response);
        }
        let call = destination.call_upload("UploadPart", Method::PUT, upload).query("partNumber", &number.to_string());
        let call = call.headers(destination.customer_headers(request.attributes.encryption.customer_key()));
        let call = call.headers(digests.trailer.map(|_| ("content-encoding", "aws-chunked")));
        let Sent { reply, md5, checksum } = match stream_body(&destination.client, call, download, size, digests).await
        {
            Err(error) if error.is_digest_mismatch() => return Err(Error::Network(error.to_string())),
            result => result.map_err(Error::or_changed)?,
        };
        Ok(Part {
            etag: reply.header("etag").ok_or_else(|| reply.malformed())?.to_owned(),
            size,
            md5: md5.unwrap_or_default(),
            checksum,
        })
    }

    /// Checks the parts that were read against the source's checksum, or else against its ETag.
    fn check_parts(&self, parts: &[Part], checksum: Option<StoredChecksum>, is_original: bool) -> Result<()> {
        let is_intact = match checksum {
            Some(expected) => combine(parts, expected) == Some(expected.value),
            None if is_original && self.original.attributes.encryption == Encryption::None => {
                let digests: Vec<u8> = parts.iter().flat_map(|part| part.md5.iter().copied()).collect();
                // Garage hashes the digests in hexadecimal.
                let etag =
                    |bytes: &[u8]| format!("{}-{}", hex(&Checksum::of(Algorithm::Md5, bytes).to_bytes()), parts.len());
                let etags = [etag(&digests), etag(hex(&digests).as_bytes())];
                etags.contains(&self.original.attributes.etag)
            }
            None => true,
        };
        if is_intact {
            Ok(())
        } else {
            Err(Error::Corrupt("the parts do not match the object's checksum or ETag".to_owned()))
        }
    }

    async fn complete(
        &self,
        request: &WriteRequest,
        upload: &Upload,
        parts: &[Part],
        checksum: Option<StoredChecksum>,
    ) -> Result<Written> {
        let element = |(index, part): (usize, &Part)| {
            let mut children =
                vec![Element::value("PartNumber", (index + 1).to_string()), Element::value("ETag", part.etag.as_str())];
            let value = part.checksum.filter(|_| checksum.is_some());
            children.extend(value.map(|value| Element::value(value.algorithm().element(), value.to_base64())));
            Element::group("Part", children)
        };
        let document = Element::group("CompleteMultipartUpload", parts.iter().enumerate().map(element).collect());
        let destination = &self.job.destination;
        let mut call = destination
            .call_upload("CompleteMultipartUpload", Method::POST, upload)
            .headers(request.condition.clone())
            .slow();
        call = call.headers(destination.customer_headers(request.attributes.encryption.customer_key()));
        if let Some(checksum) = checksum.filter(|checksum| checksum.kind == ChecksumKind::FullObject) {
            call = call.header("x-amz-checksum-type", checksum.kind.name());
            call = call.headers(combine(parts, checksum).map(|value| (value.algorithm().header(), value.to_base64())));
        }
        // A retry finds no upload if the first request completed it.
        let reply = destination.client.send(call.body(document.to_document())).await;
        let reply = reply.map_err(Error::or_changed)?;
        let document = reply.xml(&["CompleteMultipartUploadResult"])?;
        Ok(Written::new(&reply, document.get("ETag")))
    }
}

/// The checksum of the object that these parts form, by the method of `expected`.
fn combine(parts: &[Part], expected: StoredChecksum) -> Option<Checksum> {
    match expected.kind {
        ChecksumKind::FullObject => {
            let (first, rest) = parts.split_first()?;
            rest.iter().try_fold(first.checksum?, |sum, part| sum.combine(part.checksum?, part.size))
        }
        ChecksumKind::Composite => {
            let digests = parts.iter().filter_map(|part| part.checksum).flat_map(|checksum| checksum.to_bytes());
            Some(Checksum::of(expected.value.algorithm(), &digests.collect::<Vec<u8>>()))
        }
    }
}
