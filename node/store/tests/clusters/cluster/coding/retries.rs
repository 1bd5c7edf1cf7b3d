//! A repair that cannot succeed transfers no data, and is repeated as soon as its cause has ended.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::recheck_blocks;
use trellis_spec::share::Code;

use super::super::slow_fetches::SECOND;
use super::{BLOCK_BYTES, Cluster, Simulation, content, limits};

/// Ten repair intervals.
const WINDOW: Duration = Duration::from_secs(600);

impl Cluster {
    async fn bytes_sent_in_window(&self, simulation: &Simulation) -> usize {
        self.bytes_sent_during(simulation, simulation.sleep(WINDOW)).await
    }
}

#[test]
fn full_disk_fetches_nothing_until_it_has_space() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with_limits(&simulation, 3, 3, limits()).await;
        let idle = cluster.bytes_sent_in_window(&simulation).await;
        let body = Bytes::from(Vec::from_iter((1..=8).flat_map(content)));
        cluster.nodes[2].durable.blocks.set_full(true);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(WINDOW).await;
        let sent = cluster.bytes_sent_in_window(&simulation).await;
        assert!(sent < idle + BLOCK_BYTES, "{sent} bytes, and {idle} when idle");

        cluster.nodes[2].durable.blocks.set_full(false);
        simulation.sleep(20 * SECOND).await;
        let stored = |node: usize| cluster.nodes[node].durable.blocks.names();
        assert_eq!(stored(2), stored(0));
    });
}

#[test]
fn too_few_fragments_are_not_downloaded_until_the_others_return() {
    Simulation::run(2, |simulation| async move {
        let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 0).await;
        let disk = |node: usize| &cluster.nodes[node].durable.blocks;
        let idle = cluster.bytes_sent_in_window(&simulation).await;
        disk(1).set_offline(true);
        disk(2).names().into_iter().for_each(|file| _ = disk(2).lose(file));
        recheck_blocks(&cluster.nodes[2].coordinator.replica);
        simulation.sleep(WINDOW).await;
        let sent = cluster.bytes_sent_in_window(&simulation).await;
        // Each attempt also reads the rows of the missing blocks.
        assert!(sent < 3 * idle, "{sent} bytes, and {idle} when idle");

        disk(1).set_offline(false);
        simulation.sleep(20 * SECOND).await;
        assert_eq!(disk(2).names().len(), 3);
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}
