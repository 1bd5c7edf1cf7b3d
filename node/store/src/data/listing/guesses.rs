//! Guesses the keys of a scan, so that a listing of folders can start its further scans at once.

use std::ops::Bound;

use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::store::scan::{DeleteMarkers, Page, Scan};
use trellis_spec::row::{Row, RowKey, Summary};

use super::scan::just_after;
use crate::common::index::BucketIndex;
use crate::data::object::Objects;
use crate::data::versions::convert::is_delete_marker;

impl Objects {
    /// The keys that a scan would return, according to a replica in this node's zone.
    #[boxed]
    pub(crate) async fn guess_scan(
        &self,
        bucket: &BucketInfo,
        scan: &Scan,
        markers: DeleteMarkers,
    ) -> Option<Page<String, String>> {
        let index = BucketIndex::of(bucket);
        let is_versioned = self.buckets.versioning(bucket).await.ok()?.is_some();
        let row_key = |key: &str| {
            if is_versioned { index.id().currents_from(key.as_bytes()) } else { index.objects_from(key.as_bytes()) }
        };
        let mut span = index.span(row_key(&scan.prefix), scan.limit);
        span.from = match &scan.from {
            Bound::Unbounded => span.from,
            Bound::Included(from) => row_key(from).max(span.from),
            Bound::Excluded(from) => just_after(row_key(from)).max(span.from),
        };
        let is_listed = |row: &Row| {
            markers == DeleteMarkers::Include || !matches!(row, Row::Version(version) if is_delete_marker(version))
        };
        let (rows, has_more) = if is_versioned {
            self.coordinator.guess_keys(span, is_listed).await?
        } else {
            self.coordinator.guess_keys(span, |_: &Summary| true).await?
        };
        let table = row_key("");
        let object_key = |row: &RowKey| String::from_utf8(row.strip_prefix(&table[..])?.to_vec()).ok();
        let entries: Vec<String> = rows.iter().filter_map(object_key).collect();
        let resume = entries.last().filter(|_| has_more).cloned();
        Some(Page { entries, resume })
    }
}
