//! A timeout does not discard finished work.

use std::time::Duration;

use trellis_cluster::{Job, lost_objects, worker_reports};

use super::{NEW, SECOND, SEEK, Simulation, SlowCluster};

const BLOCKS: usize = 1500;

impl SlowCluster {
    /// Disconnects the new node for a while, and returns the rows and references that had been pulled by then.
    async fn interrupt(&self, outage: Duration) -> (u64, u64) {
        let network = &self.cluster.world.network;
        let new = self.cluster.peer_id(NEW);
        for peer in (0..NEW).map(|node| self.cluster.peer_id(node)) {
            network.cut(peer, new);
            network.cut(new, peer);
        }
        self.simulation.sleep(outage).await;
        network.heal();
        self.cluster.pulled_totals()
    }

    /// Interrupts the new node when it has copied half of the blocks, and checks that it then pulls only the remaining ones.
    async fn assert_blocks_are_resumed(&self) {
        self.wait_until("copying", async || self.files(NEW) > BLOCKS / 2).await;
        // All fetches of the listed blocks time out, and then the request for the next page.
        let (_, before) = self.interrupt(3600 * SECOND).await;
        assert!(self.files(NEW) < BLOCKS);
        self.wait_until("copying", async || self.files(NEW) == BLOCKS).await;
        // Three quarters of the references are in leaves that differ. A new pass would pull them from both sources.
        let pulled = self.cluster.pulled_totals().1 - before;
        assert!(pulled < BLOCKS as u64 * 7 / 5, "{pulled} references");
        self.wait_until("comparison", async || self.is_in_sync(NEW)).await;
    }
}

#[test]
fn rebuild_of_rows_continues_after_an_outage() {
    const ROWS: usize = 4500;
    Simulation::run(1, |simulation| async move {
        let slow = SlowCluster::start(&simulation, 1).await;
        slow.put_inline(0..ROWS).await;
        simulation.sleep(5 * SECOND).await;
        slow.set_seek(SEEK);
        slow.replace_failed_node().await;
        let copied_rows = || {
            let mut workers = worker_reports(&slow.cluster.nodes[NEW].coordinator).into_iter();
            let migration = workers.find(|report| report.worker == Job::Migration);
            migration.unwrap().done.rows as usize
        };
        slow.wait_until("copying", async || copied_rows() > ROWS * 3 / 4).await;
        let (before, _) = slow.interrupt(120 * SECOND).await;
        assert!(!slow.cluster.is_synced(NEW));
        slow.wait_until("copying", async || slow.cluster.is_synced(NEW)).await;
        let pulled = slow.cluster.pulled_totals().0 - before;
        assert!(pulled < ROWS as u64, "{pulled} rows");
    });
}

#[test]
fn report_of_lost_objects_ends_in_time_and_counts_the_remaining_ones() {
    const OBJECTS: usize = 300;
    Simulation::run(1, |simulation| async move {
        let slow = SlowCluster::start(&simulation, 1).await;
        slow.put_blocks(0..OBJECTS).await;
        simulation.sleep(5 * SECOND).await;
        (0..NEW).for_each(|node| slow.lose_all_blocks(node));
        let coordinator = &slow.cluster.nodes[0].coordinator;
        let is_listed = async || lost_objects(coordinator, usize::MAX).await.objects.len() == OBJECTS;
        slow.wait_until("repair", is_listed).await;

        // The rows of so few objects stay in memory, so distance stands in for seeks.
        for peer in 1..NEW {
            let [first, second] = [0, peer].map(|node| slow.cluster.peer_id(node));
            slow.cluster.world.network.set_distance(first, second, SECOND * 3 / 4);
        }
        let started = simulation.now();
        let report = lost_objects(coordinator, usize::MAX).await;
        assert!(simulation.now() - started < 60 * SECOND, "the command has timed out");
        assert!((1..OBJECTS).contains(&report.objects.len()), "{}", report.objects.len());
        assert_eq!(report.objects.len() + report.more as usize, OBJECTS);
    });
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn rebuild_and_repair_of_blocks_continue_after_an_outage() {
        Simulation::run(1, |simulation| async move {
            let slow = SlowCluster::start(&simulation, 1).await;
            slow.put_blocks(0..BLOCKS).await;
            simulation.sleep(5 * SECOND).await;
            slow.cluster.nodes[NEW].durable.blocks.set_seek_time(SEEK);
            slow.replace_failed_node().await;
            // The view changes for the last time when the remaining owners are synced.
            slow.cluster.await_transition(&simulation, 0).await;
            slow.set_seek(SEEK);
            slow.assert_blocks_are_resumed().await;

            slow.lose_all_blocks(NEW);
            slow.assert_blocks_are_resumed().await;
        });
    }
}
