//! A node that is restored from a snapshot, restarted, and reached by peers that have or have not seen its newer state.

use std::sync::Arc;

use bytes::Bytes;
use trellis_link::PeerId;
use trellis_locks::Mutex;

use super::{Cluster, DurableState, SETTLE_TIME, Simulation, start_node};

const OLD: Bytes = Bytes::from_static(b"old");
const NEW: Bytes = Bytes::from_static(b"new");
/// The node that is restored, the peer that sees its newer state, and the peer that is offline meanwhile.
const RESTORED: usize = 0;
const WITNESS: usize = 1;
const ABSENT: usize = 2;
/// The number of restarts. Each adds a commit, and together they exceed the commits that the snapshot is missing.
const RESTARTS: usize = 20;

impl Cluster {
    /// Three nodes, of which only `WITNESS` has the last write. `WITNESS` is offline, and `RESTORED` has started from a
    /// snapshot.
    async fn with_restored_node(simulation: &Simulation) -> Self {
        let mut cluster = Cluster::three_nodes(simulation).await;
        cluster.put(RESTORED, "object", &OLD).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[ABSENT].process.crash();
        let durable = &cluster.nodes[RESTORED].durable;
        let snapshot = DurableState {
            peer_logs: Arc::new(Mutex::new(durable.peer_logs.lock().clone())),
            rows: durable.rows.copy(),
            ..durable.clone()
        };
        // Write several times, because an earlier release would mistake the commit that the restored node makes at
        // startup for the first of these writes.
        for _ in 0..3 {
            cluster.put(RESTORED, "object", &NEW).await.unwrap();
        }
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[WITNESS].process.crash();
        let old = &cluster.nodes[RESTORED];
        cluster.nodes[RESTORED] = start_node(&cluster.world, old.process.restart(), &old.member, snapshot);
        cluster
    }

    async fn reboot(&mut self, simulation: &Simulation, node: usize) {
        self.restart(node, self.nodes[node].durable.rows.clone());
        simulation.sleep(SETTLE_TIME).await;
    }

    fn is_older_copy(&self, node: usize) -> bool {
        let reason = self.nodes[node].trust.refusal_message();
        reason.is_some_and(|reason| reason.contains("older copy"))
    }
}

#[test]
fn rejection_is_permanent() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::with_restored_node(&simulation).await;
        cluster.reboot(&simulation, WITNESS).await;
        assert!(cluster.is_older_copy(RESTORED));

        cluster.nodes[WITNESS].process.crash();
        cluster.reboot(&simulation, ABSENT).await;
        for _ in 0..RESTARTS {
            cluster.reboot(&simulation, RESTORED).await;
            assert!(cluster.is_older_copy(RESTORED));
        }
        assert!(cluster.get(ABSENT, "object").await.is_err());
    });
}

#[test]
fn stale_node_stops_when_the_witness_returns_despite_its_writes_and_restarts() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::with_restored_node(&simulation).await;
        cluster.reboot(&simulation, ABSENT).await;
        // This is the documented exception: the stale value is served as long as no reachable node has seen the newer
        // one.
        assert_eq!(cluster.get(ABSENT, "object").await, Ok(OLD));
        for _ in 0..RESTARTS {
            cluster.put(RESTORED, "other", &NEW).await.unwrap();
            cluster.reboot(&simulation, RESTORED).await;
        }

        cluster.reboot(&simulation, WITNESS).await;
        assert!(cluster.is_older_copy(RESTORED));
        assert!(cluster.get(RESTORED, "object").await.is_err());
        for key in ["object", "other"] {
            assert_eq!(cluster.get(ABSENT, key).await, Ok(NEW));
        }
    });
}

#[test]
fn new_connections_do_not_reject_a_current_node() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.nodes[ABSENT].process.crash();
        for round in 0..RESTARTS {
            let node = &cluster.nodes[round % 2];
            let peer = &cluster.nodes[1 - round % 2];
            node.trust.connected(PeerId(peer.member.key));
            cluster.put(RESTORED, "object", &NEW).await.unwrap();
        }
        assert!(!cluster.is_older_copy(RESTORED) && !cluster.is_older_copy(WITNESS));
    });
}

#[test]
fn current_node_is_accepted_after_crashes_and_the_loss_of_its_history() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[ABSENT].process.crash();
        for round in 0..RESTARTS {
            cluster.put(RESTORED, "object", &NEW).await.unwrap();
            if round % 2 == 0 {
                simulation.sleep(SETTLE_TIME).await;
            }
            if round == RESTARTS / 2 {
                cluster.nodes[RESTORED].durable.peer_logs = Arc::default();
            }
            cluster.reboot(&simulation, RESTORED).await;
        }
        cluster.reboot(&simulation, ABSENT).await;
        cluster.nodes[WITNESS].process.crash();
        assert_eq!(cluster.get(ABSENT, "object").await, Ok(NEW));
    });
}
