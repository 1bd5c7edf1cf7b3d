//! The tags of a version.

use std::collections::BTreeMap;

use super::Attributes;
use super::compare::{Comparison, Update};
use crate::bucket::{Reading, Subresource, Version};
use crate::client::encode;
use crate::error::Result;
use crate::job::Job;
use crate::loss::Loss;
use crate::xml::Element;

pub(crate) const TAGGING: Subresource =
    Subresource { query: "tagging", operations: ["GetObjectTagging", "PutObjectTagging"], roots: &["Tagging"] };

pub(crate) type Tags = BTreeMap<String, String>;

/// The value of `x-amz-tagging`.
pub(crate) fn encode_tags(tags: &Tags) -> String {
    let pairs = tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

pub(crate) fn to_document(tags: &Tags) -> Vec<u8> {
    let tag = |(key, value): (&String, &String)| {
        Element::group("Tag", vec![Element::value("Key", key), Element::value("Value", value)])
    };
    let document = Element::group("Tagging", vec![Element::group("TagSet", tags.iter().map(tag).collect())]);
    document.to_document().into_bytes()
}

pub(crate) fn parse(reading: &Reading) -> Tags {
    let text = |tag: &Element, name: &str| tag.get(name).unwrap_or_default().to_owned();
    let tags = reading.document().into_iter().flat_map(|root| root.list("TagSet", "Tag"));
    tags.map(|tag| (text(tag, "Key"), text(tag, "Value"))).collect()
}

/// The tags as the ledger records them.
fn present(tags: &Tags) -> Option<&Tags> {
    (!tags.is_empty()).then_some(tags)
}

impl Job {
    /// Whether no client has changed the tags of an object in a destination without versioning.
    pub(super) async fn may_discard_tags(&self, existing: Version<'_>, attributes: &Attributes) -> Result<bool> {
        let subject = self.attribute(existing, TAGGING.query);
        if !attributes.has_tags && self.may_add(subject) {
            return Ok(true);
        }
        let reading = self.destination.read(TAGGING, Some(existing)).await?;
        Ok((reading.obstacle().is_none() || !self.destination.counts_tags())
            && self.may_replace(subject, present(&parse(&reading))))
    }

    pub(super) async fn source_tags(&self, version: Version<'_>, attributes: &Attributes) -> Result<Option<Tags>> {
        if !attributes.has_tags {
            return Ok(Some(Tags::new()));
        }
        let reading = self.source.read(TAGGING, Some(version)).await?;
        if let Reading::Denied(error) = reading {
            self.lose(Loss::Tags, Some(version.key), error);
            return Ok(None);
        }
        Ok(Some(parse(&reading)))
    }

    pub(super) async fn update_tags(&self, comparison: Comparison<'_>) -> Result<Update> {
        let Some(tags) = &comparison.original.tags else {
            return Ok(Update::Unneeded);
        };
        let subject = self.attribute(comparison.source, TAGGING.query);
        if tags.is_empty() && !comparison.copy.has_tags {
            self.record_absence(subject);
            return Ok(Update::Unneeded);
        }
        let version = Some(comparison.destination);
        let reading = self.destination.read(TAGGING, version).await?;
        if let Some(obstacle) = reading.obstacle().filter(|_| !tags.is_empty() || self.destination.counts_tags()) {
            return Ok(Update::Impossible(obstacle));
        }
        let existing = parse(&reading);
        if existing == *tags || comparison.is_new {
            self.record_copy(subject, present(&existing));
        }
        if existing == *tags {
            return Ok(Update::Unneeded);
        }
        if !comparison.is_new && !self.may_replace(subject, present(&existing)) {
            return Ok(Update::Conflict);
        }
        if self.options().dry_run {
            return Ok(Update::Done);
        }
        let call = self.destination.put(TAGGING, version, to_document(tags));
        self.record_attempt(subject, present(tags));
        if let Some(error) = self.destination.try_write(call).await? {
            return Ok(Update::Impossible(error));
        }
        let stored = parse(&self.destination.read(TAGGING, version).await?);
        self.record_copy(subject, present(&stored));
        Ok(if stored == *tags {
            Update::Done
        } else {
            Update::Impossible("the destination stored other tags".to_owned())
        })
    }
}
