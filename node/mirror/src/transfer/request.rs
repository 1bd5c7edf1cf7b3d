//! The attributes that a write requests, and how they are reduced if the destination rejects one.

use std::collections::BTreeMap;

use trellis_s3api::object::import::LAST_MODIFIED;

use crate::client::Call;
use crate::error::Error;
use crate::job::Job;
use crate::listing::Entry;
use crate::loss::Loss;
use crate::object::{Attributes, Description, Encryption, Signature, acl, encode_tags, lock_headers};

/// Words in the code or the message of an error, and the attribute that they concern. Stores share no codes for this.
const CAUSES: [(Loss, &[&str]); 8] = [
    (Loss::Parts, &["same length", "same size"]),
    (Loss::StorageClasses, &["storageclass", "storage class", "storage-class"]),
    (Loss::Encryption, &["kms", "encrypt", "sse-c"]),
    (Loss::Locks, &["objectlock", "object lock", "object-lock", "retain", "retention", "legal"]),
    (Loss::Tags, &["invalidtag", "tagging", " tag"]),
    (Loss::Metadata, &["metadata", "x-amz-meta"]),
    (Loss::Headers, &["redirect", "expires", "content-"]),
    (Loss::Checksums, &["checksum", "trailer", "chunk", "streaming", "sha256"]),
];

/// The attributes with which a version is written.
#[derive(Clone)]
pub(super) struct WriteRequest {
    pub(super) attributes: Attributes,
    tags: Option<String>,
    /// The headers of the ACL. A mirror sets the ACL afterwards, and its ledger records whether that is still to do.
    acl: BTreeMap<String, String>,
    pub(super) modified_ms: Option<u64>,
    /// Whether a checksum may be sent after the body.
    pub(super) allows_trailers: bool,
    /// Whether checksums were dropped after an error that does not name them.
    pub(super) suspects_checksums: bool,
    /// Whether the parts may have the sizes of the source's.
    pub(super) keeps_parts: bool,
    /// See [`Call::keeps_spaces`].
    keeps_spaces: bool,
    /// Whether the content must match the digests that the source reports.
    pub(super) checks_source: bool,
    /// The header that makes PutObject or CompleteMultipartUpload conditional.
    pub(super) condition: Option<(&'static str, String)>,
}

/// What to do after a write was rejected.
pub(super) enum Fallback {
    /// Repeat the write, whose request has been reduced.
    Retry,
    /// Skip the version, because it could only be written with this loss, which has not been accepted.
    Skip(Loss),
    Fail,
}

impl WriteRequest {
    pub(super) fn new(job: &Job, original: &Description, modified_ms: Option<u64>) -> WriteRequest {
        let mut request = WriteRequest {
            attributes: original.attributes.clone(),
            tags: original.tags.as_ref().filter(|tags| !tags.is_empty()).map(encode_tags),
            acl: match &original.acl {
                Some(grants) if job.is_restore() => acl::to_headers(job.destination.owner.as_deref(), grants),
                Some(_) | None => BTreeMap::new(),
            },
            modified_ms,
            allows_trailers: true,
            suspects_checksums: false,
            keeps_parts: true,
            keeps_spaces: false,
            checks_source: true,
            condition: None,
        };
        if job.destination.has_lock == Some(false) {
            request.drop_attribute(Loss::Locks);
        }
        request
    }

    /// Adds the headers of PutObject and CreateMultipartUpload, apart from those of checksums.
    pub(super) fn apply(&self, job: &Job, mut call: Call) -> Call {
        call.keeps_spaces = self.keeps_spaces;
        let attributes = &self.attributes;
        call.headers(&attributes.headers)
            .headers(&attributes.metadata)
            .headers(attributes.storage_class.as_ref().map(|class| ("x-amz-storage-class", class)))
            .headers(self.tags.as_ref().map(|tags| ("x-amz-tagging", tags)))
            .headers(&self.acl)
            .headers(lock_headers(attributes, job.session.now_ms()))
            .headers(attributes.encryption.headers())
            .headers(job.destination.customer_headers(attributes.encryption.customer_key()))
            .headers(self.modified_ms.map(|time_ms| (LAST_MODIFIED, time_ms.to_string())))
    }

    /// The signature that the copy of `source` will have. Its ETag is unpredictable with SSE-KMS and SSE-C.
    pub(super) fn signature(&self, source: &Entry, replaces: Option<&Entry>) -> Signature<'_> {
        let attributes = &self.attributes;
        // Trellis raises a time that is not after that of the previous object.
        let is_kept = |time_ms: &u64| replaces.is_none_or(|previous| previous.modified_ms < *time_ms);
        let checksum = attributes.checksum.filter(|_| !attributes.encryption.shows_md5());
        match (self.modified_ms.filter(is_kept), checksum) {
            (Some(time_ms), _) => Signature::Imported(source.size, time_ms),
            (None, Some(checksum)) => Signature::content(&checksum.value.to_base64(), attributes),
            (None, None) => Signature::content(&attributes.etag, attributes),
        }
    }

    /// The value of an attribute that many objects share, so that its rejection applies to all of them.
    fn shared_value(&self, loss: Loss) -> Option<String> {
        let attributes = &self.attributes;
        if loss == Loss::Encryption {
            (attributes.encryption != Encryption::None).then(|| attributes.encryption.describe())
        } else if loss == Loss::Parts {
            Some(String::new())
        } else if loss == Loss::Checksums {
            attributes.checksum.map(|checksum| format!("{:?}", checksum.method()))
        } else {
            attributes.storage_class.clone().filter(|_| loss == Loss::StorageClasses)
        }
    }

    /// Removes or weakens an attribute, and returns whether the request had it.
    fn drop_attribute(&mut self, loss: Loss) -> bool {
        let attributes = &mut self.attributes;
        match loss {
            Loss::StorageClasses => attributes.storage_class.take().is_some(),
            Loss::Encryption => {
                let weaker = match attributes.encryption {
                    Encryption::Kms(..) | Encryption::Customer(_) => Encryption::Managed,
                    Encryption::Managed | Encryption::None => Encryption::None,
                };
                std::mem::replace(&mut attributes.encryption, weaker) != Encryption::None
            }
            Loss::Locks => attributes.retention.take().is_some() | std::mem::take(&mut attributes.has_legal_hold),
            Loss::Tags => self.tags.take().is_some(),
            Loss::Acls => !std::mem::take(&mut self.acl).is_empty(),
            Loss::Metadata => !std::mem::take(&mut attributes.metadata).is_empty(),
            Loss::Headers => !std::mem::take(&mut attributes.headers).is_empty(),
            Loss::Checksums => attributes.checksum.take().is_some() || std::mem::take(&mut self.allows_trailers),
            Loss::Parts => std::mem::take(&mut self.keeps_parts),
            Loss::Buckets
            | Loss::Versions
            | Loss::OlderVersions
            | Loss::ModificationTimes
            | Loss::Keys
            | Loss::UnlistedKeys
            | Loss::CustomerKeys
            | Loss::Annotations
            | Loss::BucketSettings
            | Loss::K2v
            | Loss::Repositories
            | Loss::Integrity
            | Loss::Conflicts => false,
        }
    }

    /// Drops the attribute, unless no later run could add it to the copy and the user has not accepted that.
    pub(super) fn reduce(&mut self, job: &Job, loss: Loss) -> Fallback {
        let needs_consent = !matches!(loss, Loss::Tags | Loss::Locks | Loss::Checksums);
        match self.drop_attribute(loss) {
            true if needs_consent && !job.options().accepts(loss) => Fallback::Skip(loss),
            true => Fallback::Retry,
            false => Fallback::Fail,
        }
    }

    /// Drops the attributes that the destination is known to reject. Returns a loss and its cause if the version must
    /// be skipped.
    pub(super) fn avoid_known_rejections(&mut self, job: &Job) -> Option<(Loss, String)> {
        for loss in [Loss::StorageClasses, Loss::Encryption, Loss::Checksums] {
            while let Some(value) = self.shared_value(loss) {
                let is_server_side = loss == Loss::Encryption && self.attributes.encryption.customer_key().is_none();
                let cause = if is_server_side && !job.can_encrypt {
                    Some(format!("the destination does not support {value}"))
                } else {
                    job.rejections.lock().get(&(loss, value)).cloned()
                };
                let Some(cause) = cause else { break };
                if let Fallback::Skip(loss) = self.reduce(job, loss) {
                    return Some((loss, cause));
                }
            }
        }
        None
    }

    /// Reduces the request after the destination has rejected it.
    pub(super) fn fall_back(&mut self, job: &Job, error: &Error) -> Fallback {
        let Some(rejection) = error.rejection().filter(|rejection| !rejection.operation.starts_with("Get")) else {
            return Fallback::Fail;
        };
        let text = format!("{} {}", rejection.code, rejection.message).to_ascii_lowercase();
        if text.contains("signature") {
            let is_first_attempt = !std::mem::replace(&mut self.keeps_spaces, true);
            return if is_first_attempt { Fallback::Retry } else { self.retry_without_checksums() };
        }
        // The object is then written with a private ACL, and the attempt to change that reports the loss.
        let may_concern_acl =
            rejection.status == 403 || ["acl", "grant", "invalid id"].iter().any(|word| text.contains(word));
        if may_concern_acl && self.drop_attribute(Loss::Acls) {
            return Fallback::Retry;
        }
        for (loss, words) in CAUSES {
            // These errors name a header, but concern the encoding of the body.
            let is_misleading = loss == Loss::Headers && text.contains("sha256");
            if is_misleading || !words.iter().any(|word| text.contains(word)) {
                continue;
            }
            let value = self.shared_value(loss);
            let fallback = self.reduce(job, loss);
            if !matches!(fallback, Fallback::Fail) {
                // A checksum may be rejected only for multipart uploads, or only for this object.
                let is_general = loss != Loss::Checksums || rejection.operation == "PutObject";
                job.rejections
                    .lock()
                    .extend(value.filter(|_| is_general).map(|value| ((loss, value), error.to_string())));
                return fallback;
            }
        }
        if error.is_unsupported() && (self.condition.is_none() || !error.has_status(&[501])) {
            self.retry_without_checksums()
        } else {
            Fallback::Fail
        }
    }

    /// Google Cloud Storage rejects checksums as a wrong signature or an invalid argument.
    fn retry_without_checksums(&mut self) -> Fallback {
        let may_send_checksum = self.attributes.checksum.is_some() || self.attributes.md5.is_none();
        if !may_send_checksum || std::mem::replace(&mut self.suspects_checksums, true) {
            return Fallback::Fail;
        }
        (self.attributes.checksum, self.allows_trailers, self.keeps_spaces) = (None, false, false);
        Fallback::Retry
    }

    /// Identifies writes that the destination is bound to treat alike, so that only the first needs to be read back.
    /// `None` if the treatment may depend on the values.
    pub(super) fn shape(&self) -> Option<String> {
        let attributes = &self.attributes;
        let is_plain = |value: &Vec<u8>| {
            value.iter().all(|byte| matches!(byte, b' '..=b'~')) && !value.is_empty() && !value.starts_with(b"=?")
        };
        let is_unusual = attributes.retention.is_some()
            || attributes.has_legal_hold
            || attributes.has_hidden_metadata
            || attributes.headers.contains_key("expires")
            || !attributes.headers.values().chain(attributes.metadata.values()).all(is_plain)
            || self.tags.as_ref().is_some_and(|tags| tags.contains('%'));
        let names: Vec<&String> = attributes.headers.keys().chain(attributes.metadata.keys()).collect();
        let shared = [Loss::StorageClasses, Loss::Encryption, Loss::Checksums].map(|loss| self.shared_value(loss));
        (!is_unusual).then(|| format!("{names:?} {shared:?} {}", self.tags.is_some()))
    }
}
