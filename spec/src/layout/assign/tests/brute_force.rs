//! A brute-force solver for tiny clusters. It is written from the definitions, independently of the real solver.

use core::cmp::Reverse;

use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

use super::laws::{Instance, instances};
use super::*;

/// A subset of the storage nodes.
type Set = Vec<NodeId>;

/// The capacity and the zone of each storage node.
fn capacity(requirements: &Requirements) -> BTreeMap<NodeId, (u64, &str)> {
    let storage = requirements.nodes.iter().filter_map(|spec| match spec.role {
        Role::Storage { capacity_bytes } => Some((spec.node, (capacity_bytes, spec.zone.as_str()))),
        Role::Gateway | Role::Absent { .. } => None,
    });
    storage.collect()
}

fn zones(requirements: &Requirements, set: &[NodeId]) -> usize {
    let nodes = capacity(requirements);
    set.iter().map(|node| nodes[node].1).collect::<BTreeSet<_>>().len()
}

/// The sets that are allowed for a partition, or `None` if it has no legal set and cannot stay unchanged either.
pub(super) fn allowed_sets(instance: &Instance, partition: u16) -> Option<Vec<Set>> {
    let requirements = &instance.requirements;
    let history = &instance.history;
    let key = Partition(partition);
    let ids: Set = capacity(requirements).keys().copied().collect();
    let required_zones = match requirements.redundancy {
        ZoneRedundancy::AtLeast(zones) => usize::from(zones),
        ZoneRedundancy::Maximum => zones(requirements, &ids).min(usize::from(requirements.replication_factor)),
    };
    let subset = |bits: u32| ids.iter().enumerate().filter(move |(index, _)| bits >> index & 1 == 1);
    let subsets = (0..1_u32 << ids.len()).map(|bits| subset(bits).map(|(_, node)| *node).collect::<Set>());
    let is_barred = |node: &NodeId| history.barred.get(&key).is_some_and(|nodes| nodes.contains(node));
    let legal = subsets.filter(|set| {
        set.len() == usize::from(requirements.replication_factor)
            && zones(requirements, set) >= required_zones
            && !set.iter().any(is_barred)
    });
    let legal: Vec<Set> = legal.collect();
    if !legal.is_empty() && !history.pinned.contains(&key) {
        return Some(legal);
    }
    let mut previous = history.previous.get(usize::from(partition))?.clone();
    previous.sort();
    previous.iter().all(|node| ids.contains(node)).then(|| vec![previous])
}

/// The maximum partition size and the number of *moves*, or replicas that must be copied, of a placement.
pub(super) fn size_and_moves(instance: &Instance, replicas: &[Set]) -> (u64, u64) {
    let load = |node: &NodeId| replicas.iter().filter(|set| set.contains(node)).count() as u64;
    let loads = capacity(&instance.requirements).into_keys().map(|node| (node, load(&node)));
    let sets = replicas.iter().enumerate();
    let moves = sets.map(|(partition, set)| move_count(&instance.history, partition, set)).sum();
    (size(&instance.requirements, &loads.collect()), moves)
}

/// The maximum partition size if each node holds the given number of replicas.
fn size(requirements: &Requirements, loads: &BTreeMap<NodeId, u64>) -> u64 {
    let nodes = capacity(requirements).into_iter();
    let size_on = |(node, (bytes, _)): (NodeId, (u64, &str))| bytes.checked_div(loads.get(&node).copied().unwrap_or(0));
    nodes.filter_map(size_on).min().unwrap_or(0)
}

/// The number of nodes in `set` that would have to copy the partition.
fn move_count(history: &History, partition: usize, set: &Set) -> u64 {
    let had_partition = |node: &&NodeId| history.previous.get(partition).is_some_and(|set| set.contains(node));
    set.iter().filter(|node| !had_partition(node)).count() as u64
}

/// The optimal size and number of moves. After each partition, only the minimum number of moves is kept for each
/// combination of loads.
pub(super) fn optimum(instance: &Instance, candidates: &[Vec<Set>]) -> (u64, u64) {
    let mut fewest_by_loads = BTreeMap::from([(BTreeMap::new(), 0)]);
    for (partition, sets) in candidates.iter().enumerate() {
        let mut next = BTreeMap::new();
        for (loads, moves) in &fewest_by_loads {
            for set in sets {
                let mut loads: BTreeMap<NodeId, u64> = loads.clone();
                set.iter().for_each(|node| *loads.entry(*node).or_default() += 1);
                let moves = moves + move_count(&instance.history, partition, set);
                let fewest = next.entry(loads).or_insert(moves);
                *fewest = moves.min(*fewest);
            }
        }
        fewest_by_loads = next;
    }
    let sized =
        fewest_by_loads.into_iter().map(|(loads, moves)| (size(&instance.requirements, &loads), Reverse(moves)));
    sized.max().map_or((0, 0), |(size, Reverse(moves))| (size, moves))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1500))]

    #[test]
    fn solver_finds_the_same_optimum_as_brute_force(instance in instances(5, 3, 3)) {
        let result = assign(&instance.requirements, &instance.history);
        let partitions = 0..instance.requirements.partitions as u16;
        let candidates: Option<Vec<Vec<Set>>> = partitions.map(|partition| allowed_sets(&instance, partition)).collect();
        let Some(candidates) = candidates else {
            let is_stuck = matches!(result, Err(AssignError::Stuck(_)));
            prop_assert_eq!((is_stuck, &result), (true, &result));
            return Ok(());
        };
        match optimum(&instance, &candidates) {
            (0, _) => {
                let is_small = matches!(result, Err(AssignError::CapacityTooSmall { .. }));
                prop_assert_eq!((is_small, &result), (true, &result));
            }
            expected => {
                let placement = result.unwrap();
                let (_, moves) = size_and_moves(&instance, &placement.replicas);
                prop_assert_eq!((placement.proof.partition_bytes, moves), expected);
            }
        }
    }
}
