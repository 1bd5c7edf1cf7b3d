//! The key ranges that may contain tombstones, so that their collection does not scan the live rows.
//!
//! The ranges are kept in memory. A partition starts as one range, which its first scan replaces with one range for
//! each tombstone. Beyond a limit on the memory, neighbouring ranges are merged.

use std::collections::BTreeMap;
use std::ops::Range;

use trellis_locks::Mutex;
use trellis_spec::layout::Partition;
use trellis_spec::row::RowKey;

/// The limit for all partitions together. It suffices for about 30,000 ranges with short keys.
const TOTAL_MAX_BYTES: usize = 6 << 20;
/// The approximate memory of a range without its keys.
const RANGE_BYTES: usize = 112;
/// Sorts after every key, because keys start with a table or with a random bucket ID.
const END: [u8; 17] = [0xff; 17];

/// The ranges of all partitions.
#[derive(Debug, Default)]
pub struct TombstoneRanges(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    /// The end of each range and the time of its oldest tombstone, by its start. Ranges can overlap.
    partitions: BTreeMap<Partition, BTreeMap<RowKey, (RowKey, u64)>>,
    bytes: usize,
}

impl TombstoneRanges {
    /// Records that a key has a tombstone with this time, or has none.
    pub fn record(&self, partition: Partition, key: &[u8], time: Option<u64>) {
        let end = [key, &[0]].concat();
        match time {
            Some(time) => self.insert(partition, key.to_vec()..end, time),
            None => {
                let table = &mut *self.0.lock();
                if let Some(ranges) = table.partitions.get_mut(&partition)
                    && ranges.get(key).is_some_and(|range| range.0 == end)
                {
                    ranges.remove(key);
                    table.bytes -= bytes_of(key);
                }
            }
        }
    }

    /// Records a range whose oldest tombstone has this time.
    pub fn insert(&self, partition: Partition, range: Range<RowKey>, time: u64) {
        let mut table = self.0.lock();
        table.insert(partition, range, time);
        if table.bytes > TOTAL_MAX_BYTES {
            table.halve_largest();
        }
    }

    /// Makes these ranges due again, because their scan has not finished.
    pub fn restore(&self, partition: Partition, ranges: Vec<Range<RowKey>>) {
        ranges.into_iter().for_each(|range| self.insert(partition, range, 0));
    }

    /// Removes the ranges with a time up to `until`, and returns them in order and without overlaps. The caller must
    /// record the tombstones that remain in them.
    pub fn take_due(&self, partition: Partition, until: u64) -> Vec<Range<RowKey>> {
        let table = &mut *self.0.lock();
        let mut due: Vec<Range<RowKey>> = Vec::new();
        let ranges = table.partitions.entry(partition).or_insert_with(|| {
            due.push(Vec::new()..END.to_vec());
            BTreeMap::new()
        });
        for (start, (end, _)) in ranges.extract_if(.., |_, range| range.1 <= until) {
            table.bytes -= bytes_of(&start);
            match due.last_mut().filter(|last| start <= last.end) {
                Some(last) => last.end = end.max(std::mem::take(&mut last.end)),
                None => due.push(start..end),
            }
        }
        due
    }
}

impl Table {
    fn insert(&mut self, partition: Partition, Range { start, end }: Range<RowKey>, time: u64) {
        if let Some(ranges) = self.partitions.get_mut(&partition) {
            let old = ranges.remove(&start).unwrap_or_else(|| {
                self.bytes += bytes_of(&start);
                (Vec::new(), time)
            });
            ranges.insert(start, (end.max(old.0), time.min(old.1)));
        }
    }

    /// Merges pairs of neighbours in the partition with the most ranges.
    fn halve_largest(&mut self) {
        let Some(ranges) = self.partitions.values_mut().max_by_key(|ranges| ranges.len()) else {
            return;
        };
        let mut old = std::mem::take(ranges).into_iter();
        while let Some((start, mut range)) = old.next() {
            if let Some((next_start, next)) = old.next() {
                self.bytes -= bytes_of(&next_start);
                range = (range.0.max(next.0), range.1.min(next.1));
            }
            ranges.insert(start, range);
        }
    }
}

fn bytes_of(start: &[u8]) -> usize {
    RANGE_BYTES + 2 * start.len()
}
