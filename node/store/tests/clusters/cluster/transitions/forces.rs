//! Forced layouts after nodes are lost, and the data that survives them.
//!
//! Layouts are normally *elected* by Paxos among the nodes, the *electors*. An operator can instead
//! [force](trellis_spec::layout::Forced) one that declares nodes lost, with an *epoch* that decides between conflicting
//! forces. The *owners* of a partition are the nodes to which a layout assigns it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{ElectError, ElectionResult, Fenced, Job, Overruled, elect, worker_reports};
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_spec::layout::{Epoch, Forced, Layout, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Content, Reply, Request};
use trellis_spec::stamp::Stamp;
use trellis_storage::BlockName;

use super::{client, read};
use crate::cluster::{Cluster, INLINE_MAX_BYTES, Simulation};

/// Long enough for gossip to spread a layout.
const SETTLE_TIME: Duration = Duration::from_secs(10);

impl Cluster {
    /// The layout that a node would force. `lost` has indices into `nodes`; `owners` has the 1-based numbers of the new
    /// owners of all partitions.
    pub(crate) fn forced_layout(&self, node: usize, epoch: u64, lost: &[usize], owners: &[u16]) -> Layout {
        let layouts = self.nodes[node].coordinator.layouts().now();
        let lost: BTreeSet<NodeId> = lost.iter().map(|index| self.nodes[*index].member.id).collect();
        let elected = self.next_layout(node, owners);
        let members: Vec<_> = elected.members.iter().filter(|member| !lost.contains(&member.id)).cloned().collect();
        let position_of = |id: &NodeId| members.iter().position(|member| member.id == *id).unwrap();
        let positions = elected.replicas(Partition(0)).iter().map(|id| position_of(id) as u16).collect();
        Layout {
            assignment: vec![positions; elected.assignment.len()],
            forced: Some(Forced::assess(&layouts.peer.knowledge, Epoch(epoch), lost)),
            members,
            ..elected
        }
    }

    async fn force(
        &self,
        node: usize,
        epoch: u64,
        lost: &[usize],
        owners: &[u16],
    ) -> Result<ElectionResult, ElectError> {
        let next = self.forced_layout(node, epoch, lost, owners);
        trellis_cluster::force(&self.nodes[node].coordinator, &next).await
    }

    fn reason_not_to_serve(&self, node: usize) -> Option<Fenced> {
        self.nodes[node].coordinator.layouts().now().fenced()
    }

    /// Disconnects two nodes in both directions.
    fn disconnect(&self, first: usize, other: usize) {
        let [first, other] = [first, other].map(|node| PeerId(self.nodes[node].member.key));
        self.world.network.cut(first, other);
        self.world.network.cut(other, first);
    }

    fn restart_with_same_disk(&mut self, node: usize) {
        let rows = self.nodes[node].durable.rows.clone();
        self.restart(node, rows);
    }
}

#[test]
fn sole_survivor_of_three_continues_with_its_own_data() {
    Simulation::run(31, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        let expected = client(&cluster, &simulation, 0, 60).await;
        let old = Bytes::from_static(b"old");
        let new = Bytes::from_static(b"new");
        let large = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &old).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        // The next writes reach only the other two nodes.
        cluster.disconnect(0, 1);
        cluster.disconnect(0, 2);
        cluster.put(1, "object", &new).await.unwrap();
        cluster.put(1, "large", &large).await.unwrap();
        cluster.nodes[1].process.crash();
        cluster.nodes[2].process.crash();
        cluster.world.network.heal();
        assert!(cluster.get(0, "object").await.is_err(), "most replicas have failed");
        assert!(matches!(
            elect(&cluster.nodes[0].coordinator, cluster.next_layout(0, &[1])).await,
            Err(ElectError::NoQuorum | ElectError::Unknown)
        ));

        let lost = cluster.force(0, 0, &[1, 2], &[1]).await;
        assert!(matches!(lost, Err(ElectError::Unfit(_))), "the epoch must increase");
        cluster.force(0, 1, &[1, 2], &[1]).await.unwrap();
        cluster.await_transition(&simulation, 0).await;
        for (name, body) in &expected {
            assert_eq!(read(&cluster, 0, name).await, *body, "{name} was on the survivor");
        }
        assert_eq!(cluster.get(0, "object").await.unwrap(), old, "the older version is back");
        assert_eq!(cluster.get(0, "large").await, Err(StoreError::NoSuchKey));
        cluster.put(0, "object", &large).await.unwrap();
        assert_eq!(cluster.get(0, "object").await.unwrap(), large);

        // One of the lost nodes returns.
        cluster.restart_with_same_disk(1);
        simulation.sleep(SETTLE_TIME).await;
        assert_eq!(cluster.reason_not_to_serve(1), Some(Fenced::Lost(LayoutVersion(2), Epoch(1))));
        assert!(cluster.get(1, "object").await.is_err());
        assert!(cluster.put(1, "object", &new).await.is_err());
        assert_eq!(cluster.reason_not_to_serve(0), None);
        assert_eq!(cluster.get(0, "object").await.unwrap(), large);
        let rejoin = elect(&cluster.nodes[0].coordinator, cluster.next_layout(0, &[1, 2])).await;
        assert!(matches!(rejoin, Err(ElectError::Unfit(_))), "a lost node cannot rejoin");
    });
}

#[test]
fn sync_that_waits_for_a_dead_node_finishes_when_it_is_declared_lost() {
    Simulation::run(36, |simulation| async move {
        let cluster = Cluster::start(&simulation, 5, 3).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        cluster.put(0, "small", &Bytes::from_static(b"small")).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.nodes[3].process.crash();
        cluster.elect_owners(0, &[2, 3, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        // The former owner would supply the block that the others lose.
        cluster.nodes[0].process.crash();
        for node in &cluster.nodes[1..3] {
            assert!(node.durable.blocks.lose(BlockName::of(&body)));
        }
        cluster.elect_owners(1, &[2, 3, 5]).await;
        simulation.sleep(Duration::from_secs(60)).await;
        let layouts = cluster.nodes[4].coordinator.layouts().now();
        let block_partition = layouts.peer.knowledge.newest().unwrap().block_partition_of(&BlockName::of(&body).0);
        assert!(layouts.peer.knowledge.view(block_partition).lo < layouts.newest());
        let workers = worker_reports(&cluster.nodes[4].coordinator);
        let mover = workers.iter().find(|report| report.worker == Job::Migration);
        let message = mover.unwrap().last_error.clone().unwrap().what;
        let dead = format!("{:.16} can be reached, so keep the disks", PeerId(cluster.nodes[3].member.key));
        assert!(message.contains(r#"object "object" in bucket "bucket""#) && message.contains(&dead), "{message}");

        let expected = cluster.forced_layout(1, 1, &[3], &[2, 3, 5]).forced.unwrap();
        assert_eq!((expected.doubtful, expected.gone), (BTreeSet::from([block_partition]), BTreeSet::new()));
        assert_eq!(cluster.force(1, 1, &[3], &[2, 3, 5]).await.unwrap(), ElectionResult::Won);
        cluster.await_transition(&simulation, 1).await;
        simulation.sleep(SETTLE_TIME).await;
        assert!(cluster.get(4, "object").await.is_err(), "the object is lost");
        assert_eq!(cluster.get(4, "small").await.unwrap(), Bytes::from_static(b"small"));
    });
}

#[test]
fn concurrent_force_and_election_agree_if_most_electors_survive() {
    Simulation::run(37, |simulation| async move {
        let cluster = Cluster::start(&simulation, 5, 5).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "object", &body).await.unwrap();
        cluster.nodes[4].process.crash();
        simulation.sleep(SETTLE_TIME).await;
        // The forcing node queries the other node before that one starts its election, and receives its messages late.
        let [forcing_peer, electing_peer] = [0, 1].map(|node| PeerId(cluster.nodes[node].member.key));
        let lag = Duration::from_millis(100);
        cluster.world.network.lag(electing_peer, forcing_peer, lag);
        let (forced, applied) = futures_util::future::join(
            cluster.force(0, 1, &[4], &[1, 2, 3]),
            elect(&cluster.nodes[1].coordinator, cluster.next_layout(1, &[2, 3, 4])),
        )
        .await;
        let won = [&forced, &applied].map(|result| matches!(result, Ok(ElectionResult::Won)));
        assert_ne!(won[0], won[1], "{forced:?} {applied:?}");
        cluster.world.network.heal();
        simulation.sleep(SETTLE_TIME).await;
        let newest = |node: usize| cluster.nodes[node].coordinator.layouts().knowledge().newest().cloned();
        for node in 0..4 {
            assert_eq!(cluster.reason_not_to_serve(node), None);
            assert_eq!(newest(node), newest(0));
            assert_eq!(cluster.get(node, "object").await.unwrap(), body);
        }
    });
}

/// An unfinished election has left a candidate layout that another node proposed. The forcing node may learn only later
/// that this candidate won.
#[test]
fn force_after_an_unfinished_election_creates_no_conflicting_layout() {
    Simulation::run(40, |simulation| async move {
        let cluster = Cluster::start(&simulation, 5, 3).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        // Two of the first three nodes are lost before the new owners have copied anything. A majority of the electors
        // survives, but the first layout is still active and has lost its majority.
        for (lost, new) in [(0, 3), (0, 4), (1, 3), (1, 4)] {
            cluster.disconnect(lost, new);
        }
        cluster.elect_owners(2, &[3, 4, 5]).await;
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[0].process.crash();
        cluster.nodes[1].process.crash();

        // A candidate reached one elector before its proposer failed.
        let candidate = cluster.next_layout(3, &[3, 4]);
        let proposal = Request::Accept(Accepted::anonymous(Stamp::new(1, 1), Content::Value(candidate.clone())));
        let elector = cluster.nodes[3].coordinator.layouts();
        let (reply, _) = elector.serve_election(candidate.version, &proposal).unwrap();
        assert_eq!(reply, Reply::Accept);

        // The last necessary elector promises in time, but accepts too late for the forcing node.
        let [forcing_peer, last] = [2, 4].map(|node| PeerId(cluster.nodes[node].member.key));
        cluster.world.network.lag(forcing_peer, last, Duration::from_secs(3));
        let forced = cluster.force(2, 1, &[0, 1], &[3, 4, 5]).await;
        assert!(matches!(forced, Err(ElectError::Unknown)), "{forced:?}");
        simulation.sleep(SETTLE_TIME).await;
        cluster.world.network.heal();
        let retry = cluster.force(2, 1, &[0, 1], &[3, 4, 5]).await;
        assert_eq!(retry.unwrap(), ElectionResult::Lost(Box::new(candidate)), "it was elected meanwhile");

        assert_eq!(cluster.force(2, 1, &[0, 1], &[3, 4]).await.unwrap(), ElectionResult::Won);
        cluster.await_transition(&simulation, 2).await;
        for node in 2..5 {
            assert_eq!(cluster.reason_not_to_serve(node), None);
            assert_eq!(cluster.get(node, "object").await.unwrap(), body);
        }
    });
}

#[test]
fn force_may_lose_less_than_it_declares_but_not_more() {
    Simulation::run(39, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[0].process.crash();
        cluster.elect_owners(1, &[2, 3, 4]).await;
        let doubtful = |layout: &Layout| layout.forced.as_ref().unwrap().doubtful.len();
        let draft = cluster.forced_layout(1, 1, &[0], &[2, 3, 4]);
        assert!(doubtful(&draft) > 0, "new owners still depend on the dead node");
        cluster.await_transition(&simulation, 1).await;
        assert_eq!(doubtful(&cluster.forced_layout(1, 1, &[0], &[2, 3, 4])), 0);

        let coordinator = &cluster.nodes[1].coordinator;
        let mut costlier = cluster.forced_layout(1, 1, &[0, 2, 3], &[2]);
        costlier.forced.as_mut().unwrap().doubtful.clear();
        let result = trellis_cluster::force(coordinator, &costlier).await;
        assert!(matches!(result, Err(ElectError::Changed)), "{result:?}");
        assert_eq!(trellis_cluster::force(coordinator, &draft).await.unwrap(), ElectionResult::Won);
    });
}

#[test]
fn force_fails_if_the_surviving_electors_are_unreachable() {
    Simulation::run(38, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(SETTLE_TIME).await;
        cluster.disconnect(0, 1);
        cluster.disconnect(0, 2);
        let forced = cluster.force(0, 1, &[2], &[1, 2]).await;
        assert!(matches!(forced, Err(ElectError::NoQuorum)), "{forced:?}");
        cluster.elect_owners(1, &[2, 3]).await;
        cluster.world.network.heal();
        simulation.sleep(SETTLE_TIME).await;
        for node in 0..3 {
            assert_eq!(cluster.reason_not_to_serve(node), None);
            let layouts = cluster.nodes[node].coordinator.layouts().now();
            assert_eq!((layouts.newest(), layouts.peer.knowledge.epoch()), (LayoutVersion(2), Epoch(0)));
        }
    });
}

#[test]
fn new_nodes_replace_lost_ones_and_later_elections_succeed() {
    Simulation::run(32, |simulation| async move {
        let cluster = Cluster::start(&simulation, 5, 3).await;
        let expected = client(&cluster, &simulation, 0, 60).await;
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[1].process.crash();
        cluster.nodes[2].process.crash();
        cluster.force(3, 7, &[1, 2], &[1, 4, 5]).await.unwrap();
        // Waits for gossip, because a node with the old layout would contact the lost nodes and could return an unknown
        // outcome.
        simulation.sleep(Duration::from_secs(2)).await;
        let more_expected = client(&cluster, &simulation, 1, 60).await;
        cluster.await_transition(&simulation, 0).await;
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[0].process.crash();
        for (name, body) in expected.iter().chain(&more_expected) {
            for node in [3, 4] {
                assert_eq!(read(&cluster, node, name).await, *body, "{name} at {node}");
            }
        }
        let next = cluster.forced_layout(3, 8, &[1, 2], &[4, 5]);
        let elected = elect(&cluster.nodes[3].coordinator, Layout { forced: None, ..next }).await;
        assert_eq!(elected.unwrap(), ElectionResult::Won);
    });
}

#[test]
fn exactly_one_of_two_forces_with_the_same_epoch_wins() {
    Simulation::run(34, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        for (first, other) in [(0, 1), (0, 2), (1, 2)] {
            cluster.disconnect(first, other);
        }
        // Each node declares the others lost. One of them has elected a further layout before they reconnect.
        cluster.force(0, 5, &[1, 2], &[1]).await.unwrap();
        cluster.force(1, 5, &[0, 2], &[2]).await.unwrap();
        let next = cluster.forced_layout(1, 6, &[0, 2], &[2]);
        let elected = elect(&cluster.nodes[1].coordinator, Layout { forced: None, ..next }).await;
        assert_eq!(elected.unwrap(), ElectionResult::Won);
        simulation.sleep(SETTLE_TIME).await;
        for node in [0, 1] {
            cluster.put(node, "object", &Bytes::from_static(b"forced")).await.unwrap();
        }
        cluster.world.network.heal();
        simulation.sleep(SETTLE_TIME).await;
        let reasons = [cluster.reason_not_to_serve(0), cluster.reason_not_to_serve(1)];
        assert_eq!(reasons.iter().flatten().count(), 1, "{reasons:?}");
        let (winner, loser) = if reasons[0].is_none() { (0, 1) } else { (1, 0) };
        let reason = cluster.reason_not_to_serve(loser).unwrap().to_string();
        assert!(reason.contains("with the same epoch 5"), "{reason}");
        assert!(cluster.get(loser, "object").await.is_err());
        assert_eq!(cluster.get(winner, "object").await.unwrap(), Bytes::from_static(b"forced"));
    });
}

#[test]
fn nodes_that_were_wrongly_declared_lost_yield_to_the_higher_epoch() {
    Simulation::run(33, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        for other in 1..4 {
            cluster.disconnect(0, other);
        }
        // The three nodes are a majority and continue normally, while the isolated node declares them lost.
        cluster.elect_owners(1, &[2, 3, 4]).await;
        cluster.put(1, "object", &body).await.unwrap();
        cluster.force(0, 1, &[1, 2, 3], &[1]).await.unwrap();
        cluster.put(0, "object", &Bytes::from_static(b"forced")).await.unwrap();
        for _ in 0..2 {
            let forced = cluster.forced_layout(0, 2, &[1, 2, 3], &[1]);
            let elected = elect(&cluster.nodes[0].coordinator, Layout { forced: None, ..forced });
            assert_eq!(elected.await.unwrap(), ElectionResult::Won, "the forced side reaches a higher version");
            simulation.sleep(SETTLE_TIME).await;
        }
        cluster.world.network.heal();
        simulation.sleep(SETTLE_TIME).await;
        for node in 1..4 {
            let Some(Fenced::Overruled(overruled)) = cluster.reason_not_to_serve(node) else {
                panic!("node {node} is not overruled");
            };
            let Overruled { version, ours, theirs } = overruled;
            assert_eq!((version, ours, theirs.epoch), (LayoutVersion(2), Epoch(0), Epoch(1)));
            assert!(cluster.get(node, "object").await.is_err());
        }
        assert_eq!(cluster.reason_not_to_serve(0), None);
        assert_eq!(cluster.get(0, "object").await.unwrap(), Bytes::from_static(b"forced"));
    });
}
