//! Continues the multipart uploads of an interrupted run, without local state.
//!
//! S3 does not show the attributes with which an upload was created. An upload therefore gets a label: an additional part
//! that holds a digest of its source and its attributes, and that its completion leaves out. A later run that computes
//! the same label keeps the stored parts.

use std::collections::BTreeMap;

use hyper::Method;
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::object::{hex, unhex};

use super::Transfer;
use super::multipart::{PARTS_MAX, Part, Upload};
use super::request::WriteRequest;
use crate::client::{Call, bare_etag};
use crate::error::Result;
use crate::job::Job;
use crate::xml::Element;

const LABEL_PREFIX: &str = "trellis mirror ";
/// The size of a label, which ends with a SHA-256 in hexadecimal.
const LABEL_BYTES: u64 = LABEL_PREFIX.len() as u64 + 64;
/// The most parts of an upload with a label. The unused number before the label distinguishes it from content.
const LABELLED_PARTS_MAX: u64 = PARTS_MAX - 2;

/// Stored parts by their numbers.
pub(super) type Parts = BTreeMap<u64, Part>;

impl Transfer<'_> {
    /// The label of an upload that `create` starts; `None` if such an upload cannot be continued.
    pub(super) fn label(&self, request: &WriteRequest, create: &Call, sizes: &[u64]) -> Option<String> {
        let is_resumable = self.job.can_label()
            && request.attributes.encryption.shows_md5()
            && (2..=LABELLED_PARTS_MAX).contains(&(sizes.len() as u64));
        is_resumable.then(|| {
            let bucket = &self.job.source.name;
            let entry = self.version.entry;
            let replaces = self.replaces;
            let identity = format!("{bucket} {entry:?} {replaces:?} {sizes:?} {:?}", create.headers);
            let digest = Checksum::of(Algorithm::Sha256, identity.as_bytes());
            format!("{LABEL_PREFIX}{}", hex(&digest.to_bytes()))
        })
    }
}

impl Job {
    /// Whether the destination is known to complete an upload without some of its parts.
    fn can_label(&self) -> bool {
        let destination = &self.destination;
        destination.is_trellis() || destination.is_minio() || destination.is_amazon()
    }

    /// Labels an upload, and returns whether the destination accepted that.
    pub(super) async fn put_label(&self, upload: &Upload, label: &str, algorithm: Option<Algorithm>) -> Result<bool> {
        let call = self.destination.call_upload("UploadPart", Method::PUT, upload);
        let checksum = algorithm.map(|algorithm| Checksum::of(algorithm, label.as_bytes()));
        let call = call.query("partNumber", &PARTS_MAX.to_string());
        let call = call.headers(checksum.map(|checksum| (checksum.algorithm().header(), checksum.to_base64())));
        let rejection = self.destination.try_write(call.document(label.to_owned())).await?;
        Ok(rejection.is_none())
    }

    /// Finds the upload of a key that has this label, and returns it with its parts.
    pub(super) async fn find_upload(&self, key: &str, label: &str) -> Result<Option<(Upload, Parts)>> {
        let md5 = Checksum::of(Algorithm::Md5, label.as_bytes()).to_bytes();
        for upload in self.list_uploads(Some(key)).await? {
            if self.read_label(&upload).await?.is_some_and(|part| part.md5 == md5) {
                let parts = self.list_parts(&upload, 0).await?;
                return Ok(Some((upload, parts)));
            }
        }
        Ok(None)
    }

    /// Aborts all labelled uploads. Once every key has been copied, their sources no longer exist.
    pub(crate) async fn abort_labelled_uploads(&self) -> Result<()> {
        if !self.can_label() || self.options().dry_run {
            return Ok(());
        }
        for upload in self.list_uploads(None).await? {
            if self.read_label(&upload).await?.is_some() {
                self.abort_upload(&upload).await;
            }
        }
        Ok(())
    }

    async fn read_label(&self, upload: &Upload) -> Result<Option<Part>> {
        let mut parts = self.list_parts(upload, LABELLED_PARTS_MAX).await?;
        let label = parts.remove(&PARTS_MAX);
        Ok(label.filter(|part| part.size == LABEL_BYTES && !parts.contains_key(&(PARTS_MAX - 1))))
    }

    /// The first page of the uploads of a key, or else of the bucket.
    async fn list_uploads(&self, key: Option<&str>) -> Result<Vec<Upload>> {
        let call = self.destination.call("ListMultipartUploads", Method::GET);
        let call = call.query("uploads", "").optional("prefix", key);
        let listing = self.read_listing(call, "ListMultipartUploadsResult").await?;
        let parse = |listed: &Element| {
            Some(Upload { key: listed.get("Key")?.to_owned(), id: listed.get("UploadId")?.to_owned() })
        };
        let uploads = listing.all("Upload").filter_map(parse);
        Ok(uploads.filter(|upload| key.is_none_or(|key| upload.key == key)).collect())
    }

    /// The parts of an upload whose numbers are greater than `marker`.
    async fn list_parts(&self, upload: &Upload, mut marker: u64) -> Result<Parts> {
        let mut parts = Parts::new();
        loop {
            let call = self.destination.call_upload("ListParts", Method::GET, upload);
            let call = call.query("part-number-marker", &marker.to_string());
            let page = self.read_listing(call, "ListPartsResult").await?;
            parts.extend(page.all("Part").filter_map(parse_part));
            let next = page.get("NextPartNumberMarker").and_then(|text| text.parse().ok());
            match next.filter(|next| *next != marker && page.get("IsTruncated") == Some("true")) {
                Some(next) => marker = next,
                None => return Ok(parts),
            }
        }
    }

    /// Reads a listing. It is empty if the destination rejects the request, because a copy can always start again.
    async fn read_listing(&self, call: Call, root: &str) -> Result<Element> {
        match self.destination.client.send(call).await {
            Ok(reply) => Ok(reply.xml(&[root]).unwrap_or_default()),
            Err(error) if error.is_final_rejection() => Ok(Element::default()),
            Err(error) => Err(error),
        }
    }
}

fn parse_part(element: &Element) -> Option<(u64, Part)> {
    let etag = element.get("ETag")?;
    let checksum = |algorithm: Algorithm| Checksum::from_base64(algorithm, element.get(algorithm.element())?);
    let part = Part {
        etag: etag.to_owned(),
        size: element.get("Size")?.parse().ok()?,
        md5: unhex::<16>(bare_etag(etag))?.to_vec(),
        checksum: Algorithm::ALL.into_iter().find_map(checksum),
    };
    Some((element.get("PartNumber")?.parse().ok()?, part))
}
