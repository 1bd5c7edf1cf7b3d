//! How fast a new node copies while clients are served, and while they are not.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_spec::layout::Partition;

use crate::cluster::{INLINE_MAX_BYTES, Simulation, Sites};

/// How fast copies are while clients are served.
const BUSY_BYTES_PER_S: usize = 64 << 10;
/// By then nodes know of each other whether clients are served.
const A_WHILE: Duration = Duration::from_secs(10);
/// Everything that is copied here has arrived by then.
const LONG: Duration = Duration::from_secs(200);

impl Sites {
    /// Four nodes, of which the last is new, with so many objects of this size.
    async fn stocked(simulation: &Simulation, objects: usize, bytes: usize) -> Self {
        let limits = Limits {
            sync_busy_bytes_per_s: BUSY_BYTES_PER_S as u64,
            ..Limits::default()
        };
        let sites = Self::start_within(simulation, 4, 3, limits).await;
        sites.stock(objects, bytes).await;
        sites
    }

    async fn stock(&self, objects: usize, bytes: usize) {
        for number in 0..objects {
            let body = Bytes::from(vec![u8::try_from(number % 251).unwrap(); bytes]);
            self.put(0, &format!("{bytes} {number}"), &body).await.unwrap();
        }
    }

    /// A client that never rests.
    async fn serve(&self, simulation: &Simulation) {
        loop {
            self.put(0, "again and again", &Bytes::from_static(b"small"))
                .await
                .unwrap();
            simulation.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Has the new node take the place of another one; says how long it takes until its rows are there, and until all is.
    async fn replace(&self, simulation: &Simulation) -> (Duration, Duration) {
        simulation.sleep(A_WHILE).await;
        let begun = simulation.now();
        self.change(0, &[1, 2, 4]).await;
        let until = async |partitions: Vec<Partition>| {
            while !self.has(&partitions) {
                assert!(simulation.now() - begun < LONG, "copies do not come");
                simulation.sleep(Duration::from_millis(100)).await;
            }
            simulation.now() - begun
        };
        let known = self.sites[0].coordinator.layouts().now();
        let newest = known.peer.knowledge.newest().unwrap();
        let rows = until(newest.row_partitions().collect()).await;
        (rows, until(newest.partitions().collect()).await)
    }

    /// Has the new node said that it has all of these?
    pub(crate) fn has(&self, partitions: &[Partition]) -> bool {
        let known = self.sites[0].coordinator.layouts().now();
        let new = self.sites[3].member.id;
        let has = |partition: &Partition| known.synced(*partition, new) == known.newest();
        partitions.iter().all(has)
    }

    /// The same while a client is served.
    async fn replace_while_serving(&self, simulation: &Simulation) -> (Duration, Duration) {
        tokio::select! {
            biased;
            took = self.replace(simulation) => took,
            () = self.serve(simulation) => panic!("it never rests"),
        }
    }
}

/// The shortest time in which so many bytes may be copied while clients are served. What came last is not waited for.
fn least(objects: usize, bytes: usize) -> Duration {
    Duration::from_secs(((objects - 1) * bytes / BUSY_BYTES_PER_S) as u64)
}

#[test]
fn small_objects_are_copied_at_a_set_rate_while_clients_are_served_and_at_once_when_not() {
    const OBJECTS: usize = 40;
    let least = least(OBJECTS, INLINE_MAX_BYTES);
    Simulation::run(41, |simulation| async move {
        let sites = Sites::stocked(&simulation, OBJECTS, INLINE_MAX_BYTES).await;
        let (_, idle) = sites.replace(&simulation).await;
        assert!(idle < least / 2, "{idle:?}");
    });
    Simulation::run(41, |simulation| async move {
        let sites = Sites::stocked(&simulation, OBJECTS, INLINE_MAX_BYTES).await;
        let (rows, _) = sites.replace_while_serving(&simulation).await;
        assert!(rows >= least && rows < 2 * least, "{rows:?}");
    });
}

#[test]
fn rows_do_not_wait_for_blocks() {
    const ROWS: usize = 200;
    const BLOCKS: usize = 30;
    // With some seeds the view rises in the middle of a copy.
    for seed in 42..46 {
        Simulation::run(seed, |simulation| async move {
            let sites = Sites::stocked(&simulation, ROWS, 2 << 10).await;
            sites.stock(BLOCKS, INLINE_MAX_BYTES + 1).await;
            let (rows, all) = sites.replace_while_serving(&simulation).await;
            let least = least(BLOCKS, INLINE_MAX_BYTES + 1);
            assert!(rows < least / 2 && all > least / 2, "{seed}: {rows:?} {all:?}");
        });
    }
}
