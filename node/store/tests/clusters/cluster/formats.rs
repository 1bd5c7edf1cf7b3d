//! The first use of features: it raises the data format, and needs only a quorum.

use std::time::Duration;

use trellis_cluster::SINCE_VERSIONING;
use trellis_cluster::wire::SINCE_SHARES;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::ObjectStore;
use trellis_spec::layout::successor;
use trellis_spec::share::Code;

use super::{Cluster, Simulation, origin};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn the_row_of_a_versioned_bucket_raises_the_format_at_the_next_start() {
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.enable_object_lock().await;
        simulation.sleep(SECOND).await;
        cluster.nodes[0].durable.rows.set_format(4);
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        assert_eq!(cluster.nodes[0].coordinator.replica.rows_format(), SINCE_VERSIONING);
    });
}

#[test]
fn disabling_compatibility_mode_returns_only_when_no_node_has_it_cached() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(&simulation, 3, 3).await;
        let store = &cluster.nodes[0].store;
        let other = &cluster.nodes[1].store;
        for mode in ["minio", "off"] {
            let change = SettingsChange::from([(Setting::Tagging, Some(format!("trellis-compatibility={mode}")))]);
            store.change_settings(&origin(), &cluster.bucket, change).await.unwrap();
            if mode == "minio" {
                simulation.sleep(60 * SECOND).await;
            }
            let settings = other.settings(&cluster.bucket).await.unwrap();
            assert_eq!(settings.dialect().is_some(), mode == "minio");
        }
    });
}

#[test]
fn a_coded_layout_raises_the_format_of_every_node_that_learns_it() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let mut requirements = cluster.world.layout.requirements();
        requirements.set_code(Some(Code::TwoOne));
        let coded = successor(&cluster.world.layout, requirements, Default::default()).unwrap();
        let proposer = &cluster.nodes[0];
        let gateway = &cluster.nodes[3];
        let state = |node: usize| {
            let coordinator = &cluster.nodes[node].coordinator;
            (coordinator.layouts().now().newest().0, coordinator.replica.rows_format() >= SINCE_SHARES)
        };
        assert_eq!([0, 3].map(state), [(1, false); 2]);
        trellis_cluster::elect(&proposer.coordinator, coded).await.unwrap();
        gateway.coordinator.calls.exchange(proposer.member.id).await.unwrap();
        assert_eq!([0, 3].map(state), [(2, true); 2]);
    });
}
