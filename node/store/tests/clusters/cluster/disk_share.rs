//! Background work on a slow disk: its share of the disk's time, and its progress across restarts.

use std::time::Duration;

use trellis_cluster::{Job, Limits, WorkerReport, worker_reports};

use super::slow_fetches::{SECOND, distinct_body};
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

const BLOCKS: u8 = 240;
const MINUTE: Duration = Duration::from_secs(60);
/// The work that may exceed the share: the initial credit, and the steps that are in progress when it runs out.
const BURST: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Clients {
    Active,
    Absent,
}

/// A period, and the part of it during which a disk was busy.
#[derive(Debug)]
struct DiskUse {
    busy: Duration,
    elapsed: Duration,
}

impl DiskUse {
    fn is_within_share(&self) -> bool {
        self.busy < self.elapsed * 30 / 100 + BURST
    }
}

impl Cluster {
    async fn with_blocks(simulation: &Simulation, nodes: u8, owners: usize, limits: Limits) -> Self {
        let cluster = Cluster::start_with_limits(simulation, nodes, owners, limits).await;
        for number in 0..BLOCKS {
            let body = distinct_body(number, INLINE_MAX_BYTES + 1);
            cluster.put(0, &number.to_string(), &body).await.unwrap();
        }
        simulation.sleep(10 * SECOND).await;
        cluster
    }

    fn scrub_report(&self) -> WorkerReport {
        let mut reports = worker_reports(&self.nodes[0].coordinator).into_iter();
        reports.find(|report| report.worker == Job::Scrub).unwrap()
    }

    fn has_all_blocks(&self, node: usize) -> bool {
        self.nodes[node].durable.blocks.names().len() == usize::from(BLOCKS)
    }

    /// Measures the disk of a node until `is_done`. Active clients do not use the disk.
    async fn disk_use(
        &self,
        simulation: &Simulation,
        node: usize,
        clients: Clients,
        is_done: impl Fn() -> bool,
    ) -> DiskUse {
        let disk = &self.nodes[node].durable.blocks;
        let started = simulation.now();
        let busy_before = disk.busy_time();
        while !is_done() {
            assert!(simulation.now() - started < 20 * MINUTE, "the work does not finish");
            if clients == Clients::Active {
                self.nodes[0].coordinator.record_client_operation();
            }
            simulation.sleep(SECOND / 2).await;
        }
        DiskUse { busy: disk.busy_time() - busy_before, elapsed: simulation.now() - started }
    }
}

#[test]
fn scrub_keeps_to_its_share_estimates_its_end_and_resumes_after_a_crash() {
    Simulation::run(1, |simulation| async move {
        let limits = Limits { scrub_interval_s: 300, ..Limits::default() };
        let mut cluster = Cluster::with_blocks(&simulation, 1, 1, limits).await;
        let has_started = || cluster.scrub_report().steps > 0;
        simulation.sleep(4 * MINUTE).await;
        cluster.nodes[0].durable.blocks.set_seek_time(SECOND / 10);
        cluster.disk_use(&simulation, 0, Clients::Active, has_started).await;
        let is_half_done = || cluster.scrub_report().steps_done >= 128;
        let used = cluster.disk_use(&simulation, 0, Clients::Active, is_half_done).await;
        assert!(used.is_within_share() && used.busy > used.elapsed / 4, "{used:?}");
        // The remaining 112 blocks take 37 seconds at this share, and longer beside the check for missing blocks.
        let report = cluster.scrub_report();
        assert_eq!(report.steps, u64::from(BLOCKS));
        assert!((30..100).contains(&report.seconds_left.unwrap()), "{report:?}");

        simulation.sleep(SECOND).await;
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        simulation.sleep(SECOND).await;
        let has_finished = || cluster.scrub_report().runs > 0;
        let used = cluster.disk_use(&simulation, 0, Clients::Absent, has_finished).await;
        assert!(used.busy > used.elapsed * 3 / 4, "{used:?}");
        assert_eq!(cluster.scrub_report().done.blocks, 112);
    });
}

#[test]
fn copying_keeps_to_its_share_at_the_source_and_at_the_target_only_while_clients_are_served() {
    for (slow_node, clients) in [(0, Clients::Active), (1, Clients::Active), (0, Clients::Absent)] {
        Simulation::run(2, move |simulation| async move {
            let cluster = Cluster::with_blocks(&simulation, 2, 1, Limits::default()).await;
            cluster.nodes[slow_node].durable.blocks.set_seek_time(SECOND / 20);
            cluster.elect_owners(0, &[1, 2]).await;
            let is_copied = || cluster.has_all_blocks(1);
            let used = cluster.disk_use(&simulation, slow_node, clients, is_copied).await;
            assert!(used.busy > 2 * BURST, "{slow_node}: {used:?}");
            assert_eq!(used.is_within_share(), clients == Clients::Active, "{slow_node}: {used:?}");
        });
    }
}

#[test]
fn restart_does_not_hide_a_reported_loss_of_blocks() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::with_blocks(&simulation, 3, 3, Limits::default()).await;
        let disk = cluster.nodes[0].durable.blocks.clone();
        disk.set_seek_time(SECOND * 3 / 10);
        simulation.sleep(8 * MINUTE).await;
        assert!(disk.lose(disk.names().pop().unwrap()));
        trellis_cluster::recheck_blocks(&cluster.nodes[0].coordinator.replica);
        // The report becomes durable, but no check can finish.
        simulation.sleep(SECOND / 10).await;

        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        let is_repaired = || cluster.has_all_blocks(0);
        cluster.disk_use(&simulation, 0, Clients::Absent, is_repaired).await;
    });
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn slow_check_for_missing_blocks_rests_across_a_restart_but_notices_an_emptied_disk() {
        Simulation::run(3, |simulation| async move {
            let mut cluster = Cluster::with_blocks(&simulation, 3, 3, Limits::default()).await;
            let disk = cluster.nodes[0].durable.blocks.clone();
            let seek_time = SECOND * 3 / 10;
            let pass = seek_time * u32::from(BLOCKS);
            disk.set_seek_time(seek_time);
            simulation.sleep(8 * MINUTE).await;
            let after_first_pass = disk.busy_time();
            assert!((pass..pass * 3 / 2).contains(&after_first_pass), "{after_first_pass:?}");
            simulation.sleep(30 * MINUTE).await;
            assert_eq!(disk.busy_time(), after_first_pass);

            cluster.restart(0, cluster.nodes[0].durable.rows.clone());
            simulation.sleep(5 * MINUTE).await;
            let after_restart = disk.busy_time() - after_first_pass;
            // The results of the smallest partitions have expired, because they suggest a pass of less than a minute.
            assert!(after_restart < pass / 3, "{after_restart:?}");

            cluster.nodes[0].process.crash();
            disk.names().into_iter().for_each(|name| assert!(disk.lose(name)));
            cluster.restart(0, cluster.nodes[0].durable.rows.clone());
            let is_repaired = || cluster.has_all_blocks(0);
            cluster.disk_use(&simulation, 0, Clients::Absent, is_repaired).await;
        });
    }
}
