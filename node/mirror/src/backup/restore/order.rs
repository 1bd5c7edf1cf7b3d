//! Restores the keys of a bucket in the order of their data in the repository.
//!
//! The catalogue is ordered by key, but packs are filled night by night. With random keys, neighbours in the catalogue are in
//! different packs, so a restore in key order would download each part of a pack many times.

use futures_util::{TryStreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_env::Boxed;

use super::Restore;
use crate::backup::entry::{Record, StoredItem, StoredVersion, is_in_path};
use crate::backup::repository::{Extent, PackOffset, ReadPlan, Summary};
use crate::backup::spawn;
use crate::error::{Error, Result};
use crate::report::Phase;
use crate::sorter::{ExternalSorter, SortedRecords};
use crate::xml::format_time;

/// The approximate memory of a key in the sorter, apart from its JSON.
const RECORD_BYTES: usize = 64;

/// The keys of a bucket, by the location of their first body. Each has the JSON of its versions, and a value of the caller.
/// The sorter's own encoding cannot represent the omitted fields of a version.
pub(super) type SortedKeys<T> = SortedRecords<Option<PackOffset>, (Box<str>, T)>;

impl Restore {
    /// Sorts the keys in the scope. `prepare` is called in key order, and can remove the versions that are not to be restored.
    pub(super) async fn sort_keys<T: Serialize + DeserializeOwned>(
        &self,
        bucket: &str,
        mut prepare: impl FnMut(&mut Vec<StoredVersion>) -> T,
    ) -> Result<SortedKeys<T>> {
        let session = &self.context.session;
        let prefix = &self.scope.prefix;
        session.start_phase(bucket, Phase::Listing, 0);
        let mut sorter = ExternalSorter::default();
        let mut plan = ReadPlan::default();
        let mut total = 0;
        let mut has_key = false;
        let mut has_object = false;
        let mut has_exact_object = false;
        for range in self.ranges::<StoredVersion>(bucket) {
            let mut records = self.read::<StoredVersion>(range).await?;
            records.retain(|version| is_in_path(&version.key, prefix));
            session.progress().done += records.len() as u64;
            for history in records.chunk_by(|a, b| a.key == b.key) {
                has_key = true;
                let is_object = history.last().is_some_and(|current| current.etag.is_some());
                has_object |= is_object;
                has_exact_object |= is_object && history[0].key == *prefix;
                let mut versions = history.to_vec();
                let value = prepare(&mut versions);
                if versions.is_empty() {
                    continue;
                }
                total += versions.len() as u64;
                let extents: Vec<Extent> = versions.iter().flat_map(Record::extents).collect();
                extents.iter().for_each(|extent| plan.add(*extent));
                // A dry run reads no bodies. Without locations, the stable sort keeps its keys in order.
                let location = extents.first().filter(|_| !session.options.dry_run).map(Extent::start);
                let json = serde_json::to_string(&versions).expect("maps have strings as keys");
                let bytes = RECORD_BYTES + json.len() + history[0].key.len();
                sorter.push(location, (json.into_boxed_str(), value), bytes)?;
            }
        }
        if !has_object && self.requests_only_objects(bucket) {
            Box::pin(self.report_absence(bucket, has_key)).await?;
        } else if !has_exact_object && !prefix.is_empty() && !prefix.ends_with('/') {
            Box::pin(self.report_deleted_key(bucket)).await;
        }
        self.context.repository.plan_reads(plan);
        session.start_phase(bucket, Phase::Objects, total);
        sorter.finish()
    }

    /// Calls `start` with all versions of each key, oldest first, and runs the results concurrently.
    pub(super) async fn run_keys<T: DeserializeOwned>(
        &self,
        mut keys: SortedKeys<T>,
        mut start: impl FnMut(Vec<StoredVersion>, T) -> Boxed<'static, Result<()>>,
    ) -> Result<()> {
        let session = &self.context.session;
        let mut next_task = || -> Result<Option<Boxed<'static, Result<()>>>> {
            let Some((json, value)) = keys.pop()? else {
                return Ok(None);
            };
            let versions = serde_json::from_str(&json).map_err(|cause| {
                Error::Other(format!("a temporary file is corrupt: {cause}; check the disk of TMPDIR"))
            })?;
            Ok(Some(spawn(&session.env, start(versions, value))))
        };
        let mut running = stream::FuturesUnordered::new();
        while let Some(task) = next_task()? {
            running.push(task);
            if running.len() >= session.options.concurrency as usize {
                running.try_next().await?;
            }
        }
        running.try_collect().await
    }

    /// Whether the restore is pointless without an object. Entire buckets can also be restored for their items or settings.
    fn requests_only_objects(&self, bucket: &str) -> bool {
        let scope = &self.scope;
        let has_other_purpose = scope.with_settings || !self.ranges::<StoredItem>(bucket).is_empty();
        !scope.prefix.is_empty() || (scope.bucket.is_some() && !has_other_purpose)
    }

    /// Reports if the prefix is the key of an object in an earlier snapshot, because the keys below it would hide its absence.
    async fn report_deleted_key(&self, bucket: &str) {
        let key = &self.scope.prefix;
        let repository = &self.context.repository;
        let detail = match repository.last_snapshot_with_key(bucket, key, self.summary.id).await {
            Ok(None) => return,
            Ok(Some(last)) => format!(
                "this object was deleted before this snapshot, which has only keys below it; {}",
                recommend(&last)
            ),
            // The other objects do not depend on earlier snapshots, so their restore continues.
            Err(error) => {
                format!("the snapshot has only keys below this one, and earlier ones are unreadable: {error}")
            }
        };
        self.context.session.fail(bucket, Some(key), detail);
    }

    /// Reports that the scope has no current object, and where to find one. `has_key` means that it has delete markers.
    async fn report_absence(&self, bucket: &str, has_key: bool) -> Result<()> {
        let prefix = &self.scope.prefix;
        let last = self.context.repository.last_snapshot_with(bucket, prefix).await?;
        let advice = match (&last, has_key) {
            (Some(last), true) => format!(
                "{}, and with --overwrite if the target has their delete markers",
                recommend(last)
            ),
            (Some(last), false) => recommend(last),
            (None, true) => {
                "no other readable snapshot has them as current objects; to get a noncurrent version back, restore into a \
                 bucket with versioning, and remove the delete marker there"
                    .to_owned()
            }
            // The bucket has always been empty.
            (None, false) if prefix.is_empty() => return Ok(()),
            (None, false) => {
                "no other readable snapshot has such an object; --only needs the entire name of an object or a directory, \
                 which `trellis backup ls` finds"
                    .to_owned()
            }
        };
        let state = match (prefix.is_empty(), has_key) {
            (true, true) => "all objects were deleted before this snapshot".to_owned(),
            (true, false) => "the bucket is empty in this snapshot".to_owned(),
            (false, true) => format!("all objects at or below {prefix:?} were deleted before this snapshot"),
            (false, false) => {
                return Err(Error::Other(format!("the snapshot has no key at or below {prefix:?}; {advice}")));
            }
        };
        // The restore continues, so that a store still receives the bucket, its noncurrent versions and its delete markers.
        self.context.session.fail(bucket, None, format!("{state}; {advice}"));
        Ok(())
    }
}

/// The advice to restore from the latest snapshot that has the requested objects.
pub(super) fn recommend(last: &Summary) -> String {
    format!(
        "the latest snapshot that has such objects is from {}, so restore with --at {}",
        format_time(last.time_ms),
        last.id
    )
}
