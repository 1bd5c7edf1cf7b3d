//! The JSON message that a webhook receives: the AWS event format, with MinIO's additional fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Event;
use crate::http::clock::iso_ms;
use crate::http::uri::encode;
use crate::object::version::VersionId;
use crate::object::{Metadata, Timestamp};

/// The part of an object's metadata that events carry. Encryption parameters, checksums, tags and ACLs are never
/// included.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectMetadata {
    content_type: Option<String>,
    /// The user metadata, as in [`Metadata::user`].
    user: BTreeMap<String, String>,
}

impl From<Metadata> for ObjectMetadata {
    fn from(metadata: Metadata) -> Self {
        ObjectMetadata { content_type: metadata.content_type, user: metadata.user }
    }
}

impl ObjectMetadata {
    /// The content type, as `GetObject` returns it.
    fn content_type(&self) -> &str {
        self.content_type.as_deref().unwrap_or("binary/octet-stream")
    }

    /// MinIO's `userMetadata`: `content-type`, and the user's headers with names such as `X-Amz-Meta-Album`.
    fn headers(&self) -> Value {
        let user = self.user.iter();
        let user = user.map(|(name, value)| (format!("X-Amz-Meta-{}", capitalized(name)), value.as_str()));
        user.chain([("content-type".to_owned(), self.content_type())]).collect()
    }
}

impl Event {
    /// Builds the message for a target. `rule` is the ID of the matching rule. The message has MinIO's `contentType` and
    /// `userMetadata` if `metadata` is given, and `versionId` if `version` is.
    pub fn message(
        &self,
        rule: &str,
        region: &str,
        metadata: Option<&ObjectMetadata>,
        version: Option<&VersionId>,
    ) -> String {
        let event_type = self.event_type;
        let mut object = json!({ "key": encode_key(&self.key), "sequencer": self.sequencer });
        if let Some(version) = version {
            object["versionId"] = Value::from(version.as_str());
        }
        if let Some(metadata) = metadata {
            object["contentType"] = Value::from(metadata.content_type());
            object["userMetadata"] = metadata.headers();
        }
        if let (Some(size), Some(etag)) = (self.size, &self.etag) {
            object["size"] = Value::from(size);
            object["eTag"] = Value::from(etag.as_str());
        }
        let record = json!({
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": region,
            "eventTime": iso_ms(Timestamp::from_ms(self.time_ms)),
            "eventName": event_type.name(),
            "userIdentity": { "principalId": self.cause.caller },
            "requestParameters": { "sourceIPAddress": self.cause.address },
            "responseElements": {
                "x-amz-request-id": self.cause.request_id,
                "x-amz-id-2": self.cause.request_id,
            },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": rule,
                "bucket": {
                    "name": self.bucket,
                    "ownerIdentity": { "principalId": self.owner },
                    "arn": format!("arn:aws:s3:::{}", self.bucket),
                },
                "object": object,
            },
        });
        json!({
            "EventName": format!("s3:{}", event_type.name()),
            "Key": format!("{}/{}", self.bucket, self.key),
            "Records": [record],
        })
        .to_string()
    }
}

/// Encodes a key as in an HTML form, with `+` for a space, but leaves slashes unchanged.
fn encode_key(key: &str) -> String {
    encode(key.as_bytes(), b"/ ").replace(' ', "+")
}

/// A header name with the first letter of each word in upper case.
pub(crate) fn capitalized(name: &str) -> String {
    let mut name = name.to_owned();
    let starts: Vec<usize> = name.match_indices('-').map(|(index, _)| index + 1).chain([0]).collect();
    for start in starts {
        if let Some(letter) = name.get_mut(start..=start) {
            letter.make_ascii_uppercase();
        }
    }
    name
}
