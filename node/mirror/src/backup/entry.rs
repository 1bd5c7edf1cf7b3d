//! The contents of a snapshot. The field names are part of the stored format (`docs/reference/backup-format.md`).
//!
//! Attributes and settings are stored as the headers and documents that S3 returns, so they need no schema of their own.

use std::collections::{BTreeMap, BTreeSet};

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trellis_s3api::object::hex;

use super::repository::{Extent, Label, Segment, Snapshot};
use crate::client::Reply;
use crate::error::{Error, Result};
use crate::listing::Entry;

/// The headers that are part of a document.
const DOCUMENT_HEADERS: [&str; 2] = ["x-amz-transition-default-minimum-object-size", "x-trellis-implied-public-read"];

/// The files of `trellis export --secrets`, by their relative paths.
pub type Configuration = BTreeMap<String, String>;

/// Header values by their names. Each character stands for one byte, because values need not be UTF-8.
pub(super) type Headers = BTreeMap<String, String>;

/// The part of a snapshot that is not in its catalogue.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Details {
    pub(super) buckets: BTreeMap<String, StoredBucket>,
    pub(super) configuration: Configuration,
    /// The buckets that `--exclude` omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) excluded: Vec<String>,
    /// The names of the roles by their IDs, which change in a restore.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) roles: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) recording: Option<Recording>,
}

/// Where the runs of a repository are recorded, so that its prunes and checks can be recorded there too.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Recording {
    /// The name of the record.
    pub name: String,
    /// The source's profile, and the ID of its access key, which identifies the cluster.
    pub profile: String,
    pub access_key: String,
    /// The admin port; `None` for the node on the same machine.
    pub admin_url: Option<String>,
}

impl Details {
    /// Parses the details of a snapshot.
    pub(super) fn parse(snapshot: &Snapshot) -> Result<Details> {
        Details::deserialize(&snapshot.details).map_err(|error| {
            let id = snapshot.summary.id;
            Error::Other(format!("cannot read snapshot {id}: {error}; use a newer version of Trellis"))
        })
    }
}

impl Recording {
    /// The recording in the details of a snapshot.
    pub(super) fn from_details(details: &serde_json::Value) -> Option<Recording> {
        Recording::deserialize(&details["recording"]).ok()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StoredBucket {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) content_addressing: Option<String>,
    /// The configured settings, by their query parameters. The document is empty if the key may not read it.
    pub(super) settings: BTreeMap<String, Document>,
    /// The IDs of the policy's principals, by their names or IDs in the policy. Empty if the source does not report them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) key_ids: BTreeMap<String, String>,
    /// The losses of the run that were not accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) omissions: Vec<String>,
    /// Why the bucket was not backed up. Its segments then only serve as the base of the next run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
}

/// A subresource of a bucket or of a version.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Document {
    pub(super) body: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: Headers,
}

/// A line of the catalogue.
pub(super) trait Record: Clone + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The kind of the segments that hold such records.
    const KIND: &'static str;

    /// The sort key in the catalogue. All versions of an object have the same position.
    fn position(&self) -> String;

    /// The size of the content, in bytes.
    fn size(&self) -> u64;

    /// A value that a listing yields, and that changes whenever the record does; `None` if there is no such value.
    fn fingerprint(&self) -> Option<Vec<u8>>;

    fn extents(&self) -> Vec<Extent>;

    /// Distinguishes the records at one position.
    fn id(&self) -> &str;
}

/// A version or a delete marker. Those of one key are ordered oldest first.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredVersion {
    pub(super) key: String,
    pub(super) version: Box<str>,
    /// `None` for a delete marker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) etag: Option<Box<str>>,
    pub(super) size: u64,
    pub(super) modified_ms: u64,
    /// The change token that was listed before the version was read; `None` if the next run must read it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) headers: Headers,
    /// The tags and the ACL, by their query parameters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) documents: BTreeMap<String, Document>,
    /// The sizes of a multipart object's parts, if the source reports them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) parts: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) body: Vec<Extent>,
    /// The hash of the body in hexadecimal; `None` if the body is empty, or if 0.5.0 or earlier has written the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) sha256: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) annotations: BTreeMap<String, Annotation>,
    /// Why the version could not be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Annotation {
    pub(super) etag: String,
    pub(super) body: Vec<Extent>,
}

/// A K2V item that has a live value.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredItem {
    pub(super) partition: String,
    pub(super) sort_key: String,
    /// The concurrent values in Base64; `None` is a tombstone.
    pub(super) values: BTreeSet<Option<String>>,
    /// Why the item could not be read. It then has no values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
}

impl Document {
    pub(super) fn of(reply: &Reply) -> Document {
        Document {
            body: String::from_utf8_lossy(&reply.body).into_owned(),
            headers: select_headers(&reply.headers, &DOCUMENT_HEADERS),
        }
    }
}

impl StoredVersion {
    /// The version as a listing without change tokens shows it.
    pub(super) fn entry(&self) -> Entry {
        Entry {
            version: self.version.clone(),
            etag: self.etag.clone(),
            size: self.size,
            modified_ms: self.modified_ms,
            token: None,
        }
    }
}

impl Record for StoredVersion {
    const KIND: &'static str = "objects";

    fn position(&self) -> String {
        self.key.clone()
    }

    fn size(&self) -> u64 {
        self.size
    }

    fn fingerprint(&self) -> Option<Vec<u8>> {
        if self.token.is_none() && self.etag.is_some() {
            return None;
        }
        let fields = (&self.key, &self.version, &self.etag, self.size, self.modified_ms, &self.token);
        postcard::to_vec(&fields).ok()
    }

    fn extents(&self) -> Vec<Extent> {
        let annotations = self.annotations.values().flat_map(|annotation| &annotation.body);
        self.body.iter().chain(annotations).copied().collect()
    }

    fn id(&self) -> &str {
        &self.version
    }
}

impl Record for StoredItem {
    const KIND: &'static str = "items";

    /// Sorts like the pair of keys, whichever characters they contain.
    fn position(&self) -> String {
        format!("{} {}", hex(self.partition.as_bytes()), hex(self.sort_key.as_bytes()))
    }

    fn size(&self) -> u64 {
        let decoded_bytes = |value: &String| value.trim_end_matches('=').len() as u64 * 3 / 4;
        self.values.iter().flatten().map(decoded_bytes).sum()
    }

    fn fingerprint(&self) -> Option<Vec<u8>> {
        postcard::to_vec(self).ok()
    }

    fn extents(&self) -> Vec<Extent> {
        Vec::new()
    }

    fn id(&self) -> &str {
        ""
    }
}

/// Groups segments into ranges of positions. A range has several segments if it is too large for one, because the
/// versions of a key are never divided between ranges.
pub(super) fn ranges(segments: &[Segment]) -> impl Iterator<Item = &[Segment]> {
    segments.chunk_by(|a, b| {
        let a = &a.label;
        let b = &b.label;
        (&a.bucket, &a.kind, &a.first) == (&b.bucket, &b.kind, &b.first)
    })
}

/// The ranges of a bucket that may have records with this prefix. Only objects can match a prefix that is not empty.
pub(super) fn ranges_with<'a, R: Record>(segments: &'a [Segment], bucket: &str, prefix: &str) -> Vec<&'a [Segment]> {
    let is_selected = |label: &Label| {
        let has_prefix = *label.last >= *prefix && (*label.first < *prefix || label.first.starts_with(prefix));
        label.bucket == bucket
            && label.kind == R::KIND
            && (prefix.is_empty() || (R::KIND == StoredVersion::KIND && has_prefix))
    };
    ranges(segments).filter(|range| is_selected(&range[0].label)).collect()
}

/// Whether a key is this path, or is below it. Every key is below the empty path.
pub(super) fn is_in_path(key: &str, path: &str) -> bool {
    let is_directory = path.is_empty() || path.ends_with('/');
    key.strip_prefix(path).is_some_and(|rest| is_directory || rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn header_text(value: &[u8]) -> String {
    value.iter().copied().map(char::from).collect()
}

/// The headers whose names start with one of the prefixes.
pub(super) fn select_headers(headers: &HeaderMap, prefixes: &[&str]) -> Headers {
    let selected = headers.iter().filter(|(name, _)| prefixes.iter().any(|prefix| name.as_str().starts_with(prefix)));
    selected.map(|(name, value)| (name.to_string(), header_text(value.as_bytes()))).collect()
}

pub(super) fn header_map(headers: &Headers) -> HeaderMap {
    let convert = |(name, value): (&String, &String)| {
        let bytes: Vec<u8> = value.chars().map(|character| character as u8).collect();
        Some((HeaderName::try_from(name).ok()?, HeaderValue::from_bytes(&bytes).ok()?))
    };
    headers.iter().filter_map(convert).collect()
}
