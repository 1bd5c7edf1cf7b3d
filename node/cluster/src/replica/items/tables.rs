//! The stored form of a partition's items, and reads of it.
//!
//! | Table | Key | Value |
//! |---|---|---|
//! | `ITEMS` | The item's key | [`StoredItem`] |
//! | `ITEM_VALUES` | The item's key and a dot | [`StoredValue`] |
//! | `ITEM_VECTORS` | The first dot of a run | Its last number |
//! | `ITEM_VECTORS` | Empty | The generation |
//! | `PARTITION_KEY_SUMS`, `BUCKET_ITEM_SUMS` | A prefix of item keys | [`Sums`] |

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};
use trellis_env::tags::table::{BUCKET_ITEM_SUMS, ITEM_VALUES, ITEM_VECTORS, ITEMS, PARTITION_KEY_SUMS};
use trellis_spec::causal::{self, ContentDigests, Dot, Entry, Item, ItemRows, Run, Value, ValueRow};
use trellis_spec::row::{Blob, RowKey};
use trellis_spec::stamp::Incarnation;
use trellis_storage::{Rows, RowsError, Versioned, cold, start_of_last};

use super::sums::{Sums, digest};
use crate::common::item_keys::ItemRange;
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::wire::decode;

/// All tables of items.
pub const ITEM_TABLES: [u8; 5] = [ITEMS, ITEM_VALUES, ITEM_VECTORS, PARTITION_KEY_SUMS, BUCKET_ITEM_SUMS];

const DOT_BYTES: usize = 16;
/// The maximum number of value rows in one page of items. It is far more than one item can have.
const PAGE_VALUES_MAX: usize = 100_000;

/// The content of an item row.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StoredItem {
    pub item: Item,
    /// The digest of each entry's content, so that equal values can be counted once without reading them.
    pub contents: Vec<u64>,
}

/// The content of a value row. It repeats the entry, so that a lost item row can be rebuilt.
pub type StoredValue = (Entry, Option<Blob>);

/// The rows of an item, without the content of its values.
#[derive(Debug, Default)]
pub(super) struct LoadedItem {
    pub(super) rows: ItemRows<Blob>,
    /// The item's contribution to the sums.
    pub(super) sums: Sums,
    pub(super) is_corrupt: bool,
}

impl LoadedItem {
    /// The digest of the item row, unless the item has lost a row.
    pub(super) fn digest(&self) -> Option<u64> {
        let is_intact = !self.is_corrupt && self.rows.values.keys().eq(self.rows.item.entries.keys());
        is_intact.then_some(self.sums.row_digest)
    }
}

/// Consecutive items.
#[derive(Debug, Default)]
pub(super) struct LoadedPage {
    pub(super) items: BTreeMap<RowKey, LoadedItem>,
    /// The start of the next page, if there is one.
    pub(super) next: Option<RowKey>,
}

/// The item tables of one epoch.
#[derive(Clone, Copy)]
pub(super) struct Tables<'a> {
    pub(super) rows: &'a dyn Rows,
    pub(super) epoch: PartitionEpoch,
}

impl Tables<'_> {
    pub(super) fn key(self, table: u8, key: &[u8]) -> Bytes {
        physical(table, self.epoch, key)
    }

    pub(super) fn value_key(self, item: &[u8], dot: Dot) -> Bytes {
        value_key(self.epoch, item, dot)
    }

    pub(super) fn run_key(self, run: &Run) -> Bytes {
        let by = run.by;
        let number = run.first;
        self.key(ITEM_VECTORS, &dot_bytes(Dot { by, number }))
    }

    /// The physical keys of a range. `None` is the end of the table.
    pub(super) fn bounds(self, table: u8, from: &[u8], to: Option<&[u8]>) -> (Bytes, Bytes) {
        let end = to.map_or_else(|| end_of(&self.key(table, &[])), |to| self.key(table, to));
        (self.key(table, from), end)
    }

    /// Reads an item row. Fails if it is corrupt.
    pub(super) fn item(self, key: &[u8]) -> Result<Versioned<StoredItem>, CellsError> {
        let Versioned { value, written_at } = self.rows.get(&self.key(ITEMS, key))?;
        let value = value.as_deref().map(decode).transpose()?.unwrap_or_default();
        Ok(Versioned { value, written_at })
    }

    /// The digests of the contents of an item's values, and of a value that is being written to it.
    pub(super) fn content_digests(self, key: &[u8], new: &Value<Blob>) -> Result<ContentDigests, CellsError> {
        let StoredItem { item, contents } = self.item(key)?.value;
        let new_digest = new.bytes.as_ref().map_or(0, |bytes| digest(&[&bytes[..]]));
        Ok((item.entries.into_keys().zip(contents).chain([(new.dot, new_digest)])).collect())
    }

    /// Reads the item rows of these keys, and omits those that are absent.
    pub(super) fn item_rows(self, keys: &[RowKey]) -> Result<Vec<(Bytes, Bytes)>, CellsError> {
        let mut rows = Vec::new();
        for key in keys {
            let row = match self.rows.get(&self.key(ITEMS, key)) {
                // The remaining rows are visited too, so that one attempt finds all misses.
                Err(_) if cold::has_missed() => None,
                row => row?.value,
            };
            rows.extend(row.map(|row| (Bytes::copy_from_slice(key), row)));
        }
        Ok(rows)
    }

    /// Reads a value row. Returns `None` if it is missing or corrupt, and also if the attempt has [missed](cold), so
    /// that one attempt finds the misses of all values.
    pub(super) fn value(self, item: &[u8], dot: Dot) -> Result<Option<StoredValue>, CellsError> {
        match self.rows.get(&self.value_key(item, dot)) {
            Err(RowsError::Corrupt) => Ok(None),
            Err(_) if cold::has_missed() => Ok(None),
            result => Ok(result?.value.and_then(|row| decode(&row).ok())),
        }
    }

    /// Reads an item row and the keys of its value rows. Fails if the item row is corrupt.
    pub(super) fn rows_of(self, key: &[u8]) -> Result<ItemRows<Blob>, CellsError> {
        let start = self.key(ITEM_VALUES, key);
        let keys = self.rows.keys(&start, &end_of(&start), PAGE_VALUES_MAX)?.value;
        let dots = keys.iter().filter_map(|physical_key| split_value_key(physical_key));
        Ok(ItemRows {
            item: self.item(key)?.value.item,
            values: dots.map(|(_, dot)| (dot, ValueRow::Present)).collect(),
        })
    }

    /// Reads the value rows of the wanted entries.
    pub(super) fn load_values(
        self,
        key: &[u8],
        rows: &mut ItemRows<Blob>,
        is_wanted: impl Fn(Dot) -> bool,
    ) -> Result<(), CellsError> {
        for dot in rows.item.entries.keys().copied().filter(|dot| is_wanted(*dot)) {
            let row = match self.value(key, dot)? {
                Some((_, Some(bytes))) => ValueRow::Loaded(bytes),
                Some((_, None)) => ValueRow::Present,
                None => ValueRow::Corrupt,
            };
            rows.values.insert(dot, row);
        }
        Ok(())
    }

    /// Reads the first items of a range that have an item row or a value row: about `limit` of them.
    pub(super) fn page(
        self,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Versioned<LoadedPage>, CellsError> {
        let (start, end) = self.bounds(ITEMS, from, to);
        let Versioned { mut value, written_at } = self.rows.scan(&start, &end, limit + 1)?;
        let mut page = LoadedPage::default();
        if value.len() > limit {
            page.next = value.pop().map(|(key, _)| key[PREFIX_BYTES..].to_vec());
        }
        for (key, row) in value {
            let key = key[PREFIX_BYTES..].to_vec();
            let mut loaded = LoadedItem::default();
            match decode::<StoredItem>(&row) {
                Ok(stored_item) => {
                    loaded.sums = Sums::of(&stored_item, digest(&[&key, &row]));
                    loaded.rows.item = stored_item.item;
                }
                Err(_) => loaded.is_corrupt = true,
            }
            page.items.insert(key, loaded);
        }
        let (start, end) = self.bounds(ITEM_VALUES, from, page.next.as_deref().or(to));
        let values = self.rows.keys(&start, &end, PAGE_VALUES_MAX)?;
        for (key, dot) in values.value.iter().filter_map(|physical_key| split_value_key(physical_key)) {
            let loaded = page.items.entry(key.to_vec()).or_default();
            loaded.rows.values.insert(dot, ValueRow::Present);
        }
        if let Some((last, _)) =
            values.value.get(PAGE_VALUES_MAX - 1).and_then(|physical_key| split_value_key(physical_key))
        {
            page.items.split_off(last);
            page.next = Some(last.to_vec());
        }
        Ok(Versioned { value: page, written_at: written_at.max(values.written_at) })
    }

    /// Reads the first `limit` rows of a range, in its direction, with their logical keys.
    pub(super) fn directed(
        self,
        table: u8,
        range: &ItemRange,
        limit: usize,
    ) -> Result<Versioned<Vec<(Bytes, Bytes)>>, CellsError> {
        let (mut start, end) = self.bounds(table, &range.from, Some(&range.to));
        if range.reverse {
            start = start_of_last(self.rows, &start, &end, limit)?;
        }
        let Versioned { mut value, written_at } = self.rows.scan(&start, &end, limit)?;
        if range.reverse {
            value.reverse();
        }
        value.iter_mut().for_each(|(key, _)| key.advance(PREFIX_BYTES));
        Ok(Versioned { value, written_at })
    }

    /// Adds the content to the values of these items, which are in ascending order. If no other items lie between them,
    /// one scan replaces a lookup for each value.
    pub(super) fn load_contents(
        self,
        items: &mut [(Bytes, Vec<Value<Blob>>)],
        is_dense: bool,
    ) -> Result<(), CellsError> {
        let mut scanned = Vec::new();
        if let (Some((first, _)), Some((last, _)), true) = (items.first(), items.last(), is_dense) {
            let start = self.key(ITEM_VALUES, first);
            let end = end_of(&self.key(ITEM_VALUES, last));
            scanned = self.rows.scan(&start, &end, items.iter().map(|(_, values)| values.len()).sum())?.value;
        }
        let mut scanned = scanned.into_iter();
        for (key, values) in items {
            for value in values {
                // A missing or additional row shifts the scan, and the remaining values are looked up.
                let row = scanned.next().filter(|(stored, _)| split_value_key(stored) == Some((&key[..], value.dot)));
                let stored: Option<StoredValue> = match row {
                    Some((_, row)) => decode(&row).ok(),
                    None => self.value(key, value.dot)?,
                };
                value.bytes = stored.and_then(|(_, bytes)| bytes);
            }
        }
        Ok(())
    }

    /// Reads the sums under a prefix. Fails if they are corrupt.
    pub(super) fn sums(self, table: u8, prefix: &[u8]) -> Result<Versioned<Sums>, CellsError> {
        let Versioned { value, written_at } = self.rows.get(&self.key(table, prefix))?;
        let value = value.as_deref().map(decode).transpose()?.unwrap_or_default();
        Ok(Versioned { value, written_at })
    }

    /// Reads the rows that a change of this item needs, so that one attempt finds the misses of all items. The
    /// change reports any errors.
    pub(super) fn preload(self, item: &[u8]) {
        let _ = self.item(item);
        for (table, prefix, _) in Sums::default().shares(item) {
            let _ = self.sums(table, prefix);
        }
    }

    /// The sums of all buckets. Fails if those of one are corrupt.
    pub(super) fn total(self) -> Result<Sums, CellsError> {
        let (start, end) = self.bounds(BUCKET_ITEM_SUMS, &[], None);
        let rows = self.rows.scan(&start, &end, usize::MAX)?.value;
        (rows.iter()).try_fold(Sums::default(), |total, (_, row)| Ok(total.plus(decode(row)?)))
    }

    /// Reads the vector and the generation. A corrupt run is skipped, so its dots count as not received until a sync
    /// restores them.
    pub(super) fn replica(self) -> Result<Versioned<causal::Replica<RowKey>>, CellsError> {
        let (start, end) = self.bounds(ITEM_VECTORS, &[], None);
        let Versioned { value, written_at } = self.rows.scan(&start, &end, usize::MAX)?;
        let mut runs = Vec::new();
        let mut generation = 0;
        for (key, row) in value {
            match (split_value_key(&key), decode(&row)) {
                (Some((_, Dot { by, number: first })), Ok(last)) => runs.push(Run { by, first, last }),
                (None, Ok(stored)) => generation = stored,
                (_, Err(_)) => {}
            }
        }
        let value = causal::Replica::new(runs.into(), generation);
        Ok(Versioned { value, written_at })
    }
}

/// The physical key of a value row.
pub(crate) fn value_key(epoch: PartitionEpoch, item: &[u8], dot: Dot) -> Bytes {
    physical(ITEM_VALUES, epoch, &[item, &dot_bytes(dot)].concat())
}

fn dot_bytes(dot: Dot) -> [u8; DOT_BYTES] {
    (u128::from(dot.by.0) << 64 | u128::from(dot.number)).to_be_bytes()
}

/// Splits a physical key that ends with a dot into the logical key before it, and the dot.
pub(crate) fn split_value_key(physical_key: &[u8]) -> Option<(&[u8], Dot)> {
    let (key, dot) = physical_key.get(PREFIX_BYTES..)?.split_last_chunk::<DOT_BYTES>()?;
    let dot = u128::from_be_bytes(*dot);
    let by = Incarnation((dot >> 64) as u64);
    let number = dot as u64;
    Some((key, Dot { by, number }))
}

/// The item to which a physical key belongs, if it is that of an item row or a value row.
pub(crate) fn item_of(physical_key: &[u8]) -> Option<&[u8]> {
    match *physical_key.first()? {
        ITEMS => physical_key.get(PREFIX_BYTES..),
        ITEM_VALUES => split_value_key(physical_key).map(|(key, _)| key),
        _ => None,
    }
}
