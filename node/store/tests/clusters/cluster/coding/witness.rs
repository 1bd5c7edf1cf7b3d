//! Two storage nodes and a witness.

use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_s3api::error::StoreError;
use trellis_spec::share::Code;

use super::super::slow_fetches::SECOND;
use super::{Cluster, Simulation, content, limits};

impl Cluster {
    /// The last of `owners` becomes the witness.
    async fn elect_witness(&self, simulation: &Simulation, owners: [usize; 3]) {
        let layout = self.layout_on(&owners, |requirements| requirements.members[2].set_witness(true));
        self.elect_and_await(simulation, layout).await;
    }

    async fn with_witness(simulation: &Simulation) -> Self {
        let cluster = Cluster::start_with_limits(simulation, 4, 3, limits()).await;
        cluster.elect_witness(simulation, [0, 1, 2]).await;
        cluster
    }
}

#[test]
fn witness_receives_no_data_while_both_sites_respond() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_witness(&simulation).await;
        let body = content(1);
        let upload = async { cluster.put(0, "object", &body).await.unwrap() };
        let sent = cluster.bytes_sent_during(&simulation, upload).await;
        assert!(sent < body.len() * 5 / 4, "{sent}");
        simulation.sleep(70 * SECOND).await;
        assert_eq!(cluster.nodes[2].durable.blocks.names(), []);
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn writes_are_on_two_machines_while_any_one_is_off_and_the_witness_empties_afterwards() {
    for off in 0..3 {
        Simulation::run(2, move |simulation| async move {
            let mut cluster = Cluster::with_witness(&simulation).await;
            let body = content(1);
            cluster.nodes[off].process.crash();
            cluster.put((off + 1) % 3, "object", &body).await.unwrap();
            assert!(off == 2 || cluster.conversion(2).waiting_blocks == 3);
            simulation.sleep(20 * SECOND).await;
            for node in (0..3).filter(|node| *node != off) {
                assert_eq!(cluster.nodes[node].durable.blocks.names().len(), 3);
            }
            cluster.assert_readable_everywhere(&simulation, "object", &body).await;
            cluster.restart(off, cluster.nodes[off].durable.rows.clone());
            cluster.await_files(&simulation, &body, false).await;
        });
    }
}

#[test]
fn full_witness_rejects_uploads_only_while_a_site_is_off() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_witness(&simulation).await;
        let body = content(1);
        cluster.nodes[2].durable.blocks.set_full(true);
        cluster.put(0, "object", &body).await.unwrap();
        cluster.nodes[1].process.crash();
        assert_eq!(cluster.put(0, "rejected", &content(2)).await, Err(StoreError::StorageFull));
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn dead_site_is_replaced_and_a_witness_can_become_a_storage_node() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::with_witness(&simulation).await;
        let body = content(1);
        cluster.nodes[0].process.crash();
        cluster.put(1, "object", &body).await.unwrap();
        for owners in [[1, 3, 2], [2, 3, 1]] {
            cluster.elect_witness(&simulation, owners).await;
            cluster.await_files(&simulation, &body, false).await;
        }
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn former_owner_that_returns_as_the_witness_deletes_its_uncollected_copies_and_fragments() {
    for is_coded in [false, true] {
        Simulation::run(6, move |simulation| async move {
            let cluster = Cluster::start_with_limits(&simulation, 4, 3, limits()).await;
            let body = content(1);
            cluster.put(0, "object", &body).await.unwrap();
            if is_coded {
                cluster.change_code(&simulation, &[0, 1, 2], Some(Code::TwoOne)).await;
                cluster.set_coded(true).await;
                cluster.await_files(&simulation, &body, true).await;
            }
            // The node drops its references, but cannot delete the files of an unavailable disk.
            cluster.nodes[2].durable.blocks.set_offline(true);
            cluster.change_code(&simulation, &[0, 1, 3], None).await;
            simulation.sleep(10 * SECOND).await;
            cluster.nodes[2].durable.blocks.set_offline(false);
            assert_eq!(cluster.nodes[2].durable.blocks.names().len(), 3);
            assert!(cluster.physical_rows(2, BLOCK_REFERENCES).is_empty());
            // The references arrive only after the conversion has scanned the empty partitions.
            for source in [0, 1, 3] {
                cluster.nodes[source].durable.blocks.set_seek_time(SECOND / 4);
            }
            cluster.elect_witness(&simulation, [0, 1, 2]).await;
            cluster.await_files(&simulation, &body, false).await;
        });
    }
}
