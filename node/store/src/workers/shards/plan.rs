//! Chooses the next move of a bucket: the transfer of a range of keys from one [shard](trellis_spec::shard) to another.
//!
//! A node's *share* of a bucket is its fraction of the partitions, which the layout derives from capacities and zones.
//! Its *excess* is the size of the shards that it stores, minus that share. Each move reduces the sum of the squared
//! excesses, weighted by share, so a bucket that stops changing also stops moving.

use trellis_spec::layout::{Layout, Partition};
use trellis_spec::shard::SHARDS_MAX;

/// A node is out of balance if its excess is more than this fraction of its share.
pub const TOLERANCE: f64 = 0.08;
/// The number of shards on the fullest nodes that are considered for a move.
const CANDIDATE_SHARDS: usize = 16;
/// If at least this fraction of a shard should move, all of it moves, which avoids a tiny remainder.
const WHOLE_SHARD: f64 = 0.9;
/// Beyond this number of shards, the smallest ones are merged regardless of their size.
const CROWDED_SHARDS: usize = SHARDS_MAX / 4 * 3;

/// A shard, as the planner sees it.
#[derive(Debug, Clone, Copy)]
pub struct ShardLoad {
    pub partition: Partition,
    /// The size of its rows.
    pub bytes: u64,
    /// The bytes that it is expected to gain in the near future.
    pub growth: u64,
    /// Whether it is too new to be merged.
    pub is_new: bool,
}

/// A move, for the shard at `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    /// Move its upper part, in thousandths of its size, to a new shard in this partition.
    Move { index: usize, partition: Partition, permille: u16 },
    /// Move all of it to the next shard.
    Merge { index: usize },
}

/// Whether all partitions have the same replicas, so that no move can change what a node stores.
pub fn is_fully_replicated(layout: &Layout) -> bool {
    // With an erasure code, the same replicas appear in different orders.
    let mut pairs = layout.assignment.windows(2);
    pairs.all(|pair| pair[0].iter().all(|node| pair[1].contains(node)))
}

/// The next move, if any is worthwhile. `random` chooses among partitions with the same replicas.
pub fn next_move(layout: &Layout, shards: &[ShardLoad], min_bytes: u64, random: u64) -> Option<Plan> {
    let balance = Balance::new(layout, shards, |shard| shard.bytes);
    let limit = |node: usize| (balance.share[node] * TOLERANCE).max(min_bytes as f64);
    let trend = Balance::new(layout, shards, |shard| shard.growth);
    let fastest_growing = (0..shards.len()).max_by_key(|index| shards[*index].growth)?;
    // No rows are moved to correct an imbalance that the expected growth of the shards will correct.
    let is_unbalanced = |node: usize| match balance.excess[node] {
        excess if excess > limit(node) => excess + trend.excess[node] > 0.0,
        excess => -excess > limit(node).max(shards[fastest_growing].growth as f64),
    };
    if !(0..layout.members.len()).any(is_unbalanced) {
        return merge(&balance, shards, min_bytes, limit);
    }
    let best_move = |index: usize| balance.best_move(index, &shards[index], min_bytes as f64 / 4.0, random);
    let is_overloaded = |node: usize| balance.excess[node] > 0.0 && is_unbalanced(node);
    let is_hot = shards[fastest_growing].growth >= min_bytes
        && balance.replicas(shards[fastest_growing].partition).any(is_overloaded);
    let mut candidates: Vec<usize> = (0..shards.len()).filter(|index| shards[*index].bytes > 0).collect();
    let urgency = |index: &usize| balance.pressure(shards[*index].partition) * (shards[*index].bytes as f64).sqrt();
    candidates.sort_by(|a, b| urgency(b).total_cmp(&urgency(a)));
    let moves = candidates.into_iter().take(CANDIDATE_SHARDS).filter_map(best_move);
    let hot_move = is_hot.then(|| best_move(fastest_growing)).flatten();
    let best = hot_move.or_else(|| moves.max_by(|(a, _), (b, _)| a.total_cmp(b)));
    // A full map must shrink before it can take another shard.
    let forced_merge = (shards.len() >= SHARDS_MAX).then(|| merge(&balance, shards, min_bytes, |_| f64::INFINITY));
    forced_merge.flatten().or(best.map(|(_, plan)| plan))
}

/// The partition whose replicas store the least of the bucket.
pub fn least_loaded(layout: &Layout, shards: &[ShardLoad], random: u64) -> Partition {
    // Empty shards count too, so that splitting a new bucket spreads it.
    let balance = Balance::new(layout, shards, |shard| shard.bytes + 1);
    let partition = partitions(layout, random).min_by(|a, b| balance.pressure(*a).total_cmp(&balance.pressure(*b)));
    partition.unwrap_or_default()
}

/// The smallest shard that can join its successor without unbalancing a node.
fn merge(balance: &Balance<'_>, shards: &[ShardLoad], min_bytes: u64, limit: impl Fn(usize) -> f64) -> Option<Plan> {
    let is_eligible = |index: &usize| {
        let source = &shards[*index];
        let destination = &shards[index + 1];
        let is_small = source.bytes < min_bytes / 2 && !source.is_new && !destination.is_new;
        let mut changes = balance.changes(source.partition, destination.partition);
        let is_harmless = changes.all(|(node, sign)| {
            let before = balance.excess[node];
            let after = balance.excess[node] + sign * source.bytes as f64;
            after.abs() <= before.abs().max(limit(node) * 0.75)
        });
        (is_small || shards.len() > CROWDED_SHARDS) && is_harmless
    };
    let eligible = (0..shards.len().saturating_sub(1)).filter(is_eligible);
    let index = eligible.min_by_key(|index| shards[*index].bytes)?;
    Some(Plan::Merge { index })
}

/// All partitions of rows, starting at a random one.
fn partitions(layout: &Layout, random: u64) -> impl Iterator<Item = Partition> + use<> {
    let first = (random % layout.assignment.len().max(1) as u64) as usize;
    (layout.row_partitions().skip(first)).chain(layout.row_partitions().take(first))
}

/// The share and the excess of each member of a layout, in bytes.
pub struct Balance<'a> {
    layout: &'a Layout,
    pub share: Vec<f64>,
    pub excess: Vec<f64>,
}

impl<'a> Balance<'a> {
    pub fn new(layout: &'a Layout, shards: &[ShardLoad], bytes: impl Fn(&ShardLoad) -> u64) -> Self {
        let total: u64 = shards.iter().map(&bytes).sum();
        let mut share = vec![0.0; layout.members.len()];
        for node in layout.assignment.iter().flatten() {
            share[usize::from(*node)] += total as f64 / layout.assignment.len() as f64;
        }
        let mut excess: Vec<f64> = share.iter().map(|share| -share).collect();
        for shard in shards {
            for node in &layout.assignment[usize::from(shard.partition.0)] {
                excess[usize::from(*node)] += bytes(shard) as f64;
            }
        }
        Balance { layout, share, excess }
    }

    fn replicas(&self, partition: Partition) -> impl Iterator<Item = usize> + Clone + use<'a> {
        let nodes = self.layout.assignment[usize::from(partition.0)].iter();
        nodes.map(|node| usize::from(*node))
    }

    /// The sum of the relative excesses of a partition's replicas.
    fn pressure(&self, partition: Partition) -> f64 {
        self.replicas(partition).map(|node| self.excess[node] / self.share[node]).sum()
    }

    /// The nodes that lose (-1) or gain (+1) the rows that move between two partitions.
    fn changes(&self, from: Partition, to: Partition) -> impl Iterator<Item = (usize, f64)> + use<'a> {
        let from = self.replicas(from);
        let to = self.replicas(to);
        let source = from.clone();
        let destination = to.clone();
        let losing = from.filter(move |node| !destination.clone().any(|replica| replica == *node));
        let gaining = to.filter(move |node| !source.clone().any(|replica| replica == *node));
        losing.map(|node| (node, -1.0)).chain(gaining.map(|node| (node, 1.0)))
    }

    /// The move of part of a shard that improves the balance most, and that improvement.
    fn best_move(&self, index: usize, shard: &ShardLoad, min_bytes: f64, random: u64) -> Option<(f64, Plan)> {
        let size = shard.bytes as f64;
        let evaluate = |partition: Partition| {
            let slope = self.pressure(shard.partition) - self.pressure(partition);
            let changes = self.changes(shard.partition, partition);
            let curvature: f64 = changes.map(|(node, _)| 1.0 / self.share[node]).sum();
            let bytes =
                Some(slope / curvature).filter(|bytes| curvature > 0.0 && bytes.min(size) >= min_bytes.max(1.0))?;
            let bytes = if bytes >= size * WHOLE_SHARD { size } else { bytes };
            let permille = ((bytes / size * 1000.0) as u16).max(1);
            let plan = Plan::Move { index, partition, permille };
            Some((bytes * (2.0 * slope - bytes * curvature), plan))
        };
        let moves = partitions(self.layout, random).filter_map(evaluate);
        moves.max_by(|(a, _), (b, _)| a.total_cmp(b))
    }
}
