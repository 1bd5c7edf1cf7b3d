//! Work in the background and clients that want the same row.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::gc::blocks::is_dead;
use trellis_cluster::replica::Payload;
use trellis_cluster::{ClusterError, Swapped, Target};
use trellis_link::Lane;
use trellis_spec::block::Finding;
use trellis_spec::peer::{Answer, Call};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, Purpose, Reply, Request};
use trellis_spec::row::{Address, BlockReference, BucketId, Condition, Guard, Match, Row, Swap, VersionId};

use super::{INLINE_MAX_BYTES, Simulation, Sites};

impl Sites {
    /// What a replica answers to a coordinator at the first node.
    async fn request(&self, at: usize, target: &Target, request: Request<Row>) -> Reply<Row> {
        let coordinator = &self.sites[0].coordinator;
        let call = Call::Row {
            key: target.address.key.clone(),
            gate: target.gate.clone(),
            request,
        };
        let envelope = coordinator.place(&target.address.placement).envelope(call);
        let asked = coordinator.call(self.sites[at].member.id, Lane::Control, envelope, Payload::Nothing);
        let (answer, _) = asked.await;
        let Answer::Row { reply, .. } = answer else {
            panic!("{answer:?}");
        };
        reply
    }
}

/// The collector asks about a row of which one replica holds something newer, while all have promised to take a client's value.
/// To find out which value counts it would have to propose it again, above the client's, who would have to begin again.
#[test]
fn the_collector_gives_way_to_a_conditional_write() {
    Simulation::run(44, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        let coordinator = &sites.sites[0].coordinator;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        sites.put(0, "object", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let references = coordinator.replica.keeper().references().walk(None, 1).unwrap();
        let (_, held) = references.found[0].clone();
        let replaced = BlockReference {
            version: VersionId([9; 16]),
            until: 0,
            ..held
        };
        assert!(is_dead(coordinator, &replaced).await, "the object is another version");

        let target = Target::of(replaced.owner.clone());
        let old = coordinator.read(&target, Fetch::Full).await.unwrap().accepted.unwrap();
        let newer = Accepted {
            ballot: coordinator.stamp(old.ballot),
            op: OpId([1; 16]),
            ..old.clone()
        };
        assert_eq!(
            sites.request(0, &target, Request::Write(newer.clone())).await,
            Reply::Accept
        );
        let ballot = coordinator.stamp(newer.ballot);
        for at in 0..3 {
            let purpose = Purpose::Propose;
            let promised = sites.request(at, &target, Request::Prepare { ballot, purpose }).await;
            assert!(matches!(promised, Reply::Promise { .. }), "{promised:?}");
        }
        assert!(!is_dead(coordinator, &replaced).await, "nobody can say now");
        let written = Accepted {
            ballot,
            op: OpId([2; 16]),
            base: Some(newer.ballot),
            ..newer
        };
        for at in 0..3 {
            assert_eq!(
                sites.request(at, &target, Request::Accept(written.clone())).await,
                Reply::Accept
            );
        }
        assert!(is_dead(coordinator, &replaced).await);
    });
}

/// The collector settles a row between the two round trips of a conditional write: the value that was there is there again,
/// under a stamp above the client's. That is no rival's.
#[test]
fn a_conditional_write_is_told_of_no_conflict_where_only_the_collector_came_between() {
    Simulation::run(45, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        let (client, collector) = (&sites.sites[0].coordinator, &sites.sites[1].coordinator);
        sites.put(0, "object", &Bytes::from_static(b"old")).await.unwrap();
        let target = Target::of(Address::object(BucketId(sites.bucket.id.0), 1, b"object"));
        let decided = async {
            simulation.sleep(Duration::from_secs(1)).await;
            let until_us = collector.env.clock.wall_us();
            let found = collector.inquire(&target.address, VersionId([9; 16]), until_us).await;
            assert!(matches!(found, Finding::Dead(_)), "{found:?}");
            let is_there = Condition {
                if_match: Some(Match::Any),
                if_none_match: None,
            };
            Ok::<Swap, ClusterError>(Swap {
                guard: Guard::Object(is_there),
                content: Content::Tombstone,
            })
        };
        let swapped = client.swap_when(&target, OpId([3; 16]), u64::MAX, decided).await;
        assert!(matches!(swapped, Ok(Swapped::Written(_))), "{swapped:?}");
    });
}
