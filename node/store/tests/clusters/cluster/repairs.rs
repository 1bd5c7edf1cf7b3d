//! Anti-entropy repair and the scrub restore missing data.
//!
//! Replicas compare a hash *tree* of each partition, and *pull* the rows or block references of the *leaves* that
//! differ.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::keyspace::physical;
use trellis_cluster::coordinator::routing::place::Spread;
use trellis_cluster::replica::Payload;
use trellis_cluster::{Job, MissingCopies, Reason, ReplicaReport, assess_redundancy, compare_now, worker_reports};
use trellis_env::tags::table::HEADS;
use trellis_s3api::error::StoreError;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::digest::leaves::{Digest, Extent, Leaf, Tree};
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Accepted, Cell, Content};
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;
use trellis_storage::{BlockName, SpaceClass};

use super::{Cluster, INLINE_MAX_BYTES, Simulation};

/// Long enough for a round of anti-entropy repair.
pub(super) const REPAIR_ROUND: Duration = Duration::from_secs(100);

impl Cluster {
    /// The node's own report of whether its replicas are complete, and of what it has repaired.
    pub(crate) fn replica_report(&self, node_index: usize) -> ReplicaReport {
        let node = &self.nodes[node_index];
        node.coordinator.replica.repairs().replica_report(&node.process.env(), &node.coordinator.layouts().now())
    }

    /// The numbers of rows and references that have been pulled from all nodes so far.
    pub(super) fn pulled_totals(&self) -> (u64, u64) {
        let pulled = self.nodes.iter().map(|node| &node.pulled);
        let load = |pulled: &super::PullCounts| {
            let rows = &pulled.rows;
            let references = &pulled.references;
            (rows.load(Ordering::Relaxed), references.load(Ordering::Relaxed))
        };
        pulled.map(|pulled| load(pulled)).fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1))
    }

    /// Executes a request on a node's own replica.
    async fn call_locally(&self, node: usize, partition: Partition, call: Call) -> CallReply {
        let coordinator = &self.nodes[node].coordinator;
        let place = coordinator.place_of(partition, Spread::Majorities);
        let pending = coordinator.replica.serve_call(place.envelope(call), Payload::Nothing);
        pending.await.0
    }

    pub(crate) async fn digest_tree(&self, node: usize, partition: Partition) -> Tree {
        let coordinator = &self.nodes[node].coordinator;
        let place = coordinator.place_of(partition, Spread::Majorities);
        coordinator.replica.digests().tree(place.sync_context(), DigestScope::ALL_ROWS).await.unwrap()
    }

    fn compare_everywhere(&self) {
        self.nodes.iter().for_each(|node| compare_now(&node.coordinator.replica));
    }
}

/// Whether a comparison has confirmed that the node has all data of its partitions.
pub(crate) fn is_in_sync(replica_report: &ReplicaReport) -> bool {
    replica_report.doubtful.is_empty() && replica_report.unsynced.is_empty() && replica_report.complete_until_us > 0
}

#[test]
fn offline_node_receives_missed_writes_without_client_reads() {
    Simulation::run(21, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        let small = Bytes::from_static(b"small");
        let large = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "before", &large).await.unwrap();
        cluster.nodes[2].process.crash();
        for number in 0..20 {
            cluster.put(0, &format!("small {number}"), &small).await.unwrap();
        }
        cluster.put(1, "large", &Bytes::from(vec![8; INLINE_MAX_BYTES + 1])).await.unwrap();
        cluster.delete(1, "before").await.unwrap();
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        let offline: Vec<_> = report.lacks.iter().filter(|entry| entry.why == Reason::Offline).collect();
        assert_eq!((offline.len(), offline[0].node), (1, cluster.nodes[2].member.id));
        assert_eq!((report.full_until_us, report.seconds_left()), (None, None));
        // Waits until the writes are no longer being resent.
        simulation.sleep(Duration::from_secs(10)).await;
        let rows = cluster.nodes[2].durable.rows.clone();
        cluster.restart(2, rows);
        assert!(!is_in_sync(&cluster.replica_report(2)), "no comparison has run yet");
        simulation.sleep(REPAIR_ROUND).await;
        let replica_report = cluster.replica_report(2);
        assert!(is_in_sync(&replica_report), "{replica_report:?}");
        assert!(replica_report.repaired.rows > 20 && replica_report.repaired.blocks == 1, "{replica_report:?}");
        // The other nodes have compared their replicas again, because the offline node may have had writes that they
        // missed.
        assert!((0..2).all(|node| cluster.replica_report(node).outdated.is_empty()));
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        assert!(report.lacks.is_empty() && report.full_until_us.is_some(), "{:?}", report.lacks);
        cluster.nodes[0].process.crash();
        assert_eq!(cluster.get(2, "small 7").await.unwrap(), small);
        assert!(cluster.get(2, "before").await.is_err());
    });
}

#[test]
fn corrupt_and_missing_blocks_are_detected_and_repaired() {
    Simulation::run(22, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let bodies: Vec<Bytes> = (0..6).map(|number| Bytes::from(vec![number; INLINE_MAX_BYTES + 1])).collect();
        for (number, body) in bodies.iter().enumerate() {
            cluster.put(0, &format!("object {number}"), body).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        assert!((0..3).all(|node| is_in_sync(&cluster.replica_report(node))));
        let names: Vec<BlockName> = bodies.iter().map(|body| BlockName::of(body)).collect();
        let blocks = |node: usize| &cluster.nodes[node].durable.blocks;
        assert!(names[..4].iter().all(|name| blocks(1).lose(*name)), "the node had these blocks");
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        let entry = |entry: &MissingCopies| (entry.node, entry.why);
        let deficits: Vec<_> = report.lacks.iter().map(entry).collect();
        assert_eq!(deficits, [(cluster.nodes[1].member.id, Reason::Comparing)], "the loss is reported immediately");
        assert!(blocks(2).corrupt(names[5]));
        cluster.nodes[2].coordinator.replica.repairs().scrub_now();
        simulation.sleep(REPAIR_ROUND).await;
        let replica_report = cluster.replica_report(1);
        assert!(is_in_sync(&replica_report) && replica_report.repaired.blocks == 4, "{replica_report:?}");
        let replica_report = cluster.replica_report(2);
        assert!(is_in_sync(&replica_report) && replica_report.repaired.blocks == 1, "{replica_report:?}");
        assert!(replica_report.damaged_blocks == 1 && replica_report.scrubbed_us.is_some(), "{replica_report:?}");
        assert!(blocks(1).lose(names[0]) && blocks(2).lose(names[5]), "the blocks were restored");
    });
}

#[test]
fn scrub_detects_missing_blocks() {
    Simulation::run(29, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        assert!(cluster.nodes[1].durable.blocks.lose(BlockName::of(&body)));
        cluster.nodes[1].coordinator.replica.repairs().scrub_now();
        simulation.sleep(Duration::from_secs(10)).await;
        let replica_report = cluster.replica_report(1);
        assert!(is_in_sync(&replica_report) && replica_report.repaired.blocks == 1, "{replica_report:?}");
    });
}

#[test]
fn missing_block_is_restored_if_a_peers_comparison_detects_it() {
    Simulation::run(29, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        assert!(cluster.nodes[1].durable.blocks.lose(BlockName::of(&body)));
        compare_now(&cluster.nodes[0].coordinator.replica);
        simulation.sleep(Duration::from_secs(10)).await;
        let replica_report = cluster.replica_report(1);
        assert_eq!(replica_report.repaired.blocks, 1, "{replica_report:?}");
    });
}

#[test]
fn repair_does_not_wait_for_a_node_that_crashes_during_the_comparison() {
    Simulation::run(30, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        assert!(cluster.nodes[1].durable.blocks.lose(BlockName::of(&body)));
        compare_now(&cluster.nodes[1].coordinator.replica);
        cluster.nodes[2].process.crash();
        simulation.sleep(Duration::from_secs(20)).await;
        let replica_report = cluster.replica_report(1);
        assert_eq!(replica_report.repaired.blocks, 1, "{replica_report:?}");
    });
}

#[test]
fn repair_of_lost_rows_pulls_only_the_differing_leaves() {
    const ROWS: usize = 1_000;
    Simulation::run(25, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        for number in 0..ROWS {
            let body = Bytes::from(format!("body {number}"));
            cluster.put(number % 3, &format!("object {number}"), &body).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        let stored_rows = [0, 1, 2].map(|node| cluster.object_rows(node));
        let partition = stored_rows[0][0].epoch.partition;
        assert!(stored_rows.iter().all(|objects| objects.len() == ROWS));
        // The trees are equal although the writes arrived in different orders.
        let before = cluster.digest_tree(0, partition).await;
        for node in 1..3 {
            assert_eq!(cluster.digest_tree(node, partition).await, before);
        }
        // Each node loses a different row, so all roots differ, but a majority still has each row.
        for node in 0..3 {
            let lost = &stored_rows[node][node * 300];
            let cells = cluster.nodes[node].coordinator.replica.cells();
            let mut rows = cells.lock(lost.epoch.partition);
            rows.purge(lost.epoch, &[&lost.key], Stamp::ZERO).unwrap();
            drop(rows);
            let tree = cluster.digest_tree(node, partition).await;
            let differing_leaves: Vec<Leaf> =
                Leaf::all().filter(|leaf| tree.leaf(*leaf) != before.leaf(*leaf)).collect();
            assert_eq!(differing_leaves, [Leaf::of(&lost.key)]);
            assert_ne!(tree.root(), before.root());
        }
        let repaired = [0, 1, 2].map(|node| cluster.replica_report(node).repaired.rows);
        let (pulled, _) = cluster.pulled_totals();
        cluster.compare_everywhere();
        simulation.sleep(Duration::from_secs(20)).await;
        for (node, repaired) in repaired.into_iter().enumerate() {
            let replica_report = cluster.replica_report(node);
            assert!(is_in_sync(&replica_report), "{node} {replica_report:?}");
            assert_eq!(replica_report.repaired.rows, repaired + 1);
            assert_eq!(cluster.digest_tree(node, partition).await, before);
            assert_eq!(cluster.object_rows(node).len(), ROWS);
        }
        let pulled = cluster.pulled_totals().0 - pulled;
        assert!((3..=30).contains(&pulled), "{pulled} rows of {ROWS}");
    });
}

#[test]
fn repair_settles_a_value_that_only_one_replica_has() {
    Simulation::run(25, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        let row = cluster.object_rows(0).remove(0);
        for node in &cluster.nodes[1..3] {
            let cells = node.coordinator.replica.cells();
            let mut rows = cells.lock(row.epoch.partition);
            rows.purge(row.epoch, &[&row.key], Stamp::ZERO).unwrap();
        }
        cluster.compare_everywhere();
        simulation.sleep(REPAIR_ROUND).await;
        let tree = cluster.digest_tree(0, row.epoch.partition).await;
        for node in 1..3 {
            assert_eq!(cluster.digest_tree(node, row.epoch.partition).await.root(), tree.root());
        }
    });
}

#[test]
fn scrub_detects_rows_that_are_missing_from_disk_but_not_from_the_tree() {
    Simulation::run(29, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        for number in 0..300 {
            let body = Bytes::from(format!("body {number}"));
            cluster.put(0, &format!("object {number}"), &body).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        let stored_rows = cluster.object_rows(1);
        let lost = &stored_rows[123];
        let repaired = cluster.replica_report(1).repaired.rows;
        let head = physical(HEADS, lost.epoch, &lost.key);
        assert!(cluster.nodes[1].durable.rows.lose(&head));
        cluster.compare_everywhere();
        simulation.sleep(REPAIR_ROUND).await;
        assert!(cluster.object_rows(1).len() < stored_rows.len(), "only the scrub reads the disk");
        let scrub = || {
            let workers = worker_reports(&cluster.nodes[1].coordinator);
            workers.into_iter().find(|report| report.worker == Job::Scrub).unwrap()
        };
        assert_eq!(scrub().last_error, None);
        cluster.nodes[1].coordinator.replica.repairs().scrub_now();
        simulation.sleep(REPAIR_ROUND).await;
        assert!(scrub().last_error.unwrap().what.contains("differed from what was written"));
        let replica_report = cluster.replica_report(1);
        assert!(is_in_sync(&replica_report) && replica_report.repaired.rows == repaired + 1, "{replica_report:?}");
        assert_eq!(cluster.object_rows(1).len(), stored_rows.len());
        let trees = [0, 1].map(|node| cluster.digest_tree(node, lost.epoch.partition));
        let [first, second] = trees;
        assert_eq!(first.await, second.await);
    });
}

#[test]
fn repair_of_lost_references_and_blocks_pulls_only_the_differing_leaves() {
    const BLOCKS: usize = 200;
    Simulation::run(26, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = |number: usize| {
            let mut body = vec![0; INLINE_MAX_BYTES + 1];
            body[..8].copy_from_slice(&number.to_le_bytes());
            Bytes::from(body)
        };
        for number in 0..BLOCKS {
            cluster.put(0, &format!("object {number}"), &body(number)).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        let block_store = cluster.nodes[1].coordinator.replica.block_store();
        let references = block_store.references().walk(None, usize::MAX - 1).unwrap().found;
        assert_eq!(references.len(), BLOCKS);
        assert!(cluster.nodes[1].durable.blocks.lose(references[0].1.block));
        let (partition, reference) = &references[BLOCKS / 2];
        block_store.references().remove(*partition, reference, None).unwrap();
        let same_partition = |lost: Partition| references.iter().filter(|(other, _)| *other == lost).count() as u64;
        let in_both = same_partition(references[0].0) + same_partition(*partition);
        let repaired = cluster.replica_report(1).repaired.blocks;
        let (_, pulled) = cluster.pulled_totals();
        cluster.compare_everywhere();
        simulation.sleep(Duration::from_secs(20)).await;
        let replica_report = cluster.replica_report(1);
        assert!(is_in_sync(&replica_report), "{replica_report:?}");
        assert_eq!(replica_report.repaired.blocks, repaired + 1);
        assert!(block_store.refers(*partition, reference).unwrap());
        assert!(cluster.nodes[1].durable.blocks.lose(references[0].1.block), "the block was restored");
        let pulled = cluster.pulled_totals().1 - pulled;
        assert!((2..=6).contains(&pulled) && in_both > 12, "{pulled} references of {in_both}");
    });
}

#[test]
fn pull_of_some_leaves_returns_only_their_rows_in_pages() {
    Simulation::run(27, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let replica = &cluster.nodes[0].coordinator.replica;
        let partition = Partition(3);
        let epoch = replica.epoch(partition).unwrap();
        let tombstone = |time| Cell {
            promised: Stamp::new(time, 1),
            accepted: Some(Accepted::anonymous(Stamp::new(time, 1), Content::Tombstone)),
        };
        // More rows than a replica scans for one reply.
        let keys: Vec<RowKey> = (0..9_000_u32).map(|number| number.to_be_bytes().to_vec()).collect();
        for (time, key) in (1..).zip(&keys) {
            let empty_cell = Cell::default();
            let mut rows = replica.cells().lock(partition);
            rows.replace(epoch, key, &empty_cell, tombstone(time), SpaceClass::New).unwrap();
        }
        for (leaves, limit, pages) in [(1, 100, 3), (512, 1_000, 5), (512, 7, 600)] {
            let extent = Extent::Leaves(Leaf::all().take(leaves).collect());
            let mut pulled_keys = Vec::new();
            let mut from = None;
            let mut requests = 0;
            loop {
                let call = Call::Pull { extent, from, limit };
                let CallReply::Pulled(page) = cluster.call_locally(0, partition, call).await else {
                    panic!("the node is a replica of every partition")
                };
                assert!(page.rows.len() <= limit as usize);
                (from, requests) = (page.bound, requests + 1);
                pulled_keys.extend(page.rows.into_iter().map(|(key, _)| key));
                if from.is_none() {
                    break;
                }
            }
            let expected: Vec<RowKey> = keys.iter().filter(|key| extent.has(key)).cloned().collect();
            assert!(pulled_keys == expected && requests >= pages, "{requests} pages, {} rows", pulled_keys.len());
        }
    });
}

#[test]
fn leaves_are_returned_only_for_a_root_that_was_sent() {
    Simulation::run(28, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        let partition = cluster.object_rows(0)[0].epoch.partition;
        let tree = cluster.digest_tree(0, partition).await;
        let leaves = |partition, root| cluster.call_locally(0, partition, Call::Leaves(root));
        let reply = cluster.call_locally(0, partition, Call::Digest(DigestScope::ALL_ROWS)).await;
        let root = tree.root();
        let watermark = Stamp::ZERO;
        assert_eq!(reply, CallReply::Digest { root, watermark });
        let other = Partition((partition.0 + 1) % 16);
        assert_eq!(leaves(other, tree.root()).await, CallReply::Leaves(None));
        assert_eq!(leaves(partition, Digest([7; 8])).await, CallReply::Leaves(None));
        assert_eq!(leaves(partition, tree.root()).await, CallReply::Leaves(Some(tree)));
    });
}

#[test]
fn block_on_unavailable_disks_is_reported_as_unavailable() {
    Simulation::run(21, |simulation| async move {
        let cluster = Cluster::start(&simulation, 3, 3).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        let set_disks_offline =
            |offline| cluster.nodes.iter().for_each(|node| node.durable.blocks.set_offline(offline));
        set_disks_offline(true);
        let result = cluster.get(0, "object").await;
        assert!(matches!(result, Err(StoreError::Unavailable(_))), "{result:?}");
        set_disks_offline(false);
        assert_eq!(cluster.get(0, "object").await, Ok(body));
    });
}
