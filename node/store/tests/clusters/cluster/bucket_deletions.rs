//! Writes that race with the deletion of their bucket. A write that any client has seen is never reported as failed.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Target;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::scan::Scan;
use trellis_spec::register::Request;
use trellis_spec::row::{Address, BucketId};
use trellis_spec::stamp::Stamp;

use super::{Cluster, origin};
use crate::fixtures::key;

impl Cluster {
    fn target(&self, name: &str) -> Target {
        let id = BucketId(self.bucket.id.0);
        Target {
            address: Address::object(id, 1, name.as_bytes()),
            gate: Some(Address::gate(id, 0).key),
        }
    }

    /// The keys in a listing. Empty once the bucket is deleted.
    async fn list(&self, at: usize) -> Vec<String> {
        let scan = Scan {
            prefix: String::new(),
            from: Bound::Unbounded,
            limit: 100,
        };
        let listed = self.nodes[at].store.scan(&self.bucket, scan).await;
        let entries = listed.map(|page| page.entries).unwrap_or_default();
        entries
            .into_iter()
            .map(|object| object.key.as_str().to_owned())
            .collect()
    }

    /// Empties and deletes the bucket. Returns the keys that it listed.
    async fn delete_all(&self, at: usize) -> Vec<String> {
        const TRIES: usize = 100;
        let mut seen = Vec::new();
        for _ in 0..TRIES {
            for name in self.list(at).await {
                // A failed delete is retried after the next listing.
                let _ = self.delete(at, &name).await;
                seen.push(name);
            }
            match self.nodes[at].store.delete_bucket(&origin(), &self.bucket).await {
                Ok(()) | Err(StoreError::NoSuchBucket) => return seen,
                Err(_) => {}
            }
        }
        panic!("the bucket was not deleted");
    }
}

#[test]
fn may_have_shown_is_true_unless_a_majority_rules_it_out() {
    Simulation::run(31, |simulation| async move {
        let three = Cluster::three(&simulation).await;
        let body = Bytes::from_static(b"body");
        let now = |at: usize| three.nodes[at].coordinator.stamp(Stamp::ZERO);
        let (written, other) = (three.target("written"), three.target("other"));
        let before = now(1);
        three.put(0, "written", &body).await.unwrap();
        // After this delay, a new stamp is greater than that of any earlier write.
        simulation.sleep(Duration::from_millis(10)).await;
        let after = now(1);
        let coordinator = &three.nodes[1].coordinator;
        assert!(coordinator.may_have_shown(&written, before).await);
        assert!(!coordinator.may_have_shown(&written, after).await);
        assert!(!coordinator.may_have_shown(&other, before).await);
        three.nodes[2].process.crash();
        assert!(
            !coordinator.may_have_shown(&other, before).await,
            "two of three suffice"
        );
        three.nodes[0].process.crash();
        assert!(
            coordinator.may_have_shown(&other, before).await,
            "one of three cannot rule it out"
        );
    });
}

#[test]
fn a_conditional_delete_does_not_succeed_on_a_failed_put_in_a_deleted_bucket() {
    Simulation::run(32, |simulation| async move {
        let mut three = Cluster::three(&simulation).await;
        three.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        let row = three.objects(0).remove(0);
        three.delete(0, "object").await.unwrap();
        // A second PUT reaches only replica 0, which then misses the deletion of the bucket.
        let ballot = three.nodes[0].coordinator.stamp(Stamp::ZERO);
        let put = row.cell.accepted.clone().unwrap().under(ballot);
        three.send_row_request(0, 0, &row, Request::Write(put)).await;
        three.nodes[0].process.crash();
        three.nodes[1]
            .store
            .delete_bucket(&origin(), &three.bucket)
            .await
            .unwrap();
        three.nodes[2].process.crash();
        let rows = three.nodes[0].durable.rows.clone();
        three.restart(0, rows);
        simulation.sleep(Duration::from_secs(5)).await;

        let exists = WriteCondition {
            if_match: Some(EtagSet::Any),
            ..WriteCondition::none()
        };
        let (store, origin, key) = (&three.nodes[1].store, origin(), key("object"));
        let deleted = store.delete_object(&origin, &three.bucket, &key, exists).await;
        assert_eq!(deleted, Err(StoreError::NoSuchBucket));
    });
}

#[test]
fn put_that_was_listed_never_fails_with_no_such_bucket() {
    let (mut refused, mut unknown_but_seen) = (0, 0);
    for seed in 0..100 {
        let (put, seen) = race(seed);
        let was_seen = seen.iter().any(|name| name == "raced");
        match put {
            Err(StoreError::NoSuchBucket) => {
                refused += 1;
                assert!(!was_seen, "seed {seed}: the PUT was listed but reported as failed");
            }
            Err(StoreError::OutcomeUnknown) => unknown_but_seen += u32::from(was_seen),
            Err(error) => panic!("seed {seed}: {error}"),
            Ok(()) => {}
        }
    }
    assert!(refused > 0 && unknown_but_seen > 0, "{refused} {unknown_but_seen}");
}

/// Races a PUT with two attempts to delete its bucket. Returns the result of the PUT, and the keys that were listed.
///
/// When the PUT arrives, the first attempt has closed the gates of two replicas, and the third replica accepts the
/// write. The gates reopen because the bucket has another object. The PUT's coordinator stores no rows and receives all
/// replies late. Before it learns of the closed gates and reads the bucket's row, both objects and the bucket are
/// deleted.
fn race(seed: u64) -> (Result<(), StoreError>, Vec<String>) {
    Simulation::run(seed, |simulation| async move {
        let four = Cluster::start(&simulation, 4, 3).await;
        let body = Bytes::from_static(b"body");
        four.put(0, "other", &body).await.unwrap();
        // Caches the bucket on the writer's node.
        four.nodes[3].store.bucket(&four.bucket.name).await.unwrap();
        let lag = |from: usize, to: usize, by| {
            let [from, to] = [from, to].map(|at| PeerId(four.nodes[at].member.key));
            four.world.network.lag(from, to, by);
        };
        lag(1, 0, Duration::from_millis(100));
        for owner in 0..3 {
            lag(owner, 3, Duration::from_secs(1));
        }
        let pause = Duration::from_micros(simulation.draw(150_000));
        let put = async {
            simulation.sleep(pause).await;
            four.put(3, "raced", &body).await
        };
        let delete = async {
            let deleted = four.nodes[1].store.delete_bucket(&origin(), &four.bucket).await;
            assert!(matches!(deleted, Err(StoreError::BucketNotEmpty)), "{deleted:?}");
            four.delete_all(2).await
        };
        futures_util::future::join(put, delete).await
    })
}
