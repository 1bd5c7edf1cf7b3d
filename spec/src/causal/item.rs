//! The values of a [K2V item](super), the rows in which a replica stores them, and the result of a read.
//!
//! A [dot](Dot) identifies a write, and a [token](Token) lists the dots of the values that a write replaces.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::token::Token;
use super::vector::Dot;
use crate::flaw::{Flaw, Rules};

/// The metadata of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The dots in the token of the write.
    pub replaces: Vec<Dot>,
    /// The length in bytes, or `None` for a tombstone.
    pub length: Option<u64>,
    /// The coordinator's clock, in milliseconds since the Unix epoch. It only determines the order in which values are
    /// shown and the age of tombstones.
    pub time_ms: u64,
}

/// A value or tombstone, as it is sent between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Value<B> {
    /// The write that created it.
    pub dot: Dot,
    /// Its metadata.
    pub entry: Entry,
    /// Its content. `None` for a tombstone, and if the sender omitted or lost the content.
    pub bytes: Option<B>,
}

impl<B: AsRef<[u8]>> Value<B> {
    /// Creates the value of an insert, or the tombstone of a delete if `bytes` is `None`.
    pub fn new(dot: Dot, token: &Token, bytes: Option<B>, time_ms: u64) -> Self {
        let entry = Entry {
            // A forged token could name the write's own dot.
            replaces: token.dots().iter().copied().filter(|replaced| *replaced != dot).collect(),
            length: bytes.as_ref().map(|bytes| bytes.as_ref().len() as u64),
            time_ms,
        };
        Value { dot, entry, bytes }
    }
}

impl<B> Value<B> {
    /// Whether this is a value rather than a tombstone.
    pub fn is_live(&self) -> bool {
        self.entry.length.is_some()
    }

    /// Whether it can be stored or returned, because it has its content or is a tombstone.
    pub fn is_complete(&self) -> bool {
        self.bytes.is_some() || !self.is_live()
    }
}

/// The content of an item row.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Item {
    /// The concurrent values and tombstones.
    pub entries: BTreeMap<Dot, Entry>,
    /// The dots that were replaced before they arrived at this replica.
    pub early: BTreeSet<Dot>,
}

impl Item {
    /// Whether the row holds nothing, and is therefore deleted.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.early.is_empty()
    }
}

/// The state of a value row, as the driver has loaded it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ValueRow<B> {
    /// The row exists. It belongs to a tombstone, or was not read.
    Present,
    /// The row has this content.
    Loaded(B),
    /// The row exists but cannot be read.
    Corrupt,
}

/// The rows of one item on one replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ItemRows<B> {
    /// The item row. It is empty if the row is absent or corrupt.
    pub item: Item,
    /// All value rows under the item's key. The driver must list them by key, not by following the item row.
    pub values: BTreeMap<Dot, ValueRow<B>>,
}

/// A change to the rows of one item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemChange<B> {
    /// The new item row.
    pub item: Item,
    /// The value rows to write. A tombstone has a row without content. The row of a live value without content is
    /// written as [corrupt](ValueRow::Corrupt).
    pub put: BTreeMap<Dot, Option<B>>,
    /// The value rows to delete.
    pub delete: Vec<Dot>,
}

impl<B> Default for ItemRows<B> {
    fn default() -> Self {
        ItemRows { item: Item::default(), values: BTreeMap::new() }
    }
}

impl<B: Clone> ItemRows<B> {
    /// The item's values, with the content that was loaded.
    pub fn to_values(&self) -> Vec<Value<B>> {
        let value = |(dot, entry): (&Dot, &Entry)| Value {
            dot: *dot,
            entry: entry.clone(),
            bytes: match self.values.get(dot) {
                Some(ValueRow::Loaded(bytes)) if entry.length.is_some() => Some(bytes.clone()),
                Some(_) | None => None,
            },
        };
        self.item.entries.iter().map(value).collect()
    }

    /// The dots that have a value row but no entry. Replacing a value deletes both, so the item row must have been
    /// lost.
    pub fn lost(&self) -> BTreeSet<Dot> {
        let dots = self.values.keys().copied();
        dots.filter(|dot| !self.item.entries.contains_key(dot)).collect()
    }

    /// Applies a change to these rows in memory.
    pub fn commit(&mut self, change: ItemChange<B>) {
        self.item = change.item;
        for dot in &change.delete {
            self.values.remove(dot);
        }
        for (dot, bytes) in change.put {
            let is_live = self.item.entries.get(&dot).is_some_and(|entry| entry.length.is_some());
            let empty = if is_live { ValueRow::Corrupt } else { ValueRow::Present };
            self.values.insert(dot, bytes.map_or(empty, ValueRow::Loaded));
        }
    }
}

/// The concurrent values of an item, as a quorum holds them. An item without any was never written, or was purged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Siblings<B>(pub(crate) Vec<Value<B>>);

/// An item's contribution to the index of its partition key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Counts {
    /// 1 if the item has a live value.
    pub entries: u64,
    /// 1 if the item shows more than one value, including tombstones.
    pub conflicts: u64,
    /// The number of distinct live values.
    pub values: u64,
    /// Their total length.
    pub bytes: u64,
}

impl<B> Siblings<B> {
    pub(super) fn new(mut values: Vec<Value<B>>) -> Self {
        values.sort_by_key(|value| (value.entry.time_ms, value.dot));
        Siblings(values)
    }

    /// All values with their content, oldest first.
    pub fn values(&self) -> &[Value<B>] {
        &self.0
    }

    /// The token with which a write replaces exactly these values.
    pub fn token<R: Rules>(&self) -> Token {
        let mut dots: Vec<Dot> = self.0.iter().map(|value| value.dot).collect();
        if R::has_flaw(Flaw::TokenCoversEarlierDots) {
            for Value { dot, .. } in &self.0 {
                dots.extend((1..dot.number).map(|number| Dot { number, ..*dot }));
            }
        }
        dots.sort_unstable();
        dots.dedup();
        Token::new(dots, self.0.iter().any(Value::is_live))
    }
}

impl<B: AsRef<[u8]>> Siblings<B> {
    /// The values to show to a client, oldest first. Equal values appear once, and `None` is a tombstone.
    pub fn distinct(&self) -> Vec<Option<&[u8]>> {
        let mut seen = BTreeSet::new();
        let contents = self.0.iter().map(|value| value.bytes.as_ref().map(B::as_ref));
        contents.filter(|bytes| seen.insert(*bytes)).collect()
    }

    /// Counts the [distinct](Self::distinct) values.
    pub fn counts(&self) -> Counts {
        let distinct = self.distinct();
        let live = distinct.iter().flatten();
        Counts {
            entries: u64::from(self.0.iter().any(Value::is_live)),
            conflicts: u64::from(distinct.len() > 1),
            values: live.clone().count() as u64,
            bytes: live.map(|bytes| bytes.len() as u64).sum(),
        }
    }
}
