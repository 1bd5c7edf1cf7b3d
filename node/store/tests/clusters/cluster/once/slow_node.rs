//! A node with a slow link or a slow disk delays the writes of other nodes no more than a dead one.

use std::cell::Cell;
use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_s3api::settings::versioning::Versioning;

use super::{DurableState, KEY, SETTLE_TIME, Sites, errors, start_node};

const NEAR: Duration = Duration::from_millis(20);
const SLOW_NODE: usize = 2;
const LATENCY_MAX: Duration = Duration::from_millis(1_500);

impl Sites {
    fn slow_down_link(&self) {
        let network = &self.cluster.world.network;
        for node in 0..SLOW_NODE {
            let one_way = Duration::from_secs(1);
            network.set_distance(self.cluster.peer_id(node), self.cluster.peer_id(SLOW_NODE), one_way);
        }
    }

    /// Restarts the third node with this additional time for each flush.
    async fn set_flush_delay(&mut self, flush_delay: Duration) {
        let node = &mut self.cluster.nodes[SLOW_NODE];
        node.process.crash();
        let durable = DurableState { flush_delay, ..node.durable.clone() };
        *node = start_node(&self.cluster.world, self.simulation.node("site"), &node.member, durable);
        self.simulation.sleep(SETTLE_TIME + 10 * flush_delay).await;
        // A write shows each coordinator how long a flush takes.
        for node in 0..3 {
            self.put(node, "first".to_owned()).await.unwrap();
        }
        self.simulation.sleep(SETTLE_TIME).await;
    }

    /// Races writers through `nodes` beside `readers` on the first node, and asserts that no write fails or is slow.
    async fn assert_quick_writes(&self, nodes: &[usize], readers: usize) {
        let slowest = Cell::new(Duration::ZERO);
        let put = async |writer: usize, round| {
            let started = self.simulation.now();
            let response = self.put(nodes[writer], format!("{writer} {round}")).await;
            slowest.set(slowest.get().max(self.simulation.now() - started));
            response
        };
        let read = async |_| self.cluster.get(0, KEY).await;
        let (responses, _) = self.observe_during(self.race(nodes.len(), 60, put), readers, read).await;
        assert_eq!(errors(&responses).first(), None, "through {nodes:?}");
        assert!(slowest.get() < LATENCY_MAX, "a write through {nodes:?} took {:?}", slowest.get());
    }
}

#[test]
fn racing_writes_do_not_wait_for_a_distant_node() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled] {
        Simulation::run(1, |simulation| async move {
            let sites = Sites::start(simulation, 3, NEAR, versioning).await;
            sites.slow_down_link();
            sites.assert_quick_writes(&[0, 1, 0, 1], 0).await;
            sites.assert_quick_writes(&[0], 4).await;
        });
    }
}

#[test]
fn racing_writes_do_not_wait_for_a_slow_disk_even_on_its_own_node() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled] {
        Simulation::run(1, |simulation| async move {
            let mut sites = Sites::start(simulation, 3, NEAR, versioning).await;
            sites.set_flush_delay(Duration::from_secs(8)).await;
            sites.assert_quick_writes(&[0], 4).await;
            sites.assert_quick_writes(&[0, 1, SLOW_NODE], 0).await;
        });
    }
}

#[test]
fn write_uses_a_node_that_was_slow_once_another_stops_replying() {
    Simulation::run(1, |simulation| async move {
        let sites = Sites::start(simulation, 3, NEAR, Versioning::Unversioned).await;
        let network = &sites.cluster.world.network;
        let coordinator = sites.cluster.peer_id(0);
        network.lag(coordinator, sites.cluster.peer_id(SLOW_NODE), Duration::from_secs(8));
        sites.put(0, "first".to_owned()).await.unwrap();
        sites.simulation.sleep(Duration::from_secs(10)).await;
        network.heal();

        // The connection stays up, so only the lack of a reply shows the failure.
        network.lag(coordinator, sites.cluster.peer_id(1), Duration::from_secs(60));
        for limit in [LATENCY_MAX, 2 * NEAR] {
            let started = sites.simulation.now();
            sites.put(0, "second".to_owned()).await.unwrap();
            let elapsed = sites.simulation.now() - started;
            assert!(elapsed < limit, "{elapsed:?}");
        }
    });
}
