//! Uploads use large blocks, unless small ones are faster or memory is limited.

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_cluster::Limits;
use trellis_storage::BlockName;

use super::slow_fetches::{MIB, SECOND, distinct_body};
use super::{Cluster, Simulation};

impl Cluster {
    /// Stores a body through the first node, and returns the size of its blocks in MiB.
    async fn stored_block_mib(&self, simulation: &Simulation, name: &str, body: &Bytes) -> Option<usize> {
        self.put(0, name, body).await.unwrap();
        simulation.sleep(SECOND).await;
        assert!(self.get(0, name).await.unwrap() == *body);
        let is_stored = |block: &[u8]| self.nodes[0].durable.blocks.has(BlockName::of(block));
        [1, 4].into_iter().find(|mib| body.chunks(mib * MIB).all(is_stored))
    }
}

#[test]
fn block_size_depends_on_links_and_settings() {
    type Setup = fn(&Cluster);
    let cases: [(Setup, usize); 4] = [
        (|_| {}, 4),
        (Cluster::slow_down_uplinks, 1),
        (|cluster| cluster.nodes[0].coordinator.uplink.set_deduplicates(true), 1),
        (|cluster| cluster.nodes[0].coordinator.uplink.set_compresses(true), 1),
    ];
    for (number, (setup, expected_mib)) in cases.into_iter().enumerate() {
        Simulation::run(1, move |simulation| async move {
            let cluster = Cluster::start(&simulation, 2, 2).await;
            let body = distinct_body(1, 4 * MIB + 1);
            setup(&cluster);
            let mib = cluster.stored_block_mib(&simulation, "large", &body).await;
            assert_eq!(mib, Some(expected_mib), "case {number}");
        });
    }
}

#[test]
fn uploads_beyond_the_memory_for_large_blocks_use_small_ones() {
    Simulation::run(2, |simulation| async move {
        let limits = Limits { blocks_in_flight_bytes: 6 * MIB, ..Limits::default() };
        let cluster = Cluster::start_with_limits(&simulation, 1, 1, limits).await;
        let upload = async |tag: u8| {
            let body = distinct_body(tag, 8 * MIB);
            cluster.stored_block_mib(&simulation, &tag.to_string(), &body).await
        };
        let mut sizes = join_all([upload(1), upload(2)]).await;
        sizes.sort();
        assert_eq!(sizes, [Some(1), Some(4)]);
        assert_eq!(upload(3).await, Some(4), "the memory is released");
    });
}

#[test]
fn memory_for_one_small_block_is_a_valid_limit() {
    let limits = Limits { blocks_in_flight_bytes: MIB, ..Limits::default() };
    assert_eq!(limits.check(), Ok(()));
}
