//! Disabling and enabling access keys.
//!
//! A *child key* is one that the owner of a bucket has created for that bucket.

use trellis_cluster::Target;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::bucket::{AccessKey, BucketName};
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_spec::register::Fetch;
use trellis_spec::row::Address;
use trellis_store::access::keys::row::KeyRow;
use trellis_store::{Authority, KeyRights, Provenance};

use super::{ClusterStore, member, three_nodes};

/// Whether a release that knows only the expiry of a key accepts it, even with the earliest possible clock.
async fn is_accepted_by_earlier_releases(store: &ClusterStore, key: &AccessKey) -> bool {
    let target = Target::of(Address::access_key(key.as_str()));
    let found = store.coordinator.read_row(&target, Fetch::Metadata).await.unwrap();
    found.live().and_then(KeyRow::read).unwrap().expires_ms != Some(0)
}

/// Whether the key is accepted. All nodes, the admin API and earlier releases must agree.
async fn is_accepted(stores: &[ClusterStore], key: &AccessKey) -> bool {
    let expected = is_accepted_by_earlier_releases(&stores[0], key).await;
    for store in stores {
        assert_eq!(store.signer(key).await.unwrap().is_some(), expected);
        assert_eq!(store.access_keys.key_uncached(key).await.unwrap().is_some(), expected);
        assert!(store.has_key(key).await.unwrap());
    }
    expected
}

#[test]
fn disabled_owner_and_its_children_are_rejected_everywhere_until_it_is_enabled() {
    Simulation::run(1, |simulation| async move {
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
        let store = &stores[0];
        let owner = store.create_key("owner", true).await.unwrap().id;
        let origin = Origin::new(owner.clone());
        let bucket = store.create_bucket(&origin, &BucketName::parse("photos").unwrap(), None).await.unwrap();
        let create_child = async |name: &str| {
            let provenance = Provenance::child(owner.as_str(), &bucket);
            store.access_keys.create_key(name, KeyRights::default(), provenance).await.unwrap().id
        };
        let keys = [owner.clone(), create_child("app").await, create_child("leaked").await];
        let accepted = async || {
            let mut results = Vec::new();
            for key in &keys {
                results.push(is_accepted(&stores, key).await);
            }
            results
        };
        let [_, app, leaked] = keys.each_ref().map(AccessKey::as_str);
        assert_eq!(accepted().await, [true, true, true]);
        store.disable_key(leaked, Authority::Operator).await.unwrap();
        assert_eq!(accepted().await, [true, true, false]);
        store.disable_key(owner.as_str(), Authority::Operator).await.unwrap();
        assert_eq!(accepted().await, [false, false, false]);
        store.enable_key(app, Authority::Operator).await.unwrap();
        assert_eq!(accepted().await, [false, false, false], "a child needs its parent");

        store.enable_key(owner.as_str(), Authority::Operator).await.unwrap();
        assert_eq!(accepted().await, [true, true, false], "one child was disabled separately");
    });
}

#[test]
fn other_changes_neither_enable_a_key_nor_are_lost_while_it_is_disabled() {
    Simulation::run(1, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let stores = three_nodes(&simulation, &network);
        let store = &stores[0];
        let key = stores[0].create_key("backups", true).await.unwrap().id;
        let id = key.as_str();
        let first_expiry = store.access_keys.set_expiry(id, Some(3600)).await.unwrap().ends_ms;
        for other in [1, 2] {
            network.cut(PeerId(member(3).key), PeerId(member(other).key));
        }
        store.disable_key(id, Authority::Operator).await.unwrap();
        assert!(stores[2].signer(&key).await.is_err(), "a node without a quorum accepts no key");
        assert!(store.access_keys.stale_key(&key).unwrap().is_none());
        let report = store.access_keys.list_effective_keys().await.unwrap().remove(0);
        assert_eq!((report.disabled, report.key.ends_ms), (true, first_expiry));

        store.access_keys.set_expiry(id, None).await.unwrap();
        let second_expiry = store.access_keys.set_expiry(id, Some(86_400)).await.unwrap().ends_ms;
        let (_, secret) = store.access_keys.rotate_key(id).await.unwrap();
        store.disable_key(id, Authority::Operator).await.unwrap();
        assert!(!is_accepted(&stores[..2], &key).await);

        store.enable_key(id, Authority::Operator).await.unwrap();
        assert_eq!(store.signer(&key).await.unwrap().unwrap().credential.secret, secret);
        assert_eq!(store.access_keys.key_uncached(&key).await.unwrap().unwrap().ends_ms, second_expiry);
    });
}
