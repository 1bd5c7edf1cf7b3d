//! The attributes of a version: reading them, comparing them with those of its copy, and updating the copy.

pub(crate) mod acl;
pub(crate) mod annotations;
mod attributes;
mod compare;
mod copies;
pub(crate) mod grantees;
pub(crate) mod identity;
mod inert;
pub(crate) mod locks;
pub(crate) mod tags;
pub(crate) mod tokens;

use aws_lc_rs::digest;
use hyper::Method;
use trellis_s3api::object::import::INSPECT;

use crate::bucket::{BUCKET_ACL, Bucket, Reading, Version};
use crate::client::{Call, Download, header};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::loss::Loss;
pub(crate) use attributes::{Attributes, Encryption, StoredChecksum};
pub(crate) use compare::{Comparison, fixed_differences};
pub(crate) use copies::Signature;
pub(crate) use locks::lock_headers;
use tags::TAGGING;
pub(crate) use tags::encode_tags;

/// The retries after which content counts as unreadable, although the store lists it.
const READ_RETRIES: u32 = 2;

/// A version with all its attributes.
pub(crate) struct Description {
    pub(crate) attributes: Attributes,
    /// `None` if they cannot be copied, which has been reported.
    pub(crate) tags: Option<tags::Tags>,
    pub(crate) acl: Option<acl::Grants>,
    pub(crate) annotations: Option<annotations::Annotations>,
}

/// How much is known about a new copy.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    /// It may have been written.
    Attempt,
    /// It has been written, but the destination may have dropped attributes.
    Write,
    /// It has all the attributes of the write.
    Confirmation,
}

impl Description {
    /// Whether the version has attributes that PutObject does not set.
    pub(crate) fn needs_further_writes(&self) -> bool {
        self.acl.as_ref().is_some_and(|grants| !grants.is_empty())
            || self.annotations.as_ref().is_some_and(|names| !names.is_empty())
    }
}

impl Bucket {
    /// A GET or HEAD of a version's content, with the SSE-C key at this index of the options.
    pub(crate) fn call_content(&self, method: Method, version: Version<'_>, customer_key: Option<usize>) -> Call {
        let operation = if method == Method::HEAD { "HeadObject" } else { "GetObject" };
        let call = self.call_version(operation, method, version);
        let call = call.header("x-trellis-consistency", "linearizable");
        call.headers(self.customer_headers(customer_key))
    }

    pub(crate) fn customer_headers(&self, index: Option<usize>) -> Vec<(&'static str, String)> {
        let key = index.and_then(|index| self.client.session.options.customer_keys.get(index));
        key.map(|key| key.headers().to_vec()).unwrap_or_default()
    }

    /// Starts a GET or HEAD of a version, and checks that it is the one that was listed. Returns `None` if the version
    /// needs an SSE-C key that the run does not have.
    pub(crate) async fn open_version(
        &self,
        method: Method,
        version: Version<'_>,
    ) -> Result<Option<(Attributes, Download)>> {
        let keys = self.client.session.options.customer_keys.len();
        for customer_key in [None].into_iter().chain((0..keys).map(Some)) {
            let call = self.call_content(method.clone(), version, customer_key);
            let call = call.header("x-amz-checksum-mode", "ENABLED").header(INSPECT, "true");
            match self.client.open(&call).await {
                Ok(download) => {
                    let entry = version.entry;
                    let size = header(&download.headers, "content-length");
                    let mut attributes = Attributes::parse(&download.headers, entry, customer_key);
                    attributes.has_tags |= !self.counts_tags();
                    // SeaweedFS lists some objects with another ETag than the one that it returns here.
                    let is_listed = Some(attributes.etag.as_str()) == entry.etag.as_deref()
                        || attributes.modified_s == Some(entry.modified_ms / 1000);
                    if !is_listed || size.is_some_and(|size| size.parse() != Ok(entry.size)) {
                        return Err(Error::Changed);
                    }
                    return Ok(Some((attributes, download)));
                }
                Err(error) if customer_key.is_some() && error.has_status(&[400, 403]) && !error.is_temporary() => {}
                Err(error) if needs_customer_key(&error) => {}
                Err(error) => return Err(error.or_changed()),
            }
        }
        if method == Method::HEAD {
            // Only a response with a body shows that the cause is not another one, such as an expired session.
            let result = self.client.open(&self.call_content(Method::GET, version, None)).await;
            match result {
                Err(error) if needs_customer_key(&error) => {}
                Err(error) => return Err(error.or_changed()),
                Ok(_) => return Err(Error::Changed),
            }
        }
        Ok(None)
    }

    /// Whether the content of a version can be read to its end. Fails if the store itself is unavailable.
    pub(crate) async fn is_readable(&self, version: Version<'_>) -> Result<bool> {
        let session = &self.client.session;
        let _permit = session.stream_permit(version.entry.size).await;
        let read = async || {
            let opened = self.open_version(Method::GET, version).await?;
            let Some((_, mut download)) = opened else { return Ok(()) };
            while download.chunk(usize::MAX).await?.is_some() {}
            Ok::<(), Error>(())
        };
        for retry in 0..=session.options.retries.min(READ_RETRIES) {
            if retry > 0 {
                session.back_off(retry).await;
            }
            match read().await {
                Err(error) if error.is_temporary() => {}
                result => return result.map(|()| true),
            }
            // This waits for the end of an outage, so that it does not use up the attempts.
            self.look_up(version.key).await?;
        }
        Ok(false)
    }

    pub(crate) async fn head(&self, version: Version<'_>) -> Result<Option<Attributes>> {
        Ok(self.open_version(Method::HEAD, version).await?.map(|(attributes, _)| attributes))
    }

    /// Reads a version, and returns the SHA-256 of its content.
    pub(crate) async fn hash(&self, version: Version<'_>) -> Result<Option<Vec<u8>>> {
        let Some((_, mut download)) = self.open_version(Method::GET, version).await? else {
            return Ok(None);
        };
        let mut context = digest::Context::new(&digest::SHA256);
        while let Some(chunk) = download.chunk(usize::MAX).await? {
            context.update(&chunk);
        }
        Ok(Some(context.finish().as_ref().to_vec()))
    }
}

/// Whether a read failed for lack of an SSE-C key. A response to HEAD has no message.
fn needs_customer_key(error: &Error) -> bool {
    let mentions_encryption =
        |message: &str| ["encrypt", "customer", "sse-c"].iter().any(|word| message.contains(word));
    error.rejection().is_some_and(|rejection| {
        let message = rejection.message.to_ascii_lowercase();
        rejection.status == 400 && (message.is_empty() || mentions_encryption(&message)) && !error.is_invalid_key()
    })
}

impl Job {
    /// Reads the attributes of a source version that its headers do not contain.
    pub(crate) async fn describe(&self, version: Version<'_>, attributes: Attributes) -> Result<Description> {
        self.check_permissions(version, &attributes).await?;
        let mut description = Description {
            tags: self.source_tags(version, &attributes).await?,
            acl: self.source_grants(version, &attributes).await?,
            annotations: self.source_annotations(version, &attributes).await?,
            attributes,
        };
        self.reactivate(&mut description);
        description.acl = (description.acl).and_then(|grants| self.safe_grants(grants, Some(version.key)));
        if self.options().backup {
            self.deactivate(version.key, &mut description);
        }
        Ok(description)
    }

    /// Records the attributes that a copy has when it is written, and that replace those of an earlier copy.
    pub(crate) fn record_initial_attributes(&self, source: Version<'_>, original: &Description, stage: Stage) {
        let tags = original.tags.as_ref().filter(|tags| !tags.is_empty());
        let subjects =
            [TAGGING, BUCKET_ACL, locks::LEGAL_HOLD].map(|subresource| self.attribute(source, subresource.query));
        for (subject, value) in subjects.into_iter().zip([tags, None, None]) {
            match stage {
                Stage::Attempt => self.record_attempt(subject, value),
                Stage::Write => {
                    self.record_absence(subject);
                    self.record_attempt(subject, value);
                }
                Stage::Confirmation => self.record_copy(subject, value),
            }
        }
    }

    /// Checks that the source's key may read the tags and locks that a response does not show. A policy can deny that for
    /// only some objects.
    async fn check_permissions(&self, version: Version<'_>, attributes: &Attributes) -> Result<()> {
        // MinIO shows the number of tags to every reader.
        let may_have_tags = !attributes.has_tags && !self.source.is_minio();
        let may_be_locked = self.source.has_lock != Some(false);
        let hidden = [
            (TAGGING, Loss::Tags, may_have_tags),
            (locks::RETENTION, Loss::Locks, may_be_locked && attributes.retention.is_none()),
            (locks::LEGAL_HOLD, Loss::Locks, may_be_locked && !attributes.has_legal_hold),
        ];
        let check = || async {
            for (subresource, loss, may_exist) in hidden {
                if may_exist && let Reading::Denied(error) = self.source.read(subresource, Some(version)).await? {
                    self.lose(loss, Some(version.key), error);
                }
            }
            Ok::<(), Error>(())
        };
        if attributes.may_be_withheld || self.options().verify {
            return check().await;
        }
        // A node of 0.6.0 does not report that it withholds them, so one object of each bucket is checked in any case.
        self.permission_check.get_or_try_init(check).await.map(drop)
    }
}
