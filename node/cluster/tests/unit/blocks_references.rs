//! Tests of `blocks::references`.

use proptest::prelude::{any, prop_assert_eq, proptest};
use std::sync::Arc;
use trellis_cluster::blocks::references::{ReferenceTotals, References, mark_key, partition_of, reference_key};
use trellis_cluster::common::running_total::ScanProgress;
use trellis_env::simulation::Simulation;
use trellis_spec::layout::Partition;
use trellis_spec::row::{Address, BucketId};
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_storage::Change;
use trellis_storage::Rows;
use trellis_storage::{Flush, MemoryDisk, MemoryRows};
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn partition_is_decoded_from_keys(partition in any::<u16>(), reference in any_value::<BlockReference>()) {
        let partition = Partition(partition);
        prop_assert_eq!(partition_of(&reference_key(partition, &reference)), Some(partition));
        prop_assert_eq!(partition_of(&mark_key(partition, reference.block)), Some(partition));
    }
}

const HERE: Partition = Partition(7);

fn reference(block: u8, version: u8) -> BlockReference {
    BlockReference {
        block: BlockName([block; 32]),
        owner: Address::bucket(BucketId([1; 16])),
        version: VersionId([version; 16]),
        until: 0,
    }
}

/// Recomputes the digest from a full scan of the references.
fn read(references: &References) -> ReferenceTotals {
    let mut referred = ReferenceTotals::default();
    let (found, _, _) = references.after(HERE, None, usize::MAX).unwrap();
    found.iter().for_each(|reference| referred.add(reference));
    referred
}

#[test]
fn incremental_digest_matches_a_full_scan_of_the_references() {
    let mut compared = 0;
    for seed in 0..8 {
        compared += Simulation::run(seed, |simulation| async move {
            let (env, disk) = (simulation.node("node").env(), MemoryDisk::new());
            let open = || {
                let (rows, _) = MemoryRows::open(&disk, env.clone(), Flush::ByHand).unwrap();
                References::new(Arc::new(rows))
            };
            let (mut references, mut compared) = (open(), 0);
            for _ in 0..1_500 {
                let reference = reference(simulation.draw(60) as u8, simulation.draw(9) as u8);
                match simulation.draw(999) {
                    0..600 => _ = references.refer(HERE, &reference).unwrap(),
                    600..900 => _ = references.remove(HERE, &reference, None).unwrap(),
                    900..995 => assert_ne!(references.read_on(HERE).unwrap(), ScanProgress::Mismatch, "seed {seed}"),
                    _ => references = open(),
                }
                if let Some(kept) = references.sum(HERE) {
                    assert_eq!(kept.value, read(&references), "seed {seed}");
                    compared += 1;
                }
            }
            compared
        });
    }
    assert!(compared > 1_000, "{compared}");
}

#[test]
fn rescan_detects_a_lost_reference() {
    Simulation::run(1, |simulation| async move {
        let (env, disk) = (simulation.node("node").env(), MemoryDisk::new());
        let rows = Arc::new(MemoryRows::open(&disk, env, Flush::ByHand).unwrap().0);
        let references = References::new(rows.clone());
        for block in 0..3 {
            references.refer(HERE, &reference(block, 0)).unwrap();
        }
        assert_eq!(references.read_on(HERE).unwrap(), ScanProgress::Finished);
        let lost = vec![(reference_key(HERE, &reference(1, 0)), Change::Remove)];
        rows.apply(lost).unwrap();
        assert_eq!(references.read_on(HERE).unwrap(), ScanProgress::Mismatch);
        assert_eq!(references.sum(HERE).unwrap().value, read(&references));
    });
}
