//! Tests of `blocks::references`.

use std::sync::Arc;

use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_cluster::blocks::references::{ReferenceTotals, References, mark_key, partition_of, reference_key};
use trellis_cluster::common::running_total::ScanProgress;
use trellis_env::simulation::Simulation;
use trellis_spec::layout::Partition;
use trellis_spec::row::{Address, BlockName, BlockReference, BucketId, VersionId};
use trellis_storage::{Change, Flush, MemoryDisk, MemoryRows, Rows, SpaceClass};
use trellis_strategies::any_value;

proptest! {
    #[test]
    fn partition_is_decoded_from_keys(partition in any::<u16>(), reference in any_value::<BlockReference>()) {
        let partition = Partition(partition);
        prop_assert_eq!(partition_of(&reference_key(partition, &reference)), Some(partition));
        prop_assert_eq!(partition_of(&mark_key(partition, reference.block)), Some(partition));
    }
}

const PARTITION: Partition = Partition(7);

fn reference(block: u8, version: u8) -> BlockReference {
    BlockReference {
        block: BlockName([block; 32]),
        owner: Address::bucket(BucketId([1; 16])),
        version: VersionId([version; 16]),
        until: 0,
    }
}

/// Recomputes the digest from a full scan of the references.
fn scan_totals(references: &References) -> ReferenceTotals {
    let mut totals = ReferenceTotals::default();
    let (stored, _, _) = references.page_after(PARTITION, None, usize::MAX).unwrap();
    stored.iter().for_each(|reference| totals.add(reference));
    totals
}

#[test]
fn incremental_digest_matches_a_full_scan_of_the_references() {
    let mut compared = 0;
    for seed in 0..8 {
        compared += Simulation::run(seed, |simulation| async move {
            let env = simulation.node("node").env();
            let disk = MemoryDisk::new();
            let open = || {
                let (rows, _) = MemoryRows::open(&disk, env.clone(), Flush::ByHand).unwrap();
                References::new(Arc::new(rows))
            };
            let mut references = open();
            let mut compared = 0;
            for _ in 0..1_500 {
                let reference = reference(simulation.draw(60) as u8, simulation.draw(9) as u8);
                match simulation.draw(999) {
                    0..600 => _ = references.refer(PARTITION, &reference, SpaceClass::New).unwrap(),
                    600..900 => _ = references.remove(PARTITION, &reference, None).unwrap(),
                    900..995 => {
                        assert_ne!(references.advance_scan(PARTITION).unwrap(), ScanProgress::Mismatch, "seed {seed}")
                    }
                    _ => references = open(),
                }
                if let Some(running) = references.sum(PARTITION) {
                    assert_eq!(running.value, scan_totals(&references), "seed {seed}");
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
        let env = simulation.node("node").env();
        let disk = MemoryDisk::new();
        let rows = Arc::new(MemoryRows::open(&disk, env, Flush::ByHand).unwrap().0);
        let references = References::new(rows.clone());
        for block in 0..3 {
            references.refer(PARTITION, &reference(block, 0), SpaceClass::New).unwrap();
        }
        assert_eq!(references.advance_scan(PARTITION).unwrap(), ScanProgress::Finished);
        let lost = vec![(reference_key(PARTITION, &reference(1, 0)), Change::Remove)];
        rows.apply(lost).unwrap();
        assert_eq!(references.advance_scan(PARTITION).unwrap(), ScanProgress::Mismatch);
        assert_eq!(references.sum(PARTITION).unwrap().value, scan_totals(&references));
    });
}
