//! Finds a stored body by the size and the ETag of its object, under any key of any bucket.
//!
//! The index covers only the bases of the run, whose files no prune deletes. It is a sorted temporary file, which is built
//! when the run meets its first new object.
//!
//! The ETag of a multipart object depends on its parts, so a copy of it can have another one. Large bodies can therefore also
//! be found by their hash.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::{Range, RangeInclusive};
use std::os::unix::fs::FileExt;

use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use crate::backup::entry::{Record, StoredVersion};
use crate::backup::repository::{Bases, Extent, Run, Segment};
use crate::error::{Error, Result};
use crate::session::Session;
use crate::sorter::{ExternalSorter, file_error};

/// The bodies that a lookup reads together. The small value in tests gives a few objects many pages.
const PAGE_BODIES: usize = if cfg!(test) { 4 } else { 128 };
/// The approximate memory of a body in the sorter, without its extents.
const RECORD_BYTES: usize = 300;
/// The minimum size of a part in S3. Clients do not divide smaller objects.
const LARGE_MIN_BYTES: u64 = 5 << 20;

/// The size of a body, and another of its properties.
type Signature = (u64, Property);
type Page = Vec<(Signature, Body)>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Property {
    Etag(Box<str>),
    /// The number of parts according to the ETag; 0 for an object that has none.
    Parts(u32),
    Sha256(String),
}

/// The stored content of a version.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Body {
    pub(super) extents: Vec<Extent>,
    pub(super) sha256: Option<String>,
}

/// The bodies in the bases of a run.
pub(super) struct Bodies {
    segments: Vec<Segment>,
    /// `None` if the bases have no objects, or if the index could not be built.
    index: OnceCell<Option<Index>>,
}

/// One body for each signature, in order.
struct Index {
    file: File,
    /// The first signature of each page, and the page's place in the file.
    pages: Vec<(Signature, Range<u64>)>,
}

impl Body {
    pub(super) fn of(version: &StoredVersion) -> Body {
        Body { extents: version.body.clone(), sha256: version.sha256.clone() }
    }
}

/// `None` if the version has no content.
fn content_etag(version: &StoredVersion) -> Option<&str> {
    let has_content = version.size > 0 && version.error.is_none();
    version.etag.as_deref().filter(|_| has_content)
}

fn part_count(etag: &str) -> u32 {
    etag.rsplit_once('-').and_then(|(_, count)| count.parse().ok()).unwrap_or(0)
}

/// The properties by which the body of a stored version can be found.
fn properties(version: &StoredVersion) -> Vec<Property> {
    let Some(etag) = content_etag(version) else {
        return Vec::new();
    };
    let mut properties = vec![Property::Etag(etag.into())];
    if let Some(sha256) = version.sha256.clone().filter(|_| version.size >= LARGE_MIN_BYTES) {
        properties.extend([Property::Parts(part_count(etag)), Property::Sha256(sha256)]);
    }
    properties
}

impl Bodies {
    pub(super) fn new(bases: &Bases) -> Bodies {
        let records = bases.snapshot.iter().chain(&bases.checkpoint);
        let segments = records.flat_map(|record| &record.segments);
        let objects = segments.filter(|segment| segment.label.kind == StoredVersion::KIND && segment.label.bytes > 0);
        let distinct = BTreeMap::from_iter(objects.map(|segment| (segment.name(), segment.without_packs())));
        Bodies { segments: distinct.into_values().collect(), index: OnceCell::new() }
    }

    /// A body with the size and the ETag of a listed version.
    pub(super) async fn with_etag(&self, listed: &StoredVersion, run: &Run, session: &Session) -> Option<Body> {
        let signature = (listed.size, Property::Etag(content_etag(listed)?.into()));
        self.find_one(signature, run, session).await
    }

    pub(super) async fn with_hash(&self, size: u64, sha256: String, run: &Run, session: &Session) -> Option<Body> {
        self.find_one((size, Property::Sha256(sha256)), run, session).await
    }

    /// Whether a large body has the size of a listed version but another number of parts, so that only their hashes can be
    /// compared. The equal-sized volumes of an archive have equal numbers, and so are not read twice.
    pub(super) async fn has_other_parts(&self, listed: &StoredVersion, run: &Run, session: &Session) -> bool {
        let Some(etag) = content_etag(listed) else {
            return false;
        };
        let own = Property::Parts(part_count(etag));
        let all = (listed.size, Property::Parts(0))..=(listed.size, Property::Parts(u32::MAX));
        let found = self.find(all, run, session).await;
        found.iter().any(|((_, parts), _)| *parts != own)
    }

    async fn find_one(&self, signature: Signature, run: &Run, session: &Session) -> Option<Body> {
        let mut found = self.find(signature.clone()..=signature, run, session).await;
        found.pop().map(|(_, body)| body)
    }

    /// A failure only makes the run copy more.
    async fn find(&self, signatures: RangeInclusive<Signature>, run: &Run, session: &Session) -> Page {
        let report = |error: Error| session.note(&format!("Moved objects may have been copied again: {error}"));
        let index = self.index.get_or_init(|| async { self.build(run).await.map_err(report).ok().flatten() }).await;
        let Some(index) = index else {
            return Page::new();
        };
        let found = index.find(&signatures).map_err(file_error);
        found.map_err(report).unwrap_or_default()
    }

    async fn build(&self, run: &Run) -> Result<Option<Index>> {
        if self.segments.is_empty() {
            return Ok(None);
        }
        let mut sorter = ExternalSorter::default();
        for segment in &self.segments {
            let versions: Vec<StoredVersion> = match run.repository().entries(segment).await {
                // The merge of that range reports the damage, or else a check does.
                Err(Error::Corrupt(_)) => continue,
                versions => versions?,
            };
            for version in &versions {
                // Among equal signatures, the first body is the one that needs the fewest downloads.
                let downloads = u8::from(version.sha256.is_none()) + u8::from(!run.can_reuse_body(&version.body));
                let bytes = RECORD_BYTES + size_of_val(version.body.as_slice());
                for property in properties(version) {
                    let signature: Signature = (version.size, property);
                    sorter.push((signature, downloads), Body::of(version), bytes)?;
                }
            }
        }

        let mut sorted = sorter.finish()?;
        let mut index = Index { file: tempfile::tempfile().map_err(file_error)?, pages: Vec::new() };
        let mut page = Page::new();
        while let Some((signature, _)) = sorted.peek().cloned()
            && let Some(body) = sorted.pop()?
        {
            if page.last().is_some_and(|(last, _)| *last == signature) {
                continue;
            }
            if page.len() == PAGE_BODIES {
                index.append(&std::mem::take(&mut page)).map_err(file_error)?;
            }
            page.push((signature, body));
        }
        index.append(&page).map_err(file_error)?;
        Ok(Some(index))
    }
}

impl Index {
    fn append(&mut self, page: &Page) -> io::Result<()> {
        let Some((first, _)) = page.first() else {
            return Ok(());
        };
        let bytes = postcard::to_vec(page).map_err(|error| io::Error::other(error.to_string()))?;
        self.file.write_all(&bytes)?;
        let start = self.pages.last().map_or(0, |(_, place)| place.end);
        self.pages.push((first.clone(), start..start + bytes.len() as u64));
        Ok(())
    }

    fn find(&self, signatures: &RangeInclusive<Signature>) -> io::Result<Page> {
        let start = self.pages.partition_point(|(first, _)| first <= signatures.start());
        let end = self.pages.partition_point(|(first, _)| first <= signatures.end());
        let mut found = Page::new();
        for (_, place) in &self.pages[start.saturating_sub(1)..end] {
            let mut bytes = vec![0; (place.end - place.start) as usize];
            self.file.read_exact_at(&mut bytes, place.start)?;
            let page: Page = postcard::from_bytes(&bytes).map_err(|error| io::Error::other(error.to_string()))?;
            found.extend(page.into_iter().filter(|(signature, _)| signatures.contains(signature)));
        }
        Ok(found)
    }
}
