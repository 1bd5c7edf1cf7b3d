//! Writes that race with the deletion of their bucket. A write that any client has seen is never reported as failed.
//!
//! A deletion closes the bucket's [gates](trellis_spec::gate).

use std::time::Duration;

use bytes::Bytes;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::versions::DeleteObject;
use trellis_spec::register::Request;
use trellis_spec::stamp::Stamp;

use super::{Cluster, origin};
use crate::fixtures::key;

impl Cluster {
    /// The keys in a listing. Empty once the bucket is deleted.
    async fn list(&self, node: usize) -> Vec<String> {
        let scan = Scan::first_page("", 100);
        let listing = self.nodes[node].store.scan(&self.bucket, scan).await;
        let entries = listing.map(|page| page.entries).unwrap_or_default();
        entries.into_iter().map(|object| object.key.as_str().to_owned()).collect()
    }

    /// Empties and deletes the bucket. Returns the keys that it listed.
    async fn delete_all(&self, node: usize) -> Vec<String> {
        const TRIES: usize = 100;
        let mut listed_keys = Vec::new();
        for _ in 0..TRIES {
            for name in self.list(node).await {
                // A failed delete is retried after the next listing.
                let _ = self.delete(node, &name).await;
                listed_keys.push(name);
            }
            match self.nodes[node].store.delete_bucket(&origin(), &self.bucket).await {
                Ok(()) | Err(StoreError::NoSuchBucket) => return listed_keys,
                Err(_) => {}
            }
        }
        panic!("the bucket was not deleted");
    }
}

#[test]
fn a_conditional_delete_does_not_succeed_on_a_failed_put_in_a_deleted_bucket() {
    Simulation::run(32, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        let row = cluster.object_rows(0).remove(0);
        cluster.delete(0, "object").await.unwrap();
        // A second PUT reaches only replica 0, which then misses the deletion of the bucket.
        let ballot = cluster.nodes[0].coordinator.stamp(Stamp::ZERO);
        let put = row.cell.accepted.clone().unwrap().with_ballot(ballot);
        cluster.send_row_request(0, 0, &row, Request::Write(put)).await;
        cluster.nodes[0].process.crash();
        cluster.nodes[1].store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
        cluster.nodes[2].process.crash();
        let rows = cluster.nodes[0].durable.rows.clone();
        cluster.restart(0, rows);
        simulation.sleep(Duration::from_secs(5)).await;

        let exists = WriteCondition { if_match: Some(EtagSet::Any), ..WriteCondition::none() };
        let store = &cluster.nodes[1].store;
        let origin = origin();
        let key = key("object");
        let deleted =
            store.delete_object(&origin, &cluster.bucket, &key, DeleteObject::current(exists)).await.map(drop);
        assert_eq!(deleted, Err(StoreError::NoSuchBucket));
    });
}

#[test]
fn put_that_was_listed_never_fails_with_no_such_bucket() {
    let mut rejections = 0;
    let mut unknown_but_listed = 0;
    for seed in 0..100 {
        let (put, listed_keys) = race(seed);
        let was_listed = listed_keys.iter().any(|name| name == "raced");
        match put {
            Err(StoreError::NoSuchBucket) => {
                rejections += 1;
                assert!(!was_listed, "seed {seed}: the PUT was listed but reported as failed");
            }
            Err(StoreError::OutcomeUnknown) => unknown_but_listed += u32::from(was_listed),
            Err(error) => panic!("seed {seed}: {error}"),
            Ok(()) => {}
        }
    }
    assert!(rejections > 0 && unknown_but_listed > 0, "{rejections} {unknown_but_listed}");
}

/// Races a PUT with two attempts to delete its bucket. Returns the result of the PUT, and the keys that were listed.
///
/// When the PUT arrives, the first attempt has closed the gates of two replicas, and the third replica accepts the
/// write. The gates reopen because the bucket has another object. The PUT's coordinator stores no rows and receives all
/// replies late. Before it learns of the closed gates and reads the bucket's row, both objects and the bucket are
/// deleted.
fn race(seed: u64) -> (Result<(), StoreError>, Vec<String>) {
    Simulation::run(seed, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "other", &body).await.unwrap();
        // Caches the bucket on the writer's node.
        cluster.nodes[3].store.bucket(&cluster.bucket.name).await.unwrap();
        let lag = |from: usize, to: usize, extra_delay| {
            let [from, to] = [from, to].map(|node| PeerId(cluster.nodes[node].member.key));
            cluster.world.network.lag(from, to, extra_delay);
        };
        lag(1, 0, Duration::from_millis(100));
        for replica in 0..3 {
            lag(replica, 3, Duration::from_secs(1));
        }
        let delay = Duration::from_micros(simulation.draw(150_000));
        let put = async {
            simulation.sleep(delay).await;
            cluster.put(3, "raced", &body).await
        };
        let delete = async {
            // The PUT sends its value once the replies to its reservation have arrived.
            simulation.sleep(Duration::from_secs(1)).await;
            let deleted = cluster.nodes[1].store.delete_bucket(&origin(), &cluster.bucket).await;
            assert!(matches!(deleted, Err(StoreError::BucketNotEmpty)), "{deleted:?}");
            cluster.delete_all(2).await
        };
        futures_util::future::join(put, delete).await
    })
}
