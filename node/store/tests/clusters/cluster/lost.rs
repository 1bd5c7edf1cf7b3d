//! The report of objects whose blocks no node has any more.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use trellis_admin::{NextStep, Verdict, simulated_status};
use trellis_cluster::{
    Imported, LostBlocks, LostObject, LostObjects, compare_now, import_block, lost_objects, recheck_blocks,
    report_losses,
};
use trellis_s3api::body::Body;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::versions::{DeleteObject, VersionBound, VersionScan};
use trellis_s3api::store::{CompleteUpload, NewUpload, ObjectAddress, ObjectStore, PartTarget};
use trellis_storage::BlockName;

use super::repairs::REPAIR_ROUND;
use super::{Cluster, INLINE_MAX_BYTES, Simulation, key, origin};

/// Long enough for all nodes to finish a requested repair.
const SETTLE_TIME: Duration = Duration::from_secs(10);

fn body(filled_with: u8) -> Bytes {
    Bytes::from(vec![filled_with; INLINE_MAX_BYTES + 1])
}

impl Cluster {
    /// Initiates a multipart upload, and uploads one part.
    async fn upload(&self, name: &str, number: u16, part: Bytes) -> (UploadId, NamedPart) {
        let store = &self.nodes[0].store;
        let origin = origin();
        let new = NewUpload::default();
        let upload = store.create_upload(&origin, &self.bucket, &key(name), new).await.unwrap();
        let target = PartTarget { key: key(name), upload: upload.clone(), number };
        let put = store.put_part(&origin, &self.bucket, &target, Body::from_bytes(part));
        let completed_part = NamedPart { number, etag: put.await.unwrap().etag, checksum: None };
        (upload, completed_part)
    }

    fn lose_everywhere(&self, filled_with: &[u8]) {
        for node in &self.nodes {
            for filled_with in filled_with {
                assert!(node.durable.blocks.lose(BlockName::of(&body(*filled_with))));
            }
            compare_now(&node.coordinator.replica);
        }
    }
}

#[test]
fn report_identifies_objects_copies_and_uploads_with_lost_blocks() {
    Simulation::run(42, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let unusual_key = "ö/\u{1b}[31m red";
        cluster.put(0, unusual_key, &body(1)).await.unwrap();
        cluster.copy_through(0, unusual_key, "twin").await;
        let (film, part) = cluster.upload("film", 3, body(2)).await;
        let completion = Completion { parts: vec![part], ..Completion::default() };
        let store = &cluster.nodes[0].store;
        let origin = origin();
        let name = key("film");
        let condition = WriteCondition::none();
        let request =
            store.complete_upload(&origin, &cluster.bucket, &name, CompleteUpload::new(&film, completion, condition));
        request.await.unwrap();
        let (draft, _) = cluster.upload("draft", 7, body(3)).await;
        cluster.put(0, "good", &body(4)).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        assert_eq!(lost_objects(&cluster.nodes[0].coordinator, 9).await, LostObjects::default());

        cluster.lose_everywhere(&[1, 2, 3]);
        simulation.sleep(SETTLE_TIME).await;
        let lost = |name: &str, upload: Option<&UploadId>, parts: &[u16]| LostObject {
            bucket: Some("bucket".to_owned()),
            key: name.to_owned(),
            upload_id: upload.map(|upload| upload.0.clone()),
            parts: parts.to_vec(),
        };
        let expected = [
            lost("draft", Some(&draft), &[7]),
            lost("film", None, &[3]),
            lost("twin", None, &[]),
            lost(unusual_key, None, &[]),
        ];
        for node in &cluster.nodes {
            let report = lost_objects(&node.coordinator, 9).await;
            assert_eq!((&report.objects[..], report.more), (&expected[..], 0));
            let first_only = lost_objects(&node.coordinator, 1).await;
            assert_eq!((first_only.objects.len(), first_only.more), (1, 3));
        }
        assert_eq!(expected[0].describe(60), r#"incomplete multipart upload of object "draft" in bucket "bucket""#);

        // Deleted and overwritten objects are no longer reported.
        cluster.delete(0, "twin").await.unwrap();
        cluster.put(0, unusual_key, &Bytes::from_static(b"again")).await.unwrap();
        let report = lost_objects(&cluster.nodes[1].coordinator, 9).await;
        assert_eq!(report.objects, expected[..2]);
    });
}

impl Cluster {
    /// The next steps in the status of the first node.
    async fn next_steps(&self) -> Vec<NextStep> {
        let status = simulated_status(&self.nodes[0].coordinator, &[]).await.unwrap();
        status.diagnoses.iter().filter_map(|diagnosis| diagnosis.step).collect()
    }
}

#[test]
fn object_that_an_offline_node_may_have_is_unreadable_but_not_lost() {
    Simulation::run(44, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "cat", &body(1)).await.unwrap();
        cluster.put(0, "intact", &body(2)).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        cluster.nodes[2].process.crash();
        for node in &cluster.nodes[..2] {
            assert!(node.durable.blocks.lose(BlockName::of(&body(1))));
            compare_now(&node.coordinator.replica);
        }
        simulation.sleep(REPAIR_ROUND).await;
        let report = report_losses(&cluster.nodes[0].coordinator, 9).await;
        assert_eq!(report.blocks, LostObjects::default());
        let [group] = &report.unreadable[..] else {
            panic!("{report:?}");
        };
        let needed = trellis_cluster::folder::NodeName::of(&cluster.nodes[2].member);
        assert_eq!(group.nodes, [needed.to_string()]);
        assert_eq!(Vec::from_iter(group.objects.objects.iter().map(|object| &object.key)), ["cat"]);
        assert_eq!(cluster.next_steps().await[0], NextStep::RestoreHolders);

        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        simulation.sleep(REPAIR_ROUND).await;
        assert_eq!(report_losses(&cluster.nodes[0].coordinator, 9).await.unreadable, []);
        assert_eq!(cluster.get(0, "cat").await.unwrap(), body(1));
    });
}

#[test]
fn error_of_the_last_holder_is_attributed_to_its_disk_only_if_it_reports_a_fault() {
    for has_fault in [false, true] {
        Simulation::run(46, move |simulation| async move {
            let mut cluster = Cluster::three_nodes(&simulation).await;
            simulation.sleep(SETTLE_TIME).await;
            let older_copy = cluster.nodes[2].durable.rows.copy();
            cluster.put(0, "cat", &body(1)).await.unwrap();
            simulation.sleep(REPAIR_ROUND).await;
            if has_fault {
                cluster.nodes[2].durable.blocks.set_offline(true)
            } else {
                // The node then rejects every request.
                cluster.restart(2, older_copy)
            }
            simulation.sleep(SETTLE_TIME).await;
            for node in &cluster.nodes[..2] {
                assert!(node.durable.blocks.lose(BlockName::of(&body(1))));
                recheck_blocks(&node.coordinator.replica);
            }
            simulation.sleep(REPAIR_ROUND).await;
            let report = report_losses(&cluster.nodes[0].coordinator, 9).await;
            assert_eq!(report.blocks, LostObjects::default());
            let [group] = &report.unreadable[..] else {
                panic!("{report:?}");
            };
            let expected = if has_fault { (0, 1) } else { (1, 0) };
            assert_eq!((group.nodes.len(), group.disks.len()), expected, "{report:?}");
        });
    }
}

#[test]
fn object_on_a_missing_disk_is_unreadable_but_not_lost() {
    Simulation::run(45, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        let node = &cluster.nodes[0];
        cluster.put(0, "cat", &body(1)).await.unwrap();
        node.durable.blocks.set_offline(true);
        recheck_blocks(&node.coordinator.replica);
        simulation.sleep(SETTLE_TIME).await;
        let report = report_losses(&node.coordinator, 9).await;
        assert_eq!(report.blocks, LostObjects::default());
        assert_eq!(report.unreadable[0].objects.objects[0].key, "cat");
        assert_eq!(report.unreadable[0].disks.len(), 1);

        node.durable.blocks.set_offline(false);
        recheck_blocks(&node.coordinator.replica);
        simulation.sleep(SETTLE_TIME).await;
        assert_eq!(cluster.next_steps().await, []);
    });
}

#[test]
fn import_replaces_copies_whose_corruption_no_node_has_noticed() {
    Simulation::run(47, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let name = BlockName::of(&body(1));
        cluster.put(0, "cat", &body(1)).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        let import = || import_block(&cluster.nodes[0].coordinator, name, vec![body(1)]);
        assert_eq!(import().await, Ok(Imported::NotNeeded));
        assert!(cluster.nodes.iter().all(|node| node.durable.blocks.corrupt(name)));
        assert_eq!(import().await, Ok(Imported::Restored));
        assert_eq!(cluster.get(1, "cat").await.unwrap(), body(1));
    });
}

#[test]
fn import_does_not_rely_on_a_copy_that_its_owner_has_not_verified() {
    Simulation::run(48, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let name = BlockName::of(&body(1));
        cluster.put(0, "cat", &body(1)).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        assert!(cluster.nodes.iter().all(|node| node.durable.blocks.corrupt(name)));
        // The node reports that it has the file, and stops before the request to verify it arrives.
        let lag = Duration::from_millis(400);
        cluster.world.network.lag(cluster.peer_id(0), cluster.peer_id(1), lag);
        let stop = async {
            simulation.sleep(lag * 3 / 2).await;
            cluster.nodes[1].process.crash();
        };
        let import = import_block(&cluster.nodes[0].coordinator, name, vec![body(1)]);
        let (imported, ()) = futures_util::future::join(import, stop).await;
        assert_eq!(imported, Ok(Imported::Restored));
        assert_eq!(cluster.get(2, "cat").await.unwrap(), body(1));
    });
}

#[test]
fn slow_rebuild_is_a_problem_but_an_ordinary_restart_is_not() {
    Simulation::run(46, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        let bodies = (0..60).map(|number| Bytes::from(vec![number; 100_000]));
        for (number, body) in bodies.enumerate() {
            cluster.put(0, &number.to_string(), &body).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        let observer = cluster.nodes[0].coordinator.clone();
        let stated = async || {
            let status = simulated_status(&observer, &[]).await.unwrap();
            (status.assessment.state, status.protection.tolerance.without_data_loss.nodes)
        };
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        for _ in 0..20 {
            assert_eq!(stated().await.0, Verdict::Healthy);
            simulation.sleep(Duration::from_millis(500)).await;
        }
        assert_eq!(stated().await, (Verdict::Healthy, 1));

        for node in &cluster.nodes[..2] {
            node.coordinator.replica.bandwidth.configure(1_000);
        }
        let disk = cluster.nodes[2].durable.blocks.clone();
        assert!(disk.names().into_iter().all(|file| disk.lose(file)));
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        assert_eq!(stated().await.1, 0);
        simulation.sleep(Duration::from_secs(5)).await;
        assert_eq!(stated().await, (Verdict::Degraded, 0));
        assert_eq!(cluster.next_steps().await, [NextStep::AwaitRepair]);
        assert!(disk.names().len() < 30);
    });
}

#[test]
fn versions_with_lost_blocks_are_reported_until_no_version_shares_the_blocks() {
    Simulation::run(43, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let store = &cluster.nodes[0].store;
        let origin = origin();
        let bucket = &cluster.bucket;
        cluster.put(0, "legacy", &body(1)).await.unwrap();
        cluster.enable_object_lock().await;
        let delete = async |name: &str, version| {
            let request = DeleteObject { version: Some(version), ..DeleteObject::default() };
            store.delete_object(&origin, bucket, &key(name), request).await.unwrap();
        };
        let legacy = key("legacy");
        let null_id = VersionId::null();
        let null = ObjectAddress::by_id(bucket, &legacy, &null_id);
        let call = store.restore_version(&origin, null, WriteCondition::none());
        call.await.unwrap();
        delete("legacy", VersionId::null()).await;
        for filled_with in [2, 2, 4] {
            cluster.put(0, "noncurrent", &body(filled_with)).await.unwrap();
        }
        let (film, part) = cluster.upload("film", 3, body(3)).await;
        let completion = Completion { parts: vec![part], ..Completion::default() };
        let name = key("film");
        let condition = WriteCondition::none();
        let call = store.complete_upload(&origin, bucket, &name, CompleteUpload::new(&film, completion, condition));
        call.await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;

        cluster.lose_everywhere(&[1, 2, 3]);
        simulation.sleep(SETTLE_TIME).await;
        let lost = async || {
            let lost = lost_objects(&cluster.nodes[1].coordinator, 9).await.objects;
            lost.into_iter().map(|object| object.key).collect::<Vec<_>>()
        };
        assert_eq!(lost().await, ["film", "legacy", "noncurrent"]);
        let scan = VersionScan::new(String::new(), VersionBound::Key(Bound::Unbounded), 10);
        let entries = store.scan_versions(bucket, scan).await.unwrap().entries;
        let versions = report_losses(&cluster.nodes[1].coordinator, 9).await.versions;
        let states = Vec::from_iter(versions.iter().map(|version| (version.key.as_str(), version.is_current.unwrap())));
        assert_eq!(states, [("film", true), ("legacy", true), ("noncurrent", false), ("noncurrent", false)]);
        // Deleting the listed versions suffices, and leaves the intact one.
        for version in &versions {
            let entry = entries.iter().find(|entry| entry.version.as_str() == version.version_id);
            delete(&version.key, entry.unwrap().version.clone()).await;
        }
        assert!(lost().await.is_empty());
        assert_eq!(cluster.get(1, "noncurrent").await, Ok(body(4)));
    });
}

#[test]
fn outdated_record_of_a_loss_does_not_name_an_intact_object() {
    Simulation::run(45, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.put(0, "restored", &body(1)).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        // The check after a forced layout keeps its record for as long as a migration stalls.
        let replica = &cluster.nodes[0].coordinator.replica;
        let (_, reference) = replica.block_store().references().walk(None, 1).unwrap().found.remove(0);
        let mut record = LostBlocks::default();
        record.add(&reference);
        let partition = replica.partitions_of_rows()[0];
        replica.repairs().copies.record_unreadable(partition, &record);
        let listed = async || lost_objects(&cluster.nodes[1].coordinator, 9).await.objects.len();
        assert_eq!(listed().await, 0);

        for node in &cluster.nodes {
            assert!(node.durable.blocks.lose(reference.block));
        }
        assert_eq!(listed().await, 1);
    });
}
