//! Tests of `inventory::workers`.

use std::time::Duration;

use trellis_cluster::common::amount::Amount;
use trellis_cluster::{Job, WorkerState, Workers};
use trellis_env::simulation::Simulation;
use trellis_spec::layout::Partition;

#[test]
fn worker_run_reports_its_rate_estimate_and_state() {
    Simulation::run(1, |simulation| async move {
        let env = simulation.node("node").env();
        let workers = Workers::default();
        assert_eq!(workers.of(&env, Job::Migration), None);
        workers.progress(&env, Job::Migration).begin(4);
        workers.enter(&env, Job::Migration, Partition(7));
        let started = workers.of(&env, Job::Migration).unwrap();
        assert_eq!((started.state, started.seconds_left), (WorkerState::Working, None));
        workers.copied(Job::Migration, Partition(7), Amount::block(3_000));
        simulation.sleep(Duration::from_secs(10)).await;
        let in_progress = workers.of(&env, Job::Migration).unwrap();
        assert_eq!((in_progress.partitions[0].partition, in_progress.partitions[0].seconds), (7, 10));
        assert_eq!((in_progress.bytes_per_s, in_progress.partitions[0].done.blocks), (300, 1));
        workers.leave(Job::Migration, Partition(7));
        workers.step(Job::Migration);
        let later = workers.of(&env, Job::Migration).unwrap();
        assert_eq!((later.seconds_left, later.partitions.len()), (Some(30), 0));
        workers.progress(&env, Job::Migration).failed(&"too few nodes responded");
        workers.progress(&env, Job::Migration).end(Some("too few nodes responded".to_owned()));
        simulation.sleep(Duration::from_secs(10)).await;
        let paused = workers.of(&env, Job::Migration).unwrap();
        assert_eq!((paused.state, paused.seconds, paused.runs), (WorkerState::Paused, 10, 1));
        assert!(paused.last_error.is_some() && paused.seconds_left.is_none());
        workers.progress(&env, Job::Migration).begin(1);
        assert_eq!(workers.of(&env, Job::Migration).unwrap().paused, None);
    });
}
