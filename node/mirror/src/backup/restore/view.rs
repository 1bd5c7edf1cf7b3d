//! Presents a bucket in a snapshot as a read-only S3 bucket, so that a restore is a mirror from that bucket.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use trellis_env::Boxed;
use trellis_locks::Mutex;
use trellis_s3api::object::import::{HAS_ACL, HAS_ANNOTATIONS, INSPECT, NONE};

use super::Context;
use crate::backup::entry::{Annotation, Document, Headers, StoredBucket, StoredVersion, header_map};
use crate::backup::repository::{BodyReader, Extent};
use crate::bucket::CONTENT_ADDRESSED;
use crate::client::{Call, Download, StoredBody, header};
use crate::error::{Error, Rejection, Result};
use crate::listing::NULL_VERSION;
use crate::settings::{POLICY, PUBLIC_ACCESS_BLOCK};
use crate::xml::{Element, format_time};

const CUSTOMER_KEY_MD5: &str = "x-amz-server-side-encryption-customer-key-md5";
/// The most versions in a page of a listing.
const PAGE_ENTRIES: usize = if cfg!(test) { 3 } else { 1000 };

/// The bucket. It contains only the keys that are being restored at the moment.
pub(super) struct View {
    pub(super) context: Context,
    pub(super) bucket: Mutex<StoredBucket>,
    pub(super) keys: Mutex<HashMap<String, Arc<History>>>,
}

/// The versions of a key, oldest first.
pub(super) struct History {
    pub(super) versions: Vec<StoredVersion>,
    indices: HashMap<Box<str>, usize>,
    /// The first content that was found to be damaged, with the cause.
    pub(super) damage: OnceLock<(Content, String)>,
}

/// Identifies the body of a version, or one of its annotations.
#[derive(Clone)]
pub(super) struct Content {
    pub(super) index: usize,
    pub(super) annotation: Option<String>,
}

/// The body of a response that is read from the repository.
struct Body {
    context: Context,
    reader: BodyReader,
    history: Arc<History>,
    content: Content,
}

impl History {
    pub(super) fn new(versions: Vec<StoredVersion>) -> History {
        let indices = versions.iter().map(|version| version.version.clone()).zip(0..).collect();
        History { versions, indices, damage: OnceLock::new() }
    }
}

impl StoredBody for Body {
    fn chunk(&mut self) -> Boxed<'_, Result<Option<Bytes>>> {
        Box::pin(async move {
            match self.reader.chunk().await {
                Ok(chunk) => Ok(chunk),
                Err(Error::Corrupt(cause)) => {
                    self.context.require_snapshot().await?;
                    let _ = self.history.damage.set((self.content.clone(), cause.clone()));
                    Err(Error::Other(cause))
                }
                Err(error) => Err(self.context.halt(&error)),
            }
        })
    }
}

impl View {
    /// Serves the requests that a mirror sends to its source.
    pub(super) fn respond(&self, call: &Call) -> Result<Download> {
        if call.key.is_empty() {
            return Ok(match call.operation {
                "HeadBucket" => {
                    let mut headers = Headers::from([(INSPECT.to_owned(), NONE.to_owned())]);
                    headers.extend(
                        self.bucket
                            .lock()
                            .content_addressing
                            .clone()
                            .map(|value| (CONTENT_ADDRESSED.to_owned(), value)),
                    );
                    self.response(&headers, String::new(), None)
                }
                "ListObjectVersions" => self.xml("ListVersionsResult", self.list(call).unwrap_or_default()),
                _ if self.is_unknown_restriction(call) => {
                    return Err(rejection(call, 403, "AccessDenied", "the backup's key was not allowed to read it"));
                }
                _ => self.document(call, &self.bucket.lock().settings),
            });
        }
        let history = self.keys.lock().get(&call.key).cloned().ok_or(Error::Changed)?;
        let id = parameter(call, "versionId");
        let index = *history.indices.get(id.as_deref().unwrap_or(NULL_VERSION)).ok_or(Error::Changed)?;
        let version = &history.versions[index];
        let annotation = parameter(call, "annotationName");
        let body = |extents: &[Extent], range: Range<u64>| Body {
            context: self.context.clone(),
            reader: self.context.repository.body(extents, range),
            history: Arc::clone(&history),
            content: Content { index, annotation: annotation.clone() },
        };
        Ok(match call.operation {
            "HeadObject" => self.response(&object_headers(call, version)?.0, String::new(), None),
            "GetObject" => {
                let (headers, range) = object_headers(call, version)?;
                self.response(&headers, String::new(), Some(body(&version.body, range)))
            }
            "GetObjectAnnotation" => {
                let stored =
                    annotation.as_ref().and_then(|name| version.annotations.get(name)).ok_or(Error::Changed)?;
                let size: u64 = stored.body.iter().map(|extent| extent.length()).sum();
                self.response(&Headers::new(), String::new(), Some(body(&stored.body, 0..size)))
            }
            "ListObjectAnnotations" => {
                let entries = version.annotations.iter().map(annotation_element).collect();
                self.xml("ListObjectAnnotationsResult", vec![Element::group("Annotations", entries)])
            }
            _ => self.document(call, &version.documents),
        })
    }

    /// Whether the call requests a policy or a public access block that the backup could not read. Taking that for its
    /// absence could publish objects.
    fn is_unknown_restriction(&self, call: &Call) -> bool {
        let bucket = self.bucket.lock();
        let is_unknown = |query| bucket.settings.get(query).is_some_and(|document| document.body.is_empty());
        [POLICY.query, PUBLIC_ACCESS_BLOCK.query]
            .into_iter()
            .any(|query| parameter(call, query).is_some() && is_unknown(query))
    }

    /// A page of the versions of the key that equals the prefix, newest first.
    fn list(&self, call: &Call) -> Option<Vec<Element>> {
        let history = self.keys.lock().get(&parameter(call, "prefix")?).cloned()?;
        let end = match parameter(call, "version-id-marker") {
            Some(id) => *history.indices.get(id.as_str())?,
            None => history.versions.len(),
        };
        // A page with both versions and delete markers might be reordered by their times.
        let run = history.versions[..end].chunk_by(|a, b| a.etag.is_some() == b.etag.is_some()).next_back()?;
        let page = &run[run.len().saturating_sub(PAGE_ENTRIES)..];
        let mut elements: Vec<Element> = page.iter().rev().map(version_element).collect();
        elements.push(Element::value("IsTruncated", (page.len() < end).to_string()));
        elements.push(Element::value("NextVersionIdMarker", &*page[0].version));
        Some(elements)
    }

    /// The requested subresource. An empty response means that it is not configured.
    fn document(&self, call: &Call, documents: &BTreeMap<String, Document>) -> Download {
        let document = call.parameters.iter().find_map(|(name, _)| documents.get(*name));
        let Document { headers, body } = document.cloned().unwrap_or_default();
        self.response(&headers, body, None)
    }

    fn xml(&self, root: &str, children: Vec<Element>) -> Download {
        self.response(&Headers::new(), Element::group(root, children).to_document(), None)
    }

    fn response(&self, headers: &Headers, document: String, body: Option<Body>) -> Download {
        let body = body.map(|body| Box::new(body) as Box<dyn StoredBody>);
        Download::stored(&self.context.session, header_map(headers), document.into(), body)
    }
}

fn rejection(call: &Call, status: u16, code: &str, message: &str) -> Error {
    Error::Rejected(Box::new(Rejection {
        profile: "the snapshot".to_owned(),
        operation: call.operation,
        status,
        code: code.to_owned(),
        message: message.to_owned(),
        region: None,
    }))
}

fn parameter(call: &Call, name: &str) -> Option<String> {
    let (_, value) = call.parameters.iter().find(|(parameter, _)| *parameter == name)?;
    Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
}

/// The headers of a response to GetObject or HeadObject, and the requested range.
fn object_headers(call: &Call, version: &StoredVersion) -> Result<(Headers, Range<u64>)> {
    // The stored content does not need the SSE-C key, but the copy must be encrypted with the same key.
    if version.headers.get(CUSTOMER_KEY_MD5).map(String::as_str) != header(&call.headers, CUSTOMER_KEY_MD5) {
        return Err(rejection(call, 400, "InvalidRequest", "the object has another SSE-C key"));
    }
    let range = requested_range(call, version).unwrap_or(0..version.size);
    let properties =
        [(HAS_ACL, version.documents.contains_key("acl")), (HAS_ANNOTATIONS, !version.annotations.is_empty())];
    let mut headers = version.headers.clone();
    for (name, value) in [
        ("etag", version.etag.as_deref().unwrap_or_default().to_owned()),
        ("last-modified", httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(version.modified_ms))),
        ("content-length", (range.end - range.start).to_string()),
        ("content-range", format!("bytes {}-{}/{}", range.start, range.end.saturating_sub(1), version.size)),
        ("x-amz-tagging-count", u8::from(version.documents.contains_key("tagging")).to_string()),
        (INSPECT, properties.map(|(name, is_present)| if is_present { name } else { NONE }).join(",")),
    ] {
        headers.entry(name.to_owned()).or_insert(value);
    }
    Ok((headers, range))
}

fn requested_range(call: &Call, version: &StoredVersion) -> Option<Range<u64>> {
    if let Some(number) = parameter(call, "partNumber") {
        let (size, earlier) = version.parts.get(..number.parse::<usize>().ok()?)?.split_last()?;
        let start: u64 = earlier.iter().sum();
        return Some(start..start + size);
    }
    let (first, last) = header(&call.headers, "range")?.strip_prefix("bytes=")?.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()? + 1)
}

fn version_element(version: &StoredVersion) -> Element {
    let fields = vec![
        Element::value("Key", &version.key),
        Element::value("VersionId", &*version.version),
        Element::value("ETag", version.etag.as_deref().unwrap_or_default()),
        Element::value("Size", version.size.to_string()),
        Element::value("LastModified", format_time(version.modified_ms)),
    ];
    Element::group(if version.etag.is_some() { "Version" } else { "DeleteMarker" }, fields)
}

fn annotation_element((name, annotation): (&String, &Annotation)) -> Element {
    Element::group(
        "AnnotationEntry",
        vec![Element::value("AnnotationName", name), Element::value("ETag", &annotation.etag)],
    )
}
