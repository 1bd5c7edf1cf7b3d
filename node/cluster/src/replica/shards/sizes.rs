//! The space that the rows of each shard use, and the keys at which a shard can be split.
//!
//! Usage counters are unsuitable for this, because they include the blocks of large objects, which are spread
//! independently.
//!
//! Such a key is called a *cut*.

use std::collections::BTreeMap;

use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::register::{Accepted, Cell};
use trellis_spec::row::{Row, RowKey};
use trellis_spec::shard::{Cut, KeySpan, ShardId, object_key_of, row_range, separator, shard_of_row};
use trellis_spec::stamp::Stamp;

use super::ShardReplica;
use crate::common::keyspace::PartitionEpoch;
use crate::replica::digest::BETWEEN_STEPS;
use crate::replica::fencing::{ReplicaError, RequestContext};

/// The approximate size of a row's metadata and index entries.
const ROW_OVERHEAD_BYTES: u64 = 256;
/// The number of rows that the search for a cut reads at a time.
const STEP_ROWS: usize = 1024;
/// The number of evenly spaced keys from which a cut is chosen.
const CANDIDATES: u64 = 1024;
/// A shard receives appends if its newest row is in this last fraction of it.
const TAIL_DIVISOR: u64 = 50;

/// The size in bytes of the live rows in each table of each shard.
pub(in crate::replica) type Sizes = BTreeMap<(ShardId, u8), u64>;

/// The size of a row. Tombstones are temporary, and do not count.
pub(crate) fn row_size(key: &[u8], accepted: Option<&Accepted<Row>>) -> u64 {
    let row = accepted.and_then(|accepted| accepted.content.live());
    row.map_or(0, |row| ROW_OVERHEAD_BYTES + key.len() as u64 + row.inline_bytes())
}

/// Applies the change of a row to the sizes.
pub(in crate::replica) fn count(sizes: &mut Sizes, key: &[u8], before: &Cell<Row>, after: &Cell<Row>) {
    let [before, after] = [before, after].map(|cell| row_size(key, cell.accepted.as_ref()));
    let Some(shard) = shard_of_row(key).filter(|_| before != after) else {
        return;
    };
    let size = sizes.entry((shard, key[0])).or_default();
    *size = size.wrapping_add(after).wrapping_sub(before);
    if *size == 0 {
        sizes.remove(&(shard, key[0]));
    }
}

impl ShardReplica<'_> {
    /// The size of each shard in a partition. It is empty until the partition has been read after the start.
    pub(crate) fn shard_sizes(&self, epoch: PartitionEpoch) -> BTreeMap<ShardId, u64> {
        let mut shards = BTreeMap::new();
        for ((shard, _), size) in self.replica.cells.lock(epoch.partition).sizes(epoch).unwrap_or_default() {
            *shards.entry(shard).or_default() += size;
        }
        shards
    }

    /// The size of each table of a shard.
    pub(super) async fn table_sizes(
        &self,
        context: RequestContext,
        shard: ShardId,
    ) -> Result<BTreeMap<u8, u64>, ReplicaError> {
        loop {
            let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
            let sizes = self.replica.cells.lock(context.partition).sizes(epoch);
            if let Some(sizes) = sizes {
                let tables = sizes.range((shard, 0)..=(shard, u8::MAX));
                return Ok(tables.map(|((_, table), size)| (*table, *size)).collect());
            }
            self.replica.digests().tree(context, DigestScope::Everything).await?;
        }
    }

    /// Finds the cut that leaves about `upper_permille` thousandths of a range above it. Only the shard's largest table
    /// is scanned, which stands for all of them.
    pub(super) async fn find_cut(
        &self,
        context: RequestContext,
        shard: ShardId,
        keys: &KeySpan,
        upper_permille: u16,
    ) -> Result<Option<Cut>, ReplicaError> {
        let tables = self.table_sizes(context, shard).await?;
        let Some((table, size)) = tables.into_iter().max_by_key(|(_, size)| *size) else {
            return Ok(None);
        };
        let (mut from, to) = row_range(table, shard, keys);
        let mut profile = Profile::new(size / CANDIDATES);
        loop {
            let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
            let page = self.replica.cells.scan(epoch, &from, Some(&to), STEP_ROWS, usize::MAX)?.value;
            for (row, cell) in &page.cells {
                profile.add(object_key_of(row), row_size(row, cell.accepted.as_ref()), cell.ballot());
            }
            match page.bound {
                Some(bound) => from = bound,
                None => return Ok(profile.cut(upper_permille)),
            }
            self.replica.sleep(BETWEEN_STEPS).await;
        }
    }
}

/// The distribution of a shard's size over its keys, in bounded memory.
#[derive(Default)]
pub struct Profile {
    /// The minimum size between two candidates.
    spacing: u64,
    total: u64,
    /// Possible cuts, each with the size below it.
    candidates: Vec<(RowKey, u64)>,
    /// The last two distinct keys.
    previous: Option<RowKey>,
    last: Option<RowKey>,
    /// The highest ballot, and the size up to and including its row.
    newest: (Stamp, u64),
}

impl Profile {
    pub fn new(spacing: u64) -> Self {
        Profile { spacing, ..Profile::default() }
    }

    /// Adds the next row.
    pub fn add(&mut self, key: RowKey, size: u64, ballot: Stamp) {
        if size == 0 {
            return;
        }
        if self.last.as_ref() != Some(&key) {
            let is_due = (self.candidates.last()).is_none_or(|(_, below)| self.total >= below + self.spacing);
            if let Some(last) = self.last.as_ref().filter(|_| is_due) {
                self.candidates.push((separator(last, &key), self.total));
            }
            self.previous = self.last.replace(key);
        }
        self.total += size;
        self.newest = self.newest.max((ballot, self.total));
    }

    pub fn cut(self, upper_permille: u16) -> Option<Cut> {
        let total = self.total;
        let permille = |below: u64| u16::try_from(u128::from(total - below) * 1000 / u128::from(total)).unwrap_or(1000);
        let candidates = self.candidates.into_iter().map(|(key, below)| (key, permille(below)));
        let (key, upper_permille) = candidates.min_by_key(|(_, upper)| upper.abs_diff(upper_permille))?;
        let tail = separator(&self.previous?, &self.last?);
        Some(Cut { key, upper_permille, tail: (total - self.newest.1 <= total / TAIL_DIVISOR).then_some(tail) })
    }
}
