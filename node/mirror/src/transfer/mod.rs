//! Copies one version.
//!
//! The destination verifies the content against the source's ETag or checksum wherever one is known, so a transfer is
//! protected from end to end. Stores silently ignore attributes that they do not support, so copies are read back.

mod multipart;
mod request;
mod resume;
mod stream;

use std::sync::atomic::Ordering;

use hyper::Method;
use trellis_s3api::checksum::{Algorithm, ChecksumKind};
use trellis_s3api::object::PUT_MAX_BYTES;
use trellis_s3api::object::import::{INSPECT, LAST_MODIFIED, NEW_CHANGE_TOKEN};

use crate::bucket::Version;
use crate::client::{Download, Reply, bare_etag};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::ledger::Subject;
use crate::listing::{Entry, NULL_VERSION};
use crate::loss::Loss;
use crate::object::{Comparison, Description, Encryption, Signature, Stage, fixed_differences};
pub(crate) use multipart::Upload;
use request::{Fallback, WriteRequest};
use stream::Digests;

/// The errors for a write whose condition does not hold.
pub(crate) const CONDITION_ERRORS: &[&str] = &["PreconditionFailed", "ConditionalRequestConflict", "NoSuchKey"];
/// The number of [shapes](WriteRequest::shape) that a job remembers.
const SHAPES_MAX: usize = 1024;

/// The result of copying a version.
pub(crate) enum Outcome {
    /// The destination has this new version. Its time is not set.
    Copied(Entry),
    /// The version was not copied because of this loss, which has been reported.
    Skipped(Loss),
}

/// The response to a write.
struct Written {
    version: Box<str>,
    etag: Box<str>,
    encryption: Encryption,
    /// The modification time that Trellis confirmed.
    modified_ms: Option<u64>,
    /// The [change token](Entry::token) that Trellis reported.
    token: Option<Box<str>>,
}

impl Written {
    fn new(reply: &Reply, etag: Option<&str>) -> Written {
        Written {
            version: reply.header("x-amz-version-id").unwrap_or(NULL_VERSION).into(),
            etag: bare_etag(etag.unwrap_or_default()).into(),
            encryption: Encryption::parse(&reply.headers),
            modified_ms: reply.header(LAST_MODIFIED).and_then(|text| text.parse().ok()),
            token: reply.header(NEW_CHANGE_TOKEN).map(Box::from),
        }
    }
}

/// The copy of one version.
struct Transfer<'a> {
    job: &'a Job,
    version: Version<'a>,
    original: &'a Description,
    /// The ID of the key's newest version in the destination.
    replaces: Option<&'a str>,
}

impl Job {
    /// Copies a version that is not a delete marker. `modified_ms` is the time that the copy should have, and `replaces`
    /// the key's newest version in the destination. The copy gets the attributes in `description`, if there is one,
    /// instead of the source's.
    pub(crate) async fn copy(
        &self,
        version: Version<'_>,
        description: Option<Description>,
        modified_ms: Option<u64>,
        replaces: Option<&Entry>,
    ) -> Result<Outcome> {
        let key = version.key;
        let entry = version.entry;
        let is_dry_run = self.options().dry_run;
        let is_multipart =
            (entry.parts().is_some() || entry.size > PUT_MAX_BYTES) && self.destination.content_addressing.is_none();
        let (method, streamed_bytes) =
            if is_multipart || is_dry_run { (Method::HEAD, 0) } else { (Method::GET, entry.size) };
        let _permit = self.session.stream_permit(streamed_bytes).await;
        let Some((attributes, download)) = self.source.open_version(method, version).await? else {
            return Ok(self.skip(Loss::CustomerKeys, key, "no SSE-C key matches"));
        };
        let original = match description {
            Some(description) => description,
            None => self.describe(version, attributes).await?,
        };
        let transfer =
            Transfer { job: self, version, original: &original, replaces: replaces.map(|entry| &*entry.version) };
        let is_sendable = |time_ms: &u64| self.policy().keeps_times && !self.policy().is_in_future(*time_ms);
        let mut request = WriteRequest::new(self, &original, modified_ms.filter(is_sendable));
        if let Some((loss, cause)) = request.avoid_known_rejections(self) {
            return Ok(self.skip(loss, key, &cause));
        }
        if is_multipart
            && let Some(cause) = transfer.known_rejection_of_parts().await?
            && let Fallback::Skip(loss) = request.reduce(self, Loss::Parts)
        {
            return Ok(self.skip(loss, key, &cause));
        }
        if self.rejects_trailers.load(Ordering::Relaxed) {
            request.allows_trailers = false;
            request.attributes.checksum.take_if(|_| is_multipart);
        }
        if is_dry_run {
            if modified_ms != request.modified_ms {
                self.lose_time(key);
            }
            return Ok(Outcome::Copied(entry.clone()));
        }
        if !self.destination.is_versioned() {
            self.record_attempt(Subject::Object(key), Some(&request.signature(entry, replaces)));
        }
        if !self.destination.is_versioned() || self.is_restore() {
            request.condition = self.condition(replaces);
        }
        self.record_initial_attributes(version, &original, Stage::Attempt);
        self.record_pending_annotations(version, &original);
        let is_conditional = request.condition.is_some();
        let mut download = Some(download);
        let mut mismatches = 0;
        let written = loop {
            let result = if is_multipart {
                transfer.put_parts(&request).await
            } else {
                transfer.put(&request, download.take()).await
            };
            let error = match result {
                Ok(written) => break written,
                Err(error) => error,
            };
            if matches!(error, Error::Corrupt(_)) || error.is_digest_mismatch() {
                // A mismatch that repeats is not caused by the network.
                mismatches += 1;
                match mismatches {
                    1 => {}
                    2 if self.options().accepts(Loss::Integrity) => request.checks_source = false,
                    2 => return Ok(self.skip(Loss::Integrity, key, &error.to_string())),
                    _ => return Err(error),
                }
            } else if request.condition.is_some() && error.has_code(CONDITION_ERRORS) {
                return Err(Error::Changed);
            } else if error.is_invalid_key() {
                return Ok(self.skip(Loss::Keys, key, &error.to_string()));
            } else if error.is_final_rejection() || error.has_code(&["kms:KeyNotFound"]) {
                match request.fall_back(self, &error) {
                    Fallback::Retry => {}
                    Fallback::Skip(loss) => return Ok(self.skip(loss, key, &error.to_string())),
                    Fallback::Fail if request.condition.is_some() && error.has_status(&[501]) => {
                        request.condition = None
                    }
                    Fallback::Fail => return Err(error),
                }
            } else {
                return Err(error);
            }
        };
        self.rejects_trailers.fetch_or(request.suspects_checksums, Ordering::Relaxed);
        if is_conditional && request.condition.is_none() {
            self.rejects_conditions.store(true, Ordering::Relaxed);
        }
        if !self.destination.is_versioned() {
            let signature = match written.modified_ms {
                Some(time_ms) => Signature::Stored(&written.etag, time_ms),
                None => Signature::content(&written.etag, &request.attributes),
            };
            self.record_copy(Subject::Object(key), Some(&signature));
        }
        self.record_initial_attributes(version, &original, Stage::Write);
        if !request.checks_source {
            self.lose(Loss::Integrity, Some(key), "copied as it was read".to_owned());
        }
        transfer.check_copy(&request, written, modified_ms).await
    }

    /// The header that protects an object which a client writes to the destination after it was listed.
    pub(crate) fn condition(&self, replaces: Option<&Entry>) -> Option<(&'static str, String)> {
        if self.options().overwrites() || self.rejects_conditions.load(Ordering::Relaxed) {
            return None;
        }
        Some(match replaces.and_then(|entry| entry.etag.as_ref()) {
            Some(etag) => ("if-match", format!("\"{etag}\"")),
            None => ("if-none-match", "*".to_owned()),
        })
    }

    fn skip(&self, loss: Loss, key: &str, cause: &str) -> Outcome {
        self.lose(loss, Some(key), format!("not copied: {cause}"));
        Outcome::Skipped(loss)
    }

    /// Reports that a copy does not have the modification time of its source.
    pub(crate) fn lose_time(&self, key: &str) {
        let detail = if self.policy().keeps_times {
            "the copy was written without an operator key, or the source's time is in the future or \
                 before that of the previous version"
        } else {
            "the destination is not Trellis, or its key is not an operator"
        };
        self.lose(Loss::ModificationTimes, Some(key), detail.to_owned());
    }
}

impl Transfer<'_> {
    /// Copies the version with one PUT. `download` is its content, if that has been requested already.
    async fn put(&self, request: &WriteRequest, download: Option<Download>) -> Result<Written> {
        let job = self.job;
        let size = self.version.entry.size;
        let download = match download {
            Some(download) => download,
            None => {
                let opened = job.source.open_version(Method::GET, self.version).await?;
                let unchanged = opened.filter(|(attributes, _)| attributes.etag == self.original.attributes.etag);
                unchanged.ok_or(Error::Changed)?.1
            }
        };
        let attributes = &request.attributes;
        let md5 = attributes.md5.filter(|_| request.checks_source);
        let checksum =
            attributes.checksum.filter(|checksum| request.checks_source && checksum.kind == ChecksumKind::FullObject);
        let mut call = request.apply(job, job.destination.call("PutObject", Method::PUT).key(self.version.key));
        call = call.headers(request.condition.clone());
        call = call.headers(job.destination.lists_tokens.then_some((INSPECT, "true")));
        call = call.headers(md5.map(|md5| ("content-md5", base64_simd::STANDARD.encode_to_string(md5))));
        call = call.headers(checksum.map(|checksum| (checksum.value.algorithm().header(), checksum.value.to_base64())));
        // A store may ignore a checksum. Object Lock requires some digest.
        let is_locked = attributes.retention.is_some() || attributes.has_legal_hold;
        let needs_trailer = md5.is_none() && checksum.is_none() && (!attributes.encryption.shows_md5() || is_locked);
        let digests = Digests {
            md5: md5.is_none(),
            trailer: (needs_trailer && request.allows_trailers).then_some(Algorithm::Crc32),
        };
        if digests.trailer.is_some() {
            let codings = [Some(&b"aws-chunked"[..]), attributes.headers.get("content-encoding").map(Vec::as_slice)];
            let codings = codings.into_iter().flatten().collect::<Vec<_>>().join(&b',');
            call = call.header("content-encoding", codings);
        }
        let sent = stream::stream(&job.destination.client, call, Some(download), size, digests).await?;
        Ok(Written::new(&sent.reply, sent.reply.header("etag")))
    }

    /// Completes a new copy, and reports how it differs from its source.
    async fn check_copy(&self, request: &WriteRequest, written: Written, modified_ms: Option<u64>) -> Result<Outcome> {
        let job = self.job;
        let key = self.version.key;
        let entry = Entry {
            version: written.version,
            etag: Some(written.etag),
            size: self.version.entry.size,
            modified_ms: 0,
            token: written.token,
        };
        if is_unusual(key) && job.destination.newest_version(key).await?.is_none() {
            return Ok(job.skip(Loss::Keys, key, "the destination stored the object under another key"));
        }
        let is_multipart = entry.parts().is_some();
        let mut has_time =
            modified_ms.is_none() || (request.modified_ms.is_some() && written.modified_ms == modified_ms);
        if !is_multipart && !request.attributes.encryption.is_preserved_by(&written.encryption) {
            let value = request.attributes.encryption.describe();
            let cause = "the destination ignores the request for encryption";
            job.rejections.lock().insert((Loss::Encryption, value), cause.to_owned());
        }

        // The shape of the original request, because a reduced one is a loss however the destination treats it.
        let shape = WriteRequest::new(job, self.original, None).shape();
        let has_lock = self.original.attributes.retention.is_some() || self.original.attributes.has_legal_hold;
        let is_routine = entry.etag == self.version.entry.etag
            && !is_multipart
            && !has_lock
            && !self.original.needs_further_writes();
        let shape = shape.filter(|shape| is_routine && request.shape().as_ref() == Some(shape));
        let destination = Version { key, entry: &entry };
        let mut has_acl = self.original.attributes.may_have_acl;
        let is_faithful = if shape.as_ref().is_some_and(|shape| job.confirmed_shapes.lock().contains(shape)) {
            job.record_initial_attributes(self.version, self.original, Stage::Confirmation);
            true
        } else {
            let copy = job.destination.head(destination).await?.ok_or(Error::Changed)?;
            if !job.destination.is_versioned()
                && written.modified_ms.is_none()
                && entry.etag.as_deref() == Some(copy.etag.as_str())
            {
                // The destination may have changed the headers or the metadata.
                job.record_copy(Subject::Object(key), Some(&Signature::content(&copy.etag, &copy)));
            }
            has_time |= is_multipart
                && request.modified_ms.is_some()
                && copy.modified_s == modified_ms.map(|time_ms| time_ms / 1000);
            let comparison =
                Comparison { source: self.version, original: self.original, destination, copy: &copy, is_new: true };
            let differences = fixed_differences(comparison);
            let is_faithful = job.update(comparison).await? == (false, false) && differences.is_empty();
            for (loss, detail) in differences {
                job.lose(loss, Some(key), detail);
            }
            let mut shapes = job.confirmed_shapes.lock();
            if is_faithful && shapes.len() < SHAPES_MAX {
                shapes.extend(shape);
            }
            has_acl |= copy.may_have_acl;
            is_faithful
        };
        if is_faithful && request.checks_source {
            job.record_match([self.version, destination], has_acl).await?;
        }
        if !has_time {
            job.lose_time(key);
        }
        Ok(Outcome::Copied(entry))
    }
}

/// Whether a key has no segment that normalising it as a path would remove.
fn is_normalised(key: &str) -> bool {
    let path = key.strip_suffix('/').unwrap_or(key);
    !path.split('/').any(|segment| matches!(segment, "" | "." | ".."))
}

/// Whether a store or a proxy might change this key.
fn is_unusual(key: &str) -> bool {
    !is_normalised(key)
        || key.trim() != key
        || key.contains(|character: char| character.is_control() || character == '\\')
}
