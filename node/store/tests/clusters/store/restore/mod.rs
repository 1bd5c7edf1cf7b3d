//! Point-in-time restore.

mod null_versions;

use std::ops::Bound;
use std::time::Duration;

use futures_util::future::join;
use trellis_env::simulation::Simulation;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::body::Body;
use trellis_s3api::encryption::{Method, Scheme};
use trellis_s3api::error::StoreError;
use trellis_s3api::front::document::Kind;
use trellis_s3api::object::Metadata;
use trellis_s3api::object::lock::Mode;
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::exposure::block_public_access;
use trellis_s3api::settings::lifecycle::DAY_MS;
use trellis_s3api::settings::versioning::{DefaultRetention, ObjectLock, Period, Versioning};
use trellis_s3api::store::versions::{ListedVersion, VersionBound, VersionScan};
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_store::common::support::CoordinatorExt;
use trellis_store::{RestoreGroup, RestorePage, RestoreRequest, restore_timestamp};

use super::collection::{Cluster, bytes};
use crate::fixtures::key;

/// Small, so that few writes span several pages.
const PAGE_VERSIONS: usize = 8;

impl Cluster {
    async fn with_restorable_bucket(simulation: Simulation) -> Cluster {
        let cluster = Cluster::start(simulation).await;
        cluster.store_setting(Setting::Versioning, Versioning::Enabled.document()).await;
        cluster
    }

    async fn store_setting(&self, setting: Setting, document: Option<String>) {
        let change = [(setting, document)].into();
        self.stores[0].change_settings(&self.origin, &self.bucket, change).await.unwrap();
    }

    /// A request to restore to a time between the previous write and the next one.
    async fn restore_point(&self) -> RestoreRequest {
        self.sleep(Duration::from_secs(1)).await;
        let to_ms = self.stores[0].coordinator.now_ms();
        self.sleep(Duration::from_secs(1)).await;
        RestoreRequest { to_ms, ..RestoreRequest::default() }
    }

    /// Requests all remaining pages, and merges them.
    async fn restore_all(&self, request: &RestoreRequest) -> RestorePage {
        let mut merged = RestorePage::default();
        let mut request = request.clone();
        loop {
            let page = self.stores[2].restore_page_of(&self.bucket, &request, PAGE_VERSIONS).await.unwrap();
            merged.totals.add(page.totals);
            merged.failures.extend(page.failures);
            request.cursor = page.cursor;
            if request.cursor.is_none() {
                return merged;
            }
        }
    }

    async fn every_version(&self) -> Vec<ListedVersion> {
        let mut versions = Vec::new();
        let mut next = Some(VersionBound::Key(Bound::Unbounded));
        while let Some(from) = next {
            let prefix = String::new();
            let limit = 1000;
            let page = self.stores[1].scan_versions(&self.bucket, VersionScan::new(prefix, from, limit));
            let page = page.await.unwrap();
            versions.extend(page.entries);
            next = page.resume;
        }
        versions
    }

    async fn put_body(&self, name: &str, metadata: Metadata, body: Body) {
        let key = key(name);
        let put = PutObject { metadata, ..PutObject::default() };
        self.stores[0].put_object(&self.origin, &self.bucket, &key, put, body).await.unwrap();
    }
}

fn group(bytes: u64, keys: &[&str]) -> RestoreGroup {
    let objects = keys.len() as u64;
    let sample = keys.iter().map(ToString::to_string).collect();
    RestoreGroup { objects, bytes, sample }
}

#[test]
fn restore_makes_the_earlier_state_current_and_removes_no_version() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.put("p/unversioned", b"old").await.unwrap();
        cluster.store_setting(Setting::Versioning, Versioning::Enabled.document()).await;
        for name in ["outside", "p/deleted", "p/overwritten", "p/recreated", "p/same"] {
            cluster.put(name, b"older").await.unwrap();
            cluster.put(name, b"old").await.unwrap();
        }
        cluster.delete("p/recreated").await.unwrap();
        let prefix = "p/".to_owned();
        let request = RestoreRequest { prefix, ..cluster.restore_point().await };
        for name in ["outside", "p/created", "p/overwritten", "p/recreated", "p/temporary", "p/unversioned"] {
            cluster.put(name, b"newer").await.unwrap();
        }
        cluster.delete("p/deleted").await.unwrap();
        cluster.delete("p/temporary").await.unwrap();
        let before_restore = cluster.restore_point().await;
        let before = cluster.every_version().await;

        let preview = cluster.restore_all(&RestoreRequest { dry_run: true, ..request.clone() }).await;
        assert_eq!(preview.totals.roll_back, group(6, &["p/overwritten", "p/unversioned"]));
        assert_eq!(preview.totals.undelete, group(3, &["p/deleted"]));
        assert_eq!(preview.totals.hide, group(10, &["p/created", "p/recreated"]));
        assert_eq!(preview.totals.unchanged, group(3, &["p/same"]));
        assert_eq!(cluster.every_version().await, before);

        let keeping_restore = cluster.restore_all(&RestoreRequest { keep_newer: true, ..request.clone() }).await;
        assert_eq!((keeping_restore.totals.changes(), &keeping_restore.totals.keep), (3, &preview.totals.hide));
        for name in ["p/deleted", "p/overwritten", "p/same", "p/unversioned"] {
            assert_eq!(cluster.get(name).await.unwrap(), b"old", "{name}");
        }
        assert_eq!(cluster.get("p/created").await.unwrap(), b"newer");

        let hiding_restore = cluster.restore_all(&request).await;
        assert_eq!((hiding_restore.totals.changes(), &hiding_restore.totals.hide), (2, &preview.totals.hide));
        assert!(matches!(cluster.get("p/created").await, Err(StoreError::DeleteMarker { .. })));
        assert_eq!(cluster.get("outside").await.unwrap(), b"newer");
        assert_eq!(cluster.every_version().await.len(), before.len() + 5);

        assert_eq!(cluster.restore_all(&before_restore).await.totals.changes(), 5);
        assert_eq!(cluster.get("p/overwritten").await.unwrap(), b"newer");
    });
}

#[test]
fn keys_whose_versions_span_pages_are_restored_once() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_restorable_bucket(simulation).await;
        // The numbers of versions before and after the restore point.
        let keys = [("a", 1, 8), ("b", 20, 1), ("c", 0, 16), ("d", 9, 20), ("e", 1, 7), ("f", 0, 9)];
        for (name, before, _) in keys {
            for number in 1..=before {
                cluster.put(name, &[number]).await.unwrap();
            }
        }
        let request = cluster.restore_point().await;
        for (name, _, after) in keys {
            for _ in 0..after {
                cluster.put(name, b"new").await.unwrap();
            }
        }
        let restored = cluster.restore_all(&request).await;
        assert_eq!(restored.totals.roll_back, group(4, &["a", "b", "d", "e"]));
        assert_eq!(restored.totals.hide, group(6, &["c", "f"]));
        for (name, before, _) in keys {
            assert_eq!(cluster.get(name).await.ok(), (before > 0).then(|| vec![before]), "{name}");
        }
        let repetition = cluster.restore_all(&request).await;
        assert_eq!((repetition.totals.changes(), repetition.totals.unchanged.objects), (0, 4));
    });
}

#[test]
fn version_with_the_same_etag_is_restored_only_if_its_metadata_differs() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_restorable_bucket(simulation).await;
        // A restored version gets a retention that its source does not have.
        let mode = Mode::Compliance;
        let period = Period::Days(1);
        let default_retention = Some(DefaultRetention { mode, period });
        for name in ["identical", "retyped"] {
            cluster.put(name, b"same").await.unwrap();
        }
        let upload = cluster.start_upload("multipart").await;
        let part = cluster.upload_part("multipart", &upload, 1, &bytes(1, 3)).await;
        cluster.complete("multipart", &upload, &[part]).await;
        let request = cluster.restore_point().await;
        cluster.store_setting(Setting::ObjectLock, Some(ObjectLock { default_retention }.document())).await;
        let content_type = Some("text/html".to_owned());
        let metadata = Metadata { content_type, ..Metadata::default() };
        cluster.put_body("retyped", metadata, Body::from_bytes("same")).await;
        cluster.put("identical", b"same").await.unwrap();
        cluster.put("multipart", b"short").await.unwrap();
        let blocks = cluster.stored_blocks(&[0, 1, 2]);

        let restored = cluster.restore_all(&request).await;
        assert_eq!(restored.totals.roll_back.sample, ["multipart", "retyped"]);
        assert_eq!(cluster.get("multipart").await.unwrap(), bytes(1, 3));
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), blocks);
        assert_eq!(cluster.restore_all(&request).await.totals.unchanged.objects, 3);
    });
}

#[test]
fn write_of_a_client_during_a_restore_is_never_replaced() {
    let mut reported = 0;
    for delay_ms in (2..60).step_by(3) {
        reported += Simulation::run(delay_ms, |simulation| async move {
            let cluster = Cluster::with_restorable_bucket(simulation).await;
            cluster.put("z", b"old").await.unwrap();
            let request = cluster.restore_point().await;
            // The first page ends before the key `z`.
            for name in ["a"; 8].into_iter().chain(["z"]) {
                cluster.put(name, b"bad").await.unwrap();
            }
            let client = async {
                cluster.sleep(Duration::from_millis(delay_ms)).await;
                cluster.put("z", b"client").await.unwrap();
            };
            let (restored, ()) = join(cluster.restore_all(&request), client).await;
            assert_eq!(cluster.get("z").await.unwrap(), b"client", "{delay_ms}");
            assert_eq!(restored.totals.changes() + restored.failures.len() as u64, 2);
            restored.failures.iter().filter(|failure| failure.modified_concurrently).count()
        });
    }
    assert!(reported > 0);
}

#[test]
fn failed_key_is_reported_and_does_not_stop_the_others() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::with_restorable_bucket(simulation).await;
        cluster.stores[0].encryption_keys.create("office").await.unwrap();
        let id = "office".to_owned();
        let bucket_key = false;
        let context = None;
        let (metadata, body_key) = cluster.seal(Scheme::Gcm, Method::Named { id, bucket_key, context }).await;
        cluster.put_body("a", metadata, Body::from_bytes("old").encrypted(Some(&body_key))).await;
        cluster.put("b", b"old").await.unwrap();
        let request = cluster.restore_point().await;
        for name in ["a", "b"] {
            cluster.put(name, b"new").await.unwrap();
        }
        cluster.stores[0].delete_encryption_key("office").await.unwrap();

        let restored = cluster.restore_all(&request).await;
        let [failure] = &restored.failures[..] else { panic!("{restored:?}") };
        assert!(failure.key == "a" && failure.message.contains("office was deleted"), "{failure:?}");
        assert_eq!(cluster.get("a").await.unwrap(), b"new");
        assert_eq!(cluster.get("b").await.unwrap(), b"old");
    });
}

#[test]
fn public_version_is_not_restored_while_public_acls_are_blocked() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::with_restorable_bucket(simulation).await;
        let mut public = Metadata::default();
        public.internal.insert("x-amz-acl".to_owned(), "public-read".to_owned());
        cluster.put_body("a", public, Body::from_bytes("old")).await;
        let request = cluster.restore_point().await;
        cluster.put("a", b"new").await.unwrap();
        let block = cluster.stores[2].change_settings(
            &cluster.origin,
            &cluster.bucket,
            block_public_access(PublicAccessBlock::ALL),
        );
        block.await.unwrap();

        let restored = cluster.restore_all(&request).await;
        assert!(restored.failures[0].message.contains("BlockPublicAcls"), "{restored:?}");
        assert_eq!(cluster.get("a").await.unwrap(), b"new");
    });
}

#[test]
fn restore_requires_enabled_versioning_and_a_time_in_the_past() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let future = RestoreRequest { to_ms: u64::MAX, ..RestoreRequest::default() };
        for (versioning, request, problem) in [
            (Versioning::Unversioned, RestoreRequest::default(), "never had versioning"),
            (Versioning::Suspended, RestoreRequest::default(), "suspended"),
            (Versioning::Enabled, future, "in the future"),
        ] {
            cluster.store_setting(Setting::Versioning, versioning.document()).await;
            let error = cluster.stores[1].restore_page_of(&cluster.bucket, &request, PAGE_VERSIONS).await.unwrap_err();
            assert!(error.to_string().contains(problem), "{error}");
        }
    });
}

#[test]
fn whole_second_with_writes_is_rejected_with_their_exact_times() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_restorable_bucket(simulation).await;
        let now_ms = cluster.stores[0].coordinator.now_ms();
        cluster.sleep(Duration::from_millis(2100 - now_ms % 1000)).await;
        for number in 10..22 {
            cluster.put(&number.to_string(), b"x").await.unwrap();
            cluster.sleep(Duration::from_millis(2)).await;
        }
        cluster.sleep(Duration::from_secs(2)).await;
        let before = cluster.every_version().await;
        let first_ms = before[0].modified.ms();
        let second_ms = before[0].modified.seconds() * 1000;
        let request = |to_ms, dry_run| RestoreRequest { to_ms, dry_run, ..RestoreRequest::default() };
        let writes = cluster.restore_all(&request(second_ms, true)).await.totals.ambiguous;
        assert_eq!((writes.len(), writes[0].modified_ms, writes[9].key.as_str()), (10, first_ms, "21"));
        let result = cluster.stores[0].restore_page(&cluster.bucket, &request(second_ms, false)).await;
        assert!(result.unwrap_err().to_string().contains(&restore_timestamp(first_ms)));
        assert_eq!(cluster.every_version().await, before);
        for (to_ms, hidden) in [(second_ms + 1000, 0), (first_ms, 11), (second_ms - 1000, 1)] {
            assert_eq!(cluster.restore_all(&request(to_ms, false)).await.totals.hide.objects, hidden);
        }
    });
}

#[test]
fn restore_includes_a_version_from_its_exact_millisecond_on() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_restorable_bucket(simulation).await;
        for content in ["a", "bb", "ccc"] {
            cluster.put("key", content.as_bytes()).await.unwrap();
            cluster.sleep(Duration::from_millis(5)).await;
        }
        let written_ms = cluster.every_version().await[1].modified.ms();
        for (to_ms, bytes) in [(written_ms - 1, 1), (written_ms, 2)] {
            let request = RestoreRequest { to_ms, dry_run: true, ..RestoreRequest::default() };
            assert_eq!(cluster.restore_all(&request).await.totals.roll_back, group(bytes, &["key"]));
        }
    });
}

#[test]
fn restore_reports_the_lifecycle_rules_that_will_expire_its_result() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_restorable_bucket(simulation).await;
        for name in ["a/deleted", "a/overwritten", "a/same", "b/safe"] {
            cluster.put(name, b"old").await.unwrap();
        }
        let mut tagged = Metadata::default();
        tagged.internal.insert(trellis_s3api::tags::HEADER.to_owned(), "kind=draft".to_owned());
        cluster.put_body("tagged", tagged, Body::from_bytes("old")).await;
        let request = cluster.restore_point().await;
        for name in ["a/created", "a/overwritten", "b/safe", "tagged"] {
            cluster.put(name, b"new").await.unwrap();
        }
        cluster.delete("a/deleted").await.unwrap();
        let rules = r#"{"Rules": [
            {"ID": "prefix", "Status": "Enabled", "Filter": {"Prefix": "a/"}, "Expiration": {"Days": 3}},
            {"ID": "tag", "Status": "Enabled", "Filter": {"Tag": {"Key": "kind", "Value": "draft"}}, "Expiration": {"Days": 3}},
            {"ID": "disabled", "Status": "Disabled", "Filter": {}, "Expiration": {"Days": 1}},
            {"ID": "old", "Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}]}"#;
        let document = Kind::Lifecycle.parse(&cluster.bucket.name, rules).unwrap();
        cluster.store_setting(Setting::Lifecycle, Some(document.text)).await;

        // A preview, the restore, and a repetition that finds everything restored.
        for dry_run in [true, false, false] {
            let request = RestoreRequest { dry_run, ..request.clone() };
            let expiring = cluster.restore_all(&request).await.totals.expiring;
            let actual: Vec<_> = expiring.iter().map(|expiry| (&*expiry.rule, expiry.objects)).collect();
            assert_eq!(actual, [("prefix", 3), ("tag", 1)]);
            assert!(expiring.iter().all(|expiry| expiry.first_ms >= request.to_ms + 2 * DAY_MS));
        }
    });
}
