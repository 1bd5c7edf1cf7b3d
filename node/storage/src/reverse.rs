//! Finding the end of a range in a store that only scans forwards.

use bytes::Bytes;

use crate::rows::{Rows, RowsError};

/// Returns a key from which at most `limit` rows remain before `to`: exactly `limit`, unless the range has fewer.
/// `limit` must be positive, and the range must not change during the call.
///
/// This bisects the key space, so it scans `limit` keys about as many times as the logarithm of the range's size.
pub fn start_of_last(rows: &dyn Rows, from: &[u8], to: &[u8], limit: usize) -> Result<Bytes, RowsError> {
    let mut remaining = limit;
    let mut high = Bytes::copy_from_slice(to);
    let mut first = rows.keys(from, to, remaining + 1)?.value;
    if first.len() <= remaining {
        return Ok(Bytes::copy_from_slice(from));
    }
    // Invariant: the range from `first[0]` to `high` has more than `remaining` keys, and `first` holds its lowest keys.
    while remaining > 0 {
        let middle = if first[1].starts_with(&first[0]) {
            // `midpoint` reads keys as base-256 fractions. A key and its extension by zero bytes are then equal, so no
            // midpoint would separate them.
            first[1].clone()
        } else {
            midpoint(&first[0], &high).max(first[1].clone())
        };
        let upper = rows.keys(&middle, &high, remaining + 1)?.value;
        if upper.len() > remaining {
            first = upper;
        } else {
            remaining -= upper.len();
            high = middle;
        }
    }
    Ok(high)
}

/// The mean of two keys, taken as fractions in base 256.
fn midpoint(low: &[u8], high: &[u8]) -> Bytes {
    let digit = |key: &[u8], at: usize| u16::from(key.get(at).copied().unwrap_or(0));
    let mut sum = vec![0; low.len().max(high.len()) + 1];
    let mut carry = 0;
    for (at, byte) in sum.iter_mut().enumerate().rev() {
        let total = digit(low, at) + digit(high, at) + carry;
        (*byte, carry) = (total as u8, total >> 8);
    }
    for byte in &mut sum {
        let total = carry << 8 | u16::from(*byte);
        (*byte, carry) = ((total >> 1) as u8, total & 1);
    }
    // Remove trailing zeros, which would make the result sort after a shorter key that denotes the same fraction.
    while sum.pop_if(|byte| *byte == 0).is_some() {}
    sum.into()
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::{Strategy, prop_assert_eq, proptest};
    use proptest::sample::select;

    use trellis_env::simulation::Simulation;

    use super::*;
    use crate::{Change, Flush, MemoryDisk, MemoryRows};

    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(select(&[0, 1, b'a', 0xfe, 0xff][..]), 1..5)
    }

    proptest! {
        #[test]
        fn the_last_keys_of_a_range_are_found(keys in btree_set(key(), 1..60), one in key(), other in key(), limit in 1..9_usize) {
            let from = one.clone().min(other.clone());
            let to = one.max(other);
            let mut expected: Vec<Bytes> = keys.range(from.clone()..to.clone()).rev().take(limit).cloned().map(Bytes::from).collect();
            expected.reverse();
            let found = Simulation::run(1, |simulation| async move {
                let (rows, _) = MemoryRows::open(&MemoryDisk::new(), simulation.node("node").env(), Flush::ByHand).unwrap();
                rows.apply(keys.into_iter().map(|key| (key.into(), Change::Put(Bytes::new()))).collect()).unwrap();
                let start = start_of_last(&rows, &from, &to, limit).unwrap();
                rows.keys(&start, &to, 100).unwrap().value
            });
            prop_assert_eq!(found, expected);
        }
    }
}
