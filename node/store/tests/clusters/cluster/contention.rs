//! Contention between client writes and the garbage collection or the listings that settle the same row.
//!
//! To find out whether a version is *dead* (no row refers to it, and none can any more), the collector may have to
//! *settle* the row: have its newest value accepted again under a new Paxos ballot.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::jobs::collector::is_dead;
use trellis_cluster::replica::Payload;
use trellis_cluster::{ClusterError, Swapped, Target};
use trellis_link::Lane;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::versions::{VersionBound, VersionScan};
use trellis_spec::block::Finding;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, Purpose, Reply, Request};
use trellis_spec::row::{Address, BlockReference, BucketId, Condition, Guard, Match, Row, Swap, VersionId};

use super::{Cluster, INLINE_MAX_BYTES, Simulation};

impl Cluster {
    /// Sends a request from the first node to one replica, and returns the reply.
    async fn request(&self, node: usize, target: &Target, request: Request<Row>) -> Reply<Row> {
        let coordinator = &self.nodes[0].coordinator;
        let call = Call::Row { key: target.address.key.clone(), gate: target.gate.clone(), request };
        let envelope = coordinator.place(&target.address.placement).envelope(call);
        let pending = coordinator.call(self.nodes[node].member.id, Lane::Control, envelope, Payload::Nothing);
        let (response, _) = pending.await;
        let CallReply::Row { reply, .. } = response else {
            panic!("{response:?}");
        };
        reply
    }
}

/// The collector checks a row that has a newer value on one replica, while all replicas have promised a client's
/// ballot. To settle the row, it would have to propose above that ballot, which would force the client to retry.
#[test]
fn the_collector_does_not_preempt_a_conditional_write() {
    Simulation::run(44, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let coordinator = &cluster.nodes[0].coordinator;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let references = coordinator.replica.block_store().references().walk(None, 1).unwrap();
        let (_, reference) = references.found[0].clone();
        let stale_reference = BlockReference { version: VersionId([9; 16]), until: 0, ..reference };
        assert!(is_dead(coordinator, &stale_reference).await, "the object is another version");

        let target = Target::of(stale_reference.owner.clone());
        let old = coordinator.read_row(&target, Fetch::Full).await.unwrap().accepted.unwrap();
        let newer = Accepted { ballot: coordinator.stamp(old.ballot), op: OpId([1; 16]), ..old.clone() };
        assert_eq!(cluster.request(0, &target, Request::Write(newer.clone())).await, Reply::Accept);
        let ballot = coordinator.stamp(newer.ballot);
        for node in 0..3 {
            let purpose = Purpose::Propose;
            let reply = cluster.request(node, &target, Request::Prepare { ballot, purpose }).await;
            assert!(matches!(reply, Reply::Promise { .. }), "{reply:?}");
        }
        assert!(!is_dead(coordinator, &stale_reference).await, "the inquiry must not preempt the promise");
        let client_write = Accepted { ballot, op: OpId([2; 16]), base: Some(newer.ballot), ..newer };
        for node in 0..3 {
            assert_eq!(cluster.request(node, &target, Request::Accept(client_write.clone())).await, Reply::Accept);
        }
        assert!(is_dead(coordinator, &stale_reference).await);
    });
}

/// The collector settles a row between the two round trips of a conditional write, so the same value is accepted again
/// above the client's ballot. That is not a competing write.
#[test]
fn conditional_write_succeeds_if_only_the_collector_intervened() {
    Simulation::run(45, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let client = &cluster.nodes[0].coordinator;
        let collector = &cluster.nodes[1].coordinator;
        cluster.put(0, "object", &Bytes::from_static(b"old")).await.unwrap();
        let target = Target::of(Address::object(BucketId(cluster.bucket.id.0), 1, b"object"));
        let prepare_swap = async {
            simulation.sleep(Duration::from_secs(1)).await;
            let until_us = collector.env.clock.wall_us();
            let found = collector.inquire(&target.address, VersionId([9; 16]), until_us).await;
            assert!(matches!(found, Finding::Dead(_)), "{found:?}");
            let if_exists = Condition { if_match: Some(Match::Any), if_none_match: None };
            Ok::<Swap, ClusterError>(Swap { guard: Guard::Object(if_exists), content: Content::Tombstone })
        };
        let result = client.swap_row_when(&target, OpId([3; 16]), u64::MAX, prepare_swap).await;
        assert!(matches!(result, Ok(Swapped::Written(_))), "{result:?}");
    });
}

/// A failed conditional PUT of the null version leaves a promise on a quorum, and its version on at most a minority. Once
/// a listing has shown a newer version without it, the null version's row must have a higher ballot.
#[test]
fn listing_of_versions_supersedes_the_promise_of_an_overtaken_null_version() {
    for has_null_version in [false, true] {
        Simulation::run(46, move |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            let coordinator = &cluster.nodes[0].coordinator;
            let body = Bytes::from_static(b"content");
            if has_null_version {
                cluster.put(0, "object", &body).await.unwrap();
            }
            cluster.enable_versioning().await;
            let target = Target::of(Address::object(BucketId(cluster.bucket.id.0), 1, b"object"));
            let null_ballot = async || {
                let found = coordinator.read_row(&target, Fetch::Metadata).await.unwrap();
                found.accepted.map(|row| row.ballot).unwrap_or_default()
            };
            let ballot = coordinator.stamp(null_ballot().await);
            for node in [0, 1] {
                let purpose = Purpose::Settle;
                let reply = cluster.request(node, &target, Request::Prepare { ballot, purpose }).await;
                assert!(matches!(reply, Reply::Promise { .. }), "{reply:?}");
            }
            cluster.put_version("object", &body).await;
            assert!(null_ballot().await < ballot);

            let scan = VersionScan::new(String::new(), VersionBound::Key(Bound::Unbounded), 10);
            let page = cluster.nodes[2].store.scan_versions(&cluster.bucket, scan).await;
            assert_eq!(page.unwrap().entries.len(), 1 + usize::from(has_null_version));
            assert!(null_ballot().await > ballot);
        });
    }
}
