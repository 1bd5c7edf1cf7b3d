//! Listings that skip deleted versions while the key is written.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::versions::{DeleteObject, VersionBound, VersionScan};
use trellis_s3api::store::{ObjectStore, PutObject};

use super::three_nodes_with;
use crate::fixtures::{key, origin};

const ONE_WAY: Duration = Duration::from_millis(50);
const PAGE_ROWS: usize = 4;

#[test]
fn listing_has_a_latest_version_if_one_is_created_during_a_skip() {
    Simulation::run(1, |simulation| async move {
        let faults = Faults { delay_min: ONE_WAY, jitter_max: Duration::ZERO, ..Faults::none() };
        let limits = Limits { scan_max_rows: PAGE_ROWS, ..Limits::default() };
        let stores = three_nodes_with(&simulation, &SimulatedNetwork::new(&simulation, faults), &limits);
        let store = &stores[0];
        let origin = origin();
        let name = BucketName::parse("bucket").unwrap();
        let bucket = store.create_bucket(&origin, &name, None).await.unwrap();
        let enable = [(Setting::Versioning, Versioning::Enabled.document())].into();
        store.change_settings(&origin, &bucket, enable).await.unwrap();

        let mut latest_sizes = BTreeSet::new();
        for delay in 0..20 {
            let prefix = format!("{delay:02}");
            let key = key(&prefix);
            let put = async |text: &'static str| {
                let body = Body::from_bytes(Bytes::from(text));
                let put = store.put_object(&origin, &bucket, &key, PutObject::default(), body);
                put.await.unwrap();
            };
            put("").await;
            for _ in 0..2 * PAGE_ROWS {
                let marker = store.delete_object(&origin, &bucket, &key, DeleteObject::default()).await;
                let by_id = DeleteObject { version: marker.unwrap().version, ..DeleteObject::default() };
                store.delete_object(&origin, &bucket, &key, by_id).await.unwrap();
            }
            let from = VersionBound::Key(Bound::Unbounded);
            let limit = 100;
            let listing = store.scan_versions(&bucket, VersionScan::new(prefix, from, limit));
            let writer = async {
                simulation.sleep(ONE_WAY / 2 + ONE_WAY * delay).await;
                put("new").await;
            };
            let entries = tokio::join!(listing, writer).0.unwrap().entries;
            assert!(entries[0].is_latest, "{delay}: {entries:?}");
            latest_sizes.insert(entries[0].object.as_ref().unwrap().size);
        }
        assert_eq!(latest_sizes, [0, 3].into(), "the writes span the listing");
    });
}
