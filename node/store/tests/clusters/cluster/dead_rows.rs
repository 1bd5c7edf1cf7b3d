//! Listings of ranges that consist mostly of dead rows.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use trellis_cluster::Limits;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite, KeyRange, Tombstones};
use trellis_s3api::store::scan::{Scan, UploadBound, UploadScan};
use trellis_s3api::store::versions::{DeleteObject, VersionBound, VersionScan};
use trellis_s3api::store::{NewUpload, ObjectStore};

use super::{Cluster, RARE_REPAIRS_MS, SETTLE_TIME, Simulation, key, origin};

/// The node that stores nothing.
const GATEWAY: usize = 3;
const ROWS: usize = 400;
const LIVE: [usize; 2] = [150, 390];

#[derive(Clone, Copy, Debug)]
enum Table {
    Objects,
    /// The current objects of a versioned bucket, between delete markers.
    Current,
    Versions,
    Uploads,
    Items,
}

fn name(number: usize) -> String {
    format!("{number:040}")
}

impl Cluster {
    /// The bytes that a node has sent and received.
    pub(super) fn exchanged_bytes(&self, node: usize) -> u64 {
        let sent = |from, to| self.world.network.sent_bytes(self.peer_id(from), self.peer_id(to));
        (0..self.nodes.len()).map(|other| sent(node, other) + sent(other, node)).sum()
    }

    async fn with_dead_rows(simulation: &Simulation, table: Table, scan_max_rows: usize) -> Self {
        let limits = Limits { repair_interval_ms: RARE_REPAIRS_MS, scan_max_rows, ..Limits::default() };
        let cluster = Cluster::start_with_limits(simulation, 4, 3, limits).await;
        if let Table::Current | Table::Versions = table {
            cluster.enable_object_lock().await;
        }
        for number in LIVE {
            cluster.add_row(table, number, true).await;
        }
        let dead = stream::iter((0..ROWS).filter(|number| !LIVE.contains(number)));
        dead.for_each_concurrent(32, |number| cluster.add_row(table, number, false)).await;
        simulation.sleep(SETTLE_TIME).await;
        cluster
    }

    async fn add_row(&self, table: Table, number: usize, is_live: bool) {
        let store = &self.nodes[0].store;
        let bucket = &self.bucket;
        let sort = name(number);
        let origin = origin();
        let key = key(&sort);
        match table {
            Table::Objects | Table::Current | Table::Versions if is_live => {
                self.put(0, &sort, &Bytes::new()).await.unwrap()
            }
            Table::Objects | Table::Current => {
                self.put(0, &sort, &Bytes::new()).await.unwrap();
                self.delete(0, &sort).await.unwrap();
            }
            Table::Versions => {
                let marker = store.delete_object(&origin, bucket, &key, DeleteObject::default()).await;
                let by_id = DeleteObject { version: marker.unwrap().version, ..DeleteObject::default() };
                store.delete_object(&origin, bucket, &key, by_id).await.unwrap();
            }
            Table::Uploads => {
                let id = store.create_upload(&origin, bucket, &key, NewUpload::default()).await.unwrap();
                if !is_live {
                    store.abort_upload(&origin, bucket, &key, &id).await.unwrap();
                }
            }
            Table::Items => {
                let partition = "queue".to_owned();
                let key = ItemKey { partition, sort };
                let token = store.read_item(bucket, &key).await.unwrap().map(|item| item.token);
                let value = is_live.then(Bytes::new);
                store.write_items(bucket, vec![ItemWrite { key, token, value }]).await.unwrap();
            }
        }
    }

    /// The keys in the first page of a listing.
    async fn first_page_keys(&self, node: usize, table: Table) -> Vec<String> {
        let store = &self.nodes[node].store;
        let bucket = &self.bucket;
        let prefix = String::new();
        let from = Bound::Unbounded;
        let limit = 1000;
        match table {
            Table::Objects | Table::Current => {
                let page = store.scan(bucket, Scan { prefix, from, limit, until: None }).await.unwrap();
                page.entries.iter().map(|entry| entry.key.to_string()).collect()
            }
            Table::Versions => {
                let from = VersionBound::Key(from);
                let page = store.scan_versions(bucket, VersionScan::new(prefix, from, limit)).await.unwrap();
                page.entries.iter().map(|entry| entry.key.to_string()).collect()
            }
            Table::Uploads => {
                let from = UploadBound::Key(from);
                let page = store.scan_uploads(bucket, UploadScan { prefix, from, limit }).await.unwrap();
                page.entries.iter().map(|entry| entry.key.to_string()).collect()
            }
            Table::Items => {
                let page =
                    store.read_items(bucket, "queue", &KeyRange::default(), limit, Tombstones::MayOmit).await.unwrap();
                let live = page.entries.into_iter().filter(|(_, item)| item.values.iter().any(Option::is_some));
                live.map(|(key, _)| key).collect()
            }
        }
    }
}

#[test]
fn dead_rows_do_not_cross_the_network() {
    for table in [Table::Objects, Table::Current, Table::Versions, Table::Uploads, Table::Items] {
        Simulation::run(1, move |simulation| async move {
            let cluster = Cluster::with_dead_rows(&simulation, table, 1000).await;
            for node in [0, GATEWAY] {
                let before = cluster.exchanged_bytes(node);
                assert_eq!(cluster.first_page_keys(node, table).await, LIVE.map(name), "{table:?}");
                let bytes = cluster.exchanged_bytes(node) - before;
                assert!(bytes < 10_000, "{table:?} at {node}: {bytes} bytes");
            }
        });
    }
}

#[test]
fn listing_is_correct_if_the_replicas_omit_different_rows() {
    for table in [Table::Objects, Table::Current, Table::Items] {
        Simulation::run(2, move |simulation| async move {
            let mut cluster = Cluster::with_dead_rows(&simulation, table, 1000).await;
            cluster.nodes[2].process.crash();
            cluster.add_row(table, LIVE[0], false).await;
            cluster.add_row(table, 7, true).await;
            cluster.nodes[0].process.crash();
            cluster.restart(2, cluster.nodes[2].durable.rows.clone());
            assert_eq!(cluster.first_page_keys(2, table).await, [7, LIVE[1]].map(name), "{table:?}");
        });
    }
}

#[test]
fn many_pages_of_finished_uploads_take_one_round_trip() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_dead_rows(&simulation, Table::Uploads, 16).await;
        cluster.slow_down_uplinks();
        let started = simulation.now();
        assert_eq!(cluster.first_page_keys(GATEWAY, Table::Uploads).await, LIVE.map(name));
        assert!(simulation.now() - started < Duration::from_millis(60));
    });
}

#[test]
fn bucket_deletion_finds_an_object_behind_tombstones_without_transferring_them() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::with_dead_rows(&simulation, Table::Objects, 16).await;
        for (number, expected) in LIVE.into_iter().zip([Err(StoreError::BucketNotEmpty), Ok(())]) {
            cluster.delete(0, &name(number)).await.unwrap();
            simulation.sleep(SETTLE_TIME).await;
            let store = &cluster.nodes[GATEWAY].store;
            let before = cluster.exchanged_bytes(GATEWAY);
            assert_eq!(store.delete_bucket(&origin(), &cluster.bucket).await, expected);
            let bytes = cluster.exchanged_bytes(GATEWAY) - before;
            assert!(bytes < 20_000, "{bytes} bytes");
        }
    });
}
