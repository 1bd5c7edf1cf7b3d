//! The record of a source's settings in its backup, where they must not take effect.
//!
//! The record is an object, because every store can hold one. Any writer of a bucket could create such an object, and so
//! choose the policy that a later mirror installs. It therefore applies only if a tag of the bucket refers to it.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use hyper::header::{HeaderMap, HeaderValue};
use serde::{Deserialize, Serialize};
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::object::hex;

use super::{LIFECYCLE, MINIMUM_SIZE, TAGGING};
use crate::bucket::{Bucket, Reading, Subresource};
use crate::client::Reply;
use crate::error::Result;
use crate::job::Job;
use crate::listing::{KeyVersions, Sorter};
use crate::loss::Loss;
use crate::object::tags::{self, Tags};
use crate::xml::Element;

/// The key of the record. In a content-addressed bucket, its hash follows.
pub(super) const RECORD_KEY: &str = ".trellis-mirror-settings";
/// The tag of a backup bucket. Its value is the key of the record.
pub(super) const BACKUP_TAG: &str = "trellis-mirror-backup";

pub(crate) fn is_record_key(key: &str) -> bool {
    key.starts_with(RECORD_KEY)
}

/// The content of the record, in JSON.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The name of the original bucket.
    pub(super) bucket: String,
    /// The creation time of the source bucket.
    pub(super) created: Option<String>,
    /// The [fingerprints](super::origin::fingerprints) of the original store.
    pub(super) origin: BTreeSet<String>,
    /// The documents by their query parameters: null if a setting is not configured, and missing if it is unknown.
    pub(super) settings: BTreeMap<String, Option<String>>,
    /// The query parameters of the settings that the last run was not allowed to read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) denied: BTreeSet<String>,
    pub(super) transition_minimum_size: Option<String>,
    pub(super) content_addressing: Option<String>,
    /// Whether the settings that an earlier mirror applied to this bucket have been removed.
    pub(super) is_inert: bool,
    /// The day of the run since the Unix epoch, if the record must be renewed so that no lifecycle rule expires it.
    pub(super) day: Option<u64>,
}

impl Record {
    pub(super) fn read(&self, setting: Subresource) -> Reading {
        let text = match self.settings.get(setting.query) {
            None if self.denied.contains(setting.query) => {
                return Reading::Denied("not in the backup, whose key was not allowed to read it".to_owned());
            }
            None => return Reading::Unsupported,
            Some(None) => return Reading::Absent,
            Some(Some(text)) => text,
        };
        let mut headers = HeaderMap::new();
        let size = self.transition_minimum_size.as_ref().filter(|_| setting.query == LIFECYCLE.query);
        if let Some(size) = size.and_then(|size| HeaderValue::from_str(size).ok()) {
            headers.insert(MINIMUM_SIZE, size);
        }
        let document = Element::parse(text.as_bytes()).filter(|_| !setting.roots.is_empty());
        let operation = setting.operations[0];
        let body = text.clone().into();
        Reading::Present(Reply { operation, headers, body }, document.unwrap_or_default())
    }
}

/// The evidence that a bucket is a backup, as of the start of the run.
#[derive(Default)]
pub(crate) struct Marks {
    /// The bucket's tags; `None` if they cannot be read.
    pub(super) tags: Option<Tags>,
    pub(super) record: Option<Record>,
    pub(super) has_objects: bool,
}

impl Marks {
    pub(crate) async fn read(bucket: &Bucket, listing: &Sorter) -> Result<Marks> {
        let mut marks =
            Marks { tags: read_tags(bucket).await?, record: None, has_objects: listing.count > listing.record_count };
        if listing.record_count > 0 {
            let call = bucket.call("GetObject", Method::GET).key(marks.key());
            marks.record = match bucket.client.send(call.header("x-trellis-consistency", "linearizable")).await {
                Ok(reply) => serde_json::from_slice(&reply.body).ok(),
                Err(error) if error.has_status(&[404]) || error.has_code(&["InvalidObjectState"]) => None,
                Err(error) => return Err(error),
            };
        }
        Ok(marks)
    }

    fn tag(&self) -> Option<&str> {
        Some(self.tags.as_ref()?.get(BACKUP_TAG)?.as_str()).filter(|key| is_record_key(key))
    }

    fn key(&self) -> &str {
        self.tag().unwrap_or(RECORD_KEY)
    }

    /// Whether the bucket has every mark that its store can hold.
    pub(super) fn is_backup(&self) -> bool {
        self.tag().is_some() || (self.record.is_some() && self.tags.is_none())
    }

    pub(crate) fn may_be_backup(&self) -> bool {
        self.tag().is_some() || self.record.is_some()
    }

    pub(crate) fn supports_tags(&self) -> bool {
        self.tags.is_some()
    }
}

pub(super) async fn read_tags(bucket: &Bucket) -> Result<Option<Tags>> {
    let reading = bucket.read(TAGGING, None).await?;
    Ok(reading.obstacle().is_none().then(|| tags::parse(&reading)))
}

impl Job {
    /// Whether the source is confirmed to be a backup: by its tag or, in a store without tags, by the user.
    pub(crate) fn is_from_backup(&self) -> bool {
        let marks = &self.source_marks;
        marks.is_backup() && (marks.supports_tags() || self.options().overwrite)
    }

    pub(super) fn source_record(&self) -> Option<&Record> {
        self.source_marks.record.as_ref().filter(|_| self.is_from_backup())
    }

    /// Reads a setting of the source or, if the source is a backup, of its origin.
    pub(crate) async fn source_setting(&self, setting: Subresource) -> Result<Reading> {
        match self.source_record() {
            Some(record) => Ok(record.read(setting)),
            None if self.source_marks.may_be_backup() => Ok(Reading::Unsupported),
            None => self.source.read(setting, None).await,
        }
    }

    /// Reports whether the settings come from a record, or are unavailable because only one of the two marks exists.
    pub(super) fn report_source_marks(&self) {
        let marks = &self.source_marks;
        let detail = if !marks.may_be_backup() {
            return;
        } else if self.source_record().is_some() {
            return self
                .session
                .note("A source bucket is a backup, so the settings of its origin are copied instead of its own.");
        } else if marks.record.is_none() {
            format!("the bucket is a backup, but its object {} is missing or unreadable", marks.key())
        } else if marks.supports_tags() {
            format!(
                "if the bucket is a backup, give it the tag {BACKUP_TAG}={RECORD_KEY}; otherwise rename that object"
            )
        } else {
            format!("if the bucket is a backup, pass --overwrite to apply {RECORD_KEY}; otherwise rename that object")
        };
        self.lose(Loss::BucketSettings, None, detail);
    }

    /// Reports an ordinary object with a key that is reserved for records.
    pub(crate) fn skip_record(&self, versions: &KeyVersions) {
        let exists = versions.source.last().is_some_and(|entry| !entry.is_marker());
        if exists && !self.source_marks.may_be_backup() {
            self.lose(Loss::Keys, Some(&versions.key), "not copied: the key is reserved for backups".to_owned());
        }
    }

    /// Writes the record and the tag, unless they are up to date.
    pub(super) async fn write_marks(&self, record: &Record) -> Result<()> {
        let destination = &self.destination;
        let marks = &self.destination_marks;
        let body = serde_json::to_vec_pretty(record).expect("maps have strings as keys");
        let key = match destination.content_addressing {
            Some(_) => format!("{RECORD_KEY}-{}", hex(&Checksum::of(Algorithm::Sha256, &body).to_bytes())),
            None => RECORD_KEY.to_owned(),
        };
        if marks.record.as_ref() != Some(record) {
            let call = destination.call("PutObject", Method::PUT).key(&key);
            self.write_setting(call.header("content-type", "application/json").document(body)).await?;
        }
        if let Some(mut tags) = marks.tags.clone().filter(|_| marks.tag() != Some(key.as_str())) {
            tags.insert(BACKUP_TAG.to_owned(), key);
            self.write_setting(destination.put(TAGGING, None, tags::to_document(&tags))).await?;
        }
        Ok(())
    }

    /// Turns a backup into an ordinary bucket, because this run applies settings that its record would not reflect.
    pub(crate) async fn remove_marks(&self) -> Result<()> {
        let destination = &self.destination;
        let marks = &self.destination_marks;
        if !marks.is_backup() {
            return Ok(());
        }
        self.session.note("A destination bucket is a backup. Without --backup, it becomes an ordinary bucket.");
        // The record in a content-addressed bucket may be permanent, and is found only through the tag.
        if marks.record.is_some() && destination.content_addressing.as_deref() != Some("true") {
            self.write_setting(destination.call("DeleteObject", Method::DELETE).key(marks.key())).await?;
        }
        if let Some(mut tags) = marks.tags.clone() {
            tags.remove(BACKUP_TAG);
            let call = if tags.is_empty() {
                destination.remove(TAGGING)
            } else {
                destination.put(TAGGING, None, tags::to_document(&tags))
            };
            self.write_setting(call).await?;
        }
        Ok(())
    }
}
