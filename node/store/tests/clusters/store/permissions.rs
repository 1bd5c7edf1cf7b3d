//! Bucket permissions, the permission to create buckets, and the listing of a caller's buckets.

use std::time::Duration;

use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::bucket::{Access, AccessKey, BucketCreation, BucketName, Caller, EVERYONE, access};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::scan::BucketScan;
use trellis_s3api::store::{ObjectStore, Origin, Rest};
use trellis_store::{RightChange, RightsError};

use super::{ClusterStore, three_nodes};

fn key(name: &str) -> AccessKey {
    AccessKey(name.to_owned())
}

fn photos() -> BucketName {
    BucketName::parse("photos").unwrap()
}

async fn create(store: &ClusterStore) {
    let origin = Origin::new(key("owner"));
    store.create_bucket(&origin, &photos(), None).await.unwrap();
}

/// The key's access to the bucket, according to this node.
async fn access_of(store: &ClusterStore, name: &str) -> Access {
    access(&Caller::Key(key(name)), &store.bucket(&photos()).await.unwrap())
}

#[test]
fn permission_changes_reach_all_nodes_within_the_cache_ttl() {
    Simulation::run(1, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        create(&stores[0]).await;
        for store in &stores {
            assert_eq!(access_of(store, "anna").await, Access::None);
        }
        let change =
            async |name: &str, change| stores[1].buckets.change_permission(&photos(), &key(name), change).await;
        let steps = [
            (RightChange::AllowRead, Access::Read),
            (RightChange::AllowWrite, Access::ReadWrite),
            // Granting read access revokes nothing.
            (RightChange::AllowRead, Access::ReadWrite),
            (RightChange::DenyWrite, Access::Read),
            (RightChange::DenyAll, Access::None),
            (RightChange::DenyWrite, Access::None),
        ];
        for (step, expected) in steps {
            change("anna", step).await.unwrap();
            assert_eq!(access_of(&stores[1], "anna").await, expected, "on the node that made the change: {step:?}");
            simulation.sleep(Duration::from_millis(Limits::default().metadata_cache_ttl_ms)).await;
            for store in &stores {
                assert_eq!(access_of(store, "anna").await, expected, "on all nodes after the cache TTL: {step:?}");
            }
        }

        let rejected = change("owner", RightChange::DenyWrite).await;
        assert!(matches!(rejected, Err(RightsError::IsOwner(_))), "{rejected:?}");
        let rejected = change(EVERYONE, RightChange::AllowWrite).await;
        assert!(matches!(rejected, Err(RightsError::EverybodyReads)), "{rejected:?}");
        assert!(!stores[1].bucket(&photos()).await.unwrap().is_public());
        assert!(change(EVERYONE, RightChange::AllowRead).await.unwrap().is_public());

        change("anna", RightChange::Own).await.unwrap();
        assert_eq!(access_of(&stores[1], "anna").await, Access::Full);
        assert_eq!(access_of(&stores[1], "owner").await, Access::ReadWrite);
    });
}

#[test]
fn concurrent_permission_change_does_not_revive_a_deleted_bucket() {
    let outcomes = (1..=30).map(|seed| {
        Simulation::run(seed, |simulation| async move {
            let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
            create(&stores[0]).await;
            let bucket = stores[0].bucket(&photos()).await.unwrap();
            let origin = Origin::new(key("owner"));
            let change = async {
                simulation.sleep(Duration::from_micros(400) * u32::try_from(seed).unwrap()).await;
                stores[1].buckets.change_permission(&photos(), &key("anna"), RightChange::AllowRead).await
            };
            let (deleted, change_result) = tokio::join!(stores[0].delete_bucket(&origin, &bucket), change);
            simulation.sleep(Duration::from_millis(Limits::default().metadata_cache_ttl_ms)).await;
            let found = stores[2].bucket(&photos()).await;
            match deleted {
                Ok(()) => assert!(matches!(found, Err(StoreError::NoSuchBucket)), "{found:?} under seed {seed}"),
                // The deletion lost the race, and can be retried.
                Err(StoreError::SlowDown) => {
                    assert!(change_result.is_ok() && found.is_ok(), "{change_result:?} under seed {seed}")
                }
                Err(other) => panic!("{other:?} under seed {seed}"),
            }
            (deleted.is_ok(), change_result.is_ok())
        })
    });
    let outcomes: Vec<(bool, bool)> = outcomes.collect();
    assert!(outcomes.contains(&(true, false)), "the deletion never came first: {outcomes:?}");
}

#[test]
fn permission_to_create_buckets_can_be_granted_without_changing_the_secret() {
    Simulation::run(1, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        let anna = stores[0].create_key("anna", false).await.unwrap();
        let creation =
            async |store: &ClusterStore| store.signer(&anna.id).await.unwrap().unwrap().credential.bucket_creation;
        assert_eq!(creation(&stores[0]).await, BucketCreation::Denied);
        let key = stores[0].access_keys.set_creates_buckets(anna.id.as_str(), true).await.unwrap();
        assert!(key.creates_buckets);
        assert_eq!(creation(&stores[0]).await, BucketCreation::Allowed);
        assert_eq!(stores[0].signer(&anna.id).await.unwrap().unwrap().credential.secret, anna.secret);
    });
}

#[test]
fn pages_list_exactly_the_buckets_of_the_caller() {
    Simulation::run(1, |simulation| async move {
        let store = &three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()))[0];
        let name = |name: String| BucketName::parse(&name).unwrap();
        let [many, few, none] = ["many", "few", "none"].map(|id| AccessKey(id.to_owned()));
        for number in 0..150 {
            let caller = if [0, 149].contains(&number) { &few } else { &many }.clone();
            let origin = Origin::new(caller);
            let bucket_name = name(format!("b{number:03}"));
            let bucket = store.create_bucket(&origin, &bucket_name, None).await.unwrap();
            if number % 50 == 1 {
                store.buckets.add_alias(&bucket, &name(format!("{bucket_name}-alias"))).await.unwrap();
            }
        }
        let scan = |prefix: &str, limit| BucketScan { prefix: prefix.to_owned(), after: None, limit };
        for caller in [&many, &few] {
            let page = store.buckets.short_page(caller, &scan("", 1)).await.unwrap();
            assert_eq!(page.map(|page| page.buckets.len()), Some(1), "the first names suffice");
        }
        for caller in [&many, &few, &none] {
            let all_buckets = store.buckets.buckets_of(caller).await.unwrap();
            for mut scan in [scan("", 7), scan("", 10_000), scan("b14", 1), scan("b0", 10_000), scan("c", 5)] {
                let expected = BucketScan { limit: usize::MAX, ..scan.clone() }.page_of(all_buckets.clone());
                let mut listed_buckets = Vec::new();
                loop {
                    let page = store.buckets.buckets_page(caller, &scan).await.unwrap();
                    assert!(page.buckets.len() <= scan.limit);
                    scan.after = page.buckets.last().map(|bucket| bucket.name.to_string());
                    listed_buckets.extend(page.buckets);
                    if page.rest == Rest::End {
                        break;
                    }
                }
                assert_eq!(listed_buckets, expected.buckets, "{caller} {scan:?}");
            }
        }
    });
}
