//! Corrupt rows without an intact copy in the report of `trellis repair lost`, and in moves between shards.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Limits, report_losses};
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::INLINE_BODIES;
use trellis_s3api::error::StoreError;

use super::{Cluster, key};

const BODY: Bytes = Bytes::from_static(&[7; 3000]);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

impl Cluster {
    /// Corrupts a node's bodies of the objects whose keys end with `suffix`, and returns their number.
    fn corrupt_bodies_ending(&self, node: usize, suffix: &str) -> usize {
        self.corrupt_on_node(node, |key| key[0] == INLINE_BODIES && key.ends_with(suffix.as_bytes()))
    }

    /// The keys that a node reports, and whether each loss is confirmed.
    async fn reported_keys(&self, node: usize) -> Vec<(String, bool)> {
        let rows = report_losses(&self.nodes[node].coordinator, 10).await.corrupt.into_iter();
        rows.map(|row| (row.key.unwrap(), row.is_confirmed)).collect()
    }
}

#[test]
fn every_node_reports_each_lost_object_once_until_it_is_deleted() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let lost: Vec<_> = (0..70).map(|number| (format!("{number:02}-lost"), true)).collect();
        for name in lost.iter().map(|(name, _)| name.as_str()).chain(["repairable"]) {
            cluster.put(0, name, &BODY).await.unwrap();
        }
        simulation.sleep(SECOND).await;
        (0..3).for_each(|node| assert_eq!(cluster.corrupt_bodies_ending(node, "lost"), lost.len()));
        (0..2).for_each(|node| assert_eq!(cluster.corrupt_bodies_ending(node, "repairable"), 1));
        simulation.sleep(MINUTE / 2).await;
        for node in 0..4 {
            assert_eq!(cluster.reported_keys(node).await, lost, "node {node}");
        }
        for (name, _) in &lost[1..] {
            cluster.delete(0, name).await.unwrap();
        }
        simulation.sleep(MINUTE / 2).await;
        assert_eq!(cluster.reported_keys(3).await, lost[..1]);
    });
}

#[test]
fn a_loss_is_unconfirmed_while_a_replica_is_offline() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &BODY).await.unwrap();
        simulation.sleep(SECOND).await;
        cluster.nodes[2].process.crash();
        (0..2).for_each(|node| assert_eq!(cluster.corrupt_bodies_ending(node, "object"), 1));
        simulation.sleep(MINUTE).await;
        assert_eq!(cluster.reported_keys(0).await, [("object".to_owned(), false)]);
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        simulation.sleep(MINUTE).await;
        assert_eq!(cluster.reported_keys(0).await, []);
    });
}

#[test]
fn a_split_moves_an_object_whose_body_is_lost() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start_with_replicas(&simulation, 4, 4, 3, Limits::default()).await;
        (0..4).for_each(|node| cluster.start_sharding(node));
        for name in ["a", "b-lost", "y-lost", "z"] {
            cluster.put(0, name, &BODY).await.unwrap();
        }
        simulation.sleep(SECOND).await;
        let corrupted: usize = (0..4).map(|node| cluster.corrupt_bodies_ending(node, "lost")).sum();
        assert_eq!(corrupted, 6);
        let store = &cluster.nodes[0].store;
        store.sharding.split(&cluster.bucket, Some(&key("m"))).await.unwrap();
        cluster.await_split(&simulation, 0).await;
        simulation.sleep(MINUTE).await;
        let lost = ["b-lost", "y-lost"];
        assert_eq!(cluster.reported_keys(1).await, lost.map(|name| (name.to_owned(), true)));
        for name in lost {
            let read = cluster.get(1, name).await;
            assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
            cluster.put(1, name, &BODY).await.unwrap();
        }
        for name in ["a", "b-lost", "y-lost", "z"] {
            assert_eq!(cluster.get(2, name).await, Ok(BODY));
        }
    });
}
