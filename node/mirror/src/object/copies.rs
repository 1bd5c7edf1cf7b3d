//! Recognises earlier copies in a bucket without versioning, where a write destroys an object and all its attributes.

use serde::Serialize;

use super::Attributes;
use super::attributes::Headers;
use crate::bucket::Version;
use crate::error::Result;
use crate::job::Job;
use crate::ledger::Subject;
use crate::listing::Entry;

/// What the ledger records of an object. Only a time shows that a client has written the same object again, but most
/// stores do not report it for a write.
#[derive(Serialize)]
pub(crate) enum Signature<'a> {
    /// The ETag and the modification time.
    Stored(&'a str, u64),
    /// The size and the imported modification time, which are known before the write.
    Imported(u64, u64),
    /// The ETag or the checksum, the headers and the metadata.
    Content(String, Headers, &'a Headers),
}

impl<'a> Signature<'a> {
    pub(crate) fn stored(entry: &'a Entry) -> Signature<'a> {
        Signature::Stored(entry.etag.as_deref().unwrap_or_default(), entry.modified_ms)
    }

    pub(crate) fn content(digest: &str, attributes: &'a Attributes) -> Signature<'a> {
        Signature::Content(digest.to_owned(), attributes.headers.clone(), &attributes.metadata)
    }

    /// All signatures under which an object may have been recorded.
    fn all(entry: &'a Entry, attributes: Option<&'a Attributes>) -> Vec<Signature<'a>> {
        let mut signatures = vec![Signature::stored(entry), Signature::Imported(entry.size, entry.modified_ms)];
        if let Some(attributes) = attributes {
            // A store adds a default type if the write has none.
            let mut untyped = attributes.headers.clone();
            untyped.remove("content-type");
            let checksum = attributes.checksum.map(|checksum| checksum.value.to_base64());
            for digest in checksum.into_iter().chain([attributes.etag.clone()]) {
                signatures.push(Signature::content(&digest, attributes));
                signatures.push(Signature::Content(digest, untyped.clone(), &attributes.metadata));
            }
        }
        signatures
    }
}

impl Job {
    /// Whether the run may replace the content, the headers and the metadata of an object in the destination.
    pub(crate) fn may_replace_content(&self, existing: Version<'_>, attributes: Option<&Attributes>) -> bool {
        let is_replaceable =
            |signature: &Signature<'_>| self.may_replace(Subject::Object(existing.key), Some(signature));
        Signature::all(existing.entry, attributes).iter().any(is_replaceable)
    }

    /// Whether the run may replace an object in the destination with `source`, which discards its attributes too.
    pub(crate) async fn may_replace_object(
        &self,
        source: Version<'_>,
        existing: Version<'_>,
        has_equal_content: bool,
    ) -> Result<bool> {
        if self.options().overwrites() || self.is_restore() {
            return Ok(self.options().overwrites());
        }
        let Some(attributes) = self.destination.head(existing).await? else {
            return Ok(self.may_replace_content(existing, None));
        };
        let is_equal = |original: Attributes| {
            original.headers == attributes.headers
                && original.metadata == attributes.metadata
                && attributes.encryption.is_preserved_by(&original.encryption)
        };
        let is_replaceable = self.may_replace_content(existing, Some(&attributes))
            || (has_equal_content && self.source.head(source).await?.is_some_and(is_equal));
        Ok(is_replaceable && self.may_discard_attributes(existing, &attributes).await?)
    }

    /// Whether the run may delete an object in the destination.
    pub(crate) async fn may_delete_object(&self, existing: Version<'_>) -> Result<bool> {
        if self.options().overwrites() {
            return Ok(true);
        }
        let Some(attributes) = self.destination.head(existing).await? else {
            return Ok(self.may_replace_content(existing, None));
        };
        let is_copy = self.may_replace_content(existing, Some(&attributes));
        Ok(is_copy && self.may_discard_attributes(existing, &attributes).await?)
    }

    async fn may_discard_attributes(&self, existing: Version<'_>, attributes: &Attributes) -> Result<bool> {
        Ok(self.may_discard_tags(existing, attributes).await?
            && self.may_discard_acl(existing, attributes).await?
            && self.may_discard_annotations(existing, attributes).await?)
    }
}
