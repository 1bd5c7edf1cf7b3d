//! What becomes of objects when most nodes are lost and the next layout is forced.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{ElectError, Elected, Fenced, Overruled, Worker};
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_spec::layout::{Epoch, Forced, Layout, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Content, OpId, Reply, Request};
use trellis_spec::stamp::Stamp;
use trellis_storage::BlockName;

use super::{client, read};
use crate::cluster::{INLINE_MAX_BYTES, Simulation, Sites};

/// Longer than nodes need to tell each other of layouts.
const A_WHILE: Duration = Duration::from_secs(10);

impl Sites {
    /// The layout that is decreed at a node when these (by place) are lost; these (by number) own everything then.
    pub(super) fn decreed(&self, at: usize, epoch: u64, lost: &[usize], owners: &[u16]) -> Layout {
        let known = self.sites[at].coordinator.layouts().now();
        let lost: BTreeSet<NodeId> = lost.iter().map(|place| self.sites[*place].member.id).collect();
        let elected = self.next(at, owners);
        let members: Vec<_> = elected
            .members
            .iter()
            .filter(|member| !lost.contains(&member.id))
            .cloned()
            .collect();
        let place = |id: &NodeId| members.iter().position(|member| member.id == *id).unwrap();
        let places = elected
            .replicas(Partition(0))
            .iter()
            .map(|id| place(id) as u16)
            .collect();
        Layout {
            assignment: vec![places; elected.assignment.len()],
            forced: Some(Forced::judge(&known.peer.knowledge, Epoch(epoch), lost)),
            members,
            ..elected
        }
    }

    async fn force(&self, at: usize, epoch: u64, lost: &[usize], owners: &[u16]) -> Result<Elected, ElectError> {
        let next = self.decreed(at, epoch, lost, owners);
        self.sites[at].coordinator.force(&next).await
    }

    fn fenced(&self, at: usize) -> Option<Fenced> {
        self.sites[at].coordinator.layouts().now().fenced()
    }

    /// Nothing gets from one node to the other, nor back.
    fn part(&self, one: usize, other: usize) {
        let [one, other] = [one, other].map(|at| PeerId(self.sites[at].member.key));
        self.world.network.cut(one, other);
        self.world.network.cut(other, one);
    }

    fn restart_as_it_was(&mut self, at: usize) {
        let rows = self.sites[at].left.rows.clone();
        self.restart(at, rows);
    }
}

#[test]
fn one_of_three_goes_on_alone_with_what_it_has() {
    Simulation::run(31, |simulation| async move {
        let mut sites = Sites::three(&simulation).await;
        let told = client(&sites, &simulation, 0, 60).await;
        let (old, new) = (Bytes::from_static(b"old"), Bytes::from_static(b"new"));
        let large = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        sites.put(0, "object", &old).await.unwrap();
        simulation.sleep(A_WHILE).await;
        // What is acknowledged now is at the others alone.
        sites.part(0, 1);
        sites.part(0, 2);
        sites.put(1, "object", &new).await.unwrap();
        sites.put(1, "large", &large).await.unwrap();
        sites.sites[1].node.crash();
        sites.sites[2].node.crash();
        sites.world.network.heal();
        assert!(sites.get(0, "object").await.is_err(), "most replicas are gone");
        assert!(matches!(
            sites.sites[0].coordinator.elect(sites.next(0, &[1])).await,
            Err(ElectError::Unreached | ElectError::Unknown)
        ));

        let lost = sites.force(0, 0, &[1, 2], &[1]).await;
        assert!(
            matches!(lost, Err(ElectError::Unfit(_))),
            "an epoch is above all before"
        );
        sites.force(0, 1, &[1, 2], &[1]).await.unwrap();
        sites.until_moved(&simulation, 0).await;
        for (name, body) in &told {
            assert_eq!(read(&sites, 0, name).await, *body, "{name} was here");
        }
        assert_eq!(sites.get(0, "object").await.unwrap(), old, "the older version is back");
        assert_eq!(sites.get(0, "large").await, Err(StoreError::NoSuchKey));
        sites.put(0, "object", &large).await.unwrap();
        assert_eq!(sites.get(0, "object").await.unwrap(), large);

        // One of the lost comes back.
        sites.restart_as_it_was(1);
        simulation.sleep(A_WHILE).await;
        assert_eq!(sites.fenced(1), Some(Fenced::Lost(LayoutVersion(2), Epoch(1))));
        assert!(sites.get(1, "object").await.is_err());
        assert!(sites.put(1, "object", &new).await.is_err());
        assert_eq!(sites.fenced(0), None);
        assert_eq!(sites.get(0, "object").await.unwrap(), large);
        let back = sites.sites[0].coordinator.elect(sites.next(0, &[1, 2])).await;
        assert!(matches!(back, Err(ElectError::Unfit(_))), "it is lost for good");
    });
}

#[test]
fn who_waits_for_data_of_a_dead_node_goes_on_when_it_is_declared_lost() {
    Simulation::run(36, |simulation| async move {
        let sites = Sites::start(&simulation, 5, 3).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        sites.put(0, "object", &body).await.unwrap();
        sites.put(0, "small", &Bytes::from_static(b"small")).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        // The first one keeps its copies, for the fourth never gets any. Nobody asks it when the others lose theirs.
        sites.sites[3].node.crash();
        sites.change(0, &[2, 3, 4]).await;
        sites.until_moved(&simulation, 0).await;
        for site in &sites.sites[1..3] {
            assert!(site.left.blocks.lose(BlockName::of(&body)));
        }
        sites.change(1, &[2, 3, 5]).await;
        simulation.sleep(Duration::from_secs(60)).await;
        let known = sites.sites[4].coordinator.layouts().now();
        let of_body = known
            .peer
            .knowledge
            .newest()
            .unwrap()
            .block_partition_of(&BlockName::of(&body).0);
        assert!(known.peer.knowledge.view(of_body).lo < known.newest());
        let workers = sites.sites[4].coordinator.workers();
        let mover = workers.iter().find(|report| report.worker == Worker::Migration);
        let why = mover.unwrap().last_error.clone().unwrap().what;
        let dead = format!("{:.16} responds or is declared lost", PeerId(sites.sites[3].member.key));
        assert!(
            why.contains(r#"object "object" in bucket "bucket""#) && why.contains(&dead),
            "{why}"
        );

        let told = sites.decreed(1, 1, &[3], &[2, 3, 5]).forced.unwrap();
        assert_eq!((told.doubtful, told.gone), (BTreeSet::from([of_body]), BTreeSet::new()));
        assert_eq!(sites.force(1, 1, &[3], &[2, 3, 5]).await.unwrap(), Elected::Won);
        sites.until_moved(&simulation, 1).await;
        simulation.sleep(A_WHILE).await;
        assert!(sites.get(4, "object").await.is_err(), "it is lost");
        assert_eq!(sites.get(4, "small").await.unwrap(), Bytes::from_static(b"small"));
        let former = sites.sites[0].coordinator.replica.keeper();
        assert!(
            former.has_any(of_body).unwrap(),
            "a former owner keeps what may be all that is left"
        );
    });
}

#[test]
fn where_most_electors_are_left_a_force_and_an_apply_come_to_one_layout() {
    Simulation::run(37, |simulation| async move {
        let sites = Sites::start(&simulation, 5, 5).await;
        let body = Bytes::from_static(b"body");
        sites.put(0, "object", &body).await.unwrap();
        sites.sites[4].node.crash();
        simulation.sleep(A_WHILE).await;
        // The one that forces hears late of what the other one does, and has asked it before that began.
        let [forces, applies] = [0, 1].map(|at| PeerId(sites.sites[at].member.key));
        let late = Duration::from_millis(100);
        sites.world.network.lag(applies, forces, late);
        let (forced, applied) = futures_util::future::join(
            sites.force(0, 1, &[4], &[1, 2, 3]),
            sites.sites[1].coordinator.elect(sites.next(1, &[2, 3, 4])),
        )
        .await;
        let won = [&forced, &applied].map(|ended| matches!(ended, Ok(Elected::Won)));
        assert_ne!(won[0], won[1], "{forced:?} {applied:?}");
        sites.world.network.heal();
        simulation.sleep(A_WHILE).await;
        let newest = |at: usize| sites.sites[at].coordinator.layouts().knowledge().newest().cloned();
        for at in 0..4 {
            assert_eq!(sites.fenced(at), None);
            assert_eq!(newest(at), newest(0));
            assert_eq!(sites.get(at, "object").await.unwrap(), body);
        }
    });
}

/// Somebody else's candidate is all that is left of an election, and who forces may only find out later that it won.
#[test]
fn a_force_after_an_election_that_did_not_end_decrees_nothing_beside_it() {
    Simulation::run(40, |simulation| async move {
        let sites = Sites::start(&simulation, 5, 3).await;
        let body = Bytes::from_static(b"body");
        sites.put(0, "object", &body).await.unwrap();
        simulation.sleep(A_WHILE).await;
        // Two of the first three are lost before the new owners have copied anything. So most electors are left, and the
        // first layout is still needed, of which most are gone.
        for (lost, new) in [(0, 3), (0, 4), (1, 3), (1, 4)] {
            sites.part(lost, new);
        }
        sites.change(2, &[3, 4, 5]).await;
        simulation.sleep(A_WHILE).await;
        sites.sites[0].node.crash();
        sites.sites[1].node.crash();

        // A candidate got as far as one elector before its node was gone.
        let candidate = sites.next(3, &[3, 4]);
        let proposed = Request::Accept(Accepted {
            ballot: Stamp::new(1, 1),
            op: OpId::default(),
            base: None,
            content: Content::Value(candidate.clone()),
        });
        let elector = sites.sites[3].coordinator.layouts();
        let (reply, _) = elector.serve_election(candidate.version, &proposed).unwrap();
        assert_eq!(reply, Reply::Accept);

        // The last elector that is needed promises in time, and accepts too late for the one that forces.
        let [forces, last] = [2, 4].map(|at| PeerId(sites.sites[at].member.key));
        sites.world.network.lag(forces, last, Duration::from_secs(3));
        let forced = sites.force(2, 1, &[0, 1], &[3, 4, 5]).await;
        assert!(matches!(forced, Err(ElectError::Unknown)), "{forced:?}");
        simulation.sleep(A_WHILE).await;
        sites.world.network.heal();
        let again = sites.force(2, 1, &[0, 1], &[3, 4, 5]).await;
        assert_eq!(
            again.unwrap(),
            Elected::Lost(Box::new(candidate)),
            "it was elected meanwhile"
        );

        assert_eq!(sites.force(2, 1, &[0, 1], &[3, 4]).await.unwrap(), Elected::Won);
        sites.until_moved(&simulation, 2).await;
        for at in 2..5 {
            assert_eq!(sites.fenced(at), None);
            assert_eq!(sites.get(at, "object").await.unwrap(), body);
        }
    });
}

#[test]
fn a_force_may_cost_less_by_now_than_when_it_was_drafted_and_not_more() {
    Simulation::run(39, |simulation| async move {
        let sites = Sites::start(&simulation, 4, 3).await;
        simulation.sleep(A_WHILE).await;
        sites.sites[0].node.crash();
        sites.change(1, &[2, 3, 4]).await;
        let doubtful = |layout: &Layout| layout.forced.as_ref().unwrap().doubtful.len();
        let drafted = sites.decreed(1, 1, &[0], &[2, 3, 4]);
        assert!(doubtful(&drafted) > 0, "new owners still count on the dead one");
        sites.until_moved(&simulation, 1).await;
        assert_eq!(doubtful(&sites.decreed(1, 1, &[0], &[2, 3, 4])), 0);

        let coordinator = &sites.sites[1].coordinator;
        let mut dearer = sites.decreed(1, 1, &[0, 2, 3], &[2]);
        dearer.forced.as_mut().unwrap().doubtful.clear();
        let refused = coordinator.force(&dearer).await;
        assert!(matches!(refused, Err(ElectError::Changed)), "{refused:?}");
        assert_eq!(coordinator.force(&drafted).await.unwrap(), Elected::Won);
    });
}

#[test]
fn who_does_not_reach_the_electors_that_are_left_forces_nothing() {
    Simulation::run(38, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        simulation.sleep(A_WHILE).await;
        sites.part(0, 1);
        sites.part(0, 2);
        let forced = sites.force(0, 1, &[2], &[1, 2]).await;
        assert!(matches!(forced, Err(ElectError::Unreached)), "{forced:?}");
        sites.change(1, &[2, 3]).await;
        sites.world.network.heal();
        simulation.sleep(A_WHILE).await;
        for at in 0..3 {
            assert_eq!(sites.fenced(at), None);
            let known = sites.sites[at].coordinator.layouts().now();
            assert_eq!(
                (known.newest(), known.peer.knowledge.epoch()),
                (LayoutVersion(2), Epoch(0))
            );
        }
    });
}

#[test]
fn new_nodes_take_the_places_of_the_lost_and_layouts_go_on() {
    Simulation::run(32, |simulation| async move {
        let sites = Sites::start(&simulation, 5, 3).await;
        let told = client(&sites, &simulation, 0, 60).await;
        simulation.sleep(A_WHILE).await;
        sites.sites[1].node.crash();
        sites.sites[2].node.crash();
        sites.force(3, 7, &[1, 2], &[1, 4, 5]).await.unwrap();
        // What begins at a node that has not heard of it asks the lost, and may end as unknown.
        simulation.sleep(Duration::from_secs(2)).await;
        let more = client(&sites, &simulation, 1, 60).await;
        sites.until_moved(&simulation, 0).await;
        simulation.sleep(A_WHILE).await;
        sites.sites[0].node.crash();
        for (name, body) in told.iter().chain(&more) {
            for at in [3, 4] {
                assert_eq!(read(&sites, at, name).await, *body, "{name} at {at}");
            }
        }
        let next = sites.decreed(3, 8, &[1, 2], &[4, 5]);
        let elected = sites.sites[3].coordinator.elect(Layout { forced: None, ..next }).await;
        assert_eq!(elected.unwrap(), Elected::Won);
    });
}

#[test]
fn of_two_forces_with_one_epoch_all_follow_the_same() {
    Simulation::run(34, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        sites.put(0, "object", &Bytes::from_static(b"body")).await.unwrap();
        simulation.sleep(A_WHILE).await;
        for (one, other) in [(0, 1), (0, 2), (1, 2)] {
            sites.part(one, other);
        }
        // Each takes the others for lost. One of them has gone on to another layout when they meet.
        sites.force(0, 5, &[1, 2], &[1]).await.unwrap();
        sites.force(1, 5, &[0, 2], &[2]).await.unwrap();
        let next = sites.decreed(1, 6, &[0, 2], &[2]);
        let elected = sites.sites[1].coordinator.elect(Layout { forced: None, ..next }).await;
        assert_eq!(elected.unwrap(), Elected::Won);
        simulation.sleep(A_WHILE).await;
        for at in [0, 1] {
            sites.put(at, "object", &Bytes::from_static(b"forced")).await.unwrap();
        }
        sites.world.network.heal();
        simulation.sleep(A_WHILE).await;
        let fenced = [sites.fenced(0), sites.fenced(1)];
        assert_eq!(fenced.iter().flatten().count(), 1, "{fenced:?}");
        let (stays, goes) = if fenced[0].is_none() { (0, 1) } else { (1, 0) };
        let reason = sites.fenced(goes).unwrap().to_string();
        assert!(reason.contains("with the same epoch 5"), "{reason}");
        assert!(sites.get(goes, "object").await.is_err());
        assert_eq!(sites.get(stays, "object").await.unwrap(), Bytes::from_static(b"forced"));
    });
}

#[test]
fn who_is_forced_out_by_mistake_gives_way_to_the_higher_epoch() {
    Simulation::run(33, |simulation| async move {
        let sites = Sites::start(&simulation, 4, 3).await;
        let body = Bytes::from_static(b"body");
        sites.put(0, "object", &body).await.unwrap();
        simulation.sleep(A_WHILE).await;
        for other in 1..4 {
            sites.part(0, other);
        }
        // The three are a majority, and go on as if nothing was; the one is told that they are all lost.
        sites.change(1, &[2, 3, 4]).await;
        sites.put(1, "object", &body).await.unwrap();
        sites.force(0, 1, &[1, 2, 3], &[1]).await.unwrap();
        sites.put(0, "object", &Bytes::from_static(b"forced")).await.unwrap();
        for _ in 0..2 {
            let forced = sites.decreed(0, 2, &[1, 2, 3], &[1]);
            let elected = sites.sites[0].coordinator.elect(Layout { forced: None, ..forced });
            assert_eq!(
                elected.await.unwrap(),
                Elected::Won,
                "numbers alone do not tell who is ahead"
            );
            simulation.sleep(A_WHILE).await;
        }
        sites.world.network.heal();
        simulation.sleep(A_WHILE).await;
        for at in 1..4 {
            let Some(Fenced::Overruled(overruled)) = sites.fenced(at) else {
                panic!("{at} goes on");
            };
            let Overruled { version, ours, theirs } = overruled;
            assert_eq!((version, ours, theirs.epoch), (LayoutVersion(2), Epoch(0), Epoch(1)));
            assert!(sites.get(at, "object").await.is_err());
        }
        assert_eq!(sites.fenced(0), None);
        assert_eq!(sites.get(0, "object").await.unwrap(), Bytes::from_static(b"forced"));
    });
}
