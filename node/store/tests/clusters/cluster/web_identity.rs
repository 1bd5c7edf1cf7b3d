//! Roles and identity providers: the signing keys during outages, the work that anonymous callers can cause, and trust.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use trellis_identity::testing::SimulatedProvider;
use trellis_identity::{
    Identity, IdentityError, NewProvider, NewRole, ProviderChange, ProviderSecret, ProviderSettings, RoleChange,
};
use trellis_s3api::access::identity::Context;
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::front::query_protocol::{QueryHandler, QueryRequest, QueryService};
use trellis_s3api::session::{Session, Source};
use trellis_s3api::store::ObjectStore;
use trellis_store::ClusterStore;
use trellis_store::common::support::CoordinatorExt;

use super::{Cluster, Simulation};

const ISSUER: &str = "https://id.example.org";
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const INVALID: Result<(), &str> = Err("InvalidIdentityToken");
const UNREACHABLE: Result<(), &str> = Err("IDPCommunicationError");

/// A cluster with the provider `sso`, and the role `staff`, which trusts the subject `anna`.
struct Fixture {
    cluster: Cluster,
    provider: SimulatedProvider,
    nodes: Vec<Identity>,
}

fn settings() -> ProviderSettings {
    ProviderSettings {
        issuer: ISSUER.to_owned(),
        audiences: vec!["trellis".to_owned()],
        default_role: Some("staff".to_owned()),
        ..ProviderSettings::default()
    }
}

fn trust_policy(subject: &str) -> String {
    let statement = json!({
        "Effect": "Allow",
        "Principal": { "Federated": "arn:aws:iam:::oidc-provider/id.example.org" },
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": { "StringEquals": { "id.example.org:sub": subject } },
    });
    json!({ "Statement": statement }).to_string()
}

/// Calls AssumeRoleWithWebIdentity, and returns the key and the token of the session, or the error code.
async fn start_session(node: &Identity, token: &str) -> Result<[String; 2], &'static str> {
    let request = QueryRequest {
        service: QueryService::Sts,
        action: "AssumeRoleWithWebIdentity",
        parameters: [("WebIdentityToken".to_owned(), token.to_owned())].into_iter().collect(),
        signer: None,
        address: None,
        is_secure: true,
        context: Context::default(),
    };
    let result = node.call(&request).await.map_err(|error| error.code)?;
    Ok(["<AccessKeyId>", "<SessionToken>"].map(|tag| {
        let (_, rest) = result.as_str().split_once(tag).unwrap();
        rest.split('<').next().unwrap().to_owned()
    }))
}

async fn assume(node: &Identity, token: &str) -> Result<(), &'static str> {
    start_session(node, token).await.map(drop)
}

async fn is_valid(store: &ClusterStore, [key, token]: &[String; 2]) -> bool {
    store.session_signer(&AccessKey(key.clone()), token).await.is_ok()
}

impl Fixture {
    async fn start(simulation: &Simulation, nodes: u8) -> Fixture {
        let mut fixture = Fixture {
            cluster: Cluster::start(simulation, nodes, nodes.into()).await,
            provider: SimulatedProvider::new(ISSUER),
            nodes: Vec::new(),
        };
        fixture.nodes = (0..nodes.into()).map(|node| fixture.restarted(node)).collect();
        fixture.add_provider().await;
        let role = NewRole { name: "staff".to_owned(), trust_policy: trust_policy("anna"), ..NewRole::default() };
        fixture.nodes[0].create_role(role).await.unwrap();
        fixture
    }

    async fn add_provider(&self) {
        let provider = NewProvider {
            name: "sso".to_owned(),
            settings: settings(),
            bearer_token: Some(ProviderSecret("bearer-secret".to_owned())),
            ..NewProvider::default()
        };
        assert_eq!(self.nodes[0].add_provider(provider).await.unwrap().warning, None);
    }

    /// A node with nothing in its memory.
    fn restarted(&self, node: usize) -> Identity {
        Identity::with_connector(self.cluster.nodes[node].store.clone(), self.provider.connector())
    }

    /// A valid token, with these claims replaced.
    fn token(&self, changes: Value) -> String {
        let now_s = self.nodes[0].store().coordinator.now_ms() / 1000;
        let mut claims = json!({ "sub": "anna", "aud": "trellis", "exp": now_s + 300 });
        (claims.as_object_mut().unwrap()).extend(changes.as_object().unwrap().clone());
        self.provider.state().issuer.sign(&claims)
    }

    /// The number of fetches since the last call.
    fn take_fetches(&self) -> usize {
        let requests = std::mem::take(&mut self.provider.state().requests);
        let is_expected = |(url, authorization): &(String, Option<String>)| {
            url.starts_with(ISSUER) && authorization.as_deref() == Some("Bearer bearer-secret")
        };
        assert!(requests.iter().all(is_expected), "{requests:?}");
        requests.iter().filter(|(url, _)| !url.ends_with("/keys")).count()
    }

    async fn stored_keys(&self) -> trellis_store::StoredEntry {
        self.nodes[0].store().entry("provider-keys", "sso").await.unwrap().unwrap()
    }
}

#[test]
fn each_failed_check_gets_the_error_of_aws() {
    Simulation::run(1, |simulation| async move {
        let fixture = Fixture::start(&simulation, 3).await;
        assert_eq!(fixture.take_fetches(), 1);
        for (changes, expected) in [
            (json!({}), Ok(())),
            (json!({ "aud": ["other", "trellis"] }), Ok(())),
            (json!({ "aud": "other" }), INVALID),
            (json!({ "iss": "https://id.example.org/" }), INVALID),
            (json!({ "iss": "https://other.example.org" }), INVALID),
            (json!({ "sub": "" }), INVALID),
            (json!({ "exp": null }), INVALID),
            (json!({ "exp": 1 }), Err("ExpiredTokenException")),
            (json!({ "sub": "ben" }), Err("AccessDenied")),
        ] {
            assert_eq!(assume(&fixture.nodes[1], &fixture.token(changes.clone())).await, expected, "{changes}");
        }
        assert_eq!(fixture.take_fetches(), 0, "another node has stored the keys");
        let entries = fixture.nodes[0].store().entries("provider").await.unwrap();
        assert!(!String::from_utf8_lossy(&entries[0].1).contains("bearer-secret"));
    });
}

#[test]
fn rotated_key_is_fetched_at_once_but_forged_tokens_cause_one_fetch_a_minute() {
    Simulation::run(2, |simulation| async move {
        let fixture = Fixture::start(&simulation, 1).await;
        let node = &fixture.nodes[0];
        let withdrawn = fixture.token(json!({}));
        fixture.take_fetches();
        fixture.provider.state().issuer.rotate();
        let token = fixture.token(json!({}));
        assert_eq!(join_all((0..10).map(|_| assume(node, &token))).await, [Ok(()); 10]);
        assert_eq!(fixture.take_fetches(), 1);
        for _ in 0..15 {
            simulation.sleep(MINUTE / 6).await;
            assert_eq!(join_all((0..3).map(|_| assume(node, &withdrawn))).await, [INVALID; 3]);
        }
        assert_eq!(fixture.take_fetches(), 2);
    });
}

#[test]
fn stored_keys_verify_tokens_for_a_day_while_the_provider_is_down() {
    Simulation::run(3, |simulation| async move {
        let fixture = Fixture::start(&simulation, 1).await;
        fixture.provider.state().is_down = true;
        let started = simulation.now();
        assert_eq!(assume(&fixture.restarted(0), &fixture.token(json!({}))).await, Ok(()));
        assert!(simulation.now() - started < Duration::from_secs(1), "it must not wait for the provider");
        simulation.sleep(HOUR * 23).await;
        let node = fixture.restarted(0);
        assert_eq!(assume(&node, &fixture.token(json!({}))).await, Ok(()));
        simulation.sleep(HOUR).await;
        assert_eq!(assume(&node, &fixture.token(json!({}))).await, UNREACHABLE);
        fixture.provider.state().is_down = false;
        simulation.sleep(MINUTE).await;
        assert_eq!(assume(&node, &fixture.token(json!({}))).await, Ok(()));
    });
}

#[test]
fn hourly_fetch_writes_only_after_a_change_or_a_use() {
    Simulation::run(4, |simulation| async move {
        let fixture = Fixture::start(&simulation, 1).await;
        let node = &fixture.nodes[0];
        let spawner = &node.store().coordinator.env.spawner;
        spawner.spawn("providers", Box::pin(node.clone().refresh_providers()));
        let original = fixture.stored_keys().await;
        simulation.sleep(HOUR * 3 + MINUTE).await;
        assert_eq!((fixture.take_fetches(), fixture.stored_keys().await), (4, original.clone()));

        let old_token = fixture.token(json!({ "exp": u32::MAX }));
        assert_eq!(assume(node, &old_token).await, Ok(()));
        simulation.sleep(MINUTE).await;
        let renewed = fixture.stored_keys().await;
        assert_ne!(renewed, original);

        fixture.provider.state().issuer.rotate();
        simulation.sleep(HOUR).await;
        assert_ne!(fixture.stored_keys().await, renewed);
        assert_eq!(assume(node, &old_token).await, INVALID);
    });
}

#[test]
fn change_of_a_provider_makes_other_nodes_drop_a_withdrawn_key() {
    Simulation::run(8, |simulation| async move {
        let fixture = Fixture::start(&simulation, 3).await;
        let token = fixture.token(json!({}));
        assert_eq!(assume(&fixture.nodes[1], &token).await, Ok(()));
        // The node that makes the change cannot store the new keys.
        fixture.provider.state().is_down = true;
        let change = ProviderChange { settings: settings(), ..ProviderChange::default() };
        fixture.nodes[0].change_provider("sso", change).await.unwrap();
        assert_eq!(assume(&fixture.nodes[2], &token).await, Ok(()));
        fixture.provider.state().is_down = false;
        fixture.provider.state().issuer.rotate();
        assert_eq!(assume(&fixture.nodes[1], &token).await, INVALID);
    });
}

#[test]
fn discovery_document_must_match_the_issuer_and_use_https() {
    Simulation::run(5, |simulation| async move {
        let fixture = Fixture::start(&simulation, 1).await;
        for (issuer, keys_url, problem) in [
            ("https://other.example.org", "https://other.example.org/keys", "must be identical"),
            (ISSUER, "http://id.example.org/keys", "HTTPS"),
            (ISSUER, "http://localhost/keys", "HTTPS"),
        ] {
            fixture.provider.state().discovery = json!({ "issuer": issuer, "jwks_uri": keys_url });
            let change = ProviderChange { settings: settings(), ..ProviderChange::default() };
            let report = fixture.nodes[0].change_provider("sso", change).await.unwrap();
            assert!(report.warning.unwrap().contains(problem) && report.key_ids == ["key-1"]);
            fixture.take_fetches();
        }
    });
}

#[test]
fn replaced_trust_policy_applies_at_once_and_revocation_ends_existing_sessions() {
    Simulation::run(6, |simulation| async move {
        let fixture = Fixture::start(&simulation, 3).await;
        let [operator, node, other] = [0, 1, 2].map(|index| &fixture.nodes[index]);
        let cache_period = Duration::from_millis(node.store().coordinator.limits.metadata_cache_ttl_ms);
        let anna = start_session(node, &fixture.token(json!({}))).await.unwrap();
        let change = RoleChange { trust_policy: Some(trust_policy("ben")), ..RoleChange::default() };
        operator.change_role("staff", change).await.unwrap();
        assert_eq!(assume(node, &fixture.token(json!({}))).await, Err("AccessDenied"));
        assert!(is_valid(other.store(), &anna).await);
        operator.revoke_role("staff").await.unwrap();
        simulation.sleep(cache_period).await;
        assert!(!is_valid(other.store(), &anna).await);

        let token = fixture.token(json!({ "sub": "ben" }));
        let ben = start_session(node, &token).await.unwrap();
        assert!(is_valid(other.store(), &ben).await);
        operator.remove_provider("sso").await.unwrap();
        simulation.sleep(cache_period).await;
        assert_eq!(assume(node, &token).await, INVALID);
        fixture.add_provider().await;
        assert_eq!(assume(node, &token).await, Ok(()));
        assert!(!is_valid(other.store(), &ben).await);

        operator.delete_role("staff").await.unwrap();
        assert_eq!(assume(node, &token).await, Err("AccessDenied"));
        assert!(matches!(node.role("staff").await, Err(IdentityError::NotFound(_))));
    });
}

#[test]
fn missing_quorum_is_an_outage_and_not_an_invalid_token() {
    Simulation::run(7, |simulation| async move {
        let fixture = Fixture::start(&simulation, 3).await;
        let token = fixture.token(json!({}));
        for node in &fixture.cluster.nodes[1..] {
            node.process.crash();
        }
        simulation.sleep(MINUTE).await;
        let results = join_all((0..5).map(|_| assume(&fixture.nodes[0], &token))).await;
        assert_eq!(results, [Err("ServiceUnavailable"); 5]);
    });
}

#[test]
fn session_of_an_older_node_gets_its_user_and_ends_if_its_group_is_unmapped() {
    Simulation::run(9, |simulation| async move {
        let fixture = Fixture::start(&simulation, 1).await;
        let node = &fixture.nodes[0];
        let store = fixture.nodes[0].store();
        let source = Source::Provider {
            name: "sso".to_owned(),
            id: node.provider("sso").await.unwrap().id.clone(),
            subject: "anna".to_owned(),
        };
        let mut session = Session::new(AccessKey(node.role("staff").await.unwrap().id), "job".to_owned(), source);
        let issued = store.issue_session(session.clone(), 900).await.unwrap();
        let verified = store.session_signer(&issued.key, &issued.token.0).await.unwrap();
        assert_eq!(verified.signer.identity.unwrap().user(), Some("sso:anna"));
        session.groups.push("unmapped".to_owned());
        let issued = store.issue_session(session, 900).await.unwrap();
        assert!(!is_valid(store, &[issued.key.0, issued.token.0]).await);
    });
}
