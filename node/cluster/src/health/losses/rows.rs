//! Lists the corrupt rows and K2V items of which no intact copy is known.
//!
//! Each node records those of its own replicas when it tries to repair them. A report merges the records of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::row::{BucketId, VersionedKey, bucket_of};
use trellis_spec::version::{RowId, VersionId};

use super::owners::version_text;
use crate::common::item_keys::{bucket_in, names_in};
use crate::common::row_names::{describe, describe_item};
use crate::coordinator::Coordinator;
use crate::inventory::corrupt::{LOST_ROWS_MAX, LostKey, LostRows};
use crate::replica::Replica;
use crate::replica::serve::Serve;

/// The number of rows in one message.
const PAGE_ROWS: usize = 64;
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// A corrupt object, K2V item or other record of which no reachable node has an intact copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LostRow {
    /// The name of the bucket. Null if the record has none, or if it cannot currently be determined.
    pub bucket: Option<String>,
    /// The object key, for an object or a version.
    pub key: Option<String>,
    /// The version ID, for a version other than the null version.
    pub version_id: Option<String>,
    /// The partition key, for a K2V item.
    pub partition_key: Option<String>,
    /// The sort key, for a K2V item.
    pub sort_key: Option<String>,
    /// A description for operators.
    pub description: String,
    /// Whether every replica has replied. If false, an unreachable node may have an intact copy.
    pub is_confirmed: bool,
}

/// The query for a node's corrupt rows without an intact copy, after this one.
#[derive(Serialize, Deserialize)]
pub(crate) struct LostRowsQuery(Option<LostKey>);

pub(crate) type LostRowsPage = (PageHead, LostRows);

/// The JSON header of a page. The rows follow in the body of the message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageHead {
    lost_rows: usize,
}

impl Serve for LostRowsQuery {
    async fn serve(self, replica: &Replica) -> Option<LostRowsPage> {
        let rows = replica.repairs().corrupt.lost_after(self.0.as_ref(), PAGE_ROWS);
        Some((PageHead { lost_rows: rows.len() }, rows))
    }
}

/// The rows that the reachable members have recorded. There are more than [`LOST_ROWS_MAX`] if any were omitted.
#[boxed]
pub(super) async fn recorded_rows(coordinator: &Coordinator) -> LostRows {
    let snapshot = coordinator.layouts().now();
    let queries = snapshot.members().cloned().map(|member| async move {
        let mut rows = LostRows::new();
        for _ in 0..=LOST_ROWS_MAX / PAGE_ROWS {
            let query = LostRowsQuery(rows.keys().next_back().cloned());
            match coordinator.calls.ask_within(member.id, query, PAGE_TIMEOUT).await {
                Some((_, page)) if !page.is_empty() => rows.extend(page),
                Some(_) | None => break,
            }
        }
        rows
    });
    let mut merged = LostRows::new();
    for (key, is_confirmed) in join_all(queries).await.into_iter().flatten() {
        *merged.entry(key).or_default() |= is_confirmed;
    }
    merged
}

/// Describes the rows, given the names of the buckets that exist.
pub(super) fn describe_rows(rows: &LostRows, names: &BTreeMap<BucketId, Option<String>>) -> Vec<LostRow> {
    let versions = rows.keys().filter_map(LostKey::object);
    let with_lost_version: BTreeSet<VersionedKey> =
        (versions.filter(|(_, row)| *row != RowId::Current).map(|(key, _)| key)).collect();
    let mut described = Vec::new();
    for (key, is_confirmed) in rows.iter().take(LOST_ROWS_MAX) {
        let mut row = LostRow {
            bucket: key.bucket().and_then(|id| names.get(&id)?.clone()),
            is_confirmed: *is_confirmed,
            ..LostRow::default()
        };
        if let Some((object, id)) = key.object() {
            row.key = Some(String::from_utf8_lossy(&object.key).into_owned());
            row.version_id = match id {
                // The current row is a copy of a version.
                RowId::Current if with_lost_version.contains(&object) => continue,
                RowId::Current | RowId::Version(VersionId::Null) => None,
                RowId::Version(id) => Some(version_text(id)),
            };
        }
        row.description = match key {
            LostKey::Register(key) => describe(Some(key), row.bucket.as_deref()),
            LostKey::Item(key) => {
                (row.partition_key, row.sort_key) = Some(names_in(key)).unzip();
                describe_item(key, row.bucket.as_deref())
            }
        };
        described.push(row);
    }
    described.sort();
    described.dedup();
    described
}

impl LostKey {
    pub(super) fn bucket(&self) -> Option<BucketId> {
        match self {
            LostKey::Register(key) => bucket_of(key),
            LostKey::Item(key) => Some(bucket_in(key)),
        }
    }

    fn object(&self) -> Option<(VersionedKey, RowId)> {
        match self {
            LostKey::Register(key) => VersionedKey::of_row(key, 0),
            LostKey::Item(_) => None,
        }
    }
}
