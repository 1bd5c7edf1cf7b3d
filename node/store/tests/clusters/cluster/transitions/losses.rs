//! The predicted losses of each bucket in a forced layout, checked against the objects that can still be read.
//!
//! A [forced layout](trellis_spec::layout::Forced) is one that an operator imposes after a partition has lost its
//! quorum; it can lose or roll back rows.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_admin::plan::{BucketLoss, LossOutcome, Losses, Survivors, losses, unused_former_owners};
use trellis_s3api::bucket::BucketName;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_spec::layout::{Epoch, Forced};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::Placement;

use crate::cluster::{Cluster, INLINE_MAX_BYTES, Limits, Simulation, origin};

const BUCKETS: usize = 6;
const OBJECTS: usize = 24;

impl Cluster {
    /// The losses that the node `node_index` predicts if the nodes in `lost` are declared lost.
    async fn losses_without(&self, lost: &[usize], node_index: usize) -> Losses {
        let coordinator = &self.nodes[node_index].coordinator;
        let layouts = coordinator.layouts().now();
        let knowledge = &layouts.peer.knowledge;
        let lost = lost.iter().map(|node| self.nodes[*node].member.id).collect();
        let forced = Forced::assess(knowledge, Epoch(1), lost);
        let survivors = Survivors::survey(coordinator, &forced).await;
        let up: BTreeSet<NodeId> = self.nodes.iter().map(|node| node.member.id).collect();
        losses(coordinator, knowledge.newest().unwrap(), &survivors, &up).await
    }
}

#[test]
fn predicted_losses_of_each_bucket_match_its_unreadable_objects() {
    Simulation::run(2, |simulation| async move {
        // With a single replica, a node's data is lost with it.
        let mut cluster = Cluster::start_with_replicas(&simulation, 3, 3, 1, Limits::default()).await;
        let mut buckets = vec![cluster.bucket.clone()];
        for number in 1..BUCKETS {
            let name = BucketName::parse(&format!("bucket-{number}")).unwrap();
            buckets.push(cluster.nodes[0].store.create_bucket(&origin(), &name, None).await.unwrap());
        }
        for (number, bucket) in buckets.iter().enumerate() {
            cluster.bucket = bucket.clone();
            if number % 2 == 1 {
                cluster.enable_object_lock().await;
            }
            for object in 0..OBJECTS {
                // Every second object has a block.
                let size = [1, INLINE_MAX_BYTES + 1][object % 2];
                let body = Bytes::from(vec![(number * OBJECTS + object) as u8; size]);
                cluster.put(0, &format!("object-{object}"), &body).await.unwrap();
            }
        }

        let partition = "inbox".to_owned();
        let sort = "k".to_owned();
        let item = ItemWrite { key: ItemKey { partition, sort }, token: None, value: Some(Bytes::new()) };
        cluster.nodes[0].store.write_items(&buckets[0], vec![item]).await.unwrap();

        let layout = cluster.world.layout.clone();
        let owner = layout.replicas(Placement::System.partition(&layout))[0];
        let system_node = cluster.nodes.iter().position(|node| node.member.id == owner).unwrap();
        let lost = (system_node + 1) % 3;
        let node_index = system_node;
        let report = cluster.losses_without(&[lost], node_index).await;
        assert_eq!((report.names_and_keys, report.nameless_buckets), (LossOutcome::Kept, 0));
        let without_names = cluster.losses_without(&[system_node], lost).await;

        cluster.nodes[lost].process.crash();
        let mut outcomes = BTreeSet::new();
        let mut indexed_elsewhere = 0;
        for bucket in &buckets {
            cluster.bucket = bucket.clone();
            let mut unreadable = 0;
            for object in 0..OBJECTS {
                unreadable += usize::from(cluster.get(node_index, &format!("object-{object}")).await.is_err());
            }
            let is_for_bucket = |loss: &&BucketLoss| loss.name == bucket.name.as_str();
            let loss = report.buckets.iter().find(is_for_bucket).unwrap();
            assert_eq!(loss.lost_percent, Some((unreadable * 100 / OBJECTS) as u8), "{loss:?}");
            let expected = match unreadable {
                0 => LossOutcome::Kept,
                OBJECTS => LossOutcome::Lost,
                _ => LossOutcome::SomeLost,
            };
            assert_eq!(loss.objects, expected);
            assert_eq!(loss.items, (bucket.id == buckets[0].id).then_some(LossOutcome::SomeLost));
            outcomes.insert(expected);
            indexed_elsewhere += u64::from(unreadable < OBJECTS);
        }
        assert!(outcomes.contains(&LossOutcome::Lost) && outcomes.contains(&LossOutcome::SomeLost), "{outcomes:?}");

        // Without the node that stores the bucket names, the remaining buckets are nameless.
        assert_eq!((without_names.names_and_keys, without_names.buckets), (LossOutcome::Lost, Vec::new()));
        assert!(without_names.nameless_buckets > 0 && without_names.nameless_buckets < BUCKETS as u64);
        assert!(indexed_elsewhere > 0);
    });
}

#[test]
fn unsynced_survivor_loses_objects_and_the_former_owner_is_named() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let large = Bytes::from(vec![1; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &large).await.unwrap();
        // Node 3 replaces node 0, and gets the rows, but not the block.
        cluster.nodes[3].durable.blocks.set_full(true);
        cluster.replace_offline_node(&simulation).await;
        let coordinator = &cluster.nodes[3].coordinator;
        let preview = async || {
            let knowledge = coordinator.layouts().knowledge();
            let lost = BTreeSet::from([1, 2].map(|node| cluster.nodes[node].member.id));
            let forced = Forced::assess(&knowledge, Epoch(1), lost);
            let connected = BTreeSet::from([cluster.nodes[3].member.id]);
            let survivors = Survivors::survey(coordinator, &forced).await;
            let report = losses(coordinator, knowledge.newest().unwrap(), &survivors, &connected).await;
            (report.buckets[0].objects, unused_former_owners(coordinator, &forced).await)
        };
        let former_owner = BTreeSet::from([cluster.nodes[0].member.id]);
        assert_eq!(preview().await, (LossOutcome::SomeLost, former_owner.clone()));

        cluster.nodes[3].durable.blocks.set_full(false);
        simulation.sleep(Duration::from_secs(120)).await;
        assert_eq!(preview().await, (LossOutcome::NewestInDoubt, former_owner));
    });
}

#[test]
fn survivor_that_is_catching_up_is_not_promised_to_have_the_objects() {
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.nodes[2].process.crash();
        let large = Bytes::from(vec![1; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &large).await.unwrap();
        let written_ms = cluster.nodes[0].coordinator.env.clock.wall_us() / 1000;
        // Waits until the write is no longer being resent.
        simulation.sleep(Duration::from_secs(30)).await;

        cluster.nodes[2].durable.blocks.set_full(true);
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        let uncompared = cluster.losses_without(&[0, 1], 2).await;
        assert_eq!(uncompared.names_and_keys, LossOutcome::Unknown);
        assert_eq!(uncompared.buckets[0].objects, LossOutcome::Unknown);

        // The survivor gets the row, but not the block.
        simulation.sleep(Duration::from_secs(120)).await;
        let without_block = cluster.losses_without(&[0, 1], 2).await;
        assert_eq!(without_block.names_and_keys, LossOutcome::NewestInDoubt);
        let bucket = &without_block.buckets[0];
        assert_eq!((bucket.objects, bucket.lost_percent), (LossOutcome::Unknown, None));
        // Another survivor makes up for it.
        let with_second = cluster.losses_without(&[0], 2).await;
        assert_eq!(with_second.buckets[0].objects, LossOutcome::Kept);

        cluster.nodes[2].durable.blocks.set_full(false);
        simulation.sleep(Duration::from_secs(120)).await;
        cluster.nodes[..2].iter().for_each(|node| node.process.crash());
        let lost_ms = cluster.nodes[2].coordinator.env.clock.wall_us() / 1000;
        simulation.sleep(Duration::from_secs(120)).await;
        let complete = cluster.losses_without(&[0, 1], 2).await;
        assert_eq!(complete.buckets[0].objects, LossOutcome::NewestInDoubt);
        let until_ms = complete.complete_until_ms.unwrap();
        assert!((written_ms..=lost_ms).contains(&until_ms), "{complete:?}");
    });
}
