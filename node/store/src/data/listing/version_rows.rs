//! Reads the rows of all objects and versions of a bucket, for searches that need more than a listing shows.

use trellis_cluster::{Coordinator, Span, version_of};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Object;
use trellis_spec::version::Version;

use crate::common::index::BucketIndex;
use crate::read_failed;

/// A scan of a bucket on a quorum. It includes every version that was acknowledged before it started, and versions
/// whose write is not yet decided. An object in a bucket without versioning appears as a null version.
pub(crate) struct VersionRows<'a> {
    coordinator: &'a Coordinator,
    index: BucketIndex,
    /// The ranges that have not been read, last first.
    remaining: Vec<Span>,
}

/// Versions without inline bodies, with their object keys.
type Page = Vec<(String, Version<Object>)>;

impl<'a> VersionRows<'a> {
    pub(crate) fn of(coordinator: &'a Coordinator, bucket: &BucketInfo) -> Self {
        let index = BucketIndex::of(bucket);
        let span = |table| index.span(table, coordinator.limits.scan_max_rows);
        let remaining = [index.versions(), index.objects_from(b"")].map(span).into();
        VersionRows { coordinator, index, remaining }
    }

    /// The next page, which can be empty; `None` at the end.
    pub(crate) async fn next_page(&mut self) -> Result<Option<Page>, StoreError> {
        let Some(span) = self.remaining.pop() else {
            return Ok(None);
        };
        let listing = self.coordinator.list_live_rows(&span).await;
        let page = listing.map_err(read_failed)?.page;
        let versions = page.live().filter_map(|(row, value)| {
            let key = String::from_utf8_lossy(&self.index.version_key(row)?).into_owned();
            Some((key, version_of(value.clone())?))
        });
        let versions = versions.collect();
        self.remaining.extend(page.bound.map(|from| Span { from, ..span }));
        Ok(Some(versions))
    }
}
