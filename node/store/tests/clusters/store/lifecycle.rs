//! Lifecycle rules expire matching objects when they are due, and spare objects that were overwritten since.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_store::ClusterStore;

use super::collection::{Cluster, block_hashes, bytes};
use super::incomplete_uploads::default_upload_limits;
use super::three_nodes_on;
use crate::fixtures::{get, key, large_disk, origin};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

impl Cluster {
    pub(super) async fn set_rules(&self, rules: Option<&str>) {
        let document = rules.map(|rules| format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>"));
        let change = SettingsChange::from([(Setting::Lifecycle, document)]);
        let request = self.stores[0].change_settings(&self.origin, &self.bucket, change);
        request.await.unwrap();
    }

    pub(super) async fn has_object(&self, name: &str) -> bool {
        match self.get(name).await {
            Ok(_) => true,
            Err(StoreError::NoSuchKey) => false,
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn due_objects_and_uploads_expire_and_an_overwrite_resets_the_age() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let action = "<Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter>";
        cluster
            .set_rules(Some(&format!(
                "<Rule><ID>1</ID>{action}<Expiration><Days>2</Days></Expiration></Rule>\
                 <Rule><ID>2</ID>{action}<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation>\
                 </AbortIncompleteMultipartUpload></Rule>"
            )))
            .await;
        let old = bytes(1, 2);
        let surviving = bytes(2, 2);
        for (name, content) in [("logs/old", &old), ("logs/new", &surviving), ("else", &surviving)] {
            cluster.put(name, content).await.unwrap();
        }
        let upload = cluster.start_upload("logs/upload").await;
        cluster.upload_part("logs/upload", &upload, 1, &bytes(3, 1)).await;
        cluster.sleep(DAY + DAY / 2).await;
        assert!(cluster.has_object("logs/old").await && cluster.has_object("logs/new").await);
        // Overwriting an object with the same content resets its age.
        cluster.put("logs/new", &surviving).await.unwrap();

        cluster.sleep(DAY + DAY / 2 + 2 * HOUR).await;
        assert!(!cluster.has_object("logs/old").await && cluster.has_object("logs/new").await);
        cluster.sleep(2 * DAY).await;
        assert!(!cluster.has_object("logs/new").await && cluster.has_object("else").await);
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), block_hashes(&surviving), "the upload must be aborted too");
    });
}

/// Creates a bucket whose objects with these prefixes are due immediately.
async fn expiring_bucket(store: &ClusterStore, name: &str, versioning: Versioning, prefixes: &[&str]) -> BucketInfo {
    let bucket = store.create_bucket(&origin(), &BucketName::parse(name).unwrap(), None).await.unwrap();
    let action = "<Status>Enabled</Status><Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>";
    let rule =
        |prefix| format!("<Rule><ID>rule {prefix}</ID><Filter><Prefix>{prefix}</Prefix></Filter>{action}</Rule>");
    let rules: Vec<String> = prefixes.iter().map(rule).collect();
    let document = format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rules.concat());
    let change =
        SettingsChange::from([(Setting::Lifecycle, Some(document)), (Setting::Versioning, versioning.document())]);
    store.change_settings(&origin(), &bucket, change).await.unwrap();
    bucket
}

async fn put_keys(store: &ClusterStore, bucket: &BucketInfo, names: impl IntoIterator<Item = impl ToString>) {
    let put = async |name: String| {
        let key = key(&name);
        let body = Body::from_bytes(vec![7]);
        store.put_object(&origin(), bucket, &key, PutObject::default(), body).await.unwrap();
    };
    stream::iter(names).for_each_concurrent(64, |name| put(name.to_string())).await;
}

/// Starts the workers of these nodes with 30 ms between them, and returns when their first round starts.
async fn start_workers(
    simulation: &Simulation,
    network: &SimulatedNetwork,
    stores: &[ClusterStore],
    interval: Duration,
) {
    network.set_faults(Faults { delay_min: Duration::from_millis(15), ..Faults::none() });
    for store in stores {
        let worker = store.clone().with_lifecycle_day(24 * interval.as_millis() as u64).run_lifecycle_worker();
        store.coordinator.env.spawner.spawn("lifecycle", Box::pin(worker));
    }
    simulation.sleep(interval).await;
}

fn expirations(stores: &[ClusterStore]) -> u64 {
    stores.iter().map(|store| store.lifecycle_counters().expirations.load(Ordering::Relaxed)).sum()
}

#[test]
fn backlogs_yield_to_clients_and_to_other_buckets_and_stop_when_their_rules_are_removed() {
    Simulation::run(4, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let stores = three_nodes_on(&simulation, &network, &Limits::default(), large_disk);
        let store = &stores[0];
        let mut backlogs = Vec::new();
        for number in 0..5 {
            backlogs.push(expiring_bucket(store, &format!("logs-{number}"), Versioning::Unversioned, &[""]).await);
            put_keys(store, &backlogs[number], 0..400).await;
        }
        let small = expiring_bucket(store, "tmp", Versioning::Unversioned, &[""]).await;
        start_workers(&simulation, &network, &stores[..1], 2 * SECOND).await;
        // The first round may have passed the small bucket, and the backlogs outlast several rounds.
        let started = simulation.now();
        for name in ["first", "second"] {
            put_keys(store, &small, [name]).await;
            while get(store, &small, name).await.is_ok() {
                assert!(simulation.now() - started < 15 * SECOND, "{name} has not expired");
            }
        }
        assert!(expirations(&stores) <= 100 * ((simulation.now() - started).as_secs() + 1));
        for bucket in &backlogs {
            let change = SettingsChange::from([(Setting::Lifecycle, None)]);
            store.change_settings(&origin(), bucket, change).await.unwrap();
        }
        simulation.sleep(60 * SECOND).await;
        assert!(expirations(&stores) < 2000);
    });
}

#[test]
fn rules_apply_to_each_of_several_nested_and_separate_prefixes() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled] {
        Simulation::run(5, |simulation| async move {
            let network = SimulatedNetwork::new(&simulation, Faults::none());
            let stores = three_nodes_on(&simulation, &network, &Limits::default(), large_disk);
            let bucket = expiring_bucket(&stores[0], "logs", versioning, &["d", "b/a", "b/"]).await;
            let due = ["b/", "b/a1", "b/z", "d", "dz"];
            let kept = ["a", "b", "c", "e"];
            put_keys(&stores[0], &bucket, due.iter().chain(&kept)).await;
            start_workers(&simulation, &network, &stores, HOUR).await;
            simulation.sleep(60 * SECOND).await;
            for name in due.iter().chain(&kept) {
                assert_eq!(get(&stores[0], &bucket, name).await.is_ok(), kept.contains(name), "{name}");
            }
        });
    }
}

#[test]
fn removed_rules_expire_nothing() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>";
        cluster.set_rules(Some(rule)).await;
        cluster.put("a", &bytes(1, 1)).await.unwrap();
        cluster.sleep(DAY / 2).await;
        cluster.set_rules(None).await;
        cluster.sleep(3 * DAY).await;
        assert!(cluster.has_object("a").await);
        cluster.set_rules(Some(rule)).await;
        cluster.sleep(2 * HOUR).await;
        assert!(!cluster.has_object("a").await);
    });
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn backlog_expires_at_500_objects_a_second_with_one_worker_or_three() {
        for (workers, versioning) in [(1, Versioning::Unversioned), (3, Versioning::Enabled)] {
            Simulation::run(3, |simulation| async move {
                let network = SimulatedNetwork::new(&simulation, Faults::none());
                let stores = three_nodes_on(&simulation, &network, &Limits::default(), large_disk);
                let bucket = expiring_bucket(&stores[0], "logs", versioning, &[""]).await;
                put_keys(&stores[0], &bucket, 0..2000).await;
                start_workers(&simulation, &network, &stores[..workers], HOUR).await;
                simulation.sleep(4 * SECOND).await;
                assert_eq!(expirations(&stores), 2000, "{workers} workers");
            });
        }
    }
}
