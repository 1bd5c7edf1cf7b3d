//! Listings over a row whose intact replicas are no quorum.

use std::ops::Bound;

use trellis_cluster::replica::Payload;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::{HEADS, INLINE_BODIES};
use trellis_s3api::query::Filter;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::listing::{Query, list_objects};
use trellis_s3api::store::search::Search;
use trellis_s3api::store::versions::{VersionBound, VersionScan};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::row::{BucketId, Placement};
use trellis_store::RestoreRequest;
use trellis_store::common::support::CoordinatorExt;

use super::{BODY, HALF_MINUTE, SECOND, corrupt_middle, put_all, with_split};
use crate::cluster::{Cluster, origin};

const INTACT: u64 = 3000;
const PLACEHOLDER: u64 = 1;

async fn object_sizes(cluster: &Cluster, node: usize) -> Vec<u64> {
    let query = Query::first_page("", 10);
    let listing = list_objects(&cluster.nodes[node].store, &cluster.bucket, query).await.unwrap();
    listing.entries.iter().map(|entry| entry.item().unwrap().size).collect()
}

/// Lists one version per page, with the markers that a client sends.
pub(super) async fn version_sizes(cluster: &Cluster, node: usize) -> Vec<u64> {
    let mut sizes = Vec::new();
    let mut next = Some(VersionBound::Key(Bound::Unbounded));
    while let Some(from) = next {
        let scan = VersionScan::new(String::new(), from, 1);
        let page = cluster.nodes[node].store.scan_versions(&cluster.bucket, scan).await.unwrap();
        next = page.resume;
        for entry in page.entries {
            sizes.push(entry.object.unwrap().size);
            next = Some(VersionBound::After(entry.key.to_string(), entry.version));
        }
    }
    sizes
}

/// Corrupts all rows of the key `middle` in one table of node 0.
fn corrupt_key(cluster: &Cluster, table: u8) {
    cluster.corrupt_all(|row| row[0] == table && row.windows(6).any(|part| part == b"middle"));
}

#[test]
fn corrupt_key_is_listed_as_a_placeholder_until_the_offline_replica_returns() {
    for kind in ["plain", "versioned", "null version", "sharded"] {
        Simulation::run(1, move |simulation| async move {
            let mut cluster = match kind {
                "sharded" => with_split(&simulation, 2).await,
                _ => Cluster::three_nodes(&simulation).await,
            };
            if kind == "versioned" {
                cluster.enable_versioning().await;
            }
            put_all(&simulation, &cluster).await;
            if kind == "null version" {
                cluster.enable_versioning().await;
            }
            cluster.nodes[1].process.crash();
            corrupt_key(&cluster, HEADS);
            simulation.sleep(2 * HALF_MINUTE).await;
            for node in [0, 2] {
                let started = simulation.now();
                assert_eq!(object_sizes(&cluster, node).await, [INTACT, PLACEHOLDER, INTACT], "{kind}");
                assert!(simulation.now() - started < 2 * SECOND, "{kind}");
                assert_eq!(version_sizes(&cluster, node).await, [INTACT, PLACEHOLDER, INTACT], "{kind}");
                let error = cluster.get(node, "middle").await.unwrap_err().to_string();
                assert!(error.contains("corrupt"), "{kind}: {error}");
                // The placeholder does not match, but the object does.
                let search = Search {
                    prefix: String::new(),
                    from: String::new(),
                    limit: 10,
                    filter: Some(Filter::parse("size > 1").unwrap()),
                };
                let found = cluster.nodes[node].store.search(&cluster.bucket, search).await;
                assert!(found.is_err(), "{kind}");
            }
            cluster.restart(1, cluster.nodes[1].durable.rows.clone());
            simulation.sleep(HALF_MINUTE).await;
            assert_eq!(version_sizes(&cluster, 0).await, [INTACT; 3], "{kind}");
            assert_eq!(cluster.get(0, "middle").await, Ok(BODY));
        });
    }
}

#[test]
fn version_whose_only_reachable_copy_is_corrupt_is_listed_but_stops_a_restore() {
    for table in [HEADS, INLINE_BODIES] {
        Simulation::run(2, move |simulation| async move {
            let mut cluster = Cluster::three_nodes(&simulation).await;
            cluster.enable_versioning().await;
            simulation.sleep(SECOND).await;
            cluster.nodes[2].process.crash();
            put_all(&simulation, &cluster).await;
            // The coordinator stops resending the writes to node 2.
            simulation.sleep(HALF_MINUTE).await;
            let request = RestoreRequest { to_ms: cluster.nodes[0].coordinator.now_ms(), ..RestoreRequest::default() };
            cluster.nodes[1].process.crash();
            corrupt_key(&cluster, table);
            cluster.restart(2, cluster.nodes[2].durable.rows.clone());
            simulation.sleep(2 * HALF_MINUTE).await;
            assert_eq!(object_sizes(&cluster, 2).await, [INTACT, PLACEHOLDER, INTACT]);
            assert_eq!(version_sizes(&cluster, 2).await, [INTACT, PLACEHOLDER, INTACT]);
            let restored = cluster.nodes[2].store.restore_page(&cluster.bucket, &request).await;
            assert!(restored.is_err_and(|error| error.to_string().contains("corrupt")));
        });
    }
}

#[test]
fn incomplete_page_is_a_rejection_for_earlier_releases_and_bucket_deletions() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.put(0, "middle", &BODY).await.unwrap();
        corrupt_middle(&cluster, HEADS);
        let node = &cluster.nodes[0];
        let bucket = BucketId(cluster.bucket.id.0);
        let from = bucket.objects_from(b"");
        let to = bucket.objects_from(b"z");
        let limit = 10;
        let gate = None;
        let place = node.coordinator.place(&Placement::Index(bucket, 0));
        let envelope = place.envelope(Call::Summarize { from, to, limit, gate });
        let (reply, _) = node.coordinator.replica.serve_call(envelope, Payload::Nothing).await;
        assert_eq!(reply, CallReply::Failed);
        assert!(node.store.delete_bucket(&origin(), &cluster.bucket).await.is_err());
        assert_eq!(object_sizes(&cluster, 0).await, [PLACEHOLDER]);
    });
}
