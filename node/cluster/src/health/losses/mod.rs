//! The report of `trellis repair lost`: lost and unreadable objects, corrupt rows without an intact copy, and the rows that forced
//! layouts have lost or may have lost.
//!
//! See `docs/concepts/glossary.md` for the terms.

pub(crate) mod blocks;
pub(crate) mod keys;
pub mod objects;
pub(crate) mod owners;
pub(crate) mod rows;
pub(crate) mod unreadable;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join_all, join3};
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_env::{Boxed, boxed};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::row::{BucketId, VersionedKey};

use crate::coordinator::Coordinator;
use crate::inventory::corrupt::{LOST_ROWS_MAX, LostKey};
use crate::inventory::lost::PossibleHolders;
use crate::layouts::losses::{BucketDamage, LossRecords};
use crate::replica::Replica;
use crate::replica::serve::Serve;
use keys::{bucket_name, is_missing};
use objects::{LostObjects, LostVersion, REPORT_TIME, check_until, objects_needing};
use rows::{LostRow, describe_rows, recorded_rows};
use unreadable::{UnreadableObjects, unreadable_objects};

/// The number of keys in one message, and in one report.
const PAGE_KEYS: usize = 256;
const KEYS_MAX: usize = 10_000;
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_CHECKS: usize = 64;
/// The time for the missing keys, in addition to what the objects with lost blocks leave of [`REPORT_TIME`].
const KEYS_TIME: Duration = Duration::from_secs(10);

/// The known losses of the cluster, with the versions that they affect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LossReport {
    #[serde(flatten)]
    pub blocks: LostObjects,
    /// The objects that are not known to be lost, but need an unreachable node or a missing disk.
    #[serde(default)]
    pub unreadable: Vec<UnreadableObjects>,
    /// The objects whose metadata a forced layout has lost, as far as their surviving blocks show. Sorted by bucket and key.
    #[serde(default)]
    pub missing: Vec<MissingObject>,
    /// Whether more objects are missing than `missing` lists.
    #[serde(default)]
    pub missing_is_truncated: bool,
    /// The buckets with data in partitions that lost their majority in a forced layout. Sorted by bucket.
    #[serde(default)]
    pub affected_buckets: Vec<AffectedBucket>,
    /// Whether a forced layout may have lost entire buckets, which cannot be listed.
    #[serde(default)]
    pub may_lack_buckets: bool,
    /// Whether this node is still searching for the losses of a forced layout.
    #[serde(default)]
    pub is_incomplete: bool,
    /// The corrupt records of which no reachable node has an intact copy. Sorted by bucket and key.
    #[serde(default)]
    pub corrupt: Vec<LostRow>,
    /// Whether more records are corrupt than `corrupt` lists.
    #[serde(default)]
    pub corrupt_is_truncated: bool,
    /// The affected versions of those `objects` whose keys have versions. The other versions of these keys are not known to
    /// be lost. Sorted by bucket and key.
    #[serde(default)]
    pub versions: Vec<LostVersion>,
}

/// An object that no longer appears in listings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingObject {
    /// The name of the bucket. Null if it cannot currently be determined.
    pub bucket: Option<String>,
    /// The object key.
    pub key: String,
}

/// The parts of a bucket in which one forced layout may have lost data without a trace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AffectedBucket {
    /// The name of the bucket. Null if it cannot currently be determined.
    pub bucket: Option<String>,
    /// The version of the forced layout.
    pub layout: u64,
    /// The affected ranges of object keys.
    pub ranges: Vec<AffectedRange>,
    /// Whether the K2V items of the bucket are affected.
    pub affects_items: bool,
}

/// A range of object keys whose partition lost its majority.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AffectedRange {
    /// The first key. Empty at the start of the bucket.
    pub from: String,
    /// The end of the range, exclusive. Null at the end of the bucket.
    pub to: Option<String>,
    /// If true, only the changes that the surviving replica had missed are lost. If false, all earlier objects can be lost.
    pub has_surviving_replica: bool,
}

/// The query for the keys that a node has recorded as missing, after this one.
#[derive(Serialize, Deserialize)]
pub(crate) struct MissingKeysQuery(Option<VersionedKey>);

pub(crate) type MissingKeysPage = (PageHead, Vec<VersionedKey>);

/// The JSON header of a page. The keys follow in the body of the message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageHead {
    missing_keys: usize,
}

impl Serve for MissingKeysQuery {
    async fn serve(self, replica: &Replica) -> Option<MissingKeysPage> {
        let keys = LossRecords::of(replica.layouts()).missing_keys(self.0.as_ref(), PAGE_KEYS);
        Some((PageHead { missing_keys: keys.len() }, keys))
    }
}

/// Builds the report. It examines at most `max` objects with lost blocks.
#[boxed]
pub async fn report_losses(coordinator: &Coordinator, max: usize) -> LossReport {
    let is_incomplete =
        coordinator.recovery.now().is_pending() || coordinator.replica.repairs().recovery.report().is_some();
    let deadline = coordinator.env.clock.monotonic() + REPORT_TIME;
    let ((blocks, versions), unreadable, rows) = join3(
        objects_needing(coordinator, &PossibleHolders::default(), max, deadline),
        unreadable_objects(coordinator, max, deadline),
        recorded_rows(coordinator),
    )
    .await;
    let buckets = rows.keys().filter_map(LostKey::bucket).collect();
    let corrupt = describe_rows(&rows, &names_of(coordinator, buckets).await);
    let corrupt_is_truncated = rows.len() > LOST_ROWS_MAX;
    if coordinator.recovery.now().forced == LayoutVersion::default() {
        return LossReport { versions, blocks, unreadable, corrupt, corrupt_is_truncated, ..LossReport::default() };
    }
    let damage = coordinator.recovery.losses().damage();
    let keys = recorded_keys(coordinator).await;
    let buckets = damage.iter().map(|damage| damage.bucket);
    let buckets = buckets.chain(keys.iter().map(|key| key.bucket)).collect();
    let names = names_of(coordinator, buckets).await;
    let affected = |damage: BucketDamage| Some(describe(names.get(&damage.bucket)?.clone(), damage));
    let mut affected_buckets: Vec<AffectedBucket> = damage.into_iter().filter_map(affected).collect();
    affected_buckets.sort();

    let has_more_keys = keys.len() > KEYS_MAX;
    let mut checks: Vec<Boxed<'_, Option<MissingObject>>> = Vec::new();
    for key in keys.into_iter().take(KEYS_MAX) {
        let Some(bucket) = names.get(&key.bucket).cloned() else {
            continue;
        };
        checks.push(Box::pin(async move {
            // A key that cannot be checked is reported.
            let is_reported = is_missing(coordinator, &key).await.unwrap_or(true);
            let key = text(&key.key);
            is_reported.then_some(MissingObject { bucket, key })
        }));
    }
    let mut checks = checks.into_iter();
    let checked = check_until(coordinator, deadline + KEYS_TIME, CONCURRENT_CHECKS, &mut checks).await;
    let missing_is_truncated = has_more_keys || checks.next().is_some();
    let mut missing: Vec<MissingObject> = checked.into_iter().flatten().collect();
    missing.sort();
    LossReport {
        blocks,
        unreadable,
        missing,
        missing_is_truncated,
        affected_buckets,
        may_lack_buckets: coordinator.recovery.metadata_lost() != LayoutVersion::default(),
        is_incomplete,
        corrupt,
        corrupt_is_truncated,
        versions,
    }
}

/// The keys that the reachable members have recorded. There are more than [`KEYS_MAX`] if any were omitted.
async fn recorded_keys(coordinator: &Coordinator) -> BTreeSet<VersionedKey> {
    let snapshot = coordinator.layouts().now();
    let queries = snapshot.members().cloned().map(|member| async move {
        let mut keys: Vec<VersionedKey> = Vec::new();
        while keys.len() <= KEYS_MAX {
            let query = MissingKeysQuery(keys.last().cloned());
            match coordinator.calls.ask_within(member.id, query, PAGE_TIMEOUT).await {
                Some((_, page)) if !page.is_empty() => keys.extend(page),
                Some(_) | None => break,
            }
        }
        keys
    });
    join_all(queries).await.into_iter().flatten().collect()
}

/// Reads the names of these buckets, and omits those that no longer exist. A name that cannot be read is `None`.
async fn names_of(coordinator: &Coordinator, buckets: BTreeSet<BucketId>) -> BTreeMap<BucketId, Option<String>> {
    let mut reads: Vec<Boxed<'_, _>> = Vec::new();
    for id in buckets {
        reads.push(Box::pin(async move {
            match bucket_name(coordinator, id).await {
                Ok(name) => name.map(|name| (id, Some(name))),
                Err(_) => Some((id, None)),
            }
        }));
    }
    let names: Vec<_> = stream::iter(reads).buffer_unordered(CONCURRENT_CHECKS).collect().await;
    names.into_iter().flatten().collect()
}

fn describe(bucket: Option<String>, damage: BucketDamage) -> AffectedBucket {
    let ranges = damage.objects.into_iter().map(|keys| AffectedRange {
        from: text(&keys.from),
        to: keys.to.as_deref().map(text),
        has_surviving_replica: keys.has_surviving_replica,
    });
    AffectedBucket { bucket, layout: damage.layout.0, ranges: ranges.collect(), affects_items: damage.affects_items }
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}
