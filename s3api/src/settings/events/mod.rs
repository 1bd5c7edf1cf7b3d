//! Event notifications: the rules of a bucket, the event types, and the message format.
//!
//! A *target* is a webhook in the node configuration. This module sends nothing. A store that changes an object finds
//! the recipients with [`Notifications::targets`], and keeps the [`Event`] until it has been delivered.

mod cause;
mod document;
mod filter;
mod message;

pub use cause::Cause;
pub(crate) use document::accept;
pub use message::ObjectMetadata;
pub(crate) use message::capitalized;

use serde::{Deserialize, Serialize};

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EventType {
    /// The object was written with PutObject.
    #[serde(rename = "ObjectCreated:Put")]
    Put,
    /// The object was written with a POST form.
    #[serde(rename = "ObjectCreated:Post")]
    Posted,
    /// The object was written with CopyObject.
    #[serde(rename = "ObjectCreated:Copy")]
    Copied,
    /// The object was written by completing a multipart upload.
    #[serde(rename = "ObjectCreated:CompleteMultipartUpload")]
    Completed,
    /// The object was deleted.
    #[serde(rename = "ObjectRemoved:Delete")]
    Deleted,
    /// The object was deleted by a lifecycle rule.
    #[serde(rename = "LifecycleExpiration:Delete")]
    Expired,
    /// The object's tags were replaced.
    #[serde(rename = "ObjectTagging:Put")]
    Tagged,
    /// The object's tags were deleted.
    #[serde(rename = "ObjectTagging:Delete")]
    Untagged,
    /// The object's ACL was replaced.
    #[serde(rename = "ObjectAcl:Put")]
    Shared,
    /// An annotation was added or replaced.
    #[serde(rename = "ObjectAnnotation:Put")]
    Annotated,
    /// An annotation was deleted.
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

/// An event, in the form in which it is stored until all its targets have received it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The type of the event.
    #[serde(rename = "happened")]
    pub event_type: EventType,
    /// Milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The name of the bucket.
    pub bucket: String,
    /// The access key that owns the bucket.
    pub owner: String,
    /// The key of the object.
    pub key: String,
    /// The size of the object in bytes; `None` for a deleted object.
    #[serde(default)]
    pub size: Option<u64>,
    /// The ETag of the object; `None` for a deleted object.
    #[serde(default)]
    pub etag: Option<String>,
    /// A string that sorts after the sequencer of every earlier event for the same key.
    pub sequencer: String,
    /// The request that caused the event.
    #[serde(default)]
    pub cause: Cause,
}

/// The notification rules of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Notifications {
    rules: Vec<Rule>,
}

/// A rule that sends events of certain types, for certain keys, to one target.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    id: String,
    target: String,
    /// The event types as they were configured, such as `s3:ObjectCreated:*`.
    events: Vec<String>,
    prefix: String,
    suffix: String,
}

/// A target that must be notified of an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipient {
    /// The name of the target in the node configuration.
    pub target: String,
    /// The ID of the first matching rule for this target.
    pub rule: String,
}

impl EventType {
    /// The event name, such as `ObjectCreated:Put`.
    pub fn name(self) -> &'static str {
        match self {
            EventType::Put => "ObjectCreated:Put",
            EventType::Posted => "ObjectCreated:Post",
            EventType::Copied => "ObjectCreated:Copy",
            EventType::Completed => "ObjectCreated:CompleteMultipartUpload",
            EventType::Deleted => "ObjectRemoved:Delete",
            EventType::Expired => "LifecycleExpiration:Delete",
            EventType::Tagged => "ObjectTagging:Put",
            EventType::Untagged => "ObjectTagging:Delete",
            EventType::Shared => "ObjectAcl:Put",
            EventType::Annotated => "ObjectAnnotation:Put",
            EventType::Unannotated => "ObjectAnnotation:Delete",
            EventType::DeleteMarkerCreated => "ObjectRemoved:DeleteMarkerCreated",
            EventType::ExpirationMarkerCreated => "LifecycleExpiration:DeleteMarkerCreated",
            EventType::Transitioned => "LifecycleTransition",
            EventType::RetentionChanged => "ObjectRetention:Put",
        }
    }
}

impl Notifications {
    /// Parses the stored document of [`Setting::Notification`](super::Setting::Notification). Rules that this release
    /// does not understand are skipped.
    pub fn parse(text: &str) -> Notifications {
        document::parse(text.as_bytes()).unwrap_or_default()
    }

    /// The targets to notify of an event for `key`. Each target appears once.
    pub fn targets(&self, event_type: EventType, key: &str) -> Vec<Recipient> {
        let mut recipients: Vec<Recipient> = Vec::new();
        for rule in self.rules.iter().filter(|rule| rule.applies_to(event_type, key)) {
            if recipients.iter().all(|other| other.target != rule.target) {
                recipients.push(Recipient { target: rule.target.clone(), rule: rule.id.clone() });
            }
        }
        recipients
    }
}

impl Rule {
    fn applies_to(&self, event_type: EventType, key: &str) -> bool {
        let matches_type = |configured: &String| {
            let configured = configured.strip_prefix("s3:").unwrap_or(configured);
            match configured.strip_suffix('*') {
                Some(family) => event_type.name().starts_with(family),
                None => event_type.name() == configured,
            }
        };
        self.events.iter().any(matches_type)
            && filter::has_prefix(key, &self.prefix)
            && filter::has_suffix(key, &self.suffix)
    }
}

#[cfg(test)]
mod tests;
