//! Users and their access keys: races, caches, and the rows that earlier releases read and write.

use std::time::Duration;

use trellis_cluster::{Target, decode, identity_payload};
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::bucket::{AccessKey, BucketCreation, Secret};
use trellis_s3api::session::{Session, Source};
use trellis_s3api::store::ObjectStore;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{Address, Row};
use trellis_store::access::identity::{Attachments, IdentityError};
use trellis_store::access::keys::Arrival;
use trellis_store::access::keys::row::{ATTACHMENTS, KeyRow, NO_SECRET};
use trellis_store::{Authority, IssueError, KeyError, NewKey};

use super::{ClusterStore, three_nodes};

fn start(simulation: &Simulation) -> Vec<ClusterStore> {
    three_nodes(simulation, &SimulatedNetwork::new(simulation, Faults::none()))
}

async fn create_user(store: &ClusterStore, name: &str) -> AccessKey {
    AccessKey(store.access_keys.create_user(name, None).await.unwrap().id)
}

async fn create_key(store: &ClusterStore, user: &AccessKey) -> NewKey {
    let (key, secret) = store.access_keys.create_user_key(user.as_str(), None).await.unwrap();
    NewKey { id: AccessKey(key.id), secret }
}

async fn stored_row(store: &ClusterStore, id: &AccessKey) -> Row {
    let target = Target::of(Address::access_key(id.as_str()));
    store.coordinator.read_row(&target, Fetch::Metadata).await.unwrap().into_live().unwrap()
}

/// Writes a row without the checks of this release.
async fn overwrite(store: &ClusterStore, row: KeyRow) {
    let id = row.key.id.clone();
    write(store, &id, Content::Value(row.write())).await;
}

async fn write(store: &ClusterStore, id: &str, content: Content<Row>) {
    let op = OpId(store.coordinator.env.random_id());
    store.coordinator.write_once(&Target::of(Address::access_key(id)), op, content, u64::MAX).await.unwrap();
}

/// Whether a key can sign. The cache, a quorum and the local replica must agree.
async fn signs(store: &ClusterStore, id: &AccessKey) -> bool {
    let is_accepted = store.signer(id).await.unwrap().is_some();
    assert_eq!(store.access_keys.signer_uncached(id).await.unwrap().is_some(), is_accepted);
    let stale = store.access_keys.stale_key(id).unwrap();
    // The caller of `stale_key` checks the expiry.
    assert_eq!(stale.is_some_and(|(key, _)| key.ends_ms.is_none()), is_accepted);
    is_accepted
}

#[test]
fn concurrent_creations_never_leave_a_third_key_a_namesake_or_an_orphan() {
    let mut successes = [0; 2];
    for seed in 0..24 {
        let (keys, users) = Simulation::run(seed, move |simulation| async move {
            let stores = start(&simulation);
            let keys = |node: usize| &stores[node].access_keys;
            let delay = |node: usize| simulation.sleep(Duration::from_micros(300 * seed * node as u64));
            let anna = create_user(&stores[0], "anna").await;
            let add_key = async |node: usize, user: &AccessKey| {
                delay(node).await;
                keys(node).create_user_key(user.as_str(), None).await.map(|(key, _)| key.id)
            };
            let (first, second, third) = tokio::join!(add_key(0, &anna), add_key(1, &anna), add_key(2, &anna));
            let mut created = Vec::new();
            for result in [first, second, third] {
                assert!(matches!(result, Ok(_) | Err(KeyError::TooManyKeys(_))), "{result:?}");
                created.extend(result);
            }
            let listed = keys(0).user_keys(anna.as_str()).await.unwrap();
            assert!(created.len() <= 2 && listed.len() == created.len(), "{created:?} {listed:?}");
            assert!(listed.iter().all(|report| created.contains(&report.key.id)));

            let add_user = async |node: usize, name: &str| {
                delay(node).await;
                keys(node).create_user(name, None).await
            };
            let (lower, upper) = tokio::join!(add_user(0, "ben"), add_user(1, "BEN"));
            let users = usize::from(lower.is_ok()) + usize::from(upper.is_ok());
            let all = keys(0).list_keys().await.unwrap();
            assert!(users <= 1);
            assert_eq!(all.iter().filter(|key| key.name.eq_ignore_ascii_case("ben")).count(), users);

            let carla = create_user(&stores[0], "carla").await;
            let delete = async {
                delay(1).await;
                keys(1).delete_key(carla.as_str()).await
            };
            let (_, deletion) = tokio::join!(add_key(0, &carla), delete);
            deletion.unwrap();
            let all = keys(0).list_keys().await.unwrap();
            assert!(all.iter().all(|key| key.user.as_ref() != Some(&carla.0)), "{all:?}");
            (created.len(), users)
        });
        successes[0] += keys;
        successes[1] += users;
    }
    assert!(successes.iter().all(|count| *count > 0), "{successes:?}");
}

#[test]
fn change_of_a_user_reaches_its_cached_keys_at_once() {
    Simulation::run(1, |simulation| async move {
        let stores = start(&simulation);
        let store = &stores[0];
        let keys = &store.access_keys;
        let user = create_user(store, "anna").await;
        let key = create_key(store, &user).await;
        let credential = async || store.signer(&key.id).await.unwrap().unwrap().credential;
        assert_eq!(credential().await.principal(&key.id), user);
        assert_eq!(credential().await.bucket_creation, BucketCreation::Denied);
        keys.set_creates_buckets(user.as_str(), true).await.unwrap();
        assert_eq!(credential().await.bucket_creation, BucketCreation::Allowed);

        let is_suspended = async || {
            let reports = keys.list_effective_keys().await.unwrap();
            reports.into_iter().find(|report| report.key.id == key.id.0).unwrap().key.suspended
        };
        for (id, suspends) in [(user.as_str(), true), (key.id.as_str(), false)] {
            keys.set_expiry(id, Some(0)).await.unwrap();
            assert_eq!((signs(store, &key.id).await, is_suspended().await), (false, suspends));
            keys.set_expiry(id, None).await.unwrap();
            assert!(signs(store, &key.id).await);
            store.disable_key(id, Authority::Operator).await.unwrap();
            assert_eq!((signs(store, &key.id).await, is_suspended().await), (false, suspends));
            store.enable_key(id, Authority::Operator).await.unwrap();
            assert!(signs(store, &key.id).await);
        }

        // Version 0.6.0 deletes a user without its keys.
        write(store, user.as_str(), Content::Tombstone).await;
        store.wait_for_cached_settings().await;
        create_user(store, "anna").await;
        assert_eq!((signs(store, &key.id).await, is_suspended().await), (false, true));
        assert_eq!(store.user_of(&key.id).await, Ok(Some(user)));
    });
}

#[test]
fn hidden_secret_is_useless_even_to_someone_who_knows_it() {
    Simulation::run(1, |simulation| async move {
        let stores = start(&simulation);
        let store = &stores[0];
        let keys = &store.access_keys;
        let own = store.create_key("anna", true).await.unwrap();
        let id = &own.id;
        let issue = async |secret: &Secret| {
            let session = Session::new(id.clone(), String::new(), Source::Parent);
            store.issue_key_session(session, 3600, secret).await
        };
        let stored_secret = async || {
            let row = KeyRow::read(&stored_row(store, id).await).unwrap();
            Secret(store.unwrap_secret(id.as_str(), &row.key.wrapped_secret).unwrap())
        };
        keys.delete_own_secret(id.as_str()).await.unwrap();
        let hidden = stored_secret().await;
        assert_ne!(hidden, own.secret, "version 0.6.0 ignores the mark");

        // A session that is authentic for the hidden secret, as version 0.6.0 would issue it.
        let marked = KeyRow::read(&stored_row(store, id).await).unwrap();
        let mut unmarked = marked.clone();
        unmarked.fields.remove(&NO_SECRET).unwrap();
        overwrite(store, unmarked).await;
        let session = issue(&hidden).await.unwrap();
        assert!(store.session_signer(&session.key, &session.token.0).await.is_ok());
        overwrite(store, marked).await;
        store.wait_for_cached_settings().await;

        for store in &stores {
            assert!(!signs(store, id).await);
            assert!(store.session_signer(&session.key, &session.token.0).await.is_err());
        }
        assert!(matches!(issue(&hidden).await, Err(IssueError::NoParent)));
        assert_eq!(store.export_key_secret(id.as_str()).await, Ok(None));
        assert!(store.export_key_secrets().await.unwrap().is_empty());
        assert_eq!(keys.key_has_secret(&NewKey { id: id.clone(), secret: hidden.clone() }).await, Ok(Some(false)));
        for secret in [own.secret.clone(), Secret("another secret".to_owned())] {
            assert!(keys.import_secret(id.as_str(), &secret, Arrival::Local).await.is_err());
        }
        let reused = NewKey { id: AccessKey("reused".to_owned()), secret: own.secret.clone() };
        assert!(keys.import_user_key(id.as_str(), &reused, Arrival::Local).await.is_err());
        let second = create_key(store, id).await;
        keys.delete_key(second.id.as_str()).await.unwrap();
        let reused = NewKey { secret: second.secret, ..reused };
        assert!(keys.import_user_key(id.as_str(), &reused, Arrival::Local).await.is_err());

        assert_eq!(keys.rotate_key(id.as_str()).await.unwrap().1.0, "");
        assert_ne!(stored_secret().await, hidden);
        assert!(!signs(store, id).await && store.principal(id).await.unwrap().is_some());
    });
}

#[test]
fn user_of_a_key_is_fixed_and_stored_only_if_it_is_set() {
    Simulation::run(1, |simulation| async move {
        let stores = start(&simulation);
        let store = &stores[0];
        let anna = create_user(store, "anna").await;
        let ben = create_user(store, "ben").await;
        let key = create_key(store, &anna).await.id;
        for (id, user) in [(&key, Some(&ben)), (&key, None), (&ben, Some(&anna))] {
            let change = |attachments: &mut Attachments| attachments.user = user.map(ToString::to_string);
            let result = store.change_attachments(id.as_str(), &change).await;
            assert!(matches!(result, Err(IdentityError::Key(KeyError::BelongsToUser { .. }))), "{result:?}");
        }

        // Version 0.6.0 can set these in a row that it cannot read completely.
        let mut row = KeyRow::read(&stored_row(store, &key).await).unwrap();
        row.is_operator = true;
        row.key.name = "root".to_owned();
        overwrite(store, row).await;
        let listed = store.access_keys.user_keys(anna.as_str()).await.unwrap().remove(0).key;
        let principal = store.access_keys.signer_uncached(&key).await.unwrap().unwrap();
        assert!(!listed.operator && !principal.operator && listed.name.is_empty());

        let limit = r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}"#;
        let restrict = |attachments: &mut Attachments| attachments.limit = Some(limit.to_owned());
        store.change_attachments(ben.as_str(), &restrict).await.unwrap();
        for (id, has_member) in [(&ben, false), (&key, true)] {
            let row: Row = decode(identity_payload(&stored_row(store, id).await).unwrap()).unwrap();
            let json: serde_json::Value =
                serde_json::from_slice(&row.extended().unwrap().fields[&ATTACHMENTS]).unwrap();
            assert_eq!(json.get("user").is_some(), has_member, "{json}");
        }
    });
}
