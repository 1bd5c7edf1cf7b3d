//! A locked version whose metadata is corrupt on node 0, while node 1 is offline.

use bytes::Bytes;
use trellis_cluster::Job;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::{HEADS, INLINE_BODIES};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId;
use trellis_store::common::support::CoordinatorExt;

use super::listings::version_sizes;
use super::{BODY, HALF_MINUTE, SECOND, discard_digests, force_without_second_node};
use crate::cluster::corrupt_versions::is_in;
use crate::cluster::{Cluster, key};

/// Writes two locked versions of one key, and corrupts the older one. Node 2 has them unless `is_last_copy`.
async fn start(simulation: &Simulation, is_last_copy: bool) -> (Cluster, [VersionId; 2]) {
    let mut cluster = Cluster::start(simulation, 4, 3).await;
    cluster.enable_object_lock().await;
    simulation.sleep(SECOND).await;
    if is_last_copy {
        cluster.nodes[2].process.crash();
    }
    let older = cluster.put_version("a", &BODY).await;
    cluster.set_legal_hold("a", true).await;
    let rows = cluster.physical_rows(0, HEADS);
    let newer = cluster.put_version("a", &Bytes::from_static(b"newer")).await;
    cluster.set_legal_hold("a", true).await;
    simulation.sleep(HALF_MINUTE).await;
    cluster.nodes[1].process.crash();
    cluster.corrupt_all(|row| is_in(row, HEADS, b'v') && rows.iter().any(|(older, _)| older[..] == *row));
    cluster.restart(2, cluster.nodes[2].durable.rows.clone());
    simulation.sleep(2 * HALF_MINUTE).await;
    (cluster, [older, newer])
}

async fn assert_locked(cluster: &Cluster, id: &VersionId) {
    assert_eq!(cluster.delete_version("a", id, true).await, Err(StoreError::ObjectLocked));
}

#[test]
fn placeholder_cannot_be_deleted_while_an_offline_member_may_have_the_version() {
    Simulation::run(1, |simulation| async move {
        let (mut cluster, [older, _]) = start(&simulation, true).await;
        assert_eq!(version_sizes(&cluster, 2).await, [5, 1]);
        assert!(cluster.delete_version("a", &older, true).await.is_err());
        let discarded = cluster.nodes[0].store.discard_version(&cluster.bucket, &key("a"), &older).await;
        assert_eq!(discarded, Ok(false));
        cluster.restart(1, cluster.nodes[1].durable.rows.clone());
        simulation.sleep(HALF_MINUTE).await;
        assert_eq!(version_sizes(&cluster, 2).await, [5, 3000]);
        assert_locked(&cluster, &older).await;
    });
}

#[test]
fn placeholder_of_a_lost_version_can_be_deleted_but_unlocks_no_other_version() {
    Simulation::run(2, |simulation| async move {
        let (cluster, [older, newer]) = start(&simulation, true).await;
        cluster.elect_members(0, &[1, 3, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        assert_eq!(version_sizes(&cluster, 3).await, [5, 1]);
        cluster.delete_version("a", &older, false).await.unwrap();
        assert_locked(&cluster, &newer).await;
        assert_eq!(version_sizes(&cluster, 3).await, [5]);
    });
}

#[test]
fn stalled_migration_names_the_procedure_that_replicates_the_intact_copy_with_its_lock() {
    Simulation::run(3, |simulation| async move {
        let (cluster, [older, _]) = start(&simulation, false).await;
        discard_digests(&simulation, &cluster).await;
        cluster.elect_members(0, &[1, 3, 4]).await;
        simulation.sleep(2 * HALF_MINUTE).await;
        let coordinator = &cluster.nodes[3].coordinator;
        let report = coordinator.worker_progress().of(&coordinator.env, Job::Migration);
        let message = report.unwrap().last_error.unwrap().what;
        assert!(message.contains("s3://bucket/a") && message.contains("docs/operate/corrupt-files.md"), "{message}");

        // An earlier force, as for a missing block, does not accept the loss of rows.
        let for_blocks = cluster.forced_layout(0, 1, &[1], &[1, 3, 4]);
        trellis_cluster::force(&cluster.nodes[0].coordinator, &for_blocks).await.unwrap();
        simulation.sleep(HALF_MINUTE).await;
        assert_eq!(cluster.corrupt_rows(0).len(), 1);

        force_without_second_node(&simulation, &cluster).await;
        for node in [0, 2, 3] {
            let bodies = cluster.physical_rows(node, INLINE_BODIES);
            assert_eq!(bodies.iter().filter(|(row, _)| is_in(row, INLINE_BODIES, b'v')).count(), 2);
            assert_eq!(cluster.corrupt_rows(node), [""; 0]);
        }
        assert_eq!(version_sizes(&cluster, 3).await, [5, 3000]);
        assert_locked(&cluster, &older).await;
    });
}
