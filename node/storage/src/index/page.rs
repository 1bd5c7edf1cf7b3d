//! A page of an index table: sorted keys and their values, which are searched in place.
//!
//! A page consists of the number of keys, the offsets of its fields, and the fields: the common prefix of all keys, and
//! then each key's suffix and value. Numbers are four bytes, little-endian, except that offsets are two bytes if the
//! page is short enough.

use std::cmp::Ordering;

use bytes::Bytes;

const COUNT_BYTES: usize = 4;

/// The output of a [`PageWriter`], whose checksum has been verified.
#[derive(Clone)]
pub(super) struct Page(pub(super) Bytes);

/// The size of one field offset in a page of this length.
fn bound_bytes(page_bytes: usize) -> usize {
    if page_bytes <= usize::from(u16::MAX) { 2 } else { 4 }
}

/// The size of the count and the offsets that precede the fields.
fn header_bytes(keys: usize, bound_bytes: usize) -> usize {
    COUNT_BYTES + (2 * keys + 2) * bound_bytes
}

impl Page {
    pub(super) fn len(&self) -> usize {
        self.u32(0)
    }

    /// The index of the first key at or after `key`.
    pub(super) fn seek(&self, key: &[u8]) -> usize {
        let prefix = self.field(0);
        let (start, rest) = key.split_at(prefix.len().min(key.len()));
        let mut low = 0;
        let mut high = self.len();
        match start.cmp(prefix) {
            Ordering::Less => return low,
            Ordering::Greater => return high,
            Ordering::Equal => {}
        }
        while low < high {
            let middle = low.midpoint(high);
            if self.field(2 * middle + 1) < rest {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// A key, as its prefix and suffix.
    pub(super) fn key(&self, number: usize) -> [&[u8]; 2] {
        [self.field(0), self.field(2 * number + 1)]
    }

    pub(super) fn value(&self, number: usize) -> &[u8] {
        self.field(2 * number + 2)
    }

    fn field(&self, field: usize) -> &[u8] {
        &self.0[self.bound(field)..self.bound(field + 1)]
    }

    fn bound(&self, field: usize) -> usize {
        let width = bound_bytes(self.0.len());
        let at = COUNT_BYTES + field * width;
        match width {
            2 => usize::from(u16::from_le_bytes([self.0[at], self.0[at + 1]])),
            _ => self.u32(at),
        }
    }

    fn u32(&self, at: usize) -> usize {
        u32::from_le_bytes([0, 1, 2, 3].map(|byte| self.0[at + byte])) as usize
    }
}

/// Builds a page from keys in ascending order.
#[derive(Default)]
pub(super) struct PageWriter {
    data: Vec<u8>,
    /// For each row, the offsets in `data` of its key, its value and its end.
    rows: Vec<[usize; 3]>,
    prefix: usize,
}

impl PageWriter {
    /// Adds a key unless the page would exceed `max_bytes`. Two keys are always accepted, so that a tree narrows
    /// towards its root.
    pub(super) fn try_add(&mut self, key: &[u8], value: &[u8], max_bytes: usize) -> bool {
        let shared = &self.data[..self.prefix];
        let prefix = match self.rows.is_empty() {
            true => key.len(),
            false if key.starts_with(shared) => shared.len(),
            false => shared.iter().zip(key).take_while(|(left, right)| left == right).count(),
        };
        let start = self.data.len();
        let keys = self.rows.len();
        let end = start + key.len() + value.len();
        if keys >= 2 && header_bytes(keys + 1, 2) + end - keys * prefix > max_bytes {
            return false;
        }
        self.prefix = prefix;
        self.rows.push([start, start + key.len(), end]);
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        true
    }

    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = &[u8]> + DoubleEndedIterator {
        self.rows.iter().map(|[key, value, _]| &self.data[*key..*value])
    }

    /// Returns the page, which must not be empty, and starts a new one.
    pub(super) fn finish(&mut self) -> Vec<u8> {
        let keys = self.rows.len();
        let prefix = self.prefix;
        let width = bound_bytes(header_bytes(keys, 2) + self.data.len() - (keys - 1) * prefix);
        let mut out = Vec::with_capacity(header_bytes(keys, width) + self.data.len());
        out.extend_from_slice(&keys.to_le_bytes()[..COUNT_BYTES]);
        let rows = self.rows.iter();
        let lengths = rows.flat_map(|[key, value, end]| [value - key - prefix, end - value]);
        let mut bound = 0;
        for length in [header_bytes(keys, width), prefix].into_iter().chain(lengths) {
            bound += length;
            out.extend_from_slice(&bound.to_le_bytes()[..width]);
        }
        out.extend_from_slice(&self.data[..prefix]);
        for [key, _, end] in self.rows.drain(..) {
            out.extend_from_slice(&self.data[key + prefix..end]);
        }
        self.data.clear();
        self.prefix = 0;
        out
    }
}
