//! Entries: opaque values in the system partition, the partition for cluster-wide metadata. They are addressed by a
//! kind and a name, and hold state other than buckets and access keys, such as encryption keys.
//!
//! Each kind is expected to have at most a few hundred entries, because listings are not paginated.

use trellis_cluster::{Coordinator, Swapped, Target};
use trellis_s3api::error::StoreError;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{Address, Blob, Entry, Guard, Row, RowKey, Swap};

use crate::buckets::control::read_control;
use crate::common::support::{CoordinatorExt, system_table};
use crate::write_failed;

/// An entry, as read from a quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    /// The content of the entry.
    pub text: Blob,
    /// The operation that wrote the entry. A change can be made conditional on it.
    pub written_by: OpId,
}

/// All entries of a kind, ordered by name.
pub(crate) async fn list(coordinator: &Coordinator, kind: &str) -> Result<Vec<(String, Blob)>, StoreError> {
    let prefix = Address::entries(kind);
    let to_entry = |(key, row): (RowKey, Row)| {
        let Row::Entry(Entry { text }) = row else { return None };
        let name = std::str::from_utf8(key.strip_prefix(&prefix[..])?).ok()?;
        Some((name.to_owned(), text))
    };
    Ok(system_table(coordinator, &prefix).await?.into_iter().filter_map(to_entry).collect())
}

/// Reads an entry; `None` if it does not exist.
pub(crate) async fn get(coordinator: &Coordinator, kind: &str, name: &str) -> Result<Option<StoredEntry>, StoreError> {
    let found = read_control(coordinator, Address::entry(kind, name), Fetch::Metadata).await?;
    let stored = found.accepted.and_then(|accepted| match accepted.content {
        Content::Value(Row::Entry(Entry { text })) => Some(StoredEntry { text, written_by: accepted.op }),
        Content::Value(_) | Content::Tombstone => None,
    });
    Ok(stored)
}

/// Writes the entry, or removes it if `text` is `None`, on the condition that the operation `expected_op` last wrote
/// it. If `expected_op` is `None`, the entry must not exist.
///
/// Returns whether the condition held.
pub(crate) async fn swap(
    coordinator: &Coordinator,
    kind: &str,
    name: &str,
    expected_op: Option<OpId>,
    text: Option<Blob>,
) -> Result<bool, StoreError> {
    let target = Target::of(Address::entry(kind, name));
    let swap = Swap {
        guard: expected_op.map_or(Guard::Absent, Guard::WrittenBy),
        content: text.map_or(Content::Tombstone, |text| Content::Value(Row::Entry(Entry { text }))),
    };
    let swap_result = coordinator.swap_row(&target, coordinator.fresh_op(), swap, u64::MAX).await;
    Ok(matches!(swap_result.map_err(write_failed)?, Swapped::Written(_)))
}
