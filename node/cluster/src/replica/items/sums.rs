//! The *sums* of K2V items: the counts and digests that a replica keeps for each partition key and each bucket. They
//! change in the same batch as the items.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trellis_env::tags::table::{BUCKET_ITEM_SUMS, PARTITION_KEY_SUMS};
use trellis_spec::causal::Counts;
use trellis_spec::causal::index::Totals;

use super::tables::StoredItem;
use crate::common::item_keys::{bucket_prefix_of, partition_prefix_of};

/// The wrapping sums over a set of items. A row with the default value is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sums {
    pub totals: Totals,
    /// The sum of the digests of the item rows, including those with only tombstones, or with only the dots of writes
    /// that were replaced before they arrived. It is zero for a partition key.
    pub(crate) row_digest: u64,
}

impl Sums {
    /// The contribution of one item, whose row has this digest.
    pub fn of(stored: &StoredItem, row_digest: u64) -> Self {
        let entries = &stored.item.entries;
        let lengths = entries.values().map(|entry| entry.length);
        let distinct: BTreeSet<(Option<u64>, &u64)> = lengths.zip(&stored.contents).collect();
        let live = distinct.iter().filter_map(|(length, _)| *length);
        let mut totals = Totals::default();
        if live.clone().next().is_some() {
            let dots = entries.keys().flat_map(|dot| [dot.by.0, dot.number]);
            totals.digest = digest(&[&dots.flat_map(u64::to_le_bytes).collect::<Vec<u8>>()]);
            totals.counts = Counts {
                entries: 1,
                conflicts: u64::from(distinct.len() > 1),
                values: live.clone().count() as u64,
                bytes: live.sum(),
            };
        }
        Sums { totals, row_digest }
    }

    /// The rows to which an item contributes these sums: their table, their key and the contribution.
    pub(super) fn shares(self, item: &[u8]) -> [(u8, &[u8], Sums); 2] {
        let live_sums = Sums { row_digest: 0, ..self };
        [(PARTITION_KEY_SUMS, partition_prefix_of(item), live_sums), (BUCKET_ITEM_SUMS, bucket_prefix_of(item), self)]
    }

    pub(super) fn plus(self, other: Sums) -> Self {
        self.combine(other, u64::wrapping_add)
    }

    pub(super) fn minus(self, other: Sums) -> Self {
        self.combine(other, u64::wrapping_sub)
    }

    fn combine(self, other: Sums, operation: fn(u64, u64) -> u64) -> Self {
        let a = self.totals.counts;
        let b = other.totals.counts;
        let counts = Counts {
            entries: operation(a.entries, b.entries),
            conflicts: operation(a.conflicts, b.conflicts),
            values: operation(a.values, b.values),
            bytes: operation(a.bytes, b.bytes),
        };
        let digest = operation(self.totals.digest, other.totals.digest);
        Sums { totals: Totals { counts, digest }, row_digest: operation(self.row_digest, other.row_digest) }
    }
}

/// The first eight bytes of the BLAKE2b hash of the concatenated parts. Digests are stored, so this must never change.
pub(super) fn digest(parts: &[&[u8]]) -> u64 {
    let mut state = blake2b_simd::State::new();
    for part in parts {
        state.update(part);
    }
    let [a, b, c, d, e, f, g, h, ..] = *state.finalize().as_array();
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}
