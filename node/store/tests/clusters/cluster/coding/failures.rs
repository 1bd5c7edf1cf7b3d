//! Coded data after the loss of nodes and files.

use std::time::Duration;

use futures_util::future::{join, join_all};
use trellis_cluster::{Imported, elect, import_block};
use trellis_s3api::store::ObjectStore;
use trellis_spec::row::{Block, Placement};
use trellis_spec::share::Code;
use trellis_storage::fragment::common_prefix;
use trellis_storage::{BlockName, Blocks, MemoryBlocks};

use super::super::slow_fetches::SECOND;
use super::{BLOCK_BYTES, Cluster, Simulation, content, limits};
use crate::fixtures::origin;

#[test]
fn every_code_survives_the_loss_of_m_nodes_and_rebuilds_their_shares() {
    for code in Code::ALL {
        Simulation::run(1, move |simulation| async move {
            let (cluster, body) = Cluster::with_coded_object(&simulation, code, code.parity()).await;
            let lost = usize::from(code.parity());
            cluster.nodes[..lost].iter().for_each(|node| node.process.crash());
            let owners = Vec::from_iter(lost..cluster.nodes.len());
            if code == Code::TwoTwo {
                cluster.force_code(&simulation, &owners, code).await;
            } else {
                cluster.assert_readable_everywhere(&simulation, "object", &body).await;
                cluster.change_code(&simulation, &owners, Some(code)).await;
            }
            cluster.await_files(&simulation, &body, true).await;
            cluster.nodes[lost].process.crash();
            cluster.assert_readable_everywhere(&simulation, "object", &body).await;
        });
    }
}

#[test]
fn former_owner_replaces_a_failed_node_that_stalls_the_transition() {
    // Node 0 returns to its own slot if the new owner fails, and to another one if an old owner does.
    for (failed, owners) in [(3, [0, 1, 2]), (1, [0, 2, 3])] {
        Simulation::run(1, move |simulation| async move {
            let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 1).await;
            cluster.nodes[failed].process.crash();
            let stalled = cluster.layout_on(&[1, 2, 3], |requirements| requirements.set_code(Some(Code::TwoOne)));
            cluster.decide_layout(stalled.clone()).await;
            simulation.sleep(60 * SECOND).await;
            let knowledge = cluster.nodes[0].coordinator.layouts().knowledge();
            assert!(stalled.block_partitions().all(|blocks| knowledge.view(blocks).lo < stalled.version));

            cluster.change_code(&simulation, &owners, Some(Code::TwoOne)).await;
            cluster.await_files(&simulation, &body, true).await;
            cluster.nodes[2].process.crash();
            cluster.assert_readable_everywhere(&simulation, "object", &body).await;
        });
    }
}

#[test]
fn corrupt_and_missing_fragments_are_bypassed_and_rebuilt() {
    Simulation::run(2, |simulation| async move {
        let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoTwo, 0).await;
        let [first, second] = [0, 1].map(|node| &cluster.nodes[node].durable.blocks);
        assert!(first.names().into_iter().all(|name| first.corrupt(name)));
        assert!(second.names().into_iter().all(|name| second.lose(name)));
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
        cluster.nodes[0].coordinator.replica.repairs().scrub_now();
        simulation.sleep(10 * SECOND).await;
        cluster.await_files(&simulation, &body, true).await;
        assert_eq!(first.corrupt_blocks(), []);
    });
}

#[test]
fn last_intact_copy_is_not_trimmed() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_code(&simulation, Code::TwoOne, 0, limits()).await;
        let body = content(1);
        cluster.put(0, "object", &body).await.unwrap();
        cluster.await_files(&simulation, &body, false).await;
        for disk in cluster.nodes[1..].iter().map(|node| &node.durable.blocks) {
            assert!(disk.names().into_iter().all(|name| disk.corrupt(name)));
        }
        cluster.set_coded(true).await;
        cluster.await_files(&simulation, &body, true).await;
        cluster.nodes[0].process.crash();
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn one_copy_suffices_for_a_block_that_has_not_been_converted() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::with_code(&simulation, Code::TwoOne, 1, limits()).await;
        let body = content(1);
        cluster.set_coded(true).await;
        cluster.nodes[2].durable.blocks.set_full(true);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(10 * SECOND).await;
        cluster.nodes[0].process.crash();
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn forced_layout_finishes_with_too_few_fragments_and_a_dead_disk_restores_them() {
    Simulation::run(5, |simulation| async move {
        let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 2).await;
        cluster.nodes[..2].iter().for_each(|node| node.process.crash());
        let remaining = cluster.nodes[2].durable.blocks.names();
        cluster.force_code(&simulation, &[2, 3, 4], Code::TwoOne).await;
        simulation.sleep(30 * SECOND).await;
        let coordinator = &cluster.nodes[3].coordinator;
        let block = Block { name: BlockName::of(&body[..BLOCK_BYTES]), length: BLOCK_BYTES as u32 };
        assert_eq!(coordinator.has_block(block).await, Ok(false));
        assert!(cluster.get(3, "object").await.is_err());
        assert_eq!(cluster.nodes[2].durable.blocks.names(), remaining);

        for (node, expected) in [(2, Imported::TooFewFragments), (0, Imported::Restored), (1, Imported::NotNeeded)] {
            let disk = cluster.nodes[node].durable.blocks.copy();
            let files = MemoryBlocks::open(&disk, coordinator.env.clone(), Duration::ZERO);
            for name in disk.names() {
                let file = files.get(name).await.unwrap().unwrap();
                assert_eq!(import_block(coordinator, name, vec![file.slice(1..)]).await, Ok(Imported::Corrupt));
                assert_eq!(import_block(coordinator, name, vec![file]).await, Ok(expected));
            }
        }
        cluster.await_files(&simulation, &body, true).await;
        assert_eq!(coordinator.has_block(block).await, Ok(true));
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn former_owner_keeps_only_the_fragments_of_lost_blocks_until_they_are_restored_or_deleted() {
    for is_restored in [true, false] {
        Simulation::run(8, move |simulation| async move {
            let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 1).await;
            let coordinator = &cluster.nodes[0].coordinator;
            let block = BlockName::of(&body[..BLOCK_BYTES]);
            let disks = [0, 1, 2].map(|node| &cluster.nodes[node].durable.blocks);
            let is_fragment = |name: &BlockName| common_prefix(name) == common_prefix(&block);
            let names = disks.map(|disk| disk.names().into_iter().find(is_fragment).unwrap());
            let old_disk = MemoryBlocks::open(&disks[0].copy(), coordinator.env.clone(), Duration::ZERO);
            assert!(disks[0].lose(names[0]) && disks[1].lose(names[1]));
            for node in &cluster.nodes {
                node.start_collector();
            }

            cluster.change_code(&simulation, &[0, 1, 3], Some(Code::TwoOne)).await;
            simulation.sleep(60 * SECOND).await;
            assert_eq!(disks[2].names(), [names[2]]);

            if is_restored {
                let file = old_disk.get(names[0]).await.unwrap().unwrap();
                assert_eq!(import_block(coordinator, block, vec![file]).await, Ok(Imported::Restored));
                cluster.await_files(&simulation, &body, true).await;
                assert!(cluster.get(3, "object").await.unwrap() == body);
            } else {
                cluster.delete(0, "object").await.unwrap();
            }
            simulation.sleep(Duration::from_millis(limits().repair_interval_ms)).await;
            assert_eq!(disks[2].names(), []);
        });
    }
}

#[test]
fn short_ranges_wait_for_the_memory_to_reconstruct_their_blocks() {
    const READS: u32 = 200;
    const ACCESS_TIME: Duration = Duration::from_millis(1);
    Simulation::run(9, |simulation| async move {
        let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 0).await;
        let block = Block { name: BlockName::of(&body[..BLOCK_BYTES]), length: BLOCK_BYTES as u32 };
        let knowledge = cluster.nodes[0].coordinator.layouts().knowledge();
        let layout = knowledge.newest().unwrap();
        let owners = layout.shares(layout.block_partition_of(&block.name.0));
        let owners =
            Vec::from_iter(owners.map(|(id, _)| cluster.nodes.iter().find(|node| node.member.id == id).unwrap()));
        owners[0].process.crash();
        simulation.sleep(5 * SECOND).await;

        // Each read holds its local fragment while it waits for the other one.
        let reader = owners[1];
        let slow_disk = &owners[2].durable.blocks;
        reader.durable.blocks.set_seek_time(ACCESS_TIME);
        slow_disk.set_seek_time(2 * SECOND);
        let reads = join_all((0..READS).map(|offset| reader.coordinator.fetch_within(block, offset..offset + 1)));
        let count_accesses = async {
            simulation.sleep(SECOND).await;
            slow_disk.set_seek_time(Duration::ZERO);
            reader.durable.blocks.busy_time()
        };
        let (ranges, busy_time) = join(reads, count_accesses).await;
        assert!(Vec::from_iter(ranges.into_iter().flat_map(Result::unwrap)) == body[..READS as usize]);
        // Every read first looks for a local copy.
        let busy_time = busy_time.saturating_sub(ACCESS_TIME * READS);
        assert!((ACCESS_TIME..ACCESS_TIME * READS / 2).contains(&busy_time), "{busy_time:?}");
    });
}

#[test]
fn synced_owners_repair_their_fragments_while_an_offline_owner_stalls_a_transition() {
    Simulation::run(6, |simulation| async move {
        let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoTwo, 0).await;
        let coordinator = &cluster.nodes[0].coordinator;
        let disk = &cluster.nodes[0].durable.blocks;
        cluster.nodes[3].process.crash();
        let layout = cluster.layout_on(&[0, 1, 2, 3], |requirements| requirements.set_code(Some(Code::TwoTwo)));
        elect(coordinator, layout).await.unwrap();
        simulation.sleep(20 * SECOND).await;
        let view = coordinator.place(&Placement::Block(disk.names()[0])).view;
        assert!(view.lo < view.hi && cluster.is_synced(0));
        let files = disk.names();
        assert!(files.iter().all(|name| disk.lose(*name)));
        simulation.sleep(90 * SECOND).await;
        assert_eq!(disk.names(), files);
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn too_few_fragments_delay_a_replacement_only_while_a_row_uses_them() {
    Simulation::run(10, |simulation| async move {
        // The version cannot be proven dead during the test.
        let mut limits = limits();
        limits.upload_timeout_max_s = 86_400;
        let cluster = Cluster::with_code(&simulation, Code::TwoOne, 1, limits).await;
        let body = content(1);
        cluster.set_coded(true).await;
        cluster.put(0, "object", &body).await.unwrap();
        cluster.await_files(&simulation, &body, true).await;
        cluster.nodes[0].process.crash();
        let disk = &cluster.nodes[1].durable.blocks;
        assert!(disk.names().iter().all(|name| disk.lose(*name)));
        let layout = cluster.layout_on(&[1, 2, 3], |requirements| requirements.set_code(Some(Code::TwoOne)));
        cluster.decide_layout(layout).await;
        simulation.sleep(30 * SECOND).await;
        assert!(!cluster.is_synced(3));

        cluster.delete(1, "object").await.unwrap();
        simulation.sleep(120 * SECOND).await;
        assert!((1..=3).all(|node| cluster.is_synced(node)));
    });
}

#[test]
fn repair_fetches_no_copies_for_a_deleted_bucket() {
    Simulation::run(7, |simulation| async move {
        let (cluster, _) = Cluster::with_coded_object(&simulation, Code::TwoOne, 0).await;
        let disk = &cluster.nodes[0].durable.blocks;
        let files = disk.names();
        cluster.delete(0, "object").await.unwrap();
        cluster.nodes[0].store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
        assert!(disk.lose(files[0]));
        simulation.sleep(90 * SECOND).await;
        assert!(disk.names().iter().all(|name| files.contains(name)));
    });
}

#[test]
fn listing_accepts_only_the_fragment_of_its_own_node() {
    Simulation::run(1, |simulation| async move {
        let (cluster, _) = Cluster::with_coded_object(&simulation, Code::ALL[0], 0).await;
        let list = async || {
            let results = cluster.list_blocks(0).await;
            let unlisted: u32 = results.values().map(|listed| listed.unlisted.count()).sum();
            (results.values().map(|listed| listed.blocks).sum::<u64>(), unlisted)
        };
        assert_eq!(list().await, (3, 0));
        let [disk, other_disk] = [0, 1].map(|node| &cluster.nodes[node].durable.blocks);
        assert!(disk.lose(disk.names()[0]));
        let env = cluster.nodes[0].process.env();
        let open = |disk| MemoryBlocks::open(disk, env.clone(), Duration::ZERO);
        let name = other_disk.names()[0];
        let other_fragment = open(other_disk).get(name).await.unwrap().unwrap();
        open(disk).put(trellis_storage::Block::verified(name, other_fragment)).await.unwrap();
        assert_eq!(list().await, (2, 1));
    });
}
