//! Corrupt rows and salvage in a versioned bucket.
//!
//! *Salvage* is the offline command that rebuilds a row store from its readable rows. A key's *current row* has a copy
//! of its newest version, and a *mark* records that this copy may be outdated. The table `HEADS` stores rows without
//! their inline bodies.
//!
//! A *legacy* version is an object that was written before versioning was enabled.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::keyspace::{PREFIX_BYTES, physical};
use trellis_cluster::salvage::{Salvaged, salvage};
use trellis_cluster::wire::encode;
use trellis_env::tags::table::{DISAGREEMENTS, HEADS, INLINE_BODIES};
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, LockChange};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::annotations::{AnnotationName, AnnotationScan, PutAnnotation};
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{ObjectAddress, ObjectStore, PutObject};
use trellis_spec::row::{BucketId, Placement};
use trellis_storage::salvage::Remains;
use trellis_storage::{CORRUPT_VALUE, Change, RowsError, corrupt_key};

use super::{Cluster, Simulation, key, origin};

const REPAIR_TIME: Duration = Duration::from_secs(30);

fn body(byte: u8) -> Bytes {
    vec![byte; 100].into()
}

impl Cluster {
    pub(super) async fn enable_object_lock(&self) {
        let change = SettingsChange::from([
            (Setting::Versioning, Versioning::Enabled.document()),
            (Setting::ObjectLock, Some(ObjectLock::default().document())),
        ]);
        let store = &self.nodes[0].store;
        store.change_settings(&origin(), &self.bucket, change).await.unwrap();
    }

    /// Corrupts some rows of the first node, salvages the rest, and restarts the node with the result.
    pub(super) async fn salvage_without(
        &mut self,
        simulation: &Simulation,
        is_lost: impl Fn(&[u8]) -> bool,
    ) -> Salvaged {
        let directory = tempfile::tempdir().unwrap();
        let [empty, corrupt_store, scratch, more_scratch] = ["empty", "damaged", "scratch", "more"].map(|name| {
            let path = directory.path().join(name);
            std::fs::create_dir(&path).unwrap();
            path
        });
        std::fs::create_dir(empty.join("log")).unwrap();
        let no_remains = Remains::read(&empty, &scratch).unwrap();
        let mut store = no_remains.replacement(&corrupt_store, self.nodes[0].process.env().random).unwrap();
        let before = self.stored_rows();
        for (key, value) in before.clone() {
            let value = if is_lost(&key) { Bytes::from_static(CORRUPT_VALUE) } else { value };
            store.put(key, value).unwrap();
        }
        store.close().unwrap();

        let mut after = BTreeMap::from_iter(before.into_iter().map(|(key, _)| (key, Change::Remove)));
        let mut put = |key, value| {
            after.insert(key, Change::Put(value));
            Ok(())
        };
        let salvaged = salvage(&Remains::read(&corrupt_store, &more_scratch).unwrap(), &mut put).unwrap();
        let rows = &self.nodes[0].coordinator.replica.cells().rows;
        rows.apply(after.into_iter().collect()).unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        self.restart(0, self.nodes[0].durable.rows.clone());
        salvaged
    }

    pub(super) async fn enable_versioning(&self) {
        let change = SettingsChange::from([(Setting::Versioning, Versioning::Enabled.document())]);
        let store = &self.nodes[0].store;
        store.change_settings(&origin(), &self.bucket, change).await.unwrap();
    }

    pub(super) async fn put_version(&self, name: &str, body: &Bytes) -> VersionId {
        let origin = origin();
        let key = key(name);
        let body = Body::from_bytes(body.clone());
        let store = &self.nodes[0].store;
        let put = store.put_object(&origin, &self.bucket, &key, PutObject::default(), body);
        VersionId::from_metadata(&put.await.unwrap().info.metadata).unwrap_or_else(VersionId::null)
    }

    pub(super) async fn delete_version(&self, name: &str, id: &VersionId, bypass: bool) -> Result<(), StoreError> {
        let request = DeleteObject {
            version: Some(id.clone()),
            bypass: if bypass { Bypass::Governance } else { Bypass::None },
            ..DeleteObject::default()
        };
        let store = &self.nodes[0].store;
        store.delete_object(&origin(), &self.bucket, &key(name), request).await.map(drop)
    }

    pub(super) async fn listed_keys(&self) -> Result<Vec<String>, StoreError> {
        let mut keys: Vec<String> = Vec::new();
        loop {
            let scan = Scan {
                prefix: String::new(),
                from: keys.last().cloned().map_or(Bound::Unbounded, Bound::Excluded),
                limit: 1,
                until: None,
            };
            match self.nodes[0].store.scan(&self.bucket, scan).await?.entries.first() {
                Some(entry) => keys.push(entry.key.to_string()),
                None => return Ok(keys),
            }
        }
    }

    /// Corrupts rows of the first node, of which there must be some.
    pub(super) fn corrupt_all(&self, is_lost: impl Fn(&[u8]) -> bool) {
        assert_ne!(self.corrupt_on_node(0, is_lost), 0);
    }

    /// Flags rows as corrupt, as log compaction does, and lists them for repair, as the scrub does. Returns their
    /// number.
    pub(super) fn corrupt_on_node(&self, node: usize, is_lost: impl Fn(&[u8]) -> bool) -> usize {
        let rows = &self.nodes[node].coordinator.replica.cells().rows;
        let mut corrupt_keys = rows.keys(&[], &[u8::MAX], usize::MAX).unwrap().value;
        corrupt_keys.retain(|key| is_lost(key));
        let count = corrupt_keys.len();
        for key in corrupt_keys {
            let change = match key[0] {
                INLINE_BODIES => Change::Remove,
                _ => Change::Put(Bytes::from_static(CORRUPT_VALUE)),
            };
            let corruption_record = (corrupt_key(&key), Change::Put(Bytes::new()));
            rows.apply(vec![(key, change), corruption_record]).unwrap();
        }
        count
    }

    pub(super) fn stored_rows(&self) -> Vec<(Bytes, Bytes)> {
        let rows = &self.nodes[0].coordinator.replica.cells().rows;
        rows.scan(&[], &[u8::MAX], usize::MAX).unwrap().value
    }
}

/// Whether a key of the row store is in `table` and belongs to a replicated row whose key starts with `letter`.
pub(super) fn is_in(stored_key: &[u8], table: u8, letter: u8) -> bool {
    stored_key[0] == table && stored_key.get(PREFIX_BYTES) == Some(&letter)
}

#[test]
fn corrupt_current_rows_version_rows_and_marks_are_repaired() {
    for letter in [Some(b'c'), Some(b'v'), None] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            cluster.enable_object_lock().await;
            for byte in [1, 2] {
                cluster.put(0, "a", &body(byte)).await.unwrap();
            }
            simulation.sleep(Duration::from_secs(1)).await;
            let coordinator = &cluster.nodes[0].coordinator;
            let mut keys: Vec<Bytes> = cluster.stored_rows().into_iter().map(|(key, _)| key).collect();
            keys.retain(|key| letter.is_some_and(|letter| is_in(key, HEADS, letter)));
            if letter.is_none() {
                let id = BucketId(cluster.bucket.id.0);
                let partition = coordinator.place(&Placement::Index(id, 0)).partition;
                let epoch = coordinator.replica.epoch(partition).unwrap();
                keys.push(physical(DISAGREEMENTS, epoch, &[&id.0[..], b"a"].concat()));
            }
            assert!(!keys.is_empty());
            let rows = &coordinator.replica.cells().rows;
            for key in &keys {
                let marker = Change::Put(Bytes::from_static(CORRUPT_VALUE));
                rows.apply(vec![(key.clone(), marker)]).unwrap();
                assert!(matches!(rows.get(key), Err(RowsError::Corrupt)));
            }
            assert_eq!(cluster.get(0, "a").await.unwrap(), body(2));
            simulation.sleep(REPAIR_TIME).await;
            assert!(keys.iter().all(|key| rows.get(key).is_ok()), "{letter:?}");
            assert_eq!(coordinator.replica.repairs().corrupt.get().count, 0);
            cluster.nodes[2].process.crash();
            assert_eq!(cluster.get(0, "a").await.unwrap(), body(2));
        });
    }
}

#[test]
fn different_rows_of_one_key_that_are_corrupt_on_two_replicas_are_repaired() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.enable_object_lock().await;
        for byte in [1, 2] {
            cluster.put(0, "a", &body(byte)).await.unwrap();
        }
        simulation.sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.corrupt_on_node(0, |row| is_in(row, HEADS, b'c')), 1);
        assert_eq!(cluster.corrupt_on_node(1, |row| is_in(row, HEADS, b'v')), 2);
        simulation.sleep(REPAIR_TIME).await;
        for node in [0, 1] {
            assert_eq!(cluster.corrupt_rows(node), [""; 0]);
        }
        cluster.nodes[2].process.crash();
        assert_eq!(cluster.get(0, "a").await.unwrap(), body(2));
    });
}

#[test]
fn salvage_rebuilds_current_rows_and_keeps_object_lock_when_settings_are_lost() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.enable_object_lock().await;
        for byte in [1, 2] {
            cluster.put(0, "a", &body(byte)).await.unwrap();
        }
        let origin = origin();
        let name = key("a");
        let hold = LockChange::LegalHold(true);
        let request = cluster.nodes[0].store.change_lock(&origin, ObjectAddress::current(&cluster.bucket, &name), hold);
        request.await.unwrap();
        cluster.put(0, "b", &body(3)).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;

        let is_lost = |key: &[u8]| is_in(key, INLINE_BODIES, b'b') || (is_in(key, HEADS, b'c') && key.ends_with(b"a"));
        let salvaged = cluster.salvage_without(&simulation, is_lost).await;
        let lost = ["the record of the current version of s3://bucket/a", "the settings of bucket bucket"];
        assert_eq!((salvaged.objects, salvaged.lost), (3, lost.map(str::to_owned).into()));

        let store = &cluster.nodes[0].store;
        let settings = store.buckets.settings_uncached(&cluster.bucket).await.unwrap();
        assert_eq!(settings.versioning(), Versioning::Enabled);
        assert!(settings.object_lock().is_some());
        assert_eq!(cluster.get(0, "a").await.unwrap(), body(2));
        assert_eq!(store.delete_bucket(&origin, &cluster.bucket).await, Err(StoreError::BucketNotEmpty));
    });
}

#[test]
fn a_single_node_lists_and_deletes_a_version_whose_body_is_lost() {
    for (is_legacy, letter) in [(true, b'o'), (false, b'v')] {
        Simulation::run(3, |simulation| async move {
            let cluster = Cluster::start(&simulation, 1, 1).await;
            if !is_legacy {
                cluster.enable_object_lock().await;
            }
            let old = cluster.put_version("a", &body(1)).await;
            cluster.enable_object_lock().await;
            cluster.corrupt_all(|key| is_in(key, INLINE_BODIES, letter));
            let new = cluster.put_version("a", &body(2)).await;
            cluster.delete_version("a", &new, false).await.unwrap();
            assert_eq!(cluster.listed_keys().await.unwrap(), ["a"]);
            simulation.sleep(REPAIR_TIME).await;
            assert!(matches!(cluster.get(0, "a").await, Err(StoreError::Unavailable(_))));
            assert!(!cluster.corrupt_rows(0).is_empty());

            // The lock is part of the metadata, and still applies.
            let store = &cluster.nodes[0].store;
            let origin = origin();
            let name = key("a");
            let hold = |is_on| {
                store.change_lock(&origin, ObjectAddress::current(&cluster.bucket, &name), LockChange::LegalHold(is_on))
            };
            hold(true).await.unwrap();
            assert_eq!(cluster.delete_version("a", &old, true).await, Err(StoreError::ObjectLocked));
            hold(false).await.unwrap();
            cluster.delete_version("a", &old, false).await.unwrap();
            assert_eq!(cluster.listed_keys().await.unwrap(), [""; 0]);
            simulation.sleep(REPAIR_TIME).await;
            assert_eq!(cluster.corrupt_rows(0), [""; 0]);
        });
    }
}

#[test]
fn a_single_node_restores_the_body_of_a_current_version_from_its_copy() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.enable_versioning().await;
        cluster.put_version("a", &body(1)).await;
        cluster.corrupt_all(|key| is_in(key, INLINE_BODIES, b'v'));
        simulation.sleep(REPAIR_TIME).await;
        let new = cluster.put_version("a", &body(2)).await;
        cluster.delete_version("a", &new, false).await.unwrap();
        assert_eq!(cluster.get(0, "a").await, Ok(body(1)));
    });
}

impl Cluster {
    /// Corrupts the metadata of the version at index `position`, counting from the newest one.
    fn corrupt_version(&self, position: usize) {
        let rows = self.stored_rows().into_iter().map(|(key, _)| key);
        let rows: Vec<Bytes> = rows.filter(|key| is_in(key, HEADS, b'v')).collect();
        self.corrupt_all(|key| *key == rows[position]);
    }

    pub(super) async fn set_legal_hold(&self, name: &str, is_on: bool) {
        let origin = origin();
        let key = key(name);
        let change = LockChange::LegalHold(is_on);
        let request = self.nodes[0].store.change_lock(&origin, ObjectAddress::current(&self.bucket, &key), change);
        request.await.unwrap();
    }
}

#[test]
fn a_client_deletes_a_version_whose_metadata_is_lost_in_a_bucket_without_object_lock() {
    for is_current in [false, true] {
        Simulation::run(5, |simulation| async move {
            let cluster = Cluster::start(&simulation, 1, 1).await;
            cluster.enable_versioning().await;
            let ids = [cluster.put_version("a", &body(1)).await, cluster.put_version("a", &body(2)).await];
            cluster.corrupt_version(usize::from(!is_current));
            cluster.delete_version("a", &ids[usize::from(is_current)], false).await.unwrap();
            assert_eq!(cluster.get(0, "a").await, Ok(body(if is_current { 1 } else { 2 })));
            assert_eq!(cluster.listed_keys().await.unwrap(), ["a"]);
            simulation.sleep(REPAIR_TIME).await;
            assert_eq!(cluster.corrupt_rows(0), [""; 0]);
        });
    }
}

#[test]
fn only_an_operator_discards_a_version_whose_lock_is_lost() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.enable_object_lock().await;
        let lost = cluster.put_version("a", &body(1)).await;
        let intact = cluster.put_version("a", &body(2)).await;
        cluster.corrupt_version(1);
        simulation.sleep(REPAIR_TIME).await;
        for bypass in [false, true] {
            let Err(StoreError::Unavailable(message)) = cluster.delete_version("a", &lost, bypass).await else {
                panic!("a version with an unknown lock was deleted");
            };
            assert!(message.contains("trellis repair discard"), "{message}");
        }
        let store = &cluster.nodes[0].store;
        let name = key("a");
        assert_eq!(store.discard_version(&cluster.bucket, &name, &intact).await, Ok(false));
        assert_eq!(store.discard_version(&cluster.bucket, &name, &lost).await, Ok(true));
        assert_eq!(cluster.get(0, "a").await, Ok(body(2)));
        simulation.sleep(REPAIR_TIME).await;
        assert_eq!(cluster.corrupt_rows(0), [""; 0]);
    });
}

#[test]
fn a_single_node_restores_a_current_version_and_its_lock_unless_the_copy_is_outdated() {
    for is_outdated in [false, true] {
        Simulation::run(7, |simulation| async move {
            let cluster = Cluster::start(&simulation, 1, 1).await;
            cluster.enable_object_lock().await;
            let id = cluster.put_version("a", &body(1)).await;
            cluster.set_legal_hold("a", true).await;
            simulation.sleep(Duration::from_secs(1)).await;
            if is_outdated {
                // The mark that a change leaves until the current row has been updated.
                let mut rows = cluster.stored_rows().into_iter().map(|(key, _)| key);
                let current = rows.find(|key| is_in(key, HEADS, b'c')).unwrap();
                let mark = [&[DISAGREEMENTS][..], &current[1..PREFIX_BYTES], &cluster.bucket.id.0, b"a"].concat();
                let rows = &cluster.nodes[0].coordinator.replica.cells().rows;
                rows.apply(vec![(mark.into(), Change::Put(encode(&())))]).unwrap();
            }
            cluster.corrupt_version(0);
            simulation.sleep(REPAIR_TIME).await;
            assert_eq!(cluster.corrupt_rows(0).len(), usize::from(is_outdated));
            if !is_outdated {
                assert_eq!(cluster.get(0, "a").await, Ok(body(1)));
                assert_eq!(cluster.listed_keys().await.unwrap(), ["a"]);
                assert_eq!(cluster.delete_version("a", &id, true).await, Err(StoreError::ObjectLocked));
                cluster.set_legal_hold("a", false).await;
                cluster.delete_version("a", &id, false).await.unwrap();
            }
        });
    }
}

#[test]
fn a_locked_annotation_is_listed_although_its_text_is_lost_and_the_disk_is_full() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.enable_object_lock().await;
        cluster.put_version("a", &body(1)).await;
        let store = &cluster.nodes[0].store;
        let origin = origin();
        let object = key("a");
        let put = PutAnnotation { name: AnnotationName::parse("note").unwrap(), object: WriteCondition::none() };
        let request = store.put_annotation(
            &origin,
            ObjectAddress::current(&cluster.bucket, &object),
            put,
            Body::from_bytes("text"),
            Bypass::None,
        );
        request.await.unwrap();
        cluster.corrupt_all(|key| is_in(key, INLINE_BODIES, b'a'));
        cluster.set_legal_hold("a", true).await;
        // The store notices the full disk after its next commit.
        cluster.nodes[0].durable.rows.set_full(true);
        while cluster.put(0, "b", &body(2)).await.is_ok() {}
        let listing =
            store.list_annotations(ObjectAddress::current(&cluster.bucket, &object), AnnotationScan::first(10)).await;
        assert_eq!(listing.unwrap().entries.len(), 1);
    });
}
