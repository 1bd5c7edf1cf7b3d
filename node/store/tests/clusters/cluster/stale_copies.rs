//! A node that is restored from a snapshot, restarted, and reached by peers that have or have not seen its newer state.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use trellis_link::{PeerId, SINCE_RECALL};

use super::{A_WHILE, Left, Simulation, Sites, site};

const OLD: Bytes = Bytes::from_static(b"old");
const NEW: Bytes = Bytes::from_static(b"new");
/// The node that is restored, the peer that sees its newer state, and the peer that is offline meanwhile.
const RESTORED: usize = 0;
const WITNESS: usize = 1;
const ABSENT: usize = 2;
/// More starts than the snapshot is missing commits.
const RESTARTS: usize = 20;

impl Sites {
    /// Three nodes, of which only `WITNESS` has the last write. It is offline, and `RESTORED` has started from a snapshot.
    async fn with_restored_node(simulation: &Simulation) -> Self {
        let mut sites = Sites::three(simulation).await;
        sites.put(RESTORED, "object", &OLD).await.unwrap();
        simulation.sleep(A_WHILE).await;
        sites.sites[ABSENT].node.crash();
        let left = &sites.sites[RESTORED].left;
        let snapshot = Left {
            peer_logs: Arc::new(Mutex::new(left.peer_logs.lock().unwrap().clone())),
            rows: left.rows.copy(),
            blocks: left.blocks.clone(),
        };
        // An earlier release mistakes the commit of the next start for the first of these.
        for _ in 0..3 {
            sites.put(RESTORED, "object", &NEW).await.unwrap();
        }
        simulation.sleep(A_WHILE).await;
        sites.sites[WITNESS].node.crash();
        let old = &sites.sites[RESTORED];
        sites.sites[RESTORED] = site(&sites.world, old.node.restart(), &old.member, snapshot);
        sites
    }

    async fn reboot(&mut self, simulation: &Simulation, at: usize) {
        self.restart(at, self.sites[at].left.rows.clone());
        simulation.sleep(A_WHILE).await;
    }

    fn is_older_copy(&self, at: usize) -> bool {
        let why = self.sites[at].standing.refused();
        why.is_some_and(|why| why.contains("older copy"))
    }
}

#[test]
fn rejection_is_permanent_also_if_the_witness_runs_an_earlier_release() {
    for version in [SINCE_RECALL - 1, SINCE_RECALL] {
        Simulation::run(1, move |simulation| async move {
            let mut sites = Sites::with_restored_node(&simulation).await;
            let witness = PeerId(sites.sites[WITNESS].member.key);
            sites.world.network.set_version(witness, version);
            sites.reboot(&simulation, WITNESS).await;
            assert!(sites.is_older_copy(RESTORED));

            sites.sites[WITNESS].node.crash();
            sites.reboot(&simulation, ABSENT).await;
            for _ in 0..RESTARTS {
                sites.reboot(&simulation, RESTORED).await;
                assert!(sites.is_older_copy(RESTORED));
            }
            assert!(sites.get(ABSENT, "object").await.is_err());
        });
    }
}

#[test]
fn stale_node_stops_when_the_witness_returns_despite_its_writes_and_restarts() {
    Simulation::run(2, |simulation| async move {
        let mut sites = Sites::with_restored_node(&simulation).await;
        sites.reboot(&simulation, ABSENT).await;
        // This is the documented exception.
        assert_eq!(sites.get(ABSENT, "object").await, Ok(OLD));
        for _ in 0..RESTARTS {
            sites.put(RESTORED, "other", &NEW).await.unwrap();
            sites.reboot(&simulation, RESTORED).await;
        }

        sites.reboot(&simulation, WITNESS).await;
        assert!(sites.is_older_copy(RESTORED));
        assert!(sites.get(RESTORED, "object").await.is_err());
        for key in ["object", "other"] {
            assert_eq!(sites.get(ABSENT, key).await, Ok(NEW));
        }
    });
}

#[test]
fn current_node_is_accepted_after_crashes_and_the_loss_of_its_history() {
    Simulation::run(3, |simulation| async move {
        let mut sites = Sites::three(&simulation).await;
        simulation.sleep(A_WHILE).await;
        sites.sites[ABSENT].node.crash();
        for round in 0..RESTARTS {
            sites.put(RESTORED, "object", &NEW).await.unwrap();
            if round % 2 == 0 {
                simulation.sleep(A_WHILE).await;
            }
            if round == RESTARTS / 2 {
                sites.sites[RESTORED].left.peer_logs = Arc::default();
            }
            sites.reboot(&simulation, RESTORED).await;
        }
        sites.reboot(&simulation, ABSENT).await;
        sites.sites[WITNESS].node.crash();
        assert_eq!(sites.get(ABSENT, "object").await, Ok(NEW));
    });
}
