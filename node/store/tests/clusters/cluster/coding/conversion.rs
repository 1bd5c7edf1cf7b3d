//! The conversion of buckets in both directions, and its costs.

use trellis_cluster::{ConversionPause, Limits};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::store::ObjectStore;
use trellis_spec::share::Code;
use trellis_storage::BlockName;

use super::super::slow_fetches::{MIB, SECOND, distinct_body, min_transfer_time};
use super::{Cluster, Simulation, content, limits};
use crate::fixtures::origin;

#[test]
fn multipart_object_is_converted_without_sending_data_and_returns_to_copies() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_code(&simulation, Code::TwoOne, 1, limits()).await;
        let body = content(1);
        let store = &cluster.nodes[3].store;
        let origin = origin();
        let upload =
            async |part| store.put_part(&origin, &cluster.bucket, &part, Body::from_bytes(body.clone())).await.unwrap();
        cluster.assemble("object", 1, upload).await;
        simulation.sleep(10 * SECOND).await;
        cluster.await_files(&simulation, &body, false).await;
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
        let convert = async {
            cluster.set_coded(true).await;
            cluster.await_files(&simulation, &body, true).await;
        };
        let sent = cluster.bytes_sent_during(&simulation, convert).await;
        assert!(sent < body.len() / 4, "{sent}");
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
        cluster.set_coded(false).await;
        cluster.await_files(&simulation, &body, false).await;
    });
}

#[test]
fn copy_shares_the_fragments_which_are_collected_with_the_last_reference() {
    Simulation::run(2, |simulation| async move {
        let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 0).await;
        let copy = async { drop(cluster.copy_through(0, "object", "copy").await) };
        let sent = cluster.bytes_sent_during(&simulation, copy).await;
        assert!(sent < body.len() / 4, "{sent}");
        cluster.delete_and_collect(&simulation, "object").await;
        cluster.assert_readable_everywhere(&simulation, "copy", &body).await;
        cluster.delete(0, "copy").await.unwrap();
        cluster.await_files(&simulation, &body.slice(..0), true).await;
    });
}

#[test]
fn reference_from_a_bucket_with_copies_keeps_a_block_whole_until_it_is_dropped() {
    Simulation::run(3, |simulation| async move {
        let (mut cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 0).await;
        let name = BucketName::parse("copies").unwrap();
        cluster.bucket = cluster.nodes[0].store.create_bucket(&origin(), &name, None).await.unwrap();
        cluster.put(1, "same", &body).await.unwrap();
        simulation.sleep(20 * SECOND).await;
        cluster.await_files(&simulation, &body, false).await;
        cluster.delete_and_collect(&simulation, "same").await;
        cluster.await_files(&simulation, &body, true).await;
    });
}

#[test]
fn conversion_pauses_without_an_owner_and_resumes_after_restarts() {
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::with_code(&simulation, Code::TwoOne, 0, limits()).await;
        let body = content(1);
        cluster.nodes[2].process.crash();
        cluster.set_coded(true).await;
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(60 * SECOND).await;
        let report = cluster.conversion(0);
        let offline = cluster.nodes[2].member.id;
        assert_eq!((report.waiting_blocks, report.paused), (3, Some(ConversionPause::Offline(offline))));
        assert!(report.waiting_bytes.abs_diff(body.len() as u64) < 3);
        for node in 0..3 {
            cluster.restart(node, cluster.nodes[node].durable.rows.clone());
        }
        cluster.await_files(&simulation, &body, true).await;
    });
}

#[test]
fn node_reports_no_backlog_only_after_its_return_to_copies() {
    Simulation::run(8, |simulation| async move {
        let (mut cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 0).await;
        let coded_hash = cluster.conversion(0).counted_for;
        assert!(coded_hash.is_some());
        cluster.nodes[2].process.crash();
        cluster.set_coded(false).await;
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        let blocks: Vec<_> = body.chunks(limits().block_bytes).map(BlockName::of).collect();
        let mut unfinished = vec![0, 1, 2];
        let started = simulation.now();
        while !unfinished.is_empty() {
            assert!(simulation.now() - started < 200 * SECOND, "{unfinished:?}");
            unfinished.retain(|node| {
                let report = cluster.conversion(*node);
                let files = cluster.nodes[*node].durable.blocks.names();
                assert_ne!(report.counted_for, coded_hash);
                let is_finished = report.counted_for.is_some() && report.waiting_blocks == 0;
                assert!(!is_finished || blocks.iter().all(|block| files.contains(block)));
                !is_finished
            });
            simulation.sleep(SECOND / 100).await;
        }
    });
}

#[test]
fn bucket_is_formerly_coded_only_after_a_switch_back_to_copies() {
    Simulation::run(9, |simulation| async move {
        let cluster = Cluster::with_code(&simulation, Code::TwoOne, 0, limits()).await;
        for (is_coded, expected) in [(false, 0), (true, 0), (false, 1), (true, 0)] {
            cluster.set_coded(is_coded).await;
            let buckets = cluster.nodes[1].store.buckets.formerly_coded_buckets().await.unwrap();
            assert_eq!(buckets.len(), expected);
        }
    });
}

#[test]
fn full_disks_convert_with_their_reserve_and_keep_fragments_if_copies_do_not_fit() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::with_code(&simulation, Code::TwoOne, 0, limits()).await;
        let body = content(1);
        cluster.put(0, "object", &body).await.unwrap();
        cluster.await_files(&simulation, &body, false).await;
        cluster.nodes.iter().for_each(|node| node.durable.blocks.set_capacity(0));
        cluster.set_coded(true).await;
        cluster.await_files(&simulation, &body, true).await;
        cluster.set_coded(false).await;
        simulation.sleep(20 * SECOND).await;
        assert_eq!(cluster.conversion(1).paused, Some(ConversionPause::Full(cluster.nodes[1].member.id)));
        cluster.assert_readable_everywhere(&simulation, "object", &body).await;
    });
}

#[test]
fn code_and_nodes_change_together_and_the_code_can_be_removed() {
    Simulation::run(6, |simulation| async move {
        let (cluster, body) = Cluster::with_coded_object(&simulation, Code::TwoOne, 3).await;
        for (owners, code) in [(&[1, 2, 3, 4, 5][..], Some(Code::ThreeTwo)), (&[0, 4, 5], None)] {
            cluster.change_code(&simulation, owners, code).await;
            cluster.assert_readable_everywhere(&simulation, "object", &body).await;
            cluster.await_files(&simulation, &body, true).await;
        }
    });
}

#[test]
fn upload_to_six_sites_uses_most_of_a_slow_uplink_and_a_download_uses_the_local_fragment() {
    Simulation::run(5, |simulation| async move {
        let limits = Limits { block_bytes: MIB, ..Limits::default() };
        let cluster = Cluster::with_code(&simulation, Code::FourTwo, 0, limits).await;
        let body = distinct_body(1, 24 * MIB);
        cluster.set_coded(true).await;
        // The comparisons that follow the layout change finish first.
        simulation.sleep(20 * SECOND).await;
        cluster.slow_down_uplinks();
        let started = simulation.now();
        cluster.put(0, "object", &body).await.unwrap();
        let elapsed = simulation.now() - started;
        let least = min_transfer_time(body.len(), 1);
        assert!(elapsed < least * 4 / 3, "{elapsed:?} instead of {least:?}");
        cluster.await_files(&simulation, &body, true).await;
        let download = async { assert!(cluster.get(0, "object").await.unwrap() == body) };
        let sent = cluster.bytes_sent_during(&simulation, download).await;
        assert!(sent < body.len() * 85 / 100, "{sent}");
    });
}

#[test]
fn upload_to_pairs_of_nodes_enters_each_zone_once_and_bypasses_a_hung_neighbour() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::start(&simulation, 6, 6).await;
        let body = distinct_body(1, 8 * MIB);
        let layout = cluster.layout_on(&[0, 1, 2, 3, 4, 5], |requirements| {
            for (node, member) in requirements.members.iter_mut().enumerate() {
                member.zone = format!("site-{}", node / 2);
            }
            requirements.set_code(Some(Code::FourTwo));
        });
        cluster.elect_and_await(&simulation, layout).await;
        simulation.sleep(20 * SECOND).await;
        cluster.slow_down_uplinks();
        let sent_to_other_zones = |from: usize| -> usize {
            let sent = |to| cluster.world.network.sent_bytes(cluster.peer_id(from), cluster.peer_id(to)) as usize;
            (0..6).filter(|to| to / 2 != from / 2).map(sent).sum()
        };
        let before = [0, 1, 2, 3, 4, 5].map(sent_to_other_zones);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(20 * SECOND).await;
        assert!(cluster.nodes.iter().all(|node| node.durable.blocks.names().len() == 8));
        for nodes in [0..2, 2..6] {
            let sent: usize = nodes.clone().map(|node| sent_to_other_zones(node) - before[node]).sum();
            assert!(sent < body.len() * 125 / 100, "{sent} from {nodes:?}");
        }

        // The majority now needs both of the other nodes in these zones.
        for node in [2, 4] {
            cluster.nodes[node].durable.blocks.set_seek_time(3_600 * SECOND);
        }
        let started = simulation.now();
        cluster.put(0, "other", &distinct_body(2, 2 * MIB)).await.unwrap();
        assert!(simulation.now() - started < 55 * SECOND, "{:?}", simulation.now() - started);
    });
}
