//! Corrupt rows: replicas abstain for them, and repair them from each other.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::keyspace::physical;
use trellis_cluster::replica::Payload;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::HEADS;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, Purpose, Reply, Request};
use trellis_spec::row::{Address, BucketId, Row};
use trellis_spec::stamp::Stamp;
use trellis_storage::{CORRUPT_VALUE, Change};

use super::Cluster;

/// Long enough for the repair of a row that is known to be corrupt.
const REPAIR: Duration = Duration::from_secs(30);

fn body(byte: u8) -> Bytes {
    vec![byte; 3000].into()
}

impl Cluster {
    fn address(&self, name: &str) -> Address {
        Address::object(BucketId(self.bucket.id.0), 1, name.as_bytes())
    }

    fn corrupt_body(&self, at: usize, byte: u8) {
        assert!(self.nodes[at].durable.rows.flip_bit_in(&body(byte)));
    }

    /// Replaces a row's metadata with the marker that log compaction leaves for a corrupt value.
    fn corrupt_head(&self, at: usize, name: &str) {
        let (address, coordinator) = (self.address(name), &self.nodes[at].coordinator);
        let epoch = coordinator
            .replica
            .epoch(coordinator.place(&address.placement).partition);
        let key = physical(HEADS, epoch.unwrap(), &address.key);
        let marker = Change::Put(Bytes::from_static(CORRUPT_VALUE));
        coordinator.replica.cells().rows.apply(vec![(key, marker)]).unwrap();
    }

    /// The reply of one replica, or `None` if it abstains.
    async fn reply(&self, at: usize, name: &str, request: Request<Row>) -> Option<Reply<Row>> {
        let (Address { placement, key }, coordinator) = (self.address(name), &self.nodes[at].coordinator);
        let call = Call::Row {
            key,
            gate: None,
            request,
        };
        let envelope = coordinator.place(&placement).envelope(call);
        let (response, _) = coordinator.replica.serve_call(envelope, Payload::Nothing).await;
        if let CallReply::Row { reply, .. } = response {
            Some(reply)
        } else {
            None
        }
    }

    async fn holds(&self, at: usize, name: &str, byte: u8) -> bool {
        let reply = self.reply(at, name, Request::Read(Fetch::Full)).await;
        let Some(Reply::Row { accepted: Some(held) }) = reply else {
            return false;
        };
        let found = held.content.live().and_then(|row| row.clone().detach());
        found.is_some_and(|found| *found == *body(byte))
    }

    pub(super) fn corrupt_rows(&self, at: usize) -> Vec<String> {
        self.nodes[at].coordinator.repairs().corrupt.get().first
    }
}

#[test]
fn corrupt_bodies_are_served_from_other_replicas_and_restored_from_a_single_one() {
    Simulation::run(1, |simulation| async move {
        let three = Cluster::three(&simulation).await;
        for (name, byte) in [("one", 1), ("two", 2)] {
            three.put(0, name, &body(byte)).await.unwrap();
        }
        simulation.sleep(Duration::from_secs(1)).await;
        three.corrupt_body(0, 1);
        three.corrupt_body(1, 2);
        for at in 0..3 {
            assert_eq!(three.get(at, "one").await.unwrap(), body(1));
            assert_eq!(three.get(at, "two").await.unwrap(), body(2));
        }
        three.nodes[2].process.crash();
        simulation.sleep(REPAIR).await;
        assert!(three.holds(0, "one", 1).await && three.holds(1, "two", 2).await);
        assert!(three.corrupt_rows(0).is_empty() && three.corrupt_rows(1).is_empty());
    });
}

#[test]
fn the_scrub_repairs_a_corrupt_body_that_no_client_reads() {
    Simulation::run(2, |simulation| async move {
        let mut three = Cluster::three(&simulation).await;
        three.put(0, "object", &body(1)).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        three.corrupt_body(0, 1);
        three.nodes[0].coordinator.repairs().scrub_now();
        simulation.sleep(REPAIR).await;
        three.nodes[1..].iter().for_each(|node| node.process.crash());
        assert!(three.holds(0, "object", 1).await);
        three.restart(0, three.nodes[0].durable.rows.clone());
        assert!(three.holds(0, "object", 1).await);
    });
}

#[test]
fn a_corrupt_head_does_not_form_a_majority_with_a_replica_that_missed_the_write() {
    Simulation::run(3, |simulation| async move {
        let mut three = Cluster::three(&simulation).await;
        three.put(0, "object", &body(1)).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        three.nodes[2].process.crash();
        three.put(0, "object", &body(2)).await.unwrap();
        three.nodes[1].process.crash();
        three.corrupt_head(0, "object");
        three.restart(2, three.nodes[2].durable.rows.clone());
        simulation.sleep(REPAIR).await;
        for at in [0, 2] {
            assert!(matches!(three.get(at, "object").await, Err(StoreError::Unavailable(_))));
        }
        three.restart(1, three.nodes[1].durable.rows.clone());
        simulation.sleep(REPAIR).await;
        assert!(three.holds(0, "object", 2).await && three.corrupt_rows(0).is_empty());
        assert_eq!(three.get(2, "object").await.unwrap(), body(2));
    });
}

#[test]
fn a_corrupt_head_keeps_a_promise_from_before_a_restart_that_is_ahead_of_the_clock() {
    Simulation::run(4, |simulation| async move {
        let mut three = Cluster::three(&simulation).await;
        three.nodes[1..].iter().for_each(|node| node.process.crash());
        let ballot = Stamp::new(three.nodes[0].process.env().clock.wall_us() + 3_600_000_000, 7);
        let purpose = Purpose::Settle;
        let promise = three.reply(0, "object", Request::Prepare { ballot, purpose }).await;
        assert!(matches!(promise, Some(Reply::Promise { .. })));
        three.restart(0, three.nodes[0].durable.rows.clone());
        three.corrupt_head(0, "object");
        let accept = |time| {
            Request::Accept(Accepted {
                ballot: Stamp::new(time, 1),
                op: OpId::default(),
                base: None,
                content: Content::Tombstone,
            })
        };
        let Some(Reply::Nack { seen }) = three.reply(0, "object", accept(ballot.time - 1)).await else {
            panic!("the promise is broken");
        };
        let ballot = Stamp::new(seen.time + 1, 1);
        assert_eq!(
            three.reply(0, "object", Request::Prepare { ballot, purpose }).await,
            None
        );
        assert_eq!(three.reply(0, "object", accept(ballot.time)).await, Some(Reply::Accept));
    });
}

#[test]
fn a_single_node_names_corrupt_objects_until_they_are_overwritten_or_deleted() {
    Simulation::run(5, |simulation| async move {
        let one = Cluster::start(&simulation, 1, 1).await;
        let names = ["body-1", "body-2", "head-1", "head-2"];
        for (byte, name) in (1..).zip(names).chain([(9, "intact")]) {
            one.put(0, name, &body(byte)).await.unwrap();
        }
        simulation.sleep(Duration::from_secs(1)).await;
        one.corrupt_body(0, 1);
        one.corrupt_body(0, 2);
        one.corrupt_head(0, "head-1");
        one.corrupt_head(0, "head-2");
        for name in names {
            assert!(
                matches!(one.get(0, name).await, Err(StoreError::Unavailable(_))),
                "{name}"
            );
        }
        assert_eq!(one.get(0, "intact").await.unwrap(), body(9));
        simulation.sleep(REPAIR).await;
        let mut named = one.corrupt_rows(0);
        named.sort();
        assert_eq!(named, names.map(|name| format!("s3://bucket/{name}")));
        let exists = || WriteCondition {
            if_match: Some(EtagSet::Any),
            ..WriteCondition::none()
        };
        let absent = WriteCondition {
            if_none_match: Some(EtagSet::Any),
            ..WriteCondition::none()
        };
        let refused = one.put_if(0, "body-1", &body(6), absent).await;
        assert_eq!(refused, Err(StoreError::PreconditionFailed));
        one.put_if(0, "body-1", &body(6), exists()).await.unwrap();
        assert!(one.put_if(0, "head-1", &body(6), exists()).await.is_err());
        for part in ["body", "head"] {
            let (overwritten, deleted) = (format!("{part}-1"), format!("{part}-2"));
            one.put(0, &overwritten, &body(7)).await.unwrap();
            one.delete(0, &deleted).await.unwrap();
            assert_eq!(one.get(0, &overwritten).await.unwrap(), body(7));
            assert!(matches!(one.get(0, &deleted).await, Err(StoreError::NoSuchKey)));
        }
        simulation.sleep(REPAIR).await;
        assert!(one.corrupt_rows(0).is_empty());
    });
}
