//! Weighted rendezvous hashing, which ranks the nodes for a partition without regard to their load (Thaler and
//! Ravishankar 1998, with the weights of Resch).

use blake2::{Blake2b, Digest, digest::consts::U32};

use crate::layout::table::leading_u64;
use crate::quorum::NodeId;

/// The node's rank for the partition, where lower is better: an exponentially distributed hash divided by the capacity,
/// in integer arithmetic.
pub(super) fn score(partition: u32, node: NodeId, capacity_bytes: u64) -> u64 {
    let uniform = uniform_hash(partition, &node.0.to_le_bytes());
    let capacity = (capacity_bytes >> 20).max(1);
    minus_log2(uniform) / capacity
}

/// Approximates -log2(uniform / 2^64) in fixed point with 48 fractional bits. The leading zeros give the integer part,
/// and the fraction is interpolated linearly.
fn minus_log2(uniform: u64) -> u64 {
    let uniform = uniform.max(1);
    let zeros = u64::from(uniform.leading_zeros());
    let mantissa = (uniform << zeros) >> 15;
    ((zeros + 1) << 48) - (mantissa - (1 << 48)).min((1 << 48) - 1)
}

fn uniform_hash(partition: u32, name: &[u8]) -> u64 {
    let mut hash = Blake2b::<U32>::new();
    hash.update(b"trellis placement");
    hash.update(partition.to_le_bytes());
    hash.update(name);
    leading_u64(&hash.finalize())
}
