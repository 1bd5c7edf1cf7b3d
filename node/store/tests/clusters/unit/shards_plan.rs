//! Tests of `shards::plan`.

use trellis_spec::layout::{Layout, Partition};
use trellis_spec::layout::{Member, initial};
use trellis_store::workers::shards::plan::{
    Balance, Plan, ShardLoad, TOLERANCE, is_fully_replicated, least_loaded, next_move,
};

const MIB: u64 = 1 << 20;

/// Nodes with these relative capacities, spread over three zones.
fn layout(capacities: &[u64]) -> Layout {
    let member = |(number, capacity): (u8, &u64)| {
        Member::storage([number; 32], [number; 16], format!("zone{}", number % 3), capacity << 40)
    };
    initial((0..).zip(capacities).map(member).collect(), 3, 256).unwrap()
}

fn shard(partition: u16, bytes: u64) -> ShardLoad {
    ShardLoad { partition: Partition(partition), bytes, growth: 0, is_new: false }
}

/// Applies plans until there is none, and returns the bytes that were moved.
fn converge(layout: &Layout, shards: &mut Vec<ShardLoad>) -> u64 {
    let mut moved = 0;
    for random in 0..500 {
        let (index, destination, bytes) = match next_move(layout, shards, 16 * MIB, random) {
            None => return moved,
            Some(Plan::Merge { index }) => (index, None, shards[index].bytes),
            Some(Plan::Move { index, partition, permille }) => {
                (index, Some(partition), shards[index].bytes * u64::from(permille) / 1000)
            }
        };
        match destination {
            Some(partition) => shards.insert(index + 1, shard(partition.0, bytes)),
            None => shards[index + 1].bytes += bytes,
        }
        shards[index].bytes -= bytes;
        if shards[index].bytes == 0 {
            shards.remove(index);
        }
        moved += bytes;
    }
    panic!("the plans do not converge");
}

#[test]
fn every_node_ends_near_its_share_by_capacity() {
    let clusters: [&[u64]; 4] = [&[1; 4], &[1; 6], &[1, 1, 1, 3, 3, 3, 2, 2, 2], &[1; 24]];
    for capacities in clusters {
        let layout = layout(capacities);
        let total = 8192 * MIB;
        let mut shards = vec![shard(7, total)];
        let moved = converge(&layout, &mut shards);
        let balance = Balance::new(&layout, &shards, |shard| shard.bytes);
        for (excess, share) in balance.excess.iter().zip(&balance.share) {
            assert!(excess.abs() <= share * TOLERANCE, "{capacities:?}: {excess} of {share}");
        }
        assert!(moved < 2 * total && shards.len() <= 3 * capacities.len(), "{capacities:?}: {shards:?}");
    }
}

#[test]
fn small_buckets_and_fully_replicated_clusters_are_not_split() {
    assert_eq!(next_move(&layout(&[1; 6]), &[shard(0, 30 * MIB)], 16 * MIB, 0), None);
    assert!(is_fully_replicated(&layout(&[1, 2, 3])) && !is_fully_replicated(&layout(&[1; 4])));
    assert_eq!(next_move(&layout(&[1; 3]), &[shard(0, 9999 * MIB)], 16 * MIB, 0), None);
}

#[test]
fn nothing_moves_while_appends_fill_the_emptier_nodes() {
    let layout = layout(&[1; 6]);
    let full = shard(0, 400 * MIB);
    let mut tail = shard(least_loaded(&layout, &[full], 0).0, 10 * MIB);
    assert!(next_move(&layout, &[full, tail], 16 * MIB, 0).is_some());
    tail.growth = 1000 * MIB;
    assert_eq!(next_move(&layout, &[full, tail], 16 * MIB, 0), None);
}

#[test]
fn small_shards_are_merged_unless_they_are_new() {
    let layout = layout(&[1; 6]);
    let mut shards = [shard(0, MIB), shard(1, 0), shard(2, MIB)];
    assert_eq!(next_move(&layout, &shards, 16 * MIB, 0), Some(Plan::Merge { index: 1 }));
    shards[1].is_new = true;
    assert_eq!(next_move(&layout, &shards, 16 * MIB, 0), None);
}
