//! Policies of access keys on a cluster: their caches, and their data format.
//!
//! A *child key* is one that the owner of a bucket has created for that bucket.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use trellis_cluster::{SINCE_IDENTITY, SINCE_SECRET_ROTATION, force, read_stale};
use trellis_s3api::access::identity::Context;
use trellis_s3api::bucket::{AccessKey, BucketInfo, BucketName, Secret};
use trellis_s3api::store::check::explain;
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_spec::row::{Address, Blob};
use trellis_store::access::identity::{Attachments, Group, IdentityError};
use trellis_store::{Authority, ClusterStore, KeyRights, NewKey, Provenance, RightChange};

use super::{Cluster, SETTLE_TIME, Simulation};

fn policy(effect: &str, action: &str) -> String {
    json!({"Statement": {"Effect": effect, "Action": action, "Resource": "arn:aws:s3:::*"}}).to_string()
}

async fn attach(store: &ClusterStore, key: &AccessKey, policy: &str) -> Result<Attachments, IdentityError> {
    let attach = |attachments: &mut Attachments| _ = attachments.policies.insert(policy.to_owned());
    store.change_attachments(key.as_str(), &attach).await
}

async fn may_read(store: &ClusterStore, key: &AccessKey) -> bool {
    let context = Context::default();
    let explanation = explain(store, key, None, "s3:GetObject", "photos/a", &context).await;
    explanation.unwrap().is_allowed
}

async fn create_child(store: &ClusterStore, bucket: &BucketInfo) -> AccessKey {
    let provenance = Provenance::child(bucket.owner.as_str(), bucket);
    let child = store.access_keys.create_key("app", KeyRights::default(), provenance).await;
    let child = child.unwrap().id;
    let grant = store.buckets.change_permission(&bucket.name, &child, RightChange::AllowWrite);
    grant.await.unwrap();
    child
}

impl Cluster {
    /// Creates the bucket `photos` with a new key as its owner, and the policies `allow` and `deny`.
    async fn create_photos_and_policies(&self) -> BucketInfo {
        let store = &self.nodes[0].store;
        for (name, effect) in [("allow", "Allow"), ("deny", "Deny")] {
            store.put_policy(name, &policy(effect, "s3:GetObject")).await.unwrap();
        }
        let origin = Origin::new(store.create_key("owner", true).await.unwrap().id);
        let name = BucketName::parse("photos").unwrap();
        store.create_bucket(&origin, &name, None).await.unwrap()
    }

    /// Checks the decision on the first node at once, and on all nodes after one cache period. Requests in between keep
    /// the caches warm.
    async fn expect_reads(&self, simulation: &Simulation, key: &AccessKey, expected: bool) {
        const STEPS: u32 = 8;
        let clock = &self.nodes[0].coordinator.env.clock;
        let period_ms = self.world.limits.metadata_cache_ttl_ms;
        let period = Duration::from_millis(period_ms);
        let deadline = clock.monotonic_with_suspend() + period;
        assert_eq!(may_read(&self.nodes[0].store, key).await, expected);
        while let Some(remaining) = deadline.checked_sub(clock.monotonic_with_suspend()).filter(|time| !time.is_zero())
        {
            for node in &self.nodes {
                may_read(&node.store, key).await;
            }
            simulation.sleep(remaining.min(period / STEPS)).await;
        }
        for node in &self.nodes {
            assert_eq!(may_read(&node.store, key).await, expected);
        }
    }

    /// Whether a version that reads only the rows of access keys finds this key in the replica of a node.
    fn is_key_for_older_versions(&self, node: usize, key: &AccessKey) -> bool {
        let row = read_stale(&self.nodes[node].coordinator, &Address::access_key(key.as_str()));
        row.unwrap().is_some_and(|row| row.access_key().is_some())
    }
}

#[test]
fn every_change_applies_on_all_nodes_within_one_cache_period() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.create_photos_and_policies().await;
        let store = &cluster.nodes[0].store;
        let user = store.create_key("anna", false).await.unwrap().id;
        let heir = store.create_key("laptop", false).await.unwrap().id;
        let expect = async |expected| cluster.expect_reads(&simulation, &heir, expected).await;
        expect(false).await;
        assert!(store.signer(&heir).await.unwrap().unwrap().identity.is_none());

        let group =
            |names: &[&str]| Group { policies: BTreeSet::from_iter(names.iter().map(|name| (*name).to_owned())) };
        store.put_group("staff", &group(&["allow"])).await.unwrap();
        let inherit = |attachments: &mut Attachments| attachments.inherits_from = Some(user.0.clone());
        store.change_attachments(heir.as_str(), &inherit).await.unwrap();
        expect(false).await;
        let join = |attachments: &mut Attachments| _ = attachments.groups.insert("staff".to_owned());
        store.change_attachments(user.as_str(), &join).await.unwrap();
        expect(true).await;
        store.put_group("staff", &group(&["allow", "deny"])).await.unwrap();
        expect(false).await;
        store.put_policy("deny", &policy("Deny", "s3:PutObject")).await.unwrap();
        expect(true).await;
        store.disable_key(user.as_str(), Authority::Operator).await.unwrap();
        expect(false).await;
        store.enable_key(user.as_str(), Authority::Operator).await.unwrap();
        expect(true).await;
        store.access_keys.delete_key(user.as_str()).await.unwrap();
        expect(false).await;
    });
}

#[test]
fn missing_or_unreadable_policy_denies_the_owner_and_its_children() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let bucket = cluster.create_photos_and_policies().await;
        let store = &cluster.nodes[0].store;
        let child = create_child(store, &bucket).await;
        let result = attach(store, &bucket.owner, "typo").await;
        assert!(matches!(result, Err(IdentityError::NotFound(_))), "{result:?}");
        attach(store, &bucket.owner, "allow").await.unwrap();
        let result = store.delete_policy("allow").await;
        assert!(matches!(result, Err(IdentityError::Conflict(_))), "{result:?}");

        let from_later_version = Blob::from(&br#"{"Statement": {"Effect": "Audit"}}"#[..]);
        for text in [None, Some(from_later_version)] {
            store.put_policy("allow", &policy("Allow", "s3:*")).await.unwrap();
            cluster.expect_reads(&simulation, &child, true).await;
            let written_by = store.entry("policy", "allow").await.unwrap().map(|entry| entry.written_by);
            assert_eq!(store.change_entry("policy", "allow", written_by, text).await, Ok(true));
            store.wait_for_cached_settings().await;
            assert!(!may_read(store, &bucket.owner).await && !may_read(store, &child).await);
        }
    });
}

#[test]
fn deny_raises_the_format_and_hides_a_key_and_its_children_from_older_binaries() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        for node in &cluster.nodes {
            node.durable.rows.set_format(3);
        }
        let bucket = cluster.create_photos_and_policies().await;
        let store = cluster.nodes[0].store.clone();
        let early_child = create_child(&store, &bucket).await;
        assert!(store.coordinator.replica.rows_format() < SINCE_SECRET_ROTATION);

        simulation.sleep(SETTLE_TIME).await;
        attach(&store, &bucket.owner, "deny").await.unwrap();
        let keys = [bucket.owner.clone(), early_child, create_child(&store, &bucket).await];
        simulation.sleep(SETTLE_TIME).await;

        for key in &keys {
            for node in 0..3 {
                assert_eq!(cluster.nodes[node].coordinator.replica.rows_format(), SINCE_IDENTITY);
                assert!(!cluster.is_key_for_older_versions(node, key));
                assert!(!may_read(&cluster.nodes[node].store, key).await);
            }
        }
    });
}

#[test]
fn sole_survivor_of_a_forced_layout_keeps_a_deny_and_its_format() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        for node in &cluster.nodes {
            node.durable.rows.set_format(3);
        }
        let bucket = cluster.create_photos_and_policies().await;
        let store = &cluster.nodes[0].store;
        let keys = [bucket.owner.clone(), create_child(store, &bucket).await];
        attach(&cluster.nodes[1].store, &bucket.owner, "deny").await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[1].process.crash();
        cluster.nodes[2].process.crash();
        let layout = cluster.forced_layout(0, 1, &[1, 2], &[1]);
        force(&store.coordinator, &layout).await.unwrap();
        cluster.await_transition(&simulation, 0).await;
        assert_eq!(store.coordinator.replica.rows_format(), SINCE_IDENTITY);
        for key in &keys {
            assert!(!may_read(store, key).await && !cluster.is_key_for_older_versions(0, key));
        }
    });
}

#[test]
fn role_signs_nothing_and_never_reveals_its_secret() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let store = &cluster.nodes[0].store;
        let create = |node: usize| {
            cluster.nodes[node].store.create_role(None, "ci", KeyRights::default(), Default::default(), json!({}))
        };
        let (first, second) = tokio::join!(create(0), create(1));
        let created = usize::from(first.is_ok()) + usize::from(second.is_ok());
        assert!(created <= 1 && store.roles().await.unwrap().len() == created);
        assert_eq!(create(0).await.is_ok(), created == 0);

        let role = AccessKey(store.role_named("ci").await.unwrap().unwrap().key.id);
        assert!(store.signer(&role).await.unwrap().is_none() && store.signer(&role).await.unwrap().is_none());
        assert!(store.principal(&role).await.unwrap().is_some());
        assert_eq!(store.access_keys.rotate_key(role.as_str()).await.unwrap().1.0, "");
        assert!(store.export_key_secrets().await.unwrap().iter().all(|key| key.id != role));
    });
}

#[test]
fn secret_that_arrives_before_a_revocation_is_not_imported_after_it() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::with_keychains(&simulation).await;
        let store = &cluster.nodes[0].store;
        let key =
            NewKey { id: AccessKey("imported".to_owned()), secret: Secret("chosen by the revoked node".to_owned()) };
        let import = |arrival| {
            store.access_keys.import_key("imported", &key, KeyRights::default(), Provenance::default(), arrival)
        };
        let in_flight = import(store.remote_arrival());
        store.rotate_cluster_secret(cluster.without_outsider()).await.unwrap();
        let error = in_flight.await.unwrap_err().to_string();
        assert!(error.contains("a revoked node may know"), "{error}");
        import(store.remote_arrival()).await.unwrap();
    });
}
