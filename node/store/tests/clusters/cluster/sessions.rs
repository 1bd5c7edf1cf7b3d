//! Temporary credentials: their revocation on every node, their expiry under wrong clocks, and their availability.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use trellis_cluster::Limits;
use trellis_link::PeerId;
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::session::{Rejection, Session, Source};
use trellis_s3api::store::{ObjectStore, SessionError};
use trellis_spec::row::Blob;
use trellis_spec::secret::Membership;
use trellis_store::{Authority, ClusterStore, IssueError, KeyRights, NewKey, TemporaryCredentials};

use super::{Cluster, SETTLE_TIME, Simulation};

const HOUR_S: u64 = 3600;
const YEAR_US: i64 = 365 * 24 * 3_600_000_000;

/// An access key, a role and a provider, with one session from each kind of source.
struct Sessions {
    key: NewKey,
    role: AccessKey,
    /// The sessions of the key itself, of the role that the key has assumed, and of the role through the provider.
    all: [TemporaryCredentials; 3],
}

#[derive(Debug, Clone, Copy)]
enum Revocation {
    RotateKey,
    DisableKey,
    ExpireKey,
    DeleteKey,
    RotateRole,
    DisableRole,
    DeleteRole,
    RemoveProvider,
    ReplaceProvider,
}

/// Each revocation, and which of [`Sessions::all`] remain valid after it.
const REVOCATIONS: [(Revocation, [bool; 3]); 9] = [
    (Revocation::RotateKey, [false, false, true]),
    (Revocation::DisableKey, [false, false, true]),
    (Revocation::ExpireKey, [false, false, true]),
    (Revocation::DeleteKey, [false, false, true]),
    (Revocation::RotateRole, [true, false, false]),
    (Revocation::DisableRole, [true, false, false]),
    (Revocation::DeleteRole, [true, false, false]),
    (Revocation::RemoveProvider, [true, true, false]),
    (Revocation::ReplaceProvider, [true, true, false]),
];

fn cache_period() -> Duration {
    Duration::from_millis(Limits::default().metadata_cache_ttl_ms)
}

async fn set_provider(store: &ClusterStore, id: Option<&str>) {
    let previous = store.entry("provider", "ci").await.unwrap().map(|entry| entry.written_by);
    let text = id.map(|id| Blob::from(json!({ "id": id }).to_string().as_bytes()));
    assert_eq!(store.change_entry("provider", "ci", previous, text).await, Ok(true));
}

fn provider_session(role: &AccessKey) -> Session {
    let [name, id, subject] = ["ci", "first", "alice"].map(str::to_owned);
    Session::new(role.clone(), "job".to_owned(), Source::Provider { name, id, subject })
}

async fn key_session(store: &ClusterStore, key: &NewKey) -> Result<TemporaryCredentials, IssueError> {
    let session = Session::new(key.id.clone(), String::new(), Source::Parent);
    store.issue_key_session(session, HOUR_S, &key.secret).await
}

async fn verify(store: &ClusterStore, credentials: &TemporaryCredentials) -> Result<(), SessionError> {
    let found = store.session_signer(&credentials.key, &credentials.token.0).await?;
    assert_eq!(found.signer.credential.secret, credentials.secret);
    Ok(())
}

impl Sessions {
    async fn create(store: &ClusterStore, role_name: &str) -> Sessions {
        let key = store.create_key("app", true).await.unwrap();
        let role = store.create_role(None, role_name, KeyRights::default(), Default::default(), json!({})).await;
        let role = AccessKey(role.unwrap().key.id);
        set_provider(store, Some("first")).await;
        let assumed = Session::new(role.clone(), "job".to_owned(), store.calling_key(&key.id, &key.secret));
        let all = [
            key_session(store, &key).await.unwrap(),
            store.issue_session(assumed, HOUR_S).await.unwrap(),
            store.issue_session(provider_session(&role), HOUR_S).await.unwrap(),
        ];
        Sessions { key, role, all }
    }

    /// Which sessions a node accepts. It must reject the others, and not fail.
    async fn validity(&self, store: &ClusterStore) -> [bool; 3] {
        let mut validity = [false; 3];
        for (is_valid, credentials) in validity.iter_mut().zip(&self.all) {
            let result = verify(store, credentials).await;
            assert!(!matches!(result, Err(SessionError::Store(_))), "{result:?}");
            *is_valid = result.is_ok();
        }
        validity
    }

    async fn assert_validity(&self, cluster: &Cluster, nodes: usize, expected: [bool; 3]) {
        for node in &cluster.nodes[..nodes] {
            assert_eq!(self.validity(&node.store).await, expected);
        }
    }

    async fn revoke(&self, store: &ClusterStore, revocation: Revocation) {
        let key = self.key.id.as_str();
        let role = self.role.as_str();
        match revocation {
            Revocation::RotateKey => _ = store.access_keys.rotate_key(key).await.unwrap(),
            Revocation::DisableKey => store.disable_key(key, Authority::Operator).await.unwrap(),
            Revocation::ExpireKey => _ = store.access_keys.set_expiry(key, Some(0)).await.unwrap(),
            Revocation::DeleteKey => store.access_keys.delete_key(key).await.unwrap(),
            Revocation::RotateRole => _ = store.access_keys.rotate_key(role).await.unwrap(),
            Revocation::DisableRole => store.disable_key(role, Authority::Operator).await.unwrap(),
            Revocation::DeleteRole => store.access_keys.delete_key(role).await.unwrap(),
            Revocation::RemoveProvider => set_provider(store, None).await,
            Revocation::ReplaceProvider => set_provider(store, Some("second")).await,
        }
    }
}

#[test]
fn no_node_accepts_a_session_one_cache_period_after_its_revocation() {
    for seed in 0..4 {
        Simulation::run(seed, move |simulation| async move {
            let cluster = Cluster::start(&simulation, 4, 3).await;
            for (round, (revocation, expected)) in REVOCATIONS.into_iter().enumerate() {
                let store = |offset: usize| &cluster.nodes[(round + seed as usize + offset) % 4].store;
                let sessions = Sessions::create(store(0), &format!("role-{round}")).await;
                // The revocation arrives at different ages of the cache entries, some of which are being refreshed.
                sessions.assert_validity(&cluster, 4, [true; 3]).await;
                simulation.sleep(cache_period() * seed as u32 / 4).await;
                sessions.assert_validity(&cluster, 4, [true; 3]).await;
                sessions.revoke(store(1), revocation).await;
                // Requests in the meantime must not extend the life of the entries.
                let use_sessions = async {
                    for _ in 0..seed * 2 {
                        simulation.sleep(cache_period() / 8).await;
                        sessions.validity(store(2)).await;
                    }
                };
                tokio::join!(use_sessions, simulation.sleep(cache_period()));
                for offset in 0..4 {
                    assert_eq!(sessions.validity(store(offset)).await, expected, "{revocation:?}");
                }
            }
        });
    }
}

#[test]
fn isolated_node_serves_sessions_for_one_cache_period_and_then_reports_an_outage() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let sessions = Sessions::create(&cluster.nodes[0].store, "role").await;
        let store = &cluster.nodes[2].store;
        assert_eq!(sessions.validity(store).await, [true; 3]);
        for other in &cluster.nodes[..2] {
            let [from, to] = [&cluster.nodes[2], other].map(|node| PeerId(node.member.key));
            cluster.world.network.cut(from, to);
        }
        assert_eq!(sessions.validity(store).await, [true; 3], "no round trip is needed");
        simulation.sleep(cache_period()).await;
        for credentials in &sessions.all {
            let result = verify(store, credentials).await;
            let is_outage = matches!(result, Err(SessionError::Store(StoreError::Unavailable(_))));
            assert!(is_outage, "{result:?}");
        }
    });
}

#[test]
fn sessions_survive_a_plain_rotation_but_not_the_revocation_of_a_node() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_keychains(&simulation).await;
        let store = &cluster.nodes[0].store;
        let sessions = Sessions::create(store, "role").await;
        let plain_rotation = Membership { revoked: BTreeSet::new(), ..cluster.without_outsider() };
        store.rotate_cluster_secret(plain_rotation).await.unwrap();
        sessions.assert_validity(&cluster, 4, [true; 3]).await;

        store.rotate_cluster_secret(cluster.without_outsider()).await.unwrap();
        simulation.sleep(cache_period()).await;
        sessions.assert_validity(&cluster, 3, [false; 3]).await;

        // The thief knows the old key and the old role. Their new sessions work, but must not administer the cluster.
        let fresh = Sessions::create(store, "fresh").await;
        fresh.assert_validity(&cluster, 3, [true; 3]).await;
        for (role, key, expected) in
            [(&fresh.role, &fresh.key, false), (&fresh.role, &sessions.key, true), (&sessions.role, &fresh.key, true)]
        {
            let session = Session::new(role.clone(), String::new(), store.calling_key(&key.id, &key.secret));
            let credentials = store.issue_session(session, HOUR_S).await.unwrap();
            let found = store.session_signer(&credentials.key, &credentials.token.0).await;
            assert_eq!(store.is_exposed_session(&found.unwrap().session).await, Ok(expected));
        }
    });
}

#[test]
fn rotated_key_obtains_sessions_only_with_its_new_secret_and_they_work_at_once() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let sessions = Sessions::create(&cluster.nodes[0].store, "role").await;
        sessions.assert_validity(&cluster, 3, [true; 3]).await;
        let mut key = sessions.key;
        let (_, secret) = cluster.nodes[0].store.access_keys.rotate_key(key.id.as_str()).await.unwrap();
        let result = key_session(&cluster.nodes[1].store, &key).await;
        assert_eq!(result.err(), Some(IssueError::NoParent));
        key.secret = secret;
        let credentials = key_session(&cluster.nodes[1].store, &key).await.unwrap();
        assert_eq!(verify(&cluster.nodes[2].store, &credentials).await, Ok(()));
    });
}

#[test]
fn session_is_limited_by_its_key_and_by_the_size_of_a_token() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let store = &cluster.nodes[0].store;
        let Sessions { key, role, .. } = Sessions::create(store, "role").await;
        let expiry = store.access_keys.set_expiry(key.id.as_str(), Some(60)).await.unwrap().ends_ms;
        assert_eq!(Some(key_session(store, &key).await.unwrap().expires_ms), expiry);

        let mut with_groups = Session::new(key.id.clone(), String::new(), Source::Parent);
        with_groups.groups.push("operators".to_owned());
        for session in [with_groups, provider_session(&key.id)] {
            let result = store.issue_key_session(session, HOUR_S, &key.secret).await;
            assert_eq!(result.err(), Some(IssueError::NoParent));
        }
        let mut large = provider_session(&role);
        large.claims.insert("large".to_owned(), vec!["x".repeat(5000)]);
        let result = store.issue_session(large, HOUR_S).await;
        assert!(matches!(result, Err(IssueError::TooLarge { .. })), "{result:?}");
    });
}

#[test]
fn wrong_clock_neither_issues_nor_extends_a_session() {
    for by_us in [YEAR_US, -YEAR_US] {
        Simulation::run(5, move |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            let [store, wrong] = [0, 2].map(|node| &cluster.nodes[node].store);
            let key = store.create_key("app", true).await.unwrap();
            let session = Session::new(key.id.clone(), String::new(), Source::Parent);
            let credentials = store.issue_key_session(session, 120, &key.secret).await.unwrap();
            cluster.nodes[2].process.jump_clock(by_us);
            simulation.sleep(SETTLE_TIME).await;
            let result = key_session(wrong, &key).await;
            assert!(matches!(result, Err(IssueError::Store(_))), "{result:?}");
            assert_eq!(verify(store, &credentials).await, Ok(()));
            assert_eq!(verify(wrong, &credentials).await.is_ok(), by_us < 0);

            simulation.sleep(Duration::from_secs(120)).await;
            for store in [store, wrong] {
                assert_eq!(verify(store, &credentials).await, Err(Rejection::Expired.into()));
            }
        });
    }
}

#[test]
fn first_session_needs_only_a_quorum_and_raises_the_format() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        for node in &cluster.nodes {
            node.durable.rows.set_format(3);
        }
        let key = cluster.nodes[0].store.create_key("app", true).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes[2].process.crash();
        for node in [0, 1, 3] {
            key_session(&cluster.nodes[node].store, &key).await.unwrap();
        }
        for node in &cluster.nodes[..2] {
            assert_eq!(node.coordinator.replica.rows_format(), trellis_cluster::SINCE_IDENTITY);
        }
    });
}
