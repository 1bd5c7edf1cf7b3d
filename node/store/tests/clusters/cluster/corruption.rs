//! Corrupt rows: a replica does not vote on a row of which its copy is corrupt, and repairs it from other replicas.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::keyspace::physical;
use trellis_cluster::replica::Payload;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::HEADS;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::store::ObjectStore;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Accepted, Content, Fetch, Purpose, Reply, Request};
use trellis_spec::row::{Address, BucketId, Row};
use trellis_spec::stamp::Stamp;
use trellis_storage::{CORRUPT_VALUE, Change};

use super::{Cluster, origin};

/// Long enough for the repair of a row that is known to be corrupt.
const REPAIR_TIME: Duration = Duration::from_secs(30);

fn body(byte: u8) -> Bytes {
    vec![byte; 3000].into()
}

impl Cluster {
    fn address(&self, name: &str) -> Address {
        Address::object(BucketId(self.bucket.id.0), 1, name.as_bytes())
    }

    fn corrupt_body(&self, node: usize, byte: u8) {
        assert!(self.nodes[node].durable.rows.flip_bit_in(&body(byte)));
    }

    /// Replaces a row's metadata with the placeholder that log compaction leaves for a corrupt value.
    fn corrupt_metadata(&self, node: usize, name: &str) {
        let address = self.address(name);
        let coordinator = &self.nodes[node].coordinator;
        let epoch = coordinator.replica.epoch(coordinator.place(&address.placement).partition);
        let key = physical(HEADS, epoch.unwrap(), &address.key);
        let marker = Change::Put(Bytes::from_static(CORRUPT_VALUE));
        coordinator.replica.cells().rows.apply(vec![(key, marker)]).unwrap();
    }

    /// The reply of one replica, or `None` if it abstains.
    async fn reply(&self, node: usize, name: &str, request: Request<Row>) -> Option<Reply<Row>> {
        let Address { placement, key } = self.address(name);
        let coordinator = &self.nodes[node].coordinator;
        let call = Call::Row { key, gate: None, request };
        let envelope = coordinator.place(&placement).envelope(call);
        let (response, _) = coordinator.replica.serve_call(envelope, Payload::Nothing).await;
        if let CallReply::Row { reply, .. } = response { Some(reply) } else { None }
    }

    async fn has_body(&self, node: usize, name: &str, byte: u8) -> bool {
        let reply = self.reply(node, name, Request::Read(Fetch::Full)).await;
        let Some(Reply::Row { accepted: Some(accepted) }) = reply else {
            return false;
        };
        let stored_body = accepted.content.live().and_then(|row| row.clone().detach());
        stored_body.is_some_and(|stored_body| *stored_body == *body(byte))
    }

    pub(super) fn corrupt_rows(&self, node: usize) -> Vec<String> {
        self.nodes[node].coordinator.replica.repairs().corrupt.get().first
    }
}

#[test]
fn corrupt_bodies_are_served_from_other_replicas_and_restored_from_a_single_one() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        for (name, byte) in [("one", 1), ("two", 2)] {
            cluster.put(0, name, &body(byte)).await.unwrap();
        }
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.corrupt_body(0, 1);
        cluster.corrupt_body(1, 2);
        for node in 0..3 {
            assert_eq!(cluster.get(node, "one").await.unwrap(), body(1));
            assert_eq!(cluster.get(node, "two").await.unwrap(), body(2));
        }
        cluster.nodes[2].process.crash();
        simulation.sleep(REPAIR_TIME).await;
        assert!(cluster.has_body(0, "one", 1).await && cluster.has_body(1, "two", 2).await);
        assert!(cluster.corrupt_rows(0).is_empty() && cluster.corrupt_rows(1).is_empty());
    });
}

#[test]
fn the_scrub_repairs_a_corrupt_body_that_no_client_reads() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &body(1)).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.corrupt_body(0, 1);
        cluster.nodes[0].coordinator.replica.repairs().scrub_now();
        simulation.sleep(REPAIR_TIME).await;
        cluster.nodes[1..].iter().for_each(|node| node.process.crash());
        assert!(cluster.has_body(0, "object", 1).await);
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        assert!(cluster.has_body(0, "object", 1).await);
    });
}

#[test]
fn corrupt_metadata_does_not_form_a_majority_with_a_replica_that_missed_the_write() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &body(1)).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.nodes[2].process.crash();
        cluster.put(0, "object", &body(2)).await.unwrap();
        cluster.nodes[1].process.crash();
        cluster.corrupt_metadata(0, "object");
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        simulation.sleep(REPAIR_TIME).await;
        for node in [0, 2] {
            assert!(matches!(cluster.get(node, "object").await, Err(StoreError::Unavailable(_))));
        }
        cluster.restart(1, cluster.nodes[1].durable.rows.clone());
        simulation.sleep(REPAIR_TIME).await;
        assert!(cluster.has_body(0, "object", 2).await && cluster.corrupt_rows(0).is_empty());
        assert_eq!(cluster.get(2, "object").await.unwrap(), body(2));
    });
}

#[test]
fn corrupt_metadata_keeps_a_promise_from_before_a_restart_that_is_ahead_of_the_clock() {
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.nodes[1..].iter().for_each(|node| node.process.crash());
        let ballot = Stamp::new(cluster.nodes[0].process.env().clock.wall_us() + 3_600_000_000, 7);
        let purpose = Purpose::Settle;
        let promise = cluster.reply(0, "object", Request::Prepare { ballot, purpose }).await;
        assert!(matches!(promise, Some(Reply::Promise { .. })));
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        cluster.corrupt_metadata(0, "object");
        let accept = |time| Request::Accept(Accepted::anonymous(Stamp::new(time, 1), Content::Tombstone));
        let Some(Reply::Nack { seen: promised }) = cluster.reply(0, "object", accept(ballot.time - 1)).await else {
            panic!("the promise is broken");
        };
        let ballot = Stamp::new(promised.time + 1, 1);
        assert_eq!(cluster.reply(0, "object", Request::Prepare { ballot, purpose }).await, None);
        assert_eq!(cluster.reply(0, "object", accept(ballot.time)).await, Some(Reply::Accept));
    });
}

#[test]
fn corrupt_metadata_rejects_a_write_that_the_placeholder_of_a_survey_would_replace() {
    for restarts in [false, true] {
        Simulation::run(4, move |simulation| async move {
            let mut cluster = Cluster::three_nodes(&simulation).await;
            cluster.nodes[1..].iter().for_each(|node| node.process.crash());
            cluster.corrupt_metadata(0, "object");
            let ballot = Stamp::new(cluster.nodes[0].process.env().clock.wall_us() + 3_600_000_000, 7);
            let purpose = Purpose::Settle;
            let promise = cluster.reply(0, "object", Request::Prepare { ballot, purpose }).await;
            assert_eq!(promise, None);
            if restarts {
                cluster.restart(0, cluster.nodes[0].durable.rows.clone());
            }
            let accept = |ballot| Request::Accept(Accepted::anonymous(ballot, Content::Tombstone));
            let older = cluster.reply(0, "object", accept(Stamp::new(ballot.time - 1, 9))).await;
            assert!(matches!(older, Some(Reply::Nack { .. })), "{older:?}");
            assert_eq!(cluster.reply(0, "object", accept(ballot)).await, Some(Reply::Accept));
        });
    }
}

#[test]
fn a_single_node_names_corrupt_objects_until_they_are_overwritten_or_deleted() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        let names = ["body-1", "body-2", "head-1", "head-2"];
        for (byte, name) in (1..).zip(names).chain([(9, "intact")]) {
            cluster.put(0, name, &body(byte)).await.unwrap();
        }
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.corrupt_body(0, 1);
        cluster.corrupt_body(0, 2);
        cluster.corrupt_metadata(0, "head-1");
        cluster.corrupt_metadata(0, "head-2");
        for name in names {
            assert!(matches!(cluster.get(0, name).await, Err(StoreError::Unavailable(_))), "{name}");
        }
        assert_eq!(cluster.get(0, "intact").await.unwrap(), body(9));
        simulation.sleep(REPAIR_TIME).await;
        let mut reported = cluster.corrupt_rows(0);
        reported.sort();
        assert_eq!(reported, names.map(|name| format!("s3://bucket/{name}")));
        let exists = || WriteCondition { if_match: Some(EtagSet::Any), ..WriteCondition::none() };
        let absent = WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::none() };
        let result = cluster.put_if(0, "body-1", &body(6), absent).await;
        assert_eq!(result, Err(StoreError::PreconditionFailed));
        cluster.put_if(0, "body-1", &body(6), exists()).await.unwrap();
        assert!(cluster.put_if(0, "head-1", &body(6), exists()).await.is_err());
        for part in ["body", "head"] {
            let overwritten = format!("{part}-1");
            let deleted = format!("{part}-2");
            cluster.put(0, &overwritten, &body(7)).await.unwrap();
            cluster.delete(0, &deleted).await.unwrap();
            assert_eq!(cluster.get(0, &overwritten).await.unwrap(), body(7));
            assert!(matches!(cluster.get(0, &deleted).await, Err(StoreError::NoSuchKey)));
        }
        simulation.sleep(REPAIR_TIME).await;
        assert!(cluster.corrupt_rows(0).is_empty());
    });
}

#[test]
fn corrupt_row_of_a_deleted_bucket_is_discarded() {
    Simulation::run(7, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &body(1)).await.unwrap();
        let Some(Reply::Row { accepted: Some(put) }) = cluster.reply(0, "object", Request::Read(Fetch::Full)).await
        else {
            panic!("the object has no row");
        };
        cluster.delete(0, "object").await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        // A second PUT reaches only replica 1, which then misses the deletion of the bucket.
        let failed_put = Request::Write(put.with_ballot(cluster.nodes[1].coordinator.stamp(Stamp::ZERO)));
        assert_eq!(cluster.reply(1, "object", failed_put).await, Some(Reply::Accept));
        cluster.nodes[1].process.crash();
        let store = &cluster.nodes[0].store;
        store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
        cluster.corrupt_metadata(0, "object");
        assert_eq!(cluster.reply(0, "object", Request::Read(Fetch::Metadata)).await, None);

        cluster.restart(1, cluster.nodes[1].durable.rows.clone());
        simulation.sleep(REPAIR_TIME).await;
        assert!(cluster.reply(0, "object", Request::Read(Fetch::Metadata)).await.is_some());
        assert!(cluster.corrupt_rows(0).is_empty());
    });
}

#[test]
fn unreadable_settings_of_one_bucket_do_not_hide_the_quotas_of_others() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let store = &cluster.nodes[0].store;
        let other = store.create_bucket(&origin(), &BucketName::parse("other").unwrap(), None).await.unwrap();
        let intact = Quota { objects: Some(5), bytes: None };
        let lost = Quota { objects: Some(987_654_321), bytes: None };
        store.buckets.set_quota(&other, &intact).await.unwrap();
        store.buckets.set_quota(&cluster.bucket, &lost).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        for node in &cluster.nodes {
            assert!(node.durable.rows.damage_value(b"987654321"));
        }

        let listed = store.buckets.buckets_with_quotas().await.unwrap();
        let quotas: Vec<_> = listed.iter().map(|(bucket, quota)| (bucket.id, *quota)).collect();
        assert_eq!(quotas, [(cluster.bucket.id, None), (other.id, Some(intact))]);
    });
}
