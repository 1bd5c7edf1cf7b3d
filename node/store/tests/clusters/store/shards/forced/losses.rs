//! The report of lost blocks and rows, and the rate of the check for lost data.
//!
//! A [forced layout](trellis_spec::layout::Forced) is one that an operator imposes after a partition has lost its
//! quorum; it can lose or roll back rows. The *audit* then checks whether the remaining objects can still be read.

use std::time::Duration;

use trellis_cluster::{
    AffectedRange, Imported, Job, LossReport, RecoveryStage, WorkerState, import_block, lost_objects, report_losses,
};
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::HEADS;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::versions::DeleteObject;
use trellis_spec::flaw::Sound;
use trellis_spec::row::{BlockName, Placement};
use trellis_storage::{CORRUPT_VALUE, Change};
use trellis_store::common::ids::{bucket_id, parse_upload_id};
use trellis_store::common::support::CoordinatorExt;

use super::{Disaster, block, replicas_of_placement};
use crate::fixtures::key;
use crate::store::collection::{COLLECTION_TIME, limits};

impl Disaster {
    async fn losses(&self) -> LossReport {
        report_losses(&self.store().coordinator, 100).await
    }

    async fn missing_keys(&self) -> Vec<String> {
        Vec::from_iter(self.losses().await.missing.into_iter().map(|object| object.key))
    }
}

#[test]
fn losing_the_first_shard_collects_no_block_of_another_and_reports_the_real_losses() {
    Simulation::run(1, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        disaster.lost = disaster.cluster.replicas_of(bucket_id(&disaster.cluster.bucket));
        disaster.client_node = disaster.survivors()[0];
        disaster.put("a", &[0; 900]).await.unwrap();
        disaster.advance(disaster.split().await, 3).await;
        let names: Vec<String> = (0..40).map(|number| format!("z{number:02}")).collect();
        for name in &names {
            disaster.put(name, &block(name)).await.unwrap();
        }
        disaster.fail_and_force().await;
        let surviving = disaster.surviving_blocks();
        let (intact, lost): (Vec<&String>, Vec<&String>) =
            (names.iter()).partition(|name| surviving.contains(&BlockName::of(&block(name))));
        assert!(!intact.is_empty() && !lost.is_empty());

        disaster.cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(disaster.surviving_blocks(), surviving);
        let coordinator = disaster.store().coordinator.clone();
        for worker in [Job::Collector, Job::Sharding] {
            let report = coordinator.worker_progress().of(&coordinator.env, worker);
            assert_eq!(report.unwrap().state, WorkerState::Paused);
        }

        disaster.reconcile().await;
        let reported = lost_objects(&coordinator, 100).await.objects;
        assert_eq!(Vec::from_iter(reported.iter().map(|object| &object.key)), lost);
        for name in lost.iter().chain(&intact[..1]) {
            disaster.put(name, b"restored").await.unwrap();
        }
        // A shard's restored fence keeps the blocks from being collected by nodes that have not read the shard map
        // since they started.
        disaster.survivors().into_iter().for_each(|node| disaster.restart(node));
        assert!(disaster.store().coordinator.recovery.now().allows_deletion::<Sound>());
        disaster.cluster.sleep(COLLECTION_TIME).await;
        for name in &intact[1..] {
            assert_eq!(disaster.get(name).await, Ok(block(name)));
        }
        assert_eq!(disaster.surviving_blocks().len(), intact.len() - 1);
        disaster.reconcile().await;
        assert_eq!(lost_objects(&disaster.store().coordinator, 100).await.objects, []);
    });
}

#[test]
fn objects_without_rows_are_reported_until_they_are_restored_or_deleted() {
    for is_versioned in [false, true] {
        Simulation::run(31, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
            disaster.lost = disaster.cluster.replicas_of(bucket_id(&disaster.cluster.bucket));
            disaster.client_node = disaster.survivors()[0];
            if is_versioned {
                disaster.cluster.configure(Versioning::Enabled, None).await;
            }
            disaster.advance(disaster.split().await, 3).await;
            let mut names: Vec<String> = (0..10).map(|number| format!("a{number}")).collect();
            for name in &names {
                disaster.put(name, &block(name)).await.unwrap();
            }
            // Only the row of a part links its blocks to the key, so that row has to survive.
            let upload = loop {
                let upload = disaster.cluster.start_upload("b").await;
                let parts =
                    replicas_of_placement(&disaster.cluster, Placement::Upload(parse_upload_id(&upload).unwrap()));
                if parts.iter().any(|node| !disaster.lost.contains(node)) {
                    break upload;
                }
            };
            let part = disaster.cluster.upload_part("b", &upload, 1, &block("b")).await;
            disaster.cluster.complete("b", &upload, &[part]).await;
            names.push("b".to_owned());
            disaster.put("z", &block("z")).await.unwrap();
            disaster.fail_and_force().await;
            let surviving = disaster.surviving_blocks();
            names.retain(|name| surviving.contains(&BlockName::of(&block(name))));
            assert!(names.len() > 2 && names.contains(&"b".to_owned()), "{names:?}");
            assert!(disaster.losses().await.is_incomplete);

            disaster.reconcile().await;
            assert_eq!(disaster.missing_keys().await, names);
            let report = disaster.losses().await;
            let name = Some(disaster.cluster.bucket.name.to_string());
            let affected = report.affected_buckets.iter().find(|affected| affected.bucket == name);
            let first_shard =
                AffectedRange { from: String::new(), to: Some("m".to_owned()), has_surviving_replica: false };
            assert_eq!(affected.unwrap().ranges[0], first_shard);
            assert!(!report.may_lack_buckets && !report.is_incomplete);

            // The report outlasts the references, and a restart.
            disaster.cluster.sleep(Duration::from_secs(20)).await;
            assert!(!disaster.surviving_blocks().contains(&BlockName::of(&block(&names[0]))));
            disaster.survivors().into_iter().for_each(|node| disaster.restart(node));
            disaster.reconcile().await;
            assert_eq!(disaster.missing_keys().await, names);

            let origin = &disaster.cluster.origin;
            let bucket = &disaster.cluster.bucket;
            disaster.put(&names[0], b"restored").await.unwrap();
            assert_eq!(disaster.missing_keys().await, names[1..]);
            for name in &names[1..] {
                let name = key(name);
                let deletion = disaster.store().delete_object(origin, bucket, &name, DeleteObject::default());
                deletion.await.unwrap();
            }
            disaster.cluster.sleep(Duration::from_secs(20)).await;
            for node in disaster.survivors() {
                let records = disaster.cluster.stores[node].coordinator.recovery.losses();
                assert!(records.missing_keys(None, 1).is_empty());
            }
        });
    }
}

#[test]
fn block_that_was_lost_with_its_references_can_be_imported() {
    for versioning in [None, Some(Versioning::Enabled)] {
        Simulation::run(1, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
            if let Some(versioning) = versioning {
                disaster.cluster.configure(versioning, None).await;
            }
            let cluster = &disaster.cluster;
            let needed =
                [cluster.replicas_of(bucket_id(&cluster.bucket)), replicas_of_placement(cluster, Placement::System)];
            let owners = |body: &[u8]| replicas_of_placement(cluster, Placement::Block(BlockName::of(body)));
            let keeps_rows =
                |lost: Vec<usize>| needed.iter().all(|nodes| nodes.iter().any(|node| !lost.contains(node)));
            let mut bodies = (0..).map(|number| block(&number.to_string()));
            let body = bodies.find(|body| keeps_rows(owners(body))).unwrap();
            disaster.put("cat", &body).await.unwrap();
            disaster.lost = owners(&body);
            disaster.client_node = disaster.survivors()[0];
            disaster.fail_and_force().await;
            disaster.reconcile().await;
            assert_eq!(disaster.losses().await.blocks.objects[0].key, "cat");

            let files = vec![body.clone().into()];
            let imported = import_block(&disaster.store().coordinator, BlockName::of(&body), files).await;
            assert_eq!(imported, Ok(Imported::Restored));
            disaster.cluster.sleep(2 * COLLECTION_TIME).await;
            assert_eq!(disaster.get("cat").await, Ok(body));
        });
    }
}

#[test]
fn shared_block_outlives_the_only_reference_that_a_force_has_left() {
    Simulation::run(1, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        let cluster = &disaster.cluster;
        let needed =
            [cluster.replicas_of(bucket_id(&cluster.bucket)), replicas_of_placement(cluster, Placement::System)];
        let owners = |body: &[u8]| replicas_of_placement(cluster, Placement::Block(BlockName::of(body)));
        let keeps_rows =
            |owners: Vec<usize>| needed.iter().all(|nodes| nodes.iter().any(|node| !owners.contains(node)));
        let mut bodies = (0..).map(|number| block(&number.to_string()));
        let body = bodies.find(|body| keeps_rows(owners(body))).unwrap();
        let owners = owners(&body);
        (disaster.stale, disaster.lost) = (owners[0], owners[1..].to_vec());
        disaster.client_node = (0..).find(|node| !owners.contains(node)).unwrap();
        disaster.put("first", &body).await.unwrap();
        disaster.isolate_stale().await;
        disaster.put("second", &body).await.unwrap();
        disaster.fail_and_force().await;
        disaster.put("first", b"replaced").await.unwrap();
        disaster.reconcile().await;
        disaster.cluster.sleep(2 * COLLECTION_TIME).await;
        assert_eq!(disaster.get("second").await, Ok(body));
    });
}

#[test]
fn corrupt_row_does_not_keep_the_audit_from_finding_other_losses() {
    Simulation::run(1, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        for name in ["a-corrupt", "cat"] {
            disaster.put(name, &block(name)).await.unwrap();
        }
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        disaster.cluster.sleep(Duration::from_secs(10)).await;
        for node in disaster.survivors() {
            disaster.cluster.blocks[node].lose(BlockName::of(&block("cat")));
            let coordinator = &disaster.cluster.stores[node].coordinator;
            let rows = &coordinator.replica.cells().rows;
            let heads = rows.keys(&[HEADS], &[HEADS + 1], usize::MAX).unwrap().value;
            for head in heads.into_iter().filter(|head| head.ends_with(b"a-corrupt")) {
                rows.apply(vec![(head, Change::Put(CORRUPT_VALUE.into()))]).unwrap();
            }
            assert!(coordinator.recovery.request());
        }
        disaster.cluster.sleep(Duration::from_secs(30)).await;
        let report = disaster.losses().await;
        assert!(report.is_incomplete);
        assert_eq!(Vec::from_iter(report.blocks.objects.iter().map(|object| &object.key)), ["cat"]);
    });
}

#[test]
fn blocks_of_a_lost_part_are_kept_until_its_object_is_deleted() {
    Simulation::run(1, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        let cluster = &disaster.cluster;
        let survivors_of = |placement, lost: &[usize]| {
            let replicas = replicas_of_placement(cluster, placement);
            replicas.iter().filter(|node| !lost.contains(node)).count()
        };
        let index = cluster.replicas_of(bucket_id(&cluster.bucket));
        let (upload, lost) = loop {
            let upload = cluster.start_upload("film").await;
            let lost = replicas_of_placement(cluster, Placement::Upload(parse_upload_id(&upload).unwrap()));
            if index.iter().any(|node| !lost.contains(node)) && survivors_of(Placement::System, &lost) > 0 {
                break (upload, lost);
            }
        };
        let mut bodies = (0..).map(|number| block(&number.to_string()));
        let body = bodies.find(|body| survivors_of(Placement::Block(BlockName::of(body)), &lost) > 0);
        let body = body.unwrap();
        let part = cluster.upload_part("film", &upload, 1, &body).await;
        cluster.complete("film", &upload, &[part]).await;
        disaster.lost = lost;
        disaster.client_node = disaster.survivors()[0];
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        disaster.cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(disaster.losses().await.blocks.objects[0].key, "film");
        assert!(disaster.surviving_blocks().contains(&BlockName::of(&body)));

        let origin = &disaster.cluster.origin;
        let bucket = &disaster.cluster.bucket;
        let name = key("film");
        let deletion = (disaster.store()).delete_object(origin, bucket, &name, DeleteObject::default());
        deletion.await.unwrap();
        disaster.cluster.sleep(2 * COLLECTION_TIME).await;
        assert!(!disaster.surviving_blocks().contains(&BlockName::of(&body)));
    });
}

#[test]
fn the_concurrent_checks_of_the_audit_share_one_rate_limit() {
    const OBJECTS: u32 = 80;
    /// The factor by which background work is faster on an idle node.
    const IDLE_SPEEDUP: u64 = 10;
    Simulation::run(32, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        for number in 0..OBJECTS {
            disaster.put(&format!("a{number}"), &block("a")).await.unwrap();
        }
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        disaster.cluster.sleep(Duration::from_secs(10)).await;
        let mut replicas = disaster.cluster.replicas_of(bucket_id(&disaster.cluster.bucket));
        replicas.retain(|node| !disaster.lost.contains(node));
        let coordinator = &disaster.cluster.stores[replicas[0]].coordinator;
        assert!(coordinator.recovery.request());
        let step = Duration::from_micros(1_000_000 / (limits().gc_steps_per_s * IDLE_SPEEDUP));
        let mut steps = 0;
        while coordinator.recovery.needs_audit() {
            let report = coordinator.replica.repairs().recovery.report();
            steps += u32::from(report.is_some_and(|report| report.stage == RecoveryStage::Audit));
            disaster.cluster.sleep(step).await;
        }
        assert!(steps >= OBJECTS, "{steps}");
    });
}

#[test]
fn end_of_the_recovery_is_recorded_once_a_full_disk_has_space() {
    Simulation::run(1, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        let node = disaster.client_node;
        let coordinator = disaster.store().coordinator.clone();
        assert!(coordinator.recovery.request());
        disaster.cluster.rows[node].set_full(true);
        coordinator.recovery.finish(coordinator.recovery.run(), 0);
        coordinator.recovery.finish_audit(coordinator.recovery.run());
        disaster.cluster.sleep(COLLECTION_TIME).await;
        disaster.cluster.rows[node].set_full(false);
        disaster.cluster.sleep(COLLECTION_TIME).await;

        disaster.restart(node);
        let recovery = &disaster.store().coordinator.recovery;
        assert!(!recovery.now().is_pending() && !recovery.needs_audit());
    });
}
