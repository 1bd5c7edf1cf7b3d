//! Finds a stored body by the size and the ETag of its object, under any key of any bucket.
//!
//! The index covers only the bases of the run, whose files no prune deletes. It is a sorted temporary file, which is built
//! when the run meets its first new object.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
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

/// The size and the ETag of an object.
type Signature = (u64, Box<str>);
type Page = Vec<(Signature, Body)>;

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
        Body {
            extents: version.body.clone(),
            sha256: version.sha256.clone(),
        }
    }
}

/// `None` if the version has no content.
fn signature(version: &StoredVersion) -> Option<Signature> {
    let etag = version.etag.clone()?;
    (version.size > 0 && version.error.is_none()).then_some((version.size, etag))
}

impl Bodies {
    pub(super) fn new(bases: &Bases) -> Bodies {
        let records = bases.snapshot.iter().chain(&bases.checkpoint);
        let segments = records.flat_map(|record| &record.segments);
        let objects = segments.filter(|segment| segment.label.kind == StoredVersion::KIND && segment.label.bytes > 0);
        let distinct = BTreeMap::from_iter(objects.map(|segment| (segment.name(), segment.without_packs())));
        Bodies {
            segments: distinct.into_values().collect(),
            index: OnceCell::new(),
        }
    }

    /// A body that is likely to be the content of a listed version. A failure only makes the run copy more.
    pub(super) async fn find(&self, listed: &StoredVersion, run: &Run, session: &Session) -> Option<Body> {
        let signature = signature(listed)?;
        let report = |error: Error| session.note(&format!("Moved objects may have been copied again: {error}"));
        let index = self
            .index
            .get_or_init(|| async { self.build(run).await.map_err(report).ok().flatten() })
            .await;
        let found = index.as_ref()?.find(&signature).map_err(file_error);
        found.map_err(report).ok()?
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
                let Some(signature) = signature(version) else {
                    continue;
                };
                // Among equal signatures, the first body is the one that needs the fewest downloads.
                let downloads = u8::from(version.sha256.is_none()) + u8::from(!run.can_reuse_body(&version.body));
                let bytes = RECORD_BYTES + size_of_val(version.body.as_slice());
                sorter.push((signature, downloads), Body::of(version), bytes)?;
            }
        }

        let mut sorted = sorter.finish()?;
        let mut index = Index {
            file: tempfile::tempfile().map_err(file_error)?,
            pages: Vec::new(),
        };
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
        let bytes = postcard::to_allocvec(page).map_err(|error| io::Error::other(error.to_string()))?;
        self.file.write_all(&bytes)?;
        let start = self.pages.last().map_or(0, |(_, place)| place.end);
        self.pages.push((first.clone(), start..start + bytes.len() as u64));
        Ok(())
    }

    fn find(&self, signature: &Signature) -> io::Result<Option<Body>> {
        let count = self.pages.partition_point(|(first, _)| first <= signature);
        let Some((_, place)) = self.pages[..count].last() else {
            return Ok(None);
        };
        let mut bytes = vec![0; (place.end - place.start) as usize];
        self.file.read_exact_at(&mut bytes, place.start)?;
        let page: Page = postcard::from_bytes(&bytes).map_err(|error| io::Error::other(error.to_string()))?;
        let found = page.into_iter().find(|(other, _)| other == signature);
        Ok(found.map(|(_, body)| body))
    }
}
