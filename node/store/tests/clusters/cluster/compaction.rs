//! The compaction at the end of a scrub: when it runs, and how it continues after an interruption.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Job, Limits, WorkerReport, WorkerState};

use super::slow_fetches::{SECOND, distinct_body};
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

const MINUTE: Duration = Duration::from_secs(60);
const OBJECTS: u8 = 40;

fn body(number: u8) -> Bytes {
    vec![number + 1; 3000].into()
}

impl Cluster {
    async fn with_small_objects(simulation: &Simulation, nodes: u8, limits: Limits) -> Self {
        let cluster = Cluster::start_with_limits(simulation, nodes, nodes.into(), limits).await;
        for number in 0..OBJECTS {
            cluster.put(0, &number.to_string(), &body(number)).await.unwrap();
        }
        simulation.sleep(10 * SECOND).await;
        cluster
    }

    fn log_holds(&self, node: usize, content: &[u8]) -> bool {
        self.nodes[node].durable.rows.copy().flip_bit_in(content)
    }

    fn scrub_worker(&self) -> WorkerReport {
        self.nodes[0].coordinator.progress(Job::Scrub).report()
    }

    fn commits(&self) -> u64 {
        self.nodes[0].coordinator.replica.last_commit().unwrap().0
    }
}

#[test]
fn scheduled_scrub_compacts_only_after_an_overwrite_or_a_deletion() {
    Simulation::run(1, |simulation| async move {
        let limits = Limits { scrub_interval_s: 60, ..Limits::default() };
        let cluster = Cluster::with_small_objects(&simulation, 3, limits).await;
        cluster.put(0, "large", &distinct_body(1, INLINE_MAX_BYTES + 1)).await.unwrap();
        simulation.sleep(SECOND).await;
        assert!(cluster.nodes.iter().all(|node| !node.coordinator.replica.cells().rows.is_compaction_due()));
        let commits_per_scrub = async || {
            let runs = cluster.scrub_worker().runs;
            let commits = cluster.commits();
            while cluster.scrub_worker().runs == runs {
                simulation.sleep(SECOND).await;
            }
            simulation.sleep(10 * SECOND).await;
            cluster.commits() - commits
        };
        assert!(commits_per_scrub().await <= 2);

        cluster.put(0, "5", &body(OBJECTS)).await.unwrap();
        assert!(cluster.log_holds(0, &body(5)));
        assert!(commits_per_scrub().await > 10);
        assert!((0..3).all(|node| !cluster.log_holds(node, &body(5))));
        cluster.delete(0, "6").await.unwrap();
        commits_per_scrub().await;
        assert!((0..3).all(|node| !cluster.log_holds(node, &body(6)) && cluster.log_holds(node, &body(7))));
        assert!(commits_per_scrub().await <= 2);
    });
}

#[test]
fn restart_resumes_the_compaction_without_another_scrub() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::with_small_objects(&simulation, 1, Limits::default()).await;
        cluster.put(0, "large", &distinct_body(1, INLINE_MAX_BYTES + 1)).await.unwrap();
        let [oldest, newest] = [0, OBJECTS - 1];
        for number in [oldest, newest] {
            cluster.delete(0, &number.to_string()).await.unwrap();
        }
        cluster.nodes[0].coordinator.replica.repairs().scrub_now();
        while cluster.log_holds(0, &body(oldest)) {
            simulation.sleep(Duration::from_millis(5)).await;
        }
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        assert!(cluster.log_holds(0, &body(newest)));
        simulation.sleep(MINUTE).await;
        assert!(!cluster.log_holds(0, &body(newest)));
        let report = cluster.scrub_worker();
        assert!(report.runs == 1 && report.done.blocks == 0 && report.state == WorkerState::Idle, "{report:?}");
        for number in oldest + 1..newest {
            assert_eq!(cluster.get(0, &number.to_string()).await.unwrap(), body(number));
        }

        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        simulation.sleep(MINUTE).await;
        assert_eq!(cluster.scrub_worker().runs, 0, "a finished compaction is not repeated");
    });
}

#[test]
fn compaction_that_lacks_space_is_reported_and_retried_without_commits() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_small_objects(&simulation, 1, Limits::default()).await;
        cluster.delete(0, "5").await.unwrap();
        cluster.nodes[0].durable.rows.set_headroom(40 << 10);
        cluster.nodes[0].coordinator.replica.repairs().scrub_now();
        simulation.sleep(50 * MINUTE).await;
        let commits = cluster.commits();
        simulation.sleep(20 * MINUTE).await;
        let report = cluster.scrub_worker();
        assert!(report.paused.as_ref().is_some_and(|reason| reason.contains("nearly full")), "{report:?}");
        assert!(cluster.log_holds(0, &body(5)));
        assert_eq!(cluster.commits(), commits);

        cluster.nodes[0].durable.rows.set_full(false);
        simulation.sleep(60 * MINUTE).await;
        assert!(!cluster.log_holds(0, &body(5)));
        assert_eq!(cluster.scrub_worker().state, WorkerState::Idle);
    });
}
