//! The predicted losses of each bucket in a forced layout, checked against the objects that can still be read.
//!
//! A [forced layout](trellis_spec::layout::Forced) is one that an operator imposes after a partition has lost its
//! quorum; it can lose or roll back rows.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_admin::plan::{BucketLoss, LossOutcome, Losses, losses, unused_former_owners};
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
    /// The losses that the node `node_index` predicts if the node `lost` is declared lost.
    async fn losses_without(&self, lost: usize, node_index: usize) -> Losses {
        let coordinator = &self.nodes[node_index].coordinator;
        let layouts = coordinator.layouts().now();
        let knowledge = &layouts.peer.knowledge;
        let lost = BTreeSet::from([self.nodes[lost].member.id]);
        let forced = Forced::assess(knowledge, Epoch(1), lost.clone());
        let up: BTreeSet<NodeId> = self.nodes.iter().map(|node| node.member.id).collect();
        losses(coordinator, knowledge.newest().unwrap(), &forced, &up).await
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
            buckets.push(
                cluster.nodes[0]
                    .store
                    .create_bucket(&origin(), &name, None)
                    .await
                    .unwrap(),
            );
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

        let (partition, sort) = ("inbox".to_owned(), "k".to_owned());
        let item = ItemWrite {
            key: ItemKey { partition, sort },
            token: None,
            value: Some(Bytes::new()),
        };
        cluster.nodes[0]
            .store
            .write_items(&buckets[0], vec![item])
            .await
            .unwrap();

        let layout = cluster.world.layout.clone();
        let owner = layout.replicas(Placement::System.partition(&layout))[0];
        let system_node = cluster.nodes.iter().position(|node| node.member.id == owner).unwrap();
        let (lost, node_index) = ((system_node + 1) % 3, system_node);
        let report = cluster.losses_without(lost, node_index).await;
        assert_eq!((report.names_and_keys, report.nameless_buckets), (LossOutcome::Kept, 0));
        let without_names = cluster.losses_without(system_node, lost).await;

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
            assert_eq!(
                loss.items,
                (bucket.id == buckets[0].id).then_some(LossOutcome::SomeLost)
            );
            outcomes.insert(expected);
            indexed_elsewhere += u64::from(unreadable < OBJECTS);
        }
        assert!(
            outcomes.contains(&LossOutcome::Lost) && outcomes.contains(&LossOutcome::SomeLost),
            "{outcomes:?}"
        );

        // Without the node that stores the bucket names, the remaining buckets are nameless.
        assert_eq!(
            (without_names.names_and_keys, without_names.buckets),
            (LossOutcome::Lost, Vec::new())
        );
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
            let report = losses(coordinator, knowledge.newest().unwrap(), &forced, &connected).await;
            (
                report.buckets[0].objects,
                unused_former_owners(coordinator, &forced).await,
            )
        };
        let former_owner = BTreeSet::from([cluster.nodes[0].member.id]);
        assert_eq!(preview().await, (LossOutcome::SomeLost, former_owner.clone()));

        cluster.nodes[3].durable.blocks.set_full(false);
        simulation.sleep(Duration::from_secs(120)).await;
        assert_eq!(preview().await, (LossOutcome::NewestInDoubt, former_owner));
    });
}
