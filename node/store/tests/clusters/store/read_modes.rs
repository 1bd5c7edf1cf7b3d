//! Local reads on three nodes: their cost, their guarantees on a lagging replica, and a site without a quorum.
//!
//! A [local read](trellis_spec::local) is served by one replica, without a quorum, within a bound on its staleness.
//! With a session *token*, it is no older than the client's previous request.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use trellis_cluster::{Comparison, Migration};
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_link::simulated::Faults;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::reads::{Guarantee, Observed, SessionToken, offline};
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::consistency::{Consistency, ReadMode};
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::{GetObject, ObjectStore, PutObject};
use trellis_store::access::identity::Attachments;

use super::collection::{Cluster, bytes};
use crate::fixtures::key;

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// Long enough for messages and a due anti-entropy repair, and well within the staleness bound.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const MAX_STALE: Duration = Duration::from_secs(120);
/// The node that serves the reads. Node 0 serves the writes.
const SITE: usize = 2;

fn bounded() -> Consistency {
    Consistency { mode: ReadMode::Bounded, ..Consistency::default() }
}

impl Cluster {
    async fn with_local_reads(simulation: Simulation, consistency: Consistency) -> Self {
        let cluster = Cluster::start(simulation).await;
        cluster.network.set_faults(Faults { delay_min: ROUND_TRIP / 2, jitter_max: Duration::ZERO, ..Faults::none() });
        cluster.put("old", b"from before").await.unwrap();
        for (node, store) in cluster.nodes.iter().zip(&cluster.stores) {
            let migration = Migration::new(store.coordinator.clone(), Arc::new(store.clone()));
            let comparison = Comparison::new(store.coordinator.clone(), &migration);
            node.env().spawner.spawn("comparison", Box::pin(comparison.run()));
        }
        let change = consistency.change(&Settings::default());
        let request = cluster.stores[0].change_settings(&cluster.origin, &cluster.bucket, change);
        request.await.unwrap();
        cluster.sleep(SETTLE_TIME).await;
        cluster
    }

    /// Cuts the connections between the reading site and these nodes.
    fn disconnect(&self, others: &[usize]) {
        let peer = |node: usize| PeerId(self.members[node].key);
        for other in others {
            self.network.cut(peer(SITE), peer(*other));
            self.network.cut(peer(*other), peer(SITE));
        }
    }

    async fn write_in_session(&self, node: usize, name: &str, content: &[u8]) -> SessionToken {
        let store = &self.stores[node];
        let key = key(name);
        let body = Body::from_bytes(content.to_vec());
        let bucket = store.bucket(&self.bucket.name).await.unwrap();
        let put = store.put_object(&self.origin, &bucket, &key, PutObject::default(), body);
        put.await.unwrap().token
    }

    /// Reads at the site as the S3 server does for an anonymous request.
    async fn read_at_site(&self, name: &str, guarantee: Guarantee) -> Observed<Vec<u8>> {
        let read = async {
            let store = &self.stores[SITE];
            let observed = match store.bucket(&self.bucket.name).await {
                Ok(bucket) => {
                    store.get_object(GetObject::current(&bucket, &key(name)).with_guarantee(Some(guarantee))).await
                }
                Err(error) => Observed::linearizable(Err(error)),
            };
            let content = async {
                let reader = observed.result?;
                let size = reader.info().size;
                Ok(reader.read(0..size).try_collect::<Vec<_>>().await?.concat())
            };
            Observed { result: content.await, token: observed.token, staleness: observed.staleness }
        };
        offline::scope(vec![self.bucket.name.clone()], read).await
    }
}

#[track_caller]
fn assert_local(observed: &Observed<Vec<u8>>, expected: &[u8]) {
    assert_eq!(observed.result.as_deref(), Ok(expected));
    assert!(observed.staleness.is_some(), "a quorum served the read");
}

#[track_caller]
fn assert_unavailable(observed: &Observed<Vec<u8>>) {
    assert!(matches!(observed.result, Err(StoreError::Unavailable(_))), "{observed:?}");
}

#[test]
fn a_local_read_takes_no_round_trip_and_a_write_takes_one() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::with_local_reads(simulation, bounded()).await;
            if versioning == Versioning::Enabled {
                cluster.configure(versioning, None).await;
                // The site's replica receives the bucket's gate.
                cluster.sleep(SETTLE_TIME).await;
            }
            assert_local(&cluster.read_at_site("old", Guarantee::Bounded).await, b"from before");

            let started = cluster.simulation.now();
            let token = cluster.write_in_session(SITE, "new", b"content").await;
            let written_at = cluster.simulation.now();
            assert!(written_at - started < ROUND_TRIP * 3 / 2);
            cluster.sleep(Duration::from_millis(1)).await;
            for guarantee in [Guarantee::Bounded, Guarantee::Session(Some(token))] {
                assert_local(&cluster.read_at_site("new", guarantee).await, b"content");
            }
            assert!(cluster.simulation.now() - written_at < ROUND_TRIP / 2);

            let linearizable = cluster.read_at_site("new", Guarantee::Linearizable).await;
            assert_eq!((linearizable.staleness, linearizable.token), (None, token));
        });
    }
}

#[test]
fn a_token_sends_a_read_past_a_lagging_replica() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_local_reads(simulation, bounded()).await;
        cluster.disconnect(&[0]);
        let token = cluster.write_in_session(0, "old", b"replaced").await;
        assert_local(&cluster.read_at_site("old", Guarantee::Bounded).await, b"from before");

        let read = cluster.read_at_site("old", Guarantee::Session(Some(token))).await;
        assert_eq!((read.result.unwrap(), read.staleness), (b"replaced".to_vec(), None));
        // That read has repaired the row, and told the site's replica that a majority has accepted it.
        cluster.sleep(Duration::from_millis(10)).await;
        let session = Guarantee::Session(Some(read.token));
        assert_local(&cluster.read_at_site("old", session).await, b"replaced");
    });
}

#[test]
fn only_a_bounded_read_trusts_a_missing_row_or_ignores_the_token_of_another_key() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_local_reads(simulation, bounded()).await;
        cluster.disconnect(&[0]);
        let token = cluster.write_in_session(0, "new", b"content").await;
        let missed = cluster.read_at_site("new", Guarantee::Bounded).await;
        assert_eq!(missed.result, Err(StoreError::NoSuchKey));
        assert_eq!(missed.token, SessionToken::Quorum);

        let found = cluster.read_at_site("new", Guarantee::Session(None)).await;
        assert_eq!(found.result.unwrap(), b"content");
        let other = cluster.read_at_site("old", Guarantee::Session(Some(token))).await;
        assert_eq!(other.staleness, None);
    });
}

#[test]
fn a_site_without_a_quorum_serves_until_its_limits() {
    Simulation::run(4, |simulation| async move {
        let consistency = Consistency { offline_s: 300, ..bounded() };
        let cluster = Cluster::with_local_reads(simulation, consistency).await;
        let content = bytes(1, 3);
        let upload = cluster.start_upload("parts").await;
        let part = cluster.upload_part("parts", &upload, 1, &content).await;
        cluster.complete("parts", &upload, &[part]).await;
        cluster.sleep(SETTLE_TIME).await;
        cluster.disconnect(&[0, 1]);

        cluster.sleep(SETTLE_TIME).await;
        assert_local(&cluster.read_at_site("old", Guarantee::Session(None)).await, b"from before");
        assert_unavailable(&cluster.read_at_site("old", Guarantee::Linearizable).await);

        cluster.sleep(MAX_STALE).await;
        assert_unavailable(&cluster.read_at_site("old", Guarantee::Session(None)).await);
        let offline = cluster.read_at_site("parts", Guarantee::Bounded).await;
        assert_local(&offline, &content);
        assert!(offline.staleness > Some(MAX_STALE));
        // The bucket's row was read without a quorum, so it must not have been cached for other requests.
        let lookup = cluster.stores[SITE].bucket(&cluster.bucket.name).await;
        assert!(matches!(lookup, Err(StoreError::Unavailable(_))));

        cluster.sleep(Duration::from_secs(300)).await;
        assert_unavailable(&cluster.read_at_site("old", Guarantee::Bounded).await);
    });
}

#[test]
fn site_without_a_quorum_applies_the_policies_in_its_own_replica() {
    Simulation::run(5, |simulation| async move {
        let consistency = Consistency { offline_signed: true, ..bounded() };
        let cluster = Cluster::with_local_reads(simulation, consistency).await;
        let store = &cluster.stores[0];
        let site = &cluster.stores[SITE];
        let key = store.create_key("anna", false).await.unwrap().id;
        let denial = r#"{"Statement": {"Effect": "Deny", "Action": "s3:*", "Resource": "*"}}"#;
        store.put_policy("deny", denial).await.unwrap();
        let attach = |attachments: &mut Attachments| _ = attachments.policies.insert("deny".to_owned());
        store.change_attachments(key.as_str(), &attach).await.unwrap();
        cluster.sleep(SETTLE_TIME).await;
        cluster.disconnect(&[0, 1]);
        cluster.sleep(SETTLE_TIME).await;
        let lookup = async {
            offline::mark_signed();
            site.signer(&key).await
        };
        let signer = offline::scope(vec![cluster.bucket.name.clone()], lookup).await;
        let identity = signer.unwrap().unwrap().identity.unwrap();
        assert!(identity.is_restricted() && identity.policies[0].policy.is_some());
        assert!(site.signer(&key).await.is_err(), "other requests need a quorum");
    });
}

#[test]
fn signed_requests_are_served_offline_only_if_the_bucket_allows_it() {
    for offline_signed in [false, true] {
        Simulation::run(5, |simulation| async move {
            let consistency = Consistency { offline_signed, ..bounded() };
            let cluster = Cluster::with_local_reads(simulation, consistency).await;
            cluster.disconnect(&[0, 1]);
            cluster.sleep(SETTLE_TIME).await;
            let lookup = async {
                offline::mark_signed();
                cluster.stores[SITE].bucket(&cluster.bucket.name).await
            };
            let found = offline::scope(vec![cluster.bucket.name.clone()], lookup).await;
            assert_eq!(found.is_ok(), offline_signed, "{found:?}");
        });
    }
}

#[test]
fn a_bucket_without_local_reads_is_always_read_from_a_quorum() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::with_local_reads(simulation, Consistency::default()).await;
        assert_eq!(cluster.read_at_site("old", Guarantee::Bounded).await.staleness, None);
        cluster.disconnect(&[0, 1]);
        cluster.sleep(SETTLE_TIME).await;
        assert_unavailable(&cluster.read_at_site("old", Guarantee::Bounded).await);
    });
}

#[test]
fn time_in_suspend_counts_towards_the_staleness_bound() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::with_local_reads(simulation, bounded()).await;
        cluster.disconnect(&[0, 1]);
        cluster.sleep(SETTLE_TIME).await;
        let read = || cluster.read_at_site("old", Guarantee::Bounded);
        assert_local(&read().await, b"from before");
        cluster.nodes[SITE].resume_after(MAX_STALE);
        assert_unavailable(&read().await);
    });
}

#[test]
fn cached_bucket_expires_during_a_suspend() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let lookup = || cluster.stores[SITE].bucket(&cluster.bucket.name);
        lookup().await.unwrap();
        cluster.disconnect(&[0, 1]);
        lookup().await.unwrap();
        cluster.nodes[SITE].resume_after(SETTLE_TIME);
        assert!(lookup().await.is_err());
    });
}
