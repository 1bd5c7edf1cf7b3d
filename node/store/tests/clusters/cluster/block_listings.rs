//! The check for missing blocks in a store that is large enough for a listing of its directories.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use trellis_cluster::blocks::listing::Listing;
use trellis_cluster::blocks::presence::listings::ListedPartition;
use trellis_cluster::compare_now;
use trellis_spec::digest::leaves::{Leaf, LeafSet};
use trellis_spec::layout::Partition;
use trellis_spec::row::{Address, BlockReference, BucketId, VersionId};
use trellis_storage::{Block, BlockName};

use super::{Cluster, Simulation};

/// About 310 for each partition.
const BLOCKS: u32 = 5000;
const SEEK_TIME: Duration = Duration::from_millis(200);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

/// A block of 100 to 299 bytes.
fn block(number: u32) -> Block {
    let mut data = number.to_le_bytes().to_vec();
    data.resize(100 + number as usize % 200, 0);
    Block::from_data(Bytes::from(data))
}

impl Cluster {
    async fn with_many_blocks(simulation: &Simulation, nodes: u8) -> Self {
        let cluster = Cluster::start(simulation, nodes, nodes.into()).await;
        simulation.sleep(MINUTE / 6).await;
        cluster.store_blocks(0..BLOCKS).await;
        cluster
    }

    fn partition_of_block(&self, name: BlockName) -> Partition {
        self.world.layout.block_partition_of(&name.0)
    }

    /// Stores a reference on a node, without the row of an object.
    async fn store_reference(&self, node: usize, name: BlockName, version: u8, data: Option<Block>) {
        let reference = BlockReference {
            block: name,
            owner: Address::bucket(BucketId([1; 16])),
            version: VersionId([version; 16]),
            until: u64::MAX,
        };
        let store = self.nodes[node].coordinator.replica.block_store();
        store.store(self.partition_of_block(name), reference, data).await.unwrap();
    }

    async fn store_blocks(&self, numbers: Range<u32>) {
        let store = |number| async move {
            for node in 0..self.nodes.len() {
                let block = block(number);
                self.store_reference(node, block.name(), 1, Some(block)).await;
            }
        };
        stream::iter(numbers).for_each_concurrent(64, store).await;
    }

    /// Runs a listing of all partitions on a node, with the smallest windows.
    pub(super) async fn list_blocks(&self, node: usize) -> BTreeMap<Partition, ListedPartition> {
        let store = self.nodes[node].coordinator.replica.block_store();
        let env = self.nodes[node].process.env();
        let partitions = Vec::from_iter(self.world.layout.block_partitions());
        let mut listing = Listing::new(&partitions, 1, Duration::ZERO);
        loop {
            if let Some(results) = listing.step(store, &*env.clock).await.unwrap() {
                return results.into_iter().collect();
            }
        }
    }

    /// The number of times that the first node's disk seeks during this time.
    async fn seeks_during(&self, simulation: &Simulation, time: Duration) -> u32 {
        let disk = &self.nodes[0].durable.blocks;
        let before = disk.busy_time();
        simulation.sleep(time).await;
        (disk.busy_time() - before).div_duration_f64(SEEK_TIME) as u32
    }

    /// The partitions in which the first node has found a reference without data.
    fn incomplete_partitions(&self) -> Vec<Partition> {
        let coordinator = &self.nodes[0].coordinator;
        let complete = coordinator.replica.repairs().copies.complete(&coordinator.layouts().now());
        let partitions = self.world.layout.block_partitions();
        partitions.filter(|partition| !complete.contains(partition)).collect()
    }
}

#[test]
fn listing_counts_each_reference_once_and_reports_exactly_the_leaves_of_absent_files() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_many_blocks(&simulation, 1).await;
        let disk = &cluster.nodes[0].durable.blocks;
        let names = disk.names();
        // A window has 1,024 files, so the first one ends at 1,024, and the second one starts after an absent file.
        let lost = [0, 1025, 3000, names.len() - 1].map(|index| names[index]);
        assert!(lost.iter().all(|name| disk.lose(*name)));
        for version in [0, u8::MAX] {
            cluster.store_reference(0, names[1024], version, None).await;
        }

        let results = cluster.list_blocks(0).await;
        for (partition, listed) in &results {
            let absent = lost.iter().filter(|name| cluster.partition_of_block(**name) == *partition);
            assert_eq!(listed.unlisted, absent.map(|name| Leaf::of(&name.0)).collect::<LeafSet>());
        }
        let references: u64 = results.values().map(|listed| listed.references).sum();
        let blocks: u64 = results.values().map(|listed| listed.blocks).sum();
        assert_eq!((references, blocks), (u64::from(BLOCKS) + 2, u64::from(BLOCKS) - 4));
    });
}

#[test]
fn comparison_and_scrub_find_a_lost_file_without_looking_up_every_block() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_many_blocks(&simulation, 2).await;
        let disk = &cluster.nodes[0].durable.blocks;
        let replica = &cluster.nodes[0].coordinator.replica;
        let lost = *disk.names().last().unwrap();
        let total_bytes = disk.used_bytes();
        disk.set_seek_time(SEEK_TIME);
        assert!(disk.lose(lost));
        compare_now(replica);
        let seeks = cluster.seeks_during(&simulation, 5 * MINUTE).await;
        assert!(disk.has(lost) && seeks < BLOCKS / 5, "{seeks}");
        assert_eq!(cluster.incomplete_partitions(), []);

        let sizes = cluster.replica_report(0).held;
        let blocks: u64 = sizes.values().map(|size| size.amount.blocks).sum();
        assert!(blocks.abs_diff(BLOCKS.into()) <= 1, "{blocks}");
        let partitions = cluster.world.layout.block_partitions();
        let bytes: u64 = partitions.map(|partition| sizes[&partition].amount.bytes).sum();
        assert!(bytes.abs_diff(total_bytes) < total_bytes / 20, "{bytes} of {total_bytes}");

        // The scrub reports only the blocks of objects.
        let body = Bytes::from(vec![7; super::INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(MINUTE).await;
        assert!(disk.lose(BlockName::of(&body)));
        replica.repairs().scrub.notify_one();
        let seeks = cluster.seeks_during(&simulation, SEEK_TIME * BLOCKS * 3 / 2).await;
        assert!(disk.has(BlockName::of(&body)) && seeks < BLOCKS * 5 / 4, "{seeks}");
    });
}

#[test]
fn stored_result_gains_durable_blocks_hourly_and_keeps_its_expiry() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::with_many_blocks(&simulation, 1).await;
        cluster.nodes[0].durable.blocks.set_seek_time(SEEK_TIME);
        compare_now(&cluster.nodes[0].coordinator.replica);
        let renewal = cluster.seeks_during(&simulation, 5 * MINUTE).await;
        cluster.store_blocks(BLOCKS..BLOCKS + 150).await;
        let interrupted = BlockName::of(b"interrupted");
        cluster.store_reference(0, interrupted, 1, None).await;
        simulation.sleep(HOUR).await;

        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        let seeks = cluster.seeks_during(&simulation, MINUTE).await;
        assert!(seeks < 50, "{seeks}");
        assert_eq!(cluster.incomplete_partitions(), [cluster.partition_of_block(interrupted)]);

        // This is more than a day after the listing, but less than a day after the update.
        cluster.nodes[0].process.crash();
        simulation.sleep(23 * HOUR + 10 * MINUTE).await;
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        let seeks = cluster.seeks_during(&simulation, 5 * MINUTE).await;
        assert!((renewal * 3 / 4..BLOCKS / 5).contains(&seeks), "{seeks} after {renewal}");
    });
}
