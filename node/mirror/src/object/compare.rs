//! Compares a version with its copy, and updates the attributes that can change.

use super::attributes::Headers;
use super::inert::SOURCE_ETAG;
use super::{Attributes, Description};
use crate::bucket::Version;
use crate::error::Result;
use crate::job::Job;
use crate::loss::Loss;

/// A version in the source and its copy, each with its attributes.
#[derive(Clone, Copy)]
pub(crate) struct Comparison<'a> {
    pub(crate) source: Version<'a>,
    pub(crate) original: &'a Description,
    pub(crate) destination: Version<'a>,
    pub(crate) copy: &'a Attributes,
    /// Whether the copy was written just now, so that no client has changed its attributes.
    pub(crate) is_new: bool,
}

/// The result of comparing one attribute that can change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Update {
    Unneeded,
    /// The copy was updated, or would be without a dry run.
    Done,
    /// The copy differs, for this reason.
    Impossible(String),
    /// The copy has another value, which may not be replaced.
    Conflict,
}

/// The differences in attributes that only a new copy could change.
pub(crate) fn fixed_differences(comparison: Comparison<'_>) -> Vec<(Loss, String)> {
    let original = &comparison.original.attributes;
    let copy = comparison.copy;
    let mut differences = Vec::new();
    let mut headers = differing_names(&original.headers, &copy.headers);
    // Stores have different defaults.
    headers.retain(|name| *name != "content-type" || original.headers.contains_key(*name));
    if !headers.is_empty() {
        differences.push((Loss::Headers, headers.join(", ")));
    }
    let mut metadata = differing_names(&original.metadata, &copy.metadata);
    metadata.retain(|name| *name != SOURCE_ETAG);
    if !metadata.is_empty() {
        differences.push((Loss::Metadata, metadata.join(", ")));
    } else if original.has_hidden_metadata {
        let detail = "the source has metadata that is not valid in a header";
        differences.push((Loss::Metadata, detail.to_owned()));
    }
    if let Some(class) = original.storage_class.as_ref().filter(|_| original.storage_class != copy.storage_class) {
        let copy_class = copy.storage_class.as_deref().unwrap_or("STANDARD");
        differences.push((Loss::StorageClasses, format!("{copy_class} instead of {class}")));
    }
    if !original.encryption.is_preserved_by(&copy.encryption) {
        let detail = format!("{} instead of {}", copy.encryption.describe(), original.encryption.describe());
        differences.push((Loss::Encryption, detail));
    }
    if let Some(checksum) = original.checksum.filter(|_| original.checksum != copy.checksum) {
        differences.push((Loss::Checksums, checksum.value.algorithm().name().to_owned()));
    }
    let [parts, copy_parts] = [comparison.source, comparison.destination].map(|version| version.entry.parts());
    if parts != copy_parts {
        let [parts, copy_parts] = [parts, copy_parts].map(|parts| match parts {
            Some(count) => format!("a multipart upload of {count}"),
            None => "a single PUT".to_owned(),
        });
        differences.push((Loss::Parts, format!("{copy_parts} instead of {parts}")));
    }
    differences
}

fn differing_names<'a>(original: &'a Headers, copy: &'a Headers) -> Vec<&'a str> {
    let changed = original.iter().filter(|(name, value)| copy.get(*name) != Some(*value));
    let added = copy.iter().filter(|(name, _)| !original.contains_key(*name));
    changed.chain(added).map(|(name, _)| name.as_str()).collect()
}

impl Job {
    /// Gives a copy the tags, ACL, annotations and lock of its source, and reports those that it cannot get. Returns
    /// whether any was updated, and whether any still differs.
    pub(crate) async fn update(&self, comparison: Comparison<'_>) -> Result<(bool, bool)> {
        let updates = [
            (Loss::Tags, self.update_tags(comparison).await?),
            (Loss::Acls, self.update_acl(comparison).await?),
            (Loss::Annotations, self.update_annotations(comparison).await?),
            (Loss::Locks, self.update_retention(comparison).await?),
            (Loss::Locks, self.update_legal_hold(comparison).await?),
        ];
        let mut is_updated = false;
        let mut differs = false;
        for (loss, update) in updates {
            match update {
                Update::Unneeded => {}
                Update::Done => is_updated = true,
                Update::Conflict => {
                    self.conflict(Some(comparison.source.key), loss.name());
                    differs = true;
                }
                Update::Impossible(detail) => {
                    self.lose(loss, Some(comparison.source.key), detail);
                    differs = true;
                }
            }
        }
        Ok((is_updated, differs))
    }
}
