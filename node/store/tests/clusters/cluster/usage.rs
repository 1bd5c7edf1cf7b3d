//! Bucket usage reflects all acknowledged writes, regardless of the queried node and of writes that a replica has
//! missed.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Usage;
use trellis_env::simulation::Simulation;
use trellis_s3api::store::{NewUpload, ObjectStore};
use trellis_storage::{Change, Flush, MemoryRows, Rows};

use super::{Cluster, key, origin};

/// Longer than a node needs to read a few rows after its start.
const SETTLE_TIME: Duration = Duration::from_secs(5);

fn exact(objects: u64, bytes: u64, uploads: u64) -> Option<Usage> {
    Some(Usage { objects, bytes, uploads, is_exact: true })
}

impl Cluster {
    async fn usage(&self, node: usize) -> Option<Usage> {
        let usage = self.nodes[node].store.buckets.usage(std::slice::from_ref(&self.bucket)).await;
        usage.get(&self.bucket.id).copied()
    }
}

#[test]
fn usage_is_exact_after_each_write_and_after_crashes() {
    for seed in 0..4 {
        Simulation::run(seed, |simulation| async move {
            let mut cluster = Cluster::three_nodes(&simulation).await;
            assert_eq!(cluster.usage(0).await, exact(0, 0, 0));
            let body = |bytes: usize| Bytes::from(vec![7; bytes]);
            cluster.put(0, "one", &body(5)).await.unwrap();
            assert_eq!(cluster.usage(1).await, exact(1, 5, 0));
            cluster.put(1, "two", &body(100_000)).await.unwrap();
            assert_eq!(cluster.usage(2).await, exact(2, 100_005, 0));
            cluster.put(2, "one", &body(7)).await.unwrap();
            assert_eq!(cluster.usage(0).await, exact(2, 100_007, 0));
            cluster.delete(0, "two").await.unwrap();
            cluster.delete(0, "two").await.unwrap();
            cluster.delete(0, "never there").await.unwrap();
            assert_eq!(cluster.usage(1).await, exact(1, 7, 0));
            let store = cluster.nodes[0].store.clone();
            let origin = origin();
            let name = key("parts");
            let upload = store.create_upload(&origin, &cluster.bucket, &name, NewUpload::default());
            let upload = upload.await.unwrap();
            assert_eq!(cluster.usage(1).await, exact(1, 7, 1));

            // One replica is offline and misses these writes.
            cluster.nodes[2].process.crash();
            let request = store.abort_upload(&origin, &cluster.bucket, &name, &upload);
            request.await.unwrap();
            cluster.put(0, "three", &body(3)).await.unwrap();
            assert_eq!(cluster.usage(0).await, exact(2, 10, 0));
            for node in [2, 0, 1] {
                let rows = cluster.nodes[node].durable.rows.clone();
                cluster.restart(node, rows);
                simulation.sleep(SETTLE_TIME).await;
                assert_eq!(cluster.usage(node).await, exact(2, 10, 0), "{node} is back");
            }
        });
    }
}

#[test]
fn changes_by_an_older_version_are_counted_after_the_next_start() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 1, 1).await;
        for number in 0..250 {
            cluster.put(0, &format!("object {number}"), &Bytes::from_static(b"body")).await.unwrap();
        }
        simulation.sleep(SETTLE_TIME).await;
        let rows = cluster.nodes[0].durable.rows.clone();
        cluster.nodes[0].process.crash();
        // An older version starts and changes a row without updating the usage counters.
        let env = cluster.nodes[0].process.restart().env();
        let (older, _) = MemoryRows::open(&rows, env, Flush::ByHand).unwrap();
        let mut rows_on_disk = older.scan(b"h", b"i", usize::MAX).unwrap().value.into_iter();
        let (object, _) = rows_on_disk.find(|(key, _)| key.ends_with(b"object 7")).unwrap();
        older.apply(vec![(object, Change::Remove)]).unwrap();
        older.close().unwrap();
        cluster.restart(0, rows);
        simulation.sleep(SETTLE_TIME).await;
        assert_eq!(cluster.usage(0).await, exact(249, 996, 0));
        cluster.put(0, "object 3", &Bytes::from_static(b"longer body")).await.unwrap();
        assert_eq!(cluster.usage(0).await, exact(249, 1_003, 0));
    });
}

#[test]
fn usage_stays_correct_while_the_bucket_moves_to_other_nodes() {
    for seed in 0..3 {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::start(&simulation, 4, 3).await;
            for number in 0..150 {
                cluster.put(0, &format!("object {number}"), &Bytes::from_static(b"body")).await.unwrap();
            }
            for owners in [[2, 3, 4], [1, 2, 3]] {
                cluster.elect_owners(0, &owners).await;
                let check = async {
                    loop {
                        for node in 0..4 {
                            let exact_usage = cluster.usage(node).await.filter(|usage| usage.is_exact);
                            assert!(
                                exact_usage
                                    .is_none_or(|exact_usage| (exact_usage.objects, exact_usage.bytes) == (150, 600)),
                                "{exact_usage:?}"
                            );
                        }
                        simulation.sleep(Duration::from_millis(50)).await;
                    }
                };
                tokio::select! {
                    () = check => {}
                    () = cluster.await_transition(&simulation, 0) => {}
                }
                simulation.sleep(SETTLE_TIME).await;
                assert_eq!(cluster.usage(3).await, exact(150, 600, 0));
            }
        });
    }
}
