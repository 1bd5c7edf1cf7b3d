//! Assigns blocks to disks by weighted rendezvous hashing, so that finding a block needs no index.
//!
//! Each disk gets a score from the block's hash, its own ID and its capacity. The disk with the highest score is
//! preferred, and the others are fallbacks in order. Adding a disk moves only the blocks that prefer it, and removing a
//! disk moves only the blocks that it held.

use crate::BlockName;
use crate::data_dir::block_dirs::DirectoryId;

/// The properties of a disk that determine its scores.
#[derive(Debug, Clone, Copy)]
pub(super) struct WeightedDisk {
    pub id: DirectoryId,
    /// A disk of weight zero receives no blocks.
    pub(super) weight: u64,
}

/// The indices of the disks, in the block's order of preference.
pub(crate) fn order(name: BlockName, weighted_disks: &[WeightedDisk]) -> Vec<usize> {
    let mut scores: Vec<(f64, usize)> =
        weighted_disks.iter().enumerate().map(|(position, weighted)| (score(name, weighted), position)).collect();
    scores.sort_by(|(left, _), (right, _)| right.total_cmp(left));
    scores.into_iter().map(|(_, position)| position).collect()
}

/// `weight / -ln(u)`, with `u` uniform in (0, 1). The probability of having the highest score is proportional to the
/// weight.
fn score(name: BlockName, weighted: &WeightedDisk) -> f64 {
    const BITS: u32 = 53;
    let hashed = mix(to_u64(&name.0[24..]) ^ mix(to_u64(&weighted.id.0[..8]) ^ mix(to_u64(&weighted.id.0[8..]))));
    let unit = ((hashed >> (u64::BITS - BITS)) as f64 + 0.5) / (1_u64 << BITS) as f64;
    weighted.weight as f64 / -unit.ln()
}

fn to_u64(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

/// The finaliser of SplitMix64. Hashes and IDs are already uniform, so it only has to combine them.
fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCKS: u32 = 20_000;

    fn name(number: u32) -> BlockName {
        BlockName::of(&number.to_le_bytes())
    }

    fn weighted_disks(weights: &[u64]) -> Vec<WeightedDisk> {
        let weighted = |(number, weight): (u8, &u64)| WeightedDisk { id: DirectoryId([number; 16]), weight: *weight };
        (1..).zip(weights).map(weighted).collect()
    }

    fn shares(weights: &[u64]) -> Vec<usize> {
        let weighted_disks = weighted_disks(weights);
        let mut shares = vec![0; weights.len()];
        for number in 0..BLOCKS {
            shares[order(name(number), &weighted_disks)[0]] += 1;
        }
        shares
    }

    #[test]
    fn block_shares_are_proportional_to_capacities() {
        let shares = shares(&[1_000_000, 2_000_000, 5_000_000, 0]);
        for (share, eighths) in shares.iter().zip([1, 2, 5, 0]) {
            let expected = BLOCKS as usize * eighths / 8;
            assert!(share.abs_diff(expected) < BLOCKS as usize / 60, "{shares:?}");
        }
        assert_eq!(shares[3], 0, "no block prefers a disk of capacity zero");
    }

    #[test]
    fn adding_a_disk_moves_blocks_only_to_it() {
        let before = weighted_disks(&[3, 3, 3]);
        let after = weighted_disks(&[3, 3, 3, 3]);
        let mut moved = 0;
        for number in 0..BLOCKS {
            let old = order(name(number), &before);
            let new = order(name(number), &after);
            assert_eq!(old.len(), 3);
            let others: Vec<usize> = new.iter().copied().filter(|position| *position != 3).collect();
            assert_eq!(others, old, "the other disks keep their order");
            moved += u32::from(new[0] == 3);
        }
        assert!(moved.abs_diff(BLOCKS / 4) < BLOCKS / 60, "{moved}");
    }
}
