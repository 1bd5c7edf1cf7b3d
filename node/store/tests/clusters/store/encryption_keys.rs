//! Creating, rotating and deleting the cluster's encryption keys.

use std::pin::pin;
use std::time::Duration;

use trellis_cluster::Limits;
use trellis_cluster::object_row;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::encryption::{DEFAULT_KEY, KeyRing, Method, Scheme, Seal, SecretKey};
use trellis_s3api::error::StoreError;
use trellis_spec::register::Content;
use trellis_spec::row::{Address, Annotation, BlockName, Body, BucketId, Inline, NeededBy, Object, Row};
use trellis_store::common::support::CoordinatorExt;
use trellis_store::{ClusterStore, SecretError};

use super::three_nodes;

async fn key(store: &ClusterStore, name: &str, version: Option<u32>) -> Option<(u32, SecretKey)> {
    let found = store.cluster_key(name, version).await.unwrap();
    found.map(|key| (key.version, key.secret))
}

#[test]
fn every_node_has_all_versions_of_a_key_until_it_is_deleted() {
    Simulation::run(1, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        assert_eq!(key(&stores[0], "office", None).await, None);
        stores[0].encryption_keys.create("office").await.unwrap();
        let duplicate = stores[1].encryption_keys.create("office").await;
        assert!(matches!(duplicate, Err(SecretError::Exists(_))));
        let first = key(&stores[1], "office", None).await;
        assert_eq!(first.as_ref().map(|(version, _)| *version), Some(1));

        assert_eq!(stores[2].encryption_keys.rotate("office").await.unwrap().version, 2);
        // A node that has cached only the old version must still find the new one.
        let second = key(&stores[1], "office", Some(2)).await;
        assert!(second.is_some() && second == key(&stores[0], "office", None).await);
        assert_eq!(key(&stores[2], "office", Some(1)).await, first);

        stores[0].delete_encryption_key("office").await.unwrap();
        assert_eq!(key(&stores[0], "office", Some(1)).await, None);
        let result = stores[0].encryption_keys.rotate("office").await;
        assert!(matches!(result, Err(SecretError::NoSuchKey(_))));
    });
}

#[test]
fn default_key_can_be_rotated_but_not_deleted() {
    Simulation::run(2, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        let first = key(&stores[0], DEFAULT_KEY, None).await;
        assert_eq!(first.as_ref().map(|(version, _)| *version), Some(1));
        assert!(matches!(stores[0].delete_encryption_key(DEFAULT_KEY).await, Err(SecretError::IsDefault)));
        assert_eq!(stores[0].encryption_keys.rotate(DEFAULT_KEY).await.unwrap().version, 2);
        assert_eq!(stores[0].encryption_keys.rotate(DEFAULT_KEY).await.unwrap().version, 3);
        assert_eq!(key(&stores[1], DEFAULT_KEY, Some(1)).await, first);
        assert_eq!(key(&stores[1], DEFAULT_KEY, None).await.map(|(version, _)| version), Some(3));
        let summaries = stores[2].encryption_keys.list().await.unwrap();
        assert_eq!(summaries.iter().map(|key| (&*key.name, key.version)).collect::<Vec<_>>(), [(DEFAULT_KEY, 3)]);
    });
}

/// The rows of an object and of an annotation that were encrypted under the newest version of this key.
async fn rows_under(store: &ClusterStore, name: &str) -> [Content<Row>; 2] {
    let wrapping = store.cluster_key(name, None).await.unwrap().unwrap();
    let method = Method::Named { id: name.to_owned(), bucket_key: false, context: None };
    let (seal, _) = Seal::new(store, Scheme::Ctr, method, &wrapping);
    let object = Object {
        version: store.coordinator.fresh_version(),
        modified_ms: 0,
        size: 0,
        etag: String::new(),
        headers: seal.to_internal_metadata(),
        body: Body::Inline(Inline { digest: BlockName::default(), bytes: None }),
    };
    let annotation = Row::Annotation(Annotation {
        needed_by: NeededBy::Version {
            row: Address::object(BucketId::default(), 1, b"letter"),
            version: object.version,
            until: 0,
        },
        text: object.clone(),
    });
    [object_row(object), annotation].map(Content::Value)
}

async fn admit(store: &ClusterStore, row: &Content<Row>) -> Result<(), StoreError> {
    let address = || Address::object(BucketId::default(), 1, b"letter");
    store.encryption_keys.permit(address, row, u64::MAX).await.map(drop)
}

#[test]
fn other_nodes_admit_no_write_with_a_key_once_its_deletion_has_started() {
    Simulation::run(3, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        stores[0].encryption_keys.create("office").await.unwrap();
        let rows = rows_under(&stores[1], "office").await;
        for row in &rows {
            admit(&stores[1], row).await.unwrap();
        }

        // The deletion waits for nodes that still have the key cached.
        let mut deletion = pin!(stores[0].delete_encryption_key("office"));
        let ttl = Duration::from_millis(Limits::default().metadata_cache_ttl_ms);
        let clock = stores[1].coordinator.env.clock.clone();
        tokio::select! {
            biased;
            _ = &mut deletion => panic!("the deletion did not wait"),
            () = clock.sleep(ttl * 2) => {}
        }
        for row in &rows {
            assert!(admit(&stores[1], row).await.is_err());
        }
        assert!(key(&stores[1], "office", None).await.is_none());
        // Existing objects stay readable until the deletion finishes.
        assert!(key(&stores[1], "office", Some(1)).await.is_some());
        let summaries = stores[2].encryption_keys.list().await.unwrap();
        assert!(summaries.iter().any(|key| key.name == "office" && key.is_being_deleted));
        let rotated = stores[2].encryption_keys.rotate("office").await;
        assert!(matches!(rotated, Err(SecretError::BeingDeleted(_))));
        deletion.await.unwrap();
        assert!(key(&stores[1], "office", Some(1)).await.is_none());

        // A new key with the same name does not admit rows that were encrypted with the old one.
        stores[2].encryption_keys.create("office").await.unwrap();
        for row in &rows {
            assert!(admit(&stores[1], row).await.is_err());
        }
    });
}
