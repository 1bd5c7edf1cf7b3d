//! A disk that is full and is emptied takes writes again soon.

use std::time::Duration;

use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;

use super::collection::{Cluster, bytes};

const BLOCK_BYTES: usize = 64 << 10;
const OBJECT_BLOCKS: usize = 2;
/// Room for two objects.
const DISK_BYTES: u64 = 2 * (OBJECT_BLOCKS * BLOCK_BYTES) as u64;
const FOREVER: Duration = Duration::from_secs(3600);
const PAUSE: Duration = Duration::from_secs(5);
/// What the collector needs, beside the times that must pass.
const ROUNDS: Duration = Duration::from_secs(30);

/// All times are as they are for those who set nothing.
fn limits() -> Limits {
    Limits {
        inline_max_bytes: 1 << 10,
        block_bytes: BLOCK_BYTES,
        part_min_bytes: 1,
        ..Limits::default()
    }
}

/// How objects are written.
#[derive(Clone, Copy)]
enum By {
    Put,
    Parts,
}

async fn write(cluster: &Cluster, by: By, name: &str, body: &[u8]) {
    match by {
        By::Put => cluster.put(name, body).await.unwrap(),
        By::Parts => {
            let upload = cluster.begin(name).await;
            let part = cluster.part(name, &upload, 1, body).await;
            cluster.complete(name, &upload, &[part]).await;
        }
    }
}

/// Fills the disks, deletes everything `age` later, and says how long no write is taken then, and by how much it is another
/// moment than what a node expected soon after the deletion, if it did.
fn refused_for(by: By, age: Duration) -> (Duration, Option<Duration>) {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, limits()).await;
        cluster.blocks.iter().for_each(|disk| disk.set_capacity(DISK_BYTES));
        for (seed, name) in [(1, "one"), (2, "two")] {
            write(&cluster, by, name, &bytes(seed, OBJECT_BLOCKS)).await;
        }
        let new = bytes(3, OBJECT_BLOCKS);
        assert_eq!(cluster.put("new", &new).await, Err(StoreError::StorageFull));
        cluster.sleep(age).await;
        for name in ["one", "two"] {
            cluster.delete(name).await.unwrap();
        }
        let mut waited = Duration::ZERO;
        let (coordinator, mut told_us) = (&cluster.stores[0].coordinator, None);
        while cluster.put("new", &new).await.is_err() {
            cluster.sleep(PAUSE).await;
            waited += PAUSE;
            assert!(waited < FOREVER, "no write is taken any more");
            if waited == ROUNDS {
                let returning = coordinator.repairs().returning.by_time();
                told_us = returning.keys().next().copied();
            }
        }
        let off = |told_us| Duration::from_micros(coordinator.env.clock.wall_us().abs_diff(told_us));
        (waited, told_us.map(off))
    })
}

#[test]
fn writes_are_taken_again_when_the_short_grace_of_downloads_is_over() {
    let grace = Duration::from_millis(limits().collect_grace_full_ms);
    for by in [By::Put, By::Parts] {
        let (waited, off) = refused_for(by, Duration::from_secs(700));
        assert!((grace..grace + ROUNDS).contains(&waited), "{waited:?}");
        assert!(
            off.is_some_and(|off| off < ROUNDS),
            "what status says is off by {off:?}"
        );
    }
}

#[test]
fn the_grace_passes_while_what_was_just_written_may_still_be_proposed() {
    let limits = limits();
    let skew = Duration::from_millis(limits.clock_skew_max_ms);
    let proposed = Duration::from_secs(limits.upload_least_s) + 2 * skew;
    for by in [By::Put, By::Parts] {
        let (waited, _) = refused_for(by, Duration::ZERO);
        assert!(waited < proposed + ROUNDS, "{waited:?}");
    }
}

#[test]
fn client_receives_the_storage_fault_of_other_replicas() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start_with(simulation, limits()).await;
        cluster.blocks[1..].iter().for_each(|disk| disk.set_away(true));
        let error = cluster.put("new", &bytes(1, 1)).await.unwrap_err();
        let names_cause = matches!(&error, StoreError::Unavailable(text) if text.ends_with("a disk is missing"));
        assert!(names_cause, "{error}");
    });
}
