//! What buckets hold is what was acknowledged, no matter which node is asked and what a replica missed.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Usage;
use trellis_env::simulation::Simulation;
use trellis_s3api::store::{NewUpload, ObjectStore};
use trellis_storage::{Change, Flush, MemoryRows, Rows};

use super::{Sites, key, origin};

/// Longer than a node takes to read a few rows after its start.
const A_WHILE: Duration = Duration::from_secs(5);

fn holds(objects: u64, bytes: u64, uploads: u64) -> Option<Usage> {
    Some(Usage {
        objects,
        bytes,
        uploads,
        is_exact: true,
    })
}

impl Sites {
    async fn usage(&self, at: usize) -> Option<Usage> {
        let usage = self.sites[at].store.usage(std::slice::from_ref(&self.bucket)).await;
        usage.get(&self.bucket.id).copied()
    }
}

#[test]
fn usage_is_exact_after_each_write_and_after_crashes() {
    for seed in 0..4 {
        Simulation::run(seed, |simulation| async move {
            let mut three = Sites::three(&simulation).await;
            assert_eq!(three.usage(0).await, holds(0, 0, 0));
            let body = |bytes: usize| Bytes::from(vec![7; bytes]);
            three.put(0, "one", &body(5)).await.unwrap();
            assert_eq!(three.usage(1).await, holds(1, 5, 0));
            three.put(1, "two", &body(100_000)).await.unwrap();
            assert_eq!(three.usage(2).await, holds(2, 100_005, 0));
            three.put(2, "one", &body(7)).await.unwrap();
            assert_eq!(three.usage(0).await, holds(2, 100_007, 0));
            three.delete(0, "two").await.unwrap();
            three.delete(0, "two").await.unwrap();
            three.delete(0, "never there").await.unwrap();
            assert_eq!(three.usage(1).await, holds(1, 7, 0));
            let store = three.sites[0].store.clone();
            let (origin, name) = (origin(), key("parts"));
            let upload = store.create_upload(&origin, &three.bucket, &name, NewUpload::default());
            let upload = upload.await.unwrap();
            assert_eq!(three.usage(1).await, holds(1, 7, 1));

            // One is away, and misses this.
            three.sites[2].node.crash();
            let aborted = store.abort_upload(&origin, &three.bucket, &name, &upload);
            aborted.await.unwrap();
            three.put(0, "three", &body(3)).await.unwrap();
            assert_eq!(three.usage(0).await, holds(2, 10, 0));
            for at in [2, 0, 1] {
                let rows = three.sites[at].left.rows.clone();
                three.restart(at, rows);
                simulation.sleep(A_WHILE).await;
                assert_eq!(three.usage(at).await, holds(2, 10, 0), "{at} is back");
            }
        });
    }
}

#[test]
fn what_an_older_program_changed_is_counted_after_the_next_start() {
    Simulation::run(1, |simulation| async move {
        let mut one = Sites::start(&simulation, 1, 1).await;
        for number in 0..250 {
            one.put(0, &format!("object {number}"), &Bytes::from_static(b"body"))
                .await
                .unwrap();
        }
        simulation.sleep(A_WHILE).await;
        let rows = one.sites[0].left.rows.clone();
        one.sites[0].node.crash();
        // It starts, changes a row, and knows nothing of numbers.
        let env = one.sites[0].node.restart().env();
        let (older, _) = MemoryRows::open(&rows, env, Flush::ByHand).unwrap();
        let mut heads = older.scan(b"h", b"i", usize::MAX).unwrap().value.into_iter();
        let (object, _) = heads.find(|(key, _)| key.ends_with(b"object 7")).unwrap();
        older.apply(vec![(object, Change::Remove)]).unwrap();
        older.close().unwrap();
        one.restart(0, rows);
        simulation.sleep(A_WHILE).await;
        assert_eq!(one.usage(0).await, holds(249, 996, 0));
        one.put(0, "object 3", &Bytes::from_static(b"longer body"))
            .await
            .unwrap();
        assert_eq!(one.usage(0).await, holds(249, 1_003, 0));
    });
}

#[test]
fn usage_stays_right_while_the_bucket_moves_to_other_nodes() {
    for seed in 0..3 {
        Simulation::run(seed, |simulation| async move {
            let four = Sites::start(&simulation, 4, 3).await;
            for number in 0..150 {
                four.put(0, &format!("object {number}"), &Bytes::from_static(b"body"))
                    .await
                    .unwrap();
            }
            for owners in [[2, 3, 4], [1, 2, 3]] {
                four.change(0, &owners).await;
                let look = async {
                    loop {
                        for at in 0..4 {
                            let seen = four.usage(at).await.filter(|usage| usage.is_exact);
                            assert!(
                                seen.is_none_or(|seen| (seen.objects, seen.bytes) == (150, 600)),
                                "{seen:?}"
                            );
                        }
                        simulation.sleep(Duration::from_millis(50)).await;
                    }
                };
                tokio::select! {
                    () = look => {}
                    () = four.until_moved(&simulation, 0) => {}
                }
                simulation.sleep(A_WHILE).await;
                assert_eq!(four.usage(3).await, holds(150, 600, 0));
            }
        });
    }
}
