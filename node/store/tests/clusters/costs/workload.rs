//! Fills a cluster to a given size, and measures the same work on it.

use std::ops::Bound::Unbounded;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_cluster::{Limits, ReplicaService, assess_redundancy};
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_link::{Network, PeerId};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::scan::{Scan, UploadBound, UploadScan};
use trellis_s3api::store::versions::{DeleteObject, VersionBound, VersionScan};
use trellis_s3api::store::{NewUpload, ObjectStore, PutObject};
use trellis_spec::layout::{Member, initial};
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryRows};
use trellis_store::assembly::{NodeBuilder, NodeParts};
use trellis_store::{ClusterStore, SecretWrapping};

use super::meter::{Cost, Costs, Meter, charged_to};
use crate::fixtures::{get, key, large_disk, member, origin};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// One node more than there are replicas, so that some coordinators have no replica.
const NODES: u8 = 4;
/// The interval of the workers that normally run every hour. It is no multiple of a minute, because the comparisons that
/// run every minute would take their writes for differences.
const ROUND_S: u64 = 905;
/// The initial tombstones are purged after all other measurements.
const TOMBSTONE_AGE_S: u64 = 54 * 60;
const PAGE: usize = 10;
const RULES: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>tmp/</Prefix></Filter>\
    <Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>";

#[derive(Clone, Copy)]
pub(super) struct Size {
    /// The number of objects and of versions, each with a block. There are half as many open uploads.
    pub live: usize,
    /// The number of deleted objects, deleted versions and finished uploads. An eighth as many buckets are deleted.
    pub deleted: usize,
    /// The number of additional buckets.
    pub buckets: usize,
}

pub(super) struct Cluster {
    simulation: Simulation,
    network: SimulatedNetwork,
    meter: Meter,
    processes: Vec<SimulatedNode>,
    pub(super) stores: Vec<ClusterStore>,
    pub(super) costs: Costs,
}

struct Buckets {
    plain: BucketInfo,
    versioned: BucketInfo,
    /// All its objects are deleted.
    drained: BucketInfo,
}

/// The costs of all workers and requests in a cluster of this size.
pub(super) fn measure(size: Size) -> Costs {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::start(simulation);
        let buckets = cluster.fill(size).await;
        cluster.measure_workers(&buckets).await;
        cluster.measure_requests(&buckets).await;
        cluster.measure_repairs(&buckets.plain).await;
        cluster.measure_purge().await;
        cluster.costs
    })
}

impl Cluster {
    pub(super) fn start(simulation: Simulation) -> Self {
        let mut cluster = Cluster {
            network: SimulatedNetwork::new(&simulation, Faults::none()),
            simulation,
            meter: Meter::default(),
            processes: Vec::new(),
            stores: Vec::new(),
            costs: Costs::new(),
        };
        (1..=NODES).for_each(|number| cluster.start_node(&member(number)));
        cluster
    }

    fn start_node(&mut self, me: &Member) {
        let process = self.simulation.node("site");
        let meter = &self.meter;
        let mut env = process.env();
        env.spawner = meter.wrap(env.spawner.clone());
        let latency = Duration::from_millis(1);
        let flush = Flush::After { least: latency, most: latency };
        let (rows, opened) = MemoryRows::open(&large_disk(), env.clone(), flush).unwrap();
        let parts = NodeParts {
            id: me.id,
            key: PeerId(me.key),
            layout: initial((1..=NODES).map(member).collect(), 3, 16).unwrap(),
            rows: meter.wrap(rows),
            opened,
            blocks: meter.wrap(MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), latency)),
            peer_logs: Arc::default(),
            limits: Limits {
                inline_max_bytes: 0,
                part_min_bytes: 1,
                tombstone_age_s: TOMBSTONE_AGE_S,
                ..Limits::default()
            },
        };
        let attach = |service: ReplicaService| {
            let endpoint = self.network.attach(&process, PeerId(me.key), meter.wrap(Arc::new(service)));
            let network: Arc<dyn Network> = meter.wrap(endpoint);
            (network, ())
        };
        let builder = NodeBuilder::open(&env, parts).unwrap().with_lifecycle_day(24 * ROUND_S * 1000);
        let (node, ()) = builder.connect(SecretWrapping::new(&[7; 32]), attach).unwrap();
        for (name, worker) in node.workers(Arc::new(|_| {})) {
            self.costs.insert(name.to_owned(), Cost::default());
            // Rival expiries of one key can leave its replicas different, which would add the cost of catching up.
            let delay = (name == "lifecycle").then(|| env.clock.sleep(self.stores.len() as u32 * SECOND));
            let staggered = Box::pin(async move {
                if let Some(delay) = delay {
                    delay.await;
                }
                worker.await;
            });
            env.spawner.spawn(name, Box::pin(charged_to(name.to_owned(), staggered)));
        }
        self.processes.push(process);
        self.stores.push(node.store);
    }

    /// Deleted keys sort before live ones, so that the first page of a listing has to pass them.
    async fn fill(&self, size: Size) -> Buckets {
        let store = &self.stores[0];
        let origin = origin();
        let plain = create_bucket(store, "plain").await;
        let versioned = create_bucket(store, "versioned").await;
        let drained = create_bucket(store, "drained").await;
        for (bucket, setting, document) in [
            (&plain, Setting::Lifecycle, Some(RULES.to_owned())),
            (&versioned, Setting::Lifecycle, Some(RULES.to_owned())),
            (&versioned, Setting::Versioning, Versioning::Enabled.document()),
        ] {
            let change = SettingsChange::from([(setting, document)]);
            store.change_settings(&origin, bucket, change).await.unwrap();
        }
        let add_live = async |number: usize| {
            let name = format!("live/{number:04}");
            put(store, &plain, &name).await;
            put(store, &versioned, &name).await;
            if number.is_multiple_of(2) {
                store.create_upload(&origin, &plain, &key(&name), NewUpload::default()).await.unwrap();
            }
        };
        let add_deleted = async |number: usize| {
            let name = format!("deleted/{number:04}");
            for bucket in [&plain, &versioned, &drained] {
                let version = put(store, bucket, &name).await;
                let request = DeleteObject { version, ..DeleteObject::default() };
                store.delete_object(&origin, bucket, &key(&name), request).await.unwrap();
            }
            let upload = store.create_upload(&origin, &plain, &key(&name), NewUpload::default()).await.unwrap();
            store.abort_upload(&origin, &plain, &key(&name), &upload).await.unwrap();
        };
        stream::iter(0..size.live).for_each_concurrent(20, |number| Box::pin(add_live(number))).await;
        stream::iter(0..size.deleted).for_each_concurrent(20, |number| Box::pin(add_deleted(number))).await;
        for number in 0..size.buckets {
            create_bucket(store, &format!("live-{number}")).await;
        }
        for number in 0..size.deleted / 8 {
            let bucket = create_bucket(store, &format!("deleted-{number}")).await;
            store.delete_bucket(&origin, &bucket).await.unwrap();
        }
        Buckets { plain, versioned, drained }
    }

    /// Measures 20 minutes in which objects are written, deleted and expired, after every worker has processed the
    /// initial data.
    async fn measure_workers(&mut self, Buckets { plain, versioned, .. }: &Buckets) {
        self.simulation.sleep(27 * MINUTE + 20 * SECOND - self.simulation.now()).await;
        self.meter.take();
        let store = &self.stores[0];
        for (bucket, name) in [(plain, "new"), (plain, "tmp/due"), (versioned, "tmp/due")] {
            put(store, bucket, name).await;
        }
        delete(store, plain, "live/0000").await;
        self.simulation.sleep(20 * MINUTE).await;
        self.costs.extend(self.meter.take());
        for bucket in [plain, versioned] {
            assert!(get(store, bucket, "tmp/due").await.is_err(), "it has not expired");
        }
    }

    async fn measure_requests(&mut self, buckets: &Buckets) {
        let Buckets { plain, versioned, drained } = buckets;
        let scan = Scan::first_page("", PAGE);
        self.request("PUT", async |store| _ = put(store, plain, "new").await).await;
        self.request("GET", async |store| _ = get(store, plain, "new").await.unwrap()).await;
        self.request("DELETE", async |store| delete(store, plain, "new").await).await;
        self.request("ListObjects", async |store| {
            assert_eq!(store.scan(plain, scan.clone()).await.unwrap().entries.len(), PAGE);
        })
        .await;
        self.request("ListObjects, versioned", async |store| {
            assert_eq!(store.scan(versioned, scan.clone()).await.unwrap().entries.len(), PAGE);
        })
        .await;
        self.request("ListObjects, drained", async |store| {
            assert_eq!(store.scan(drained, scan.clone()).await.unwrap().resume, None);
        })
        .await;
        self.request("ListObjectVersions", async |store| {
            let mut scan = VersionScan::new(String::new(), VersionBound::Key(Unbounded), PAGE);
            while scan.limit > 0 {
                let page = store.scan_versions(versioned, scan.clone()).await.unwrap();
                (scan.from, scan.limit) = (page.resume.unwrap(), scan.limit - page.entries.len());
            }
        })
        .await;
        self.request("ListMultipartUploads", async |store| {
            let mut scan = UploadScan::first_page("", PAGE);
            while scan.limit > 0 {
                let page = store.scan_uploads(plain, scan.clone()).await.unwrap();
                let (key, upload) = page.resume.unwrap();
                (scan.from, scan.limit) = (UploadBound::After(key, upload), scan.limit - page.entries.len());
            }
        })
        .await;
        self.request("ListBuckets", async |store| _ = store.buckets.buckets_of(&origin().caller).await.unwrap()).await;
        // A simulated node has no admin API, so these make the queries on which its two reports are based.
        self.request("status", async |store| {
            assert!(assess_redundancy(&store.coordinator).await.lacks.is_empty());
            store.sharding.all_moves().await.unwrap();
        })
        .await;
        self.request("metrics", async |store| {
            trellis_admin::evaluate_simulated(&store.coordinator, &[]).await.unwrap();
            let buckets = store.buckets.all_buckets().await.unwrap();
            assert_eq!(store.buckets.usage(&buckets).await.len(), buckets.len());
        })
        .await;
        charged_to("DeleteBucket".to_owned(), self.stores[0].delete_bucket(&origin(), drained)).await.unwrap();
        self.record("DeleteBucket", "DeleteBucket").await;
    }

    /// Measures a request through each node, after a first one that may fill caches.
    pub(super) async fn request(&mut self, name: &str, request: impl AsyncFn(&ClusterStore)) {
        for account in ["warm-up", name] {
            for store in &self.stores {
                charged_to(account.to_owned(), Box::pin(request(store))).await;
            }
        }
        self.record(name, name).await;
    }

    async fn measure_repairs(&mut self, bucket: &BucketInfo) {
        // At least one of the two nodes has a replica of the bucket.
        for offline in [NODES - 1, NODES].map(|number| PeerId(member(number).key)) {
            for peer in (1..=NODES).map(|number| PeerId(member(number).key)) {
                self.network.cut(peer, offline);
                self.network.cut(offline, peer);
            }
            for number in 0..PAGE {
                put(&self.stores[0], bucket, &format!("missed/{}/{number}", offline.0[0])).await;
            }
            self.simulation.sleep(20 * SECOND).await;
            self.network.heal();
            self.simulation.sleep(MINUTE).await;
            assert!(assess_redundancy(&self.stores[0].coordinator).await.lacks.is_empty());
        }
        self.record("catching up", "comparison").await;
        for store in &self.stores {
            store.coordinator.replica.repairs().scrub_now();
        }
        self.simulation.sleep(2 * MINUTE).await;
        let costs = self.meter.take();
        for (name, account) in [("requested scrub", "scrub"), ("sweep", "collector")] {
            self.costs.insert(name.to_owned(), costs[account]);
        }
    }

    async fn measure_purge(&mut self) {
        let end = Duration::from_secs(TOMBSTONE_AGE_S) + 4 * MINUTE;
        self.simulation.sleep(end - self.simulation.now()).await;
        self.record("purging tombstones", "forgetter").await;
        assert!(self.costs["purging tombstones"].messages > 0);
    }

    /// Waits for the slowest replica, and records the cost of an account, which must not be zero.
    async fn record(&mut self, name: &str, account: &str) {
        self.simulation.sleep(SECOND).await;
        self.costs.insert(name.to_owned(), self.meter.take()[account]);
    }
}

pub(super) async fn create_bucket(store: &ClusterStore, name: &str) -> BucketInfo {
    store.create_bucket(&origin(), &BucketName::parse(name).unwrap(), None).await.unwrap()
}

pub(super) async fn put(store: &ClusterStore, bucket: &BucketInfo, name: &str) -> Option<VersionId> {
    let body = Body::from_bytes(format!("{}/{name}", bucket.name).into_bytes());
    let object =
        store.put_object(&origin(), bucket, &key(name), PutObject::default(), body).await.map(|written| written.info);
    VersionId::from_metadata(&object.unwrap().metadata)
}

async fn delete(store: &ClusterStore, bucket: &BucketInfo, name: &str) {
    store.delete_object(&origin(), bucket, &key(name), DeleteObject::default()).await.unwrap();
}
