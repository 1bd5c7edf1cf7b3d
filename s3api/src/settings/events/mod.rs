//! Who is told of changes in a bucket: what its owner has set, which events there are, and how a message says them.
//!
//! Nothing here sends. A store that changes an object asks [`Notifications::targets`] whom to tell, and keeps the [`Event`]
//! until it was told.

mod cause;
mod document;
mod filter;
mod message;

pub(crate) use cause::caused_by;
pub use cause::{Cause, cause};
pub(crate) use document::accept;
pub use message::ObjectMetadata;

use serde::{Deserialize, Serialize};

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Happened {
    /// It was written in one piece.
    #[serde(rename = "ObjectCreated:Put")]
    Put,
    /// It was written by a form.
    #[serde(rename = "ObjectCreated:Post")]
    Posted,
    /// It was copied from another one.
    #[serde(rename = "ObjectCreated:Copy")]
    Copied,
    /// It was made of parts.
    #[serde(rename = "ObjectCreated:CompleteMultipartUpload")]
    Completed,
    /// It was deleted.
    #[serde(rename = "ObjectRemoved:Delete")]
    Deleted,
    /// It was deleted by a lifecycle rule.
    #[serde(rename = "LifecycleExpiration:Delete")]
    Expired,
    /// It got other tags.
    #[serde(rename = "ObjectTagging:Put")]
    Tagged,
    /// It lost its tags.
    #[serde(rename = "ObjectTagging:Delete")]
    Untagged,
    /// It got another access control list.
    #[serde(rename = "ObjectAcl:Put")]
    Shared,
    /// It got an annotation, or another text in one.
    #[serde(rename = "ObjectAnnotation:Put")]
    Annotated,
    /// It lost an annotation.
    #[serde(rename = "ObjectAnnotation:Delete")]
    Unannotated,
    /// A delete without a version ID created a delete marker.
    #[serde(rename = "ObjectRemoved:DeleteMarkerCreated")]
    DeleteMarkerCreated,
    /// A lifecycle rule created a delete marker.
    #[serde(rename = "LifecycleExpiration:DeleteMarkerCreated")]
    ExpirationMarkerCreated,
    /// A lifecycle rule changed the storage class.
    #[serde(rename = "LifecycleTransition")]
    Transitioned,
    /// The retention of a version changed.
    #[serde(rename = "ObjectRetention:Put")]
    RetentionChanged,
}

/// Something that happened, as it is kept until everybody was told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// What.
    pub happened: Happened,
    /// Milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The name of the bucket.
    pub bucket: String,
    /// The access key that owns it.
    pub owner: String,
    /// The key of the object.
    pub key: String,
    /// Its bytes; nothing of one that is gone.
    #[serde(default)]
    pub size: Option<u64>,
    /// Its entity tag; nothing of one that is gone.
    #[serde(default)]
    pub etag: Option<String>,
    /// Greater than that of every earlier event of the same key, as a text.
    pub sequencer: String,
    /// The request behind it.
    #[serde(default)]
    pub cause: Cause,
}

/// Whom the owner of a bucket has told of what.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Notifications {
    rules: Vec<Rule>,
}

/// One target is told of some events.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    id: String,
    target: String,
    /// As the owner wrote them: `s3:ObjectCreated:*`.
    events: Vec<String>,
    prefix: String,
    suffix: String,
}

/// Somebody who is to be told of an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Told {
    /// The name of the target in the configuration of the nodes.
    pub target: String,
    /// The rule that says so.
    pub rule: String,
}

impl Happened {
    /// Its name: `ObjectCreated:Put`.
    pub fn name(self) -> &'static str {
        match self {
            Happened::Put => "ObjectCreated:Put",
            Happened::Posted => "ObjectCreated:Post",
            Happened::Copied => "ObjectCreated:Copy",
            Happened::Completed => "ObjectCreated:CompleteMultipartUpload",
            Happened::Deleted => "ObjectRemoved:Delete",
            Happened::Expired => "LifecycleExpiration:Delete",
            Happened::Tagged => "ObjectTagging:Put",
            Happened::Untagged => "ObjectTagging:Delete",
            Happened::Shared => "ObjectAcl:Put",
            Happened::Annotated => "ObjectAnnotation:Put",
            Happened::Unannotated => "ObjectAnnotation:Delete",
            Happened::DeleteMarkerCreated => "ObjectRemoved:DeleteMarkerCreated",
            Happened::ExpirationMarkerCreated => "LifecycleExpiration:DeleteMarkerCreated",
            Happened::Transitioned => "LifecycleTransition",
            Happened::RetentionChanged => "ObjectRetention:Put",
        }
    }
}

impl Notifications {
    /// What a document says that [`Setting::Notification`](super::Setting::Notification) keeps. Rules that this
    /// version does not understand are passed over.
    pub fn parse(text: &str) -> Notifications {
        document::parse(text.as_bytes()).unwrap_or_default()
    }

    /// Who is to be told that this happened to an object: each target once.
    pub fn targets(&self, happened: Happened, key: &str) -> Vec<Told> {
        let mut told: Vec<Told> = Vec::new();
        for rule in self.rules.iter().filter(|rule| rule.is_about(happened, key)) {
            if told.iter().all(|other| other.target != rule.target) {
                told.push(Told {
                    target: rule.target.clone(),
                    rule: rule.id.clone(),
                });
            }
        }
        told
    }
}

impl Rule {
    fn is_about(&self, happened: Happened, key: &str) -> bool {
        let is_it = |wanted: &String| {
            let wanted = wanted.strip_prefix("s3:").unwrap_or(wanted);
            match wanted.strip_suffix('*') {
                Some(family) => happened.name().starts_with(family),
                None => happened.name() == wanted,
            }
        };
        self.events.iter().any(is_it) && filter::has_prefix(key, &self.prefix) && filter::has_suffix(key, &self.suffix)
    }
}

#[cfg(test)]
mod tests;
