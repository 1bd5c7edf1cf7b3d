//! Rotating the secrets of access keys, and the limits that child keys inherit.
//!
//! A *child key* is one that the owner of a bucket has created for that bucket.

use std::time::Duration;

use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::bucket::{AccessKey, BucketName, Rate, Secret};
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_store::{Arrival, KeyError, KeyRights, Provenance, RightChange};

use super::{ClusterStore, member, three_nodes};

/// The secret with which this node verifies signatures.
async fn secret(store: &ClusterStore, key: &AccessKey) -> Secret {
    store.signer(key).await.unwrap().unwrap().credential.secret
}

#[test]
fn rotation_changes_only_the_secret_of_a_key() {
    Simulation::run(1, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        let old = stores[0].create_key("backups", true).await.unwrap();
        let keys = stores[0].access_keys.list_keys().await.unwrap();
        // Every node caches the old secret.
        for store in &stores {
            assert_eq!(secret(store, &old.id).await, old.secret);
        }

        let (key, new) = stores[1].access_keys.rotate_key(old.id.as_str()).await.unwrap();
        assert_ne!(new, old.secret);
        assert_eq!(secret(&stores[1], &old.id).await, new, "on the rotating node");
        let ttl = Duration::from_millis(Limits::default().metadata_cache_ttl_ms);
        simulation.sleep(ttl).await;
        for store in &stores {
            assert_eq!(secret(store, &old.id).await, new, "on all nodes after the cache TTL");
        }
        assert_eq!(keys, [key]);
        assert_eq!(stores[2].access_keys.list_keys().await.unwrap(), keys);
    });
}

#[test]
fn only_one_of_two_concurrent_rotations_succeeds_and_its_secret_is_valid() {
    for seed in 1..=8 {
        Simulation::run(seed, |simulation| async move {
            let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
            let id = stores[0].create_key("backups", true).await.unwrap().id;
            // Let the key reach the replica that was not part of the write quorum.
            simulation.sleep(Duration::from_secs(1)).await;
            let rotations = tokio::join!(
                stores[0].access_keys.rotate_key(id.as_str()),
                stores[1].access_keys.rotate_key(id.as_str())
            );
            let new_secret = match rotations {
                (Ok((_, new_secret)), Err(KeyError::RenewedMeanwhile(_))) => new_secret,
                (Err(KeyError::RenewedMeanwhile(_)), Ok((_, new_secret))) => new_secret,
                others => panic!("{others:?} under seed {seed}"),
            };
            assert_eq!(secret(&stores[2], &id).await, new_secret, "seed {seed}");
        });
    }
}

#[test]
fn key_deletion_that_loses_a_race_with_a_rotation_reports_failure() {
    let rotation_wins = (1..=40).filter(|seed| {
        Simulation::run(*seed, |simulation| async move {
            let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
            let id = stores[0].create_key("leaked", true).await.unwrap().id;
            simulation.sleep(Duration::from_secs(1)).await;
            let delete = async {
                simulation.sleep(Duration::from_micros(500) * u32::try_from(*seed).unwrap()).await;
                stores[1].access_keys.delete_key(id.as_str()).await
            };
            let (rotation, deleted) = tokio::join!(stores[0].access_keys.rotate_key(id.as_str()), delete);
            let exists = stores[2].signer(&id).await.unwrap().is_some();
            match deleted {
                Ok(()) => assert!(!exists),
                Err(KeyError::RenewedMeanwhile(_)) => assert!(exists && rotation.is_ok()),
                Err(other) => panic!("{other:?}"),
            }
            exists
        })
    });
    assert!(rotation_wins.count() > 0, "the rotation never won the race");
}

#[test]
fn rotation_with_an_unknown_outcome_can_be_retried() {
    const ONE_WAY: Duration = Duration::from_millis(500);
    Simulation::run(1, |simulation| async move {
        let faults = Faults { delay_min: ONE_WAY, jitter_max: Duration::ZERO, ..Faults::none() };
        let network = SimulatedNetwork::new(&simulation, faults);
        let stores = three_nodes(&simulation, &network);
        let id = stores[0].create_key("backups", true).await.unwrap().id;
        let cut = async {
            // The key has been read, its old secret is recorded and the promises have arrived; the new secret is in flight
            // to the other replicas.
            simulation.sleep(8 * ONE_WAY + ONE_WAY / 2).await;
            for other in [2, 3] {
                network.cut(PeerId(member(1).key), PeerId(member(other).key));
            }
        };
        let (rotation, ()) = tokio::join!(stores[0].access_keys.rotate_key(id.as_str()), cut);
        assert!(matches!(rotation, Err(KeyError::RenewalUnknown { .. })), "{rotation:?}");

        network.heal();
        let (_, new_secret) = stores[0].access_keys.rotate_key(id.as_str()).await.unwrap();
        assert_eq!(secret(&stores[1], &id).await, new_secret);
    });
}

#[test]
fn rotated_secret_does_not_return_through_a_concurrent_import_or_a_node_that_was_offline() {
    const ONE_WAY: Duration = Duration::from_millis(10);
    for delay in 0..12 {
        Simulation::run(1, move |simulation| async move {
            let faults = Faults { delay_min: ONE_WAY, jitter_max: Duration::ZERO, ..Faults::none() };
            let network = SimulatedNetwork::new(&simulation, faults);
            let stores = three_nodes(&simulation, &network);
            let old = stores[0].create_key("backups", true).await.unwrap();
            let id = old.id.as_str();
            let isolate = |node, others: [_; 2]| {
                for other in others {
                    network.cut(PeerId(member(node).key), PeerId(member(other).key));
                }
            };
            isolate(3, [1, 2]);
            let import = async {
                simulation.sleep(delay * ONE_WAY).await;
                stores[1].access_keys.import_secret(id, &old.secret, Arrival::Local).await
            };
            let (rotation, _) = tokio::join!(stores[0].access_keys.rotate_key(id), import);
            if rotation.is_err() {
                stores[0].access_keys.rotate_key(id).await.unwrap();
            }

            network.heal();
            isolate(1, [2, 3]);
            let error = stores[2].access_keys.import_secret(id, &old.secret, Arrival::Local).await.unwrap_err();
            assert!(error.to_string().contains("has replaced"), "{error}");
            assert_ne!(secret(&stores[2], &old.id).await, old.secret, "delay {delay}");
        });
    }
}

#[test]
fn child_key_follows_every_restriction_of_its_parent_on_all_nodes() {
    Simulation::run(1, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        let store = &stores[0];
        let name = BucketName::parse("photos").unwrap();
        let parent = store.create_key("parent", true).await.unwrap().id;
        let origin = Origin::new(parent.clone());
        let bucket = store.create_bucket(&origin, &name, None).await.unwrap();
        let rights = KeyRights::default();
        let provenance = Provenance::child(parent.as_str(), &bucket);
        let child = store.access_keys.create_key("child", rights, provenance).await.unwrap().id;
        // The rate limit of the child, or `None` if the child is rejected. The node that made a change applies it
        // immediately.
        let child_rate = async || {
            let rate =
                async |store: &ClusterStore| store.signer(&child).await.unwrap().map(|found| found.credential.rate);
            let local = rate(store).await;
            simulation.sleep(Duration::from_millis(Limits::default().metadata_cache_ttl_ms)).await;
            for store in &stores {
                assert_eq!(rate(store).await, local);
                assert_eq!(store.access_keys.key_uncached(&child).await.unwrap().map(|key| key.rate), local);
            }
            local
        };
        assert_eq!(child_rate().await, Some(Rate::default()));

        let limit = Rate { requests: Some(5), bytes: None };
        store.access_keys.set_rate_limit(parent.as_str(), limit).await.unwrap();
        assert_eq!(child_rate().await, Some(limit));

        store.access_keys.set_expiry(child.as_str(), Some(86_400)).await.unwrap();
        store.access_keys.set_expiry(parent.as_str(), Some(0)).await.unwrap();
        assert_eq!(child_rate().await, None, "the earlier expiry applies");
        store.access_keys.set_expiry(parent.as_str(), None).await.unwrap();
        assert_eq!(child_rate().await, Some(limit));

        let successor = AccessKey("successor".to_owned());
        store.buckets.change_permission(&name, &successor, RightChange::Own).await.unwrap();
        assert_eq!(child_rate().await, None, "the parent no longer owns the bucket");
        store.access_keys.delete_key(parent.as_str()).await.unwrap();
        assert_eq!(child_rate().await, None);
        assert!(store.access_keys.list_effective_keys().await.unwrap()[0].key.suspended);

        store.access_keys.detach_key(child.as_str()).await.unwrap();
        assert_eq!(child_rate().await, Some(Rate::default()));
    });
}
