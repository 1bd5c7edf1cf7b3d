//! Bloom filters, with which most lookups of absent keys avoid reading a leaf page of an index table.

/// These parameters give a false positive rate of 1%.
const BITS_PER_KEY: usize = 10;
const PROBES: usize = 6;
/// 2^64 divided by the golden ratio.
const MIX: u64 = 0x9E37_79B9_7F4A_7C15;

/// The hash of a key. Filters are stored on disk, so changing the hash function changes the index format.
#[derive(Clone, Copy)]
pub(super) struct KeyHash(u32);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> Self {
        Self(crc32fast::hash(key))
    }

    pub(super) fn may_be_in(self, filter: &[u8]) -> bool {
        self.bits(filter.len()).all(|(byte, bit)| filter[byte] & bit != 0)
    }

    pub(super) fn add_to(self, filter: &mut [u8]) {
        for (byte, bit) in self.bits(filter.len()) {
            filter[byte] |= bit;
        }
    }

    fn bits(self, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        let mut state = u64::from(self.0);
        (0..PROBES).map(move |_| {
            state = state.wrapping_mul(MIX);
            let bit = ((state >> 32) * 8 * bytes as u64) >> 32;
            ((bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

/// The filter of these keys.
pub(super) fn filter<'a>(keys: impl ExactSizeIterator<Item = &'a [u8]>) -> Vec<u8> {
    let bytes = (keys.len() * BITS_PER_KEY).div_ceil(8);
    let mut filter = vec![0; bytes];
    keys.for_each(|key| KeyHash::of(key).add_to(&mut filter));
    filter
}
