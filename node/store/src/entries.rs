//! Texts that the cluster keeps under a kind and a name: what is no bucket and no access key.
//!
//! A kind has few entries, up to some hundreds: they are listed whole.

use trellis_cluster::{Coordinator, SINCE_ENTRIES, Swapped, Target};
use trellis_s3api::error::StoreError;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{Address, Blob, Entry, Guard, Row, RowKey, Swap};

use crate::buckets::control::read_control;
use crate::common::support::{CoordinatorExt, require_format, system_table};
use crate::write_failed;

/// An entry as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// What it says.
    pub text: Blob,
    /// What wrote it, to change it only if it is still the same.
    pub made_by: OpId,
}

/// All entries of a kind, by their names.
pub(crate) async fn list(coordinator: &Coordinator, kind: &str) -> Result<Vec<(String, Blob)>, StoreError> {
    let prefix = Address::entries(kind);
    let named = |(key, row): (RowKey, Row)| {
        let Row::Entry(Entry { text }) = row else { return None };
        let name = std::str::from_utf8(key.strip_prefix(&prefix[..])?).ok()?;
        Some((name.to_owned(), text))
    };
    Ok(system_table(coordinator, &prefix)
        .await?
        .into_iter()
        .filter_map(named)
        .collect())
}

/// The entry, if there is one of this name.
pub(crate) async fn get(coordinator: &Coordinator, kind: &str, name: &str) -> Result<Option<Stored>, StoreError> {
    let found = read_control(coordinator, Address::entry(kind, name), Fetch::Head).await?;
    let stored = found.accepted.and_then(|accepted| match accepted.content {
        Content::Value(Row::Entry(Entry { text })) => Some(Stored {
            text,
            made_by: accepted.op,
        }),
        Content::Value(_) | Content::Tombstone => None,
    });
    Ok(stored)
}

/// Writes the entry, or removes it where there is no text; only if it is still what `before` was read, or if there is none.
/// Says whether it was so. Waits for no older nodes: while there are some it is refused.
pub(crate) async fn change(
    coordinator: &Coordinator,
    kind: &str,
    name: &str,
    before: Option<OpId>,
    text: Option<Blob>,
) -> Result<bool, StoreError> {
    require_format(coordinator, SINCE_ENTRIES).await?;
    let target = Target::of(Address::entry(kind, name));
    let swap = Swap {
        guard: before.map_or(Guard::Absent, Guard::MadeBy),
        content: text.map_or(Content::Tombstone, |text| Content::Value(Row::Entry(Entry { text }))),
    };
    let swapped = coordinator.swap(&target, coordinator.fresh_op(), swap, u64::MAX).await;
    Ok(matches!(swapped.map_err(write_failed)?, Swapped::Written(_)))
}
