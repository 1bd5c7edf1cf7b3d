//! Change tokens, with which a backup or a mirror finds changed attributes from a listing alone.
//!
//! A token is a digest of a version's [`Revision`], and of the writes of its key's annotations, which are separate rows.

use std::collections::BTreeMap;

use trellis_cluster::Span;
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::scan::{ListedObject, Page};
use trellis_s3api::store::versions::{ListedVersion, VersionBound, VersionPage, VersionScan};
use trellis_spec::listing::ReplyFilter;
use trellis_spec::register::OpId;
use trellis_spec::row::{NeededBy, RowKey};
use trellis_spec::stamp::Stamp;

use crate::common::index::BucketIndex;
use crate::data::object::Objects;

/// Annotations are not ordered by key, so each page reads all of them. A bucket with more rows than this has no tokens.
const ANNOTATIONS_MAX_ROWS: usize = 1000;

/// Identifies the last change to a version's row.
#[derive(Clone, Copy, serde::Serialize)]
pub(crate) enum Revision {
    /// The operation that wrote the row, in a bucket without versioning.
    Unversioned(OpId),
    /// The creation stamp and the number of changes.
    Versioned(Stamp, u32),
}

pub(crate) type RevisionPage = Page<(ListedVersion, Revision), VersionBound>;

pub(super) fn without_revisions<T, P>(Page { entries, resume }: Page<(T, Revision), P>) -> Page<T, P> {
    let entries = entries.into_iter().map(|(entry, _)| entry).collect();
    Page { entries, resume }
}

/// The token of a version. `annotations` are the operations that wrote those of its key.
pub(crate) fn change_token(
    revision: Revision,
    object: Option<&ListedObject>,
    annotations: Option<&Vec<OpId>>,
) -> Option<u128> {
    let state = postcard::to_vec(&(revision, object, annotations)).ok()?;
    let digest = Checksum::of(Algorithm::Sha256, &state).to_bytes();
    digest.first_chunk().copied().map(u128::from_be_bytes)
}

impl Objects {
    /// Versions and delete markers with their change tokens.
    #[boxed]
    pub(crate) async fn scan_tracked_versions(
        &self,
        bucket: &BucketInfo,
        scan: &VersionScan,
    ) -> Result<VersionPage, StoreError> {
        let Page { entries, resume } = self.scan_revisions(bucket, scan).await?;
        let annotations = self.annotation_writes(BucketIndex::of(bucket)).await;
        let track = |(listed, revision): (ListedVersion, Revision)| {
            let token = annotations.as_ref().and_then(|annotations| {
                let writes = annotations.get(listed.key.as_str().as_bytes());
                change_token(revision, listed.object.as_ref(), writes)
            });
            ListedVersion { token, ..listed }
        };
        let entries = entries.into_iter().map(track).collect();
        Ok(Page { entries, resume })
    }

    /// The operations that wrote a bucket's annotations, by object key; `None` if there are too many, or one is unreadable.
    async fn annotation_writes(&self, index: BucketIndex) -> Option<BTreeMap<RowKey, Vec<OpId>>> {
        let limit = self.coordinator.limits.scan_max_rows.min(ANNOTATIONS_MAX_ROWS);
        let mut span = Span { gate: None, ..index.span(index.all_annotations(), limit) };
        let mut writes = BTreeMap::<RowKey, Vec<OpId>>::new();
        let mut rows = 0;
        while rows < ANNOTATIONS_MAX_ROWS {
            let page = self.coordinator.list_rows(&span, ReplyFilter::All).await.ok()?.page;
            rows += page.rows.len().max(1);
            for accepted in page.rows.values() {
                if let Some(content) = accepted.content.live() {
                    let NeededBy::Version { row, .. } = &content.annotation()?.needed_by else {
                        return None;
                    };
                    writes.entry(index.version_key(&row.key)?).or_default().push(accepted.op);
                }
            }
            match page.bound {
                Some(bound) => span.from = bound,
                None => return Some(writes),
            }
        }
        None
    }
}
