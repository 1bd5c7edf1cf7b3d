//! Full disks accept writes again soon after their objects are deleted.

use std::time::Duration;

use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;

use super::collection::{Cluster, bytes};

const BLOCK_BYTES: usize = 64 << 10;
const OBJECT_BLOCKS: usize = 2;
/// Space for two objects.
const DISK_BYTES: u64 = 2 * (OBJECT_BLOCKS * BLOCK_BYTES) as u64;
const MAX_WAIT: Duration = Duration::from_secs(3600);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time that the collector needs in addition to the mandatory delays.
const COLLECTOR_DELAY: Duration = Duration::from_secs(30);

/// Small blocks, with the default timeouts.
fn limits() -> Limits {
    Limits { inline_max_bytes: 1 << 10, block_bytes: BLOCK_BYTES, part_min_bytes: 1, ..Limits::default() }
}

/// How objects are written.
#[derive(Clone, Copy)]
enum WriteMethod {
    Put,
    Parts,
}

async fn write(cluster: &Cluster, method: WriteMethod, name: &str, body: &[u8]) {
    match method {
        WriteMethod::Put => cluster.put(name, body).await.unwrap(),
        WriteMethod::Parts => {
            let upload = cluster.start_upload(name).await;
            let part = cluster.upload_part(name, &upload, 1, body).await;
            cluster.complete(name, &upload, &[part]).await;
        }
    }
}

/// Fills the disks and deletes all objects `age` later. Returns how long writes are then rejected, and the error in the
/// time that a node predicted for this shortly after the deletion, if it made a prediction.
fn time_until_writable(method: WriteMethod, age: Duration) -> (Duration, Option<Duration>) {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, limits()).await;
        cluster.blocks.iter().for_each(|disk| disk.set_capacity(DISK_BYTES));
        for (seed, name) in [(1, "one"), (2, "two")] {
            write(&cluster, method, name, &bytes(seed, OBJECT_BLOCKS)).await;
        }
        let new = bytes(3, OBJECT_BLOCKS);
        assert_eq!(cluster.put("new", &new).await, Err(StoreError::StorageFull));
        cluster.sleep(age).await;
        for name in ["one", "two"] {
            cluster.delete(name).await.unwrap();
        }
        let mut waited = Duration::ZERO;
        let coordinator = &cluster.stores[0].coordinator;
        let mut predicted_us = None;
        while cluster.put("new", &new).await.is_err() {
            cluster.sleep(RETRY_INTERVAL).await;
            waited += RETRY_INTERVAL;
            assert!(waited < MAX_WAIT, "writes are never accepted again");
            if waited == COLLECTOR_DELAY {
                let reclaimable = coordinator.replica.repairs().reclaimable.by_time();
                predicted_us = reclaimable.keys().next().copied();
            }
        }
        let prediction_error =
            |predicted_us| Duration::from_micros(coordinator.env.clock.wall_us().abs_diff(predicted_us));
        (waited, predicted_us.map(prediction_error))
    })
}

#[test]
fn full_disk_accepts_writes_after_the_short_grace_period() {
    let grace = Duration::from_millis(limits().gc_grace_full_ms);
    for method in [WriteMethod::Put, WriteMethod::Parts] {
        let (waited, prediction_error) = time_until_writable(method, Duration::from_secs(700));
        assert!((grace..grace + COLLECTOR_DELAY).contains(&waited), "{waited:?}");
        assert!(
            prediction_error.is_some_and(|prediction_error| prediction_error < COLLECTOR_DELAY),
            "the predicted time is off by {prediction_error:?}"
        );
    }
}

#[test]
fn grace_period_of_new_objects_overlaps_their_proposal_deadline() {
    let limits = limits();
    let skew = Duration::from_millis(limits.clock_skew_max_ms);
    let proposal_deadline = Duration::from_secs(limits.upload_timeout_min_s) + 2 * skew;
    for method in [WriteMethod::Put, WriteMethod::Parts] {
        let (waited, _) = time_until_writable(method, Duration::ZERO);
        assert!(waited < proposal_deadline + COLLECTOR_DELAY, "{waited:?}");
    }
}

#[test]
fn client_receives_the_storage_fault_of_other_replicas() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start_with(simulation, limits()).await;
        cluster.blocks[1..].iter().for_each(|disk| disk.set_offline(true));
        let error = cluster.put("new", &bytes(1, 1)).await.unwrap_err();
        let names_cause = matches!(&error, StoreError::Unavailable(text) if text.ends_with("a disk is missing"));
        assert!(names_cause, "{error}");
    });
}
