//! The speed and the traffic with which a returning node copies the objects that it has missed.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use trellis_cluster::Limits;

use super::{Cluster, Simulation};

const RETURNING: usize = 2;
const MISSED: u64 = 600;

async fn put_all(cluster: &Cluster, prefix: &str, count: u64) {
    let put = |number| async move {
        let name = format!("{prefix}/{number:06}");
        let body = Bytes::from_static(b"body");
        cluster.put(0, &name, &body).await.unwrap();
    };
    stream::iter(0..count).for_each_concurrent(64, put).await;
}

/// Returns the time from the first repaired row to the last with a round trip of 30 ms, and the node's traffic in bytes.
fn catch_up(unchanged: u64, peers: usize) -> (Duration, u64) {
    Simulation::run(1, move |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        put_all(&cluster, "earlier", unchanged).await;
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.nodes[RETURNING].process.crash();
        put_all(&cluster, "missed", MISSED).await;
        simulation.sleep(Duration::from_millis(cluster.world.limits.linger_ms + 1000)).await;
        cluster.nodes[peers..RETURNING].iter().for_each(|node| node.process.crash());
        for peer in 0..peers {
            let delay = Duration::from_millis(15);
            (cluster.world.network).set_distance(cluster.peer_id(peer), cluster.peer_id(RETURNING), delay);
        }
        let before = cluster.exchanged_bytes(RETURNING);
        let deadline = simulation.now() + Duration::from_secs(120);
        cluster.restart(RETURNING, cluster.nodes[RETURNING].durable.rows.clone());
        let reach = async |rows: u64| {
            while cluster.replica_report(RETURNING).repaired.rows < rows {
                assert!(simulation.now() < deadline, "{:?}", cluster.replica_report(RETURNING));
                simulation.sleep(Duration::from_millis(10)).await;
            }
            simulation.now()
        };
        let first = reach(1).await;
        let last = reach(MISSED).await;
        (last - first, cluster.exchanged_bytes(RETURNING) - before)
    })
}

#[test]
fn node_copies_and_reports_500_objects_per_second_from_one_peer_or_two() {
    for peers in [1, 2] {
        let (duration, _) = catch_up(0, peers);
        println!("{MISSED} objects from {peers} peers: {duration:?}");
        assert!(duration < Duration::from_millis(2 * MISSED));
    }
}

#[test]
fn unchanged_objects_are_not_transferred() {
    let [small, large] = [0, 5 * MISSED].map(|unchanged| catch_up(unchanged, 2).1);
    assert!(large < small + small / 5, "{small} and {large} bytes");
}

#[test]
fn recent_rows_are_repaired_without_a_round_trip_for_each_page() {
    const PAGE_ROWS: usize = 16;
    const PAGES: u32 = 150;
    const ROUND_TRIP: Duration = Duration::from_millis(200);
    for restarts in [true, false] {
        Simulation::run(2, |simulation| async move {
            let limits = Limits { scan_max_rows: PAGE_ROWS, ..Limits::default() };
            let mut cluster = Cluster::start_with_limits(&simulation, 3, 3, limits).await;
            put_all(&cluster, "earlier", u64::from(PAGES) * PAGE_ROWS as u64).await;
            simulation.sleep(Duration::from_secs(60)).await;
            put_all(&cluster, "last", 1).await;
            simulation.sleep(Duration::from_secs(30)).await;
            let reclaimable = cluster.peer_id(RETURNING);
            for peer in (0..RETURNING).map(|node| cluster.peer_id(node)) {
                cluster.world.network.cut(peer, reclaimable);
                cluster.world.network.cut(reclaimable, peer);
                cluster.world.network.set_distance(peer, reclaimable, ROUND_TRIP / 2);
            }
            put_all(&cluster, "missed", MISSED).await;
            simulation.sleep(Duration::from_secs(30)).await;
            if restarts {
                cluster.restart(RETURNING, cluster.nodes[RETURNING].durable.rows.clone());
            }
            cluster.world.network.heal();
            // The missed keys sort last, so a sync would reach them only after all pages.
            let deadline = simulation.now() + ROUND_TRIP * PAGES * 2 / 3;
            while cluster.replica_report(RETURNING).repaired.rows == 0 {
                assert!(simulation.now() < deadline, "restarts: {restarts}");
                simulation.sleep(ROUND_TRIP).await;
            }
            simulation.sleep(Duration::from_secs(60)).await;
            let report = cluster.replica_report(RETURNING);
            assert_eq!(report.repaired.rows, MISSED, "restarts: {restarts}");
            assert!(report.doubtful.is_empty(), "{report:?}");
        });
    }
}
