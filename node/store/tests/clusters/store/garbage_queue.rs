//! How the garbage collector finds its work: notices of dropped versions, the queue of candidates, and the sweep.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_cluster::inventory::reclaimable::WaitReason;
use trellis_env::simulation::Simulation;
use trellis_env::tags::garbage_record::{CANDIDATES, DEPENDENTS, NOTICES, SWEEP};
use trellis_env::tags::table::GARBAGE;
use trellis_storage::Change;

use super::collection::{Cluster, block_hashes, bytes, limits};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than the upload timeout and two grace periods.
const SETTLING_TIME: Duration = Duration::from_secs(45);
const NODES: [usize; 5] = [0, 1, 2, 3, 4];

impl Cluster {
    /// Five nodes, so that some have blocks without their rows. All have found the objects `old` and `kept` alive.
    async fn with_checked_objects(simulation: Simulation, limits: Limits) -> Self {
        let cluster = Cluster::with_node_count(simulation, limits, NODES.len()).await;
        cluster.put("old", &bytes(1, 8)).await.unwrap();
        cluster.put("kept", &bytes(2, 2)).await.unwrap();
        cluster.sleep(SETTLING_TIME).await;
        cluster
    }

    /// The keys of the collector's records of one kind, or of all kinds.
    fn hints(&self, node: usize, kind: Option<u8>) -> Vec<Bytes> {
        let rows = &self.stores[node].coordinator.replica.cells().rows;
        let mut keys = rows.keys(&[GARBAGE], &[GARBAGE + 1], usize::MAX).unwrap().value;
        keys.retain(|key| kind.is_none_or(|kind| key[1] == kind));
        keys
    }

    async fn lose_hints(&self, node: usize, kind: Option<u8>) {
        let rows = &self.stores[node].coordinator.replica.cells().rows;
        let removals = self.hints(node, kind).into_iter().map(|key| (key, Change::Remove));
        rows.durable(rows.apply(removals.collect()).unwrap()).await.unwrap();
    }

    async fn has_only_kept_blocks_soon(&self) -> bool {
        self.sleep(SETTLING_TIME).await;
        self.stored_blocks(&NODES) == block_hashes(&bytes(2, 2))
    }
}

#[test]
fn notices_survive_restarts_of_their_senders_and_leave_no_records() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::with_checked_objects(simulation, limits()).await;
        cluster.nodes[4].crash();
        cluster.delete("old").await.unwrap();
        (0..4).for_each(|node| cluster.restart(node));
        assert!(!cluster.has_only_kept_blocks_soon().await);
        assert!((0..4).any(|node| !cluster.hints(node, Some(NOTICES)).is_empty()));
        (0..5).for_each(|node| cluster.restart(node));
        assert!(cluster.has_only_kept_blocks_soon().await);
        cluster.delete("kept").await.unwrap();
        cluster.sleep(SETTLING_TIME).await;
        for node in NODES {
            assert_eq!(cluster.hints(node, None), cluster.hints(node, Some(SWEEP)));
        }
    });
}

#[test]
fn missed_garbage_waits_for_a_requested_or_scheduled_sweep() {
    for is_requested in [true, false] {
        Simulation::run(2, move |simulation| async move {
            let limits = Limits { scrub_interval_s: 200, ..limits() };
            let mut cluster = Cluster::with_checked_objects(simulation, limits).await;
            cluster.lose_hints(4, Some(DEPENDENTS)).await;
            cluster.delete("old").await.unwrap();
            cluster.restart(4);
            assert!(!cluster.has_only_kept_blocks_soon().await, "a write or a restart caused a sweep");
            if is_requested {
                cluster.stores[4].coordinator.replica.repairs().scrub_now()
            } else {
                cluster.sleep(110 * SECOND).await
            }
            assert!(cluster.has_only_kept_blocks_soon().await);
        });
    }
}

#[test]
fn first_sweep_builds_the_index_although_restarts_interrupt_it() {
    const BLOCKS: usize = 800;
    Simulation::run(4, |simulation| async move {
        // The sweep needs four seconds for each page of 256 references.
        let limits = Limits { inline_max_bytes: 0, block_bytes: 512, gc_steps_per_s: 4, ..limits() };
        let mut cluster = Cluster::start_with(simulation, limits).await;
        let body: Vec<u8> = (0..BLOCKS as u64).flat_map(|number| number.to_le_bytes().repeat(64)).collect();
        cluster.put("old", &body).await.unwrap();
        cluster.sleep(SETTLING_TIME).await;
        let index = cluster.hints(0, Some(DEPENDENTS));
        cluster.lose_hints(0, None).await;
        for start in 0..4 {
            cluster.restart(0);
            cluster.sleep(7 * SECOND).await;
            assert!(start > 0 || cluster.hints(0, Some(DEPENDENTS)).len() < BLOCKS);
        }
        assert!(cluster.hints(0, Some(DEPENDENTS)) == index);
    });
}

#[test]
fn node_without_space_for_the_index_sweeps_only_after_deletions() {
    Simulation::run(7, |simulation| async move {
        let mut cluster = Cluster::start(simulation).await;
        cluster.put("old", &bytes(1, 2)).await.unwrap();
        cluster.put("kept", &bytes(2, 2)).await.unwrap();
        cluster.sleep(SETTLING_TIME).await;
        cluster.lose_hints(2, None).await;
        // Well within the reserve, because a restart frees some space.
        cluster.rows[2].set_free(800 << 10);
        cluster.restart(2);
        cluster.sleep(SETTLING_TIME).await;
        assert!(cluster.hints(2, Some(DEPENDENTS)).is_empty());
        let rows = &cluster.stores[2].coordinator.replica.cells().rows;
        let last_sweep = || rows.get(&[GARBAGE, SWEEP]).unwrap().value.unwrap();
        let first_sweep = last_sweep();
        cluster.sleep(SETTLING_TIME).await;
        assert_eq!(last_sweep(), first_sweep);
        cluster.delete("old").await.unwrap();
        cluster.sleep(SETTLING_TIME).await;
        assert_eq!(cluster.stored_blocks(&[2]), block_hashes(&bytes(2, 2)));
        cluster.rows[2].set_full(false);
        cluster.sleep(SETTLING_TIME).await;
        assert_eq!(cluster.hints(2, Some(DEPENDENTS)), cluster.hints(0, Some(DEPENDENTS)));
    });
}

#[test]
fn waiting_space_is_reported_with_its_reason() {
    Simulation::run(5, |simulation| async move {
        let limits = Limits { gc_grace_ms: 30_000, ..limits() };
        let mut cluster = Cluster::start_with(simulation, limits).await;
        let shared = bytes(1, 1);
        let size = bytes(1, 2).len() as u64;
        let waiting = |cluster: &Cluster| {
            let reasons = [WaitReason::UploadTimeout, WaitReason::Quorum, WaitReason::Grace];
            reasons.map(|reason| cluster.stores[0].coordinator.replica.repairs().reclaimable.waiting_for(reason))
        };
        cluster.put("old", &bytes(1, 3)).await.unwrap();
        cluster.put("shared", &shared).await.unwrap();
        cluster.delete("old").await.unwrap();
        cluster.sleep(4 * SECOND).await;
        assert_eq!(waiting(&cluster), [size, 0, 0]);
        cluster.nodes[1..].iter().for_each(|node| node.crash());
        cluster.sleep(SETTLING_TIME).await;
        assert_eq!(waiting(&cluster), [0, size, 0]);
        cluster.restart(1);
        cluster.sleep(20 * SECOND).await;
        assert_eq!(waiting(&cluster), [0, 0, size]);
        cluster.sleep(SETTLING_TIME).await;
        assert_eq!(waiting(&cluster), [0; 3]);
        assert_eq!(cluster.stored_blocks(&[0]), block_hashes(&shared));
    });
}

#[test]
fn waiting_space_is_exact_for_objects_of_different_sizes() {
    Simulation::run(5, |simulation| async move {
        let limits = Limits { upload_timeout_min_s: 25, gc_grace_ms: 30_000, ..limits() };
        let mut cluster = Cluster::start_with(simulation, limits).await;
        let waiting = |cluster: &Cluster, reason| {
            let reclaimable = &cluster.stores[0].coordinator.replica.repairs().reclaimable;
            reclaimable.waiting_for(reason)
        };
        let video = [bytes(0, 10), vec![0; 1100]].concat();
        let photos = (1..=60).map(|seed| vec![seed; 1100]);
        let mut total_bytes = 0;
        for (number, body) in photos.chain([video]).enumerate() {
            cluster.put(&number.to_string(), &body).await.unwrap();
            cluster.delete(&number.to_string()).await.unwrap();
            total_bytes += body.len() as u64;
        }
        cluster.sleep(5 * SECOND).await;
        assert_eq!(waiting(&cluster, WaitReason::UploadTimeout), total_bytes);

        // The entries of an earlier release end before the size, which has a tag and two or three bytes here.
        let rows = cluster.stores[0].coordinator.replica.cells().rows.clone();
        let without_size = |key: Bytes| {
            let entry = rows.get(&key).unwrap().value.unwrap();
            let tag = entry[..entry.len() - 1].iter().rposition(|byte| *byte == 1).unwrap();
            (key, Change::Put(entry.slice(..tag)))
        };
        let batch = cluster.hints(0, Some(CANDIDATES)).into_iter().map(without_size);
        rows.durable(rows.apply(batch.collect()).unwrap()).await.unwrap();
        cluster.restart(0);
        cluster.sleep(5 * SECOND).await;
        assert_eq!(waiting(&cluster, WaitReason::UploadTimeout), total_bytes);

        cluster.sleep(35 * SECOND).await;
        assert_eq!(waiting(&cluster, WaitReason::Grace), total_bytes);
    });
}

#[test]
fn blocks_of_a_failed_upload_are_collected_without_a_sweep() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.sleep(5 * SECOND).await;
        cluster.blocks[1..].iter().for_each(|disk| disk.set_offline(true));
        cluster.put("failed", &bytes(1, 1)).await.unwrap_err();
        cluster.sleep(SECOND).await;
        assert_eq!(cluster.stored_blocks(&[0]).len(), 1);
        cluster.sleep(SETTLING_TIME).await;
        assert_eq!(cluster.stored_blocks(&[0]), BTreeSet::new());
    });
}
