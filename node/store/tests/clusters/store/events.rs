//! Event types, and the reports of the store's background workers.

use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::events::{Progress, WebhookConfig, open};
use trellis_cluster::{Job, WorkerReport, WorkerState};
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::object::InternalMetadataChange;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{
    CompleteUpload, CopyObject, GetObject, NewUpload, ObjectAddress, ObjectStore, PartTarget, PutObject,
};
use trellis_s3api::tags;
use trellis_store::common::support::CoordinatorExt;
use trellis_store::{ClusterStore, SecretWrapping, WebhookProgress};

use super::three_nodes;
use crate::fixtures::{key, origin};

const DAY_MS: u64 = 240_000;
const NOTIFICATION: &str = "<NotificationConfiguration><QueueConfiguration><Id>all</Id>\
    <Queue>arn:trellis:sqs::audit:webhook</Queue><Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>\
    <Event>s3:ObjectTagging:*</Event><Event>s3:ObjectAcl:Put</Event><Event>s3:LifecycleExpiration:*</Event>\
    </QueueConfiguration></NotificationConfiguration>";
const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>form</Prefix></Filter>\
    <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";

fn report(store: &ClusterStore, worker: Job) -> WorkerReport {
    let coordinator = &store.coordinator;
    coordinator.worker_progress().of(&coordinator.env, worker).unwrap()
}

#[test]
fn each_change_to_an_object_has_its_event_type() {
    Simulation::run(1, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let stores = three_nodes(&simulation, &network);
        let coordinator = &stores[0].coordinator;
        // No sender runs, so the events stay queued.
        let webhook = WebhookConfig::parse("audit=http://127.0.0.1:1/").unwrap();
        let queue = open(&coordinator.env, coordinator.replica.cells().rows.clone(), &[webhook]).unwrap();
        let store = ClusterStore::new(coordinator.clone(), SecretWrapping::new(&[7; 32]), Some(queue.clone()));
        let store = store.with_lifecycle_day(DAY_MS);
        let origin = origin();
        let name = BucketName::parse("bucket").unwrap();
        let bucket = store.create_bucket(&origin, &name, None).await.unwrap();
        let settings = [(Setting::Notification, NOTIFICATION), (Setting::Lifecycle, LIFECYCLE)];
        let settings = SettingsChange::from(settings.map(|(setting, text)| (setting, Some(text.to_owned()))));
        store.change_settings(&origin, &bucket, settings).await.unwrap();

        let a = key("a");
        let form = key("form");
        let body = || Body::from_bytes(vec![7; 5]);
        store.put_object(&origin, &bucket, &a, PutObject::default(), body()).await.unwrap();
        store
            .put_object(&origin, &bucket, &form, PutObject { is_form: true, ..PutObject::default() }, body())
            .await
            .unwrap();
        let source = store.get_object(GetObject::current(&bucket, &form)).await.result.unwrap();
        let copy = CopyObject::default();
        store.copy_object(&origin, source, &bucket, &a, copy).await.unwrap();
        let upload = store.create_upload(&origin, &bucket, &a, NewUpload::default()).await.unwrap();
        let target = PartTarget { key: a.clone(), upload: upload.clone(), number: 1 };
        let part = store.put_part(&origin, &bucket, &target, body()).await.unwrap();
        let completion = Completion {
            parts: vec![NamedPart { number: 1, etag: part.etag, checksum: None }],
            ..Completion::default()
        };
        let request = store.complete_upload(
            &origin,
            &bucket,
            &a,
            CompleteUpload::new(&upload, completion, WriteCondition::none()),
        );
        request.await.unwrap();
        for (header, value) in [
            (tags::HEADER, Some("a=b")),
            (tags::HEADER, None),
            ("x-amz-acl", Some("private")),
            ("x-other", Some("has no event")),
        ] {
            let change = InternalMetadataChange::from([(header.to_owned(), value.map(str::to_owned))]);
            store.change_internal_metadata(&origin, ObjectAddress::current(&bucket, &a), change).await.unwrap();
        }
        store.delete_object(&origin, &bucket, &a, DeleteObject::default()).await.unwrap();
        let lifecycle = Box::pin(store.clone().run_lifecycle_worker());
        coordinator.env.spawner.spawn("lifecycle", lifecycle);
        simulation.sleep(Duration::from_millis(3 * DAY_MS)).await;

        let events = queue.events("audit", "bucket").unwrap();
        let types: Vec<&str> = events.iter().map(|event| event.event.as_str()).collect();
        let expected = [
            "s3:ObjectCreated:Put",
            "s3:ObjectCreated:Post",
            "s3:ObjectCreated:Copy",
            "s3:ObjectCreated:CompleteMultipartUpload",
            "s3:ObjectTagging:Put",
            "s3:ObjectTagging:Delete",
            "s3:ObjectAcl:Put",
            "s3:ObjectRemoved:Delete",
            "s3:LifecycleExpiration:Delete",
        ];
        assert_eq!(types, expected);
    });
}

#[test]
fn lifecycle_and_upload_expiry_are_listed_from_the_start_and_report_their_runs() {
    Simulation::run(1, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let stores = three_nodes(&simulation, &network);
        let store = &stores[0];
        let origin = origin();
        let name = BucketName::parse("bucket").unwrap();
        let bucket = store.create_bucket(&origin, &name, None).await.unwrap();
        store.create_upload(&origin, &bucket, &key("a"), NewUpload::default()).await.unwrap();
        let rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>";
        let rules = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
        let change = SettingsChange::from([(Setting::Lifecycle, Some(rules))]);
        store.change_settings(&origin, &bucket, change).await.unwrap();
        let spawner = &store.coordinator.env.spawner;
        spawner.spawn("lifecycle", Box::pin(store.clone().run_lifecycle_worker()));
        spawner.spawn("upload-expiry", Box::pin(store.clone().run_upload_expiry()));
        simulation.sleep(Duration::from_millis(1)).await;
        for worker in [Job::Lifecycle, Job::UploadExpiry] {
            assert_eq!(report(store, worker), WorkerReport::idle(worker));
        }
        simulation.sleep(Duration::from_secs(4_000)).await;
        for worker in [Job::Lifecycle, Job::UploadExpiry] {
            let report = report(store, worker);
            assert!(report.runs > 0 && report.last_error.is_none(), "{report:?}");
            assert_eq!((report.state, report.steps_done), (WorkerState::Idle, 1), "{report:?}");
        }
    });
}

#[test]
fn webhook_worker_is_working_until_every_queue_is_empty() {
    Simulation::run(1, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let stores = three_nodes(&simulation, &network);
        let progress = WebhookProgress::new(Arc::clone(&stores[0].coordinator));
        let state = || {
            let report = report(&stores[0], Job::Webhooks);
            (report.state, report.steps_done, report.runs)
        };
        assert_eq!(state(), (WorkerState::Idle, 0, 0));
        progress.started();
        progress.delivered();
        progress.started();
        progress.finished();
        assert_eq!(state(), (WorkerState::Working, 1, 0));
        progress.finished();
        assert_eq!(state(), (WorkerState::Idle, 1, 1));
    });
}
