//! The parts that a completed upload does not use, because they were uploaded again or were not listed.
//!
//! An upload is open only if no earlier completion can take effect, so the manifest in the row of a completed upload is
//! the only one that an object can have. A forced layout is the exception: it can reopen an upload whose object exists.

use alloc::collections::BTreeSet;

use crate::flaw::{Flaw, Rules};
use crate::row::{Body, Manifest, Object, PageRef, RowKey, Upload, UploadState};

/// The rows of the parts that a manifest lists.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UsedParts(BTreeSet<RowKey>);

impl Upload {
    /// The manifest of the upload's object, once no other completion can replace it.
    pub fn final_manifest<R: Rules>(&self) -> Option<&PageRef> {
        let completion = match &self.state {
            UploadState::Completed(completion) => completion,
            UploadState::Completing(completion) if R::has_flaw(Flaw::ClaimedPartsTakenForFinal) => completion,
            UploadState::Open | UploadState::Completing(_) | UploadState::Aborted => return None,
        };
        match &completion.object.body {
            Body::Paged(manifest) => Some(manifest),
            Body::Inline(_) | Body::Blocks(_) => None,
        }
    }
}

impl UsedParts {
    /// Collects the parts from all pages of a [final manifest](Upload::final_manifest). Returns `None` if a page is
    /// missing, because it may list any part.
    pub fn of<R: Rules>(pages: impl IntoIterator<Item = Option<Manifest>>) -> Option<Self> {
        let mut used = BTreeSet::new();
        for page in pages {
            match page {
                Some(Manifest::Parts(parts)) => used.extend(parts.into_iter().map(|part| part.part.key)),
                None if R::has_flaw(Flaw::MissingPageListsNoParts) => {}
                Some(Manifest::Blocks(_)) | None => return None,
            }
        }
        Some(UsedParts(used))
    }

    /// Whether the manifest lists the part with this row key.
    pub fn contains(&self, part: &[u8]) -> bool {
        self.0.contains(part)
    }
}

/// Whether the parts that `manifest` omits may be collected. `stored` are the objects with the upload's version in all
/// rows of its key, which were read after the upload's row.
pub fn is_sole_manifest<R: Rules>(manifest: &PageRef, stored: &[Object]) -> bool {
    let has_manifest = |object: &Object| matches!(&object.body, Body::Paged(other) if other == manifest);
    stored.iter().all(has_manifest) || R::has_flaw(Flaw::OtherManifestIgnored)
}
