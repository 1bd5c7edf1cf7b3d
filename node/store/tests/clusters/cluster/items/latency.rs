//! The round trips of K2V requests, including the lookups of their access key and bucket.

use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_link::simulated::Faults;
use trellis_s3api::bucket::{AccessKey, BucketName};
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_store::{KeyRights, Provenance};

use super::{Cluster, KeyRange, SECOND, Simulation};

const ROUND_TRIP: Duration = Duration::from_millis(100);
/// The access key, the bucket's name, the bucket, and the operation itself.
const UNCACHED: u128 = 4;
/// The revalidations of the key and of the bucket, which this client does not overlap, and the operation.
const EXPIRED: u128 = 3;

/// A client of the first of three distant nodes, whose caches have expired.
struct Client {
    simulation: Simulation,
    cluster: Cluster,
    key: AccessKey,
}

impl Client {
    async fn start(simulation: Simulation) -> Self {
        let cluster = Cluster::three_nodes(&simulation).await;
        let key = cluster.nodes[1].store.create_key("client", true).await.unwrap().id;
        cluster.write_item(0, "k", None, Some("A")).await;
        cluster.world.network.set_faults(Faults {
            delay_min: ROUND_TRIP / 2,
            jitter_max: Duration::ZERO,
            ..Faults::none()
        });
        simulation.sleep(30 * SECOND).await;
        Client { simulation, cluster, key }
    }

    /// Authorises and runs an operation after a pause, and returns the number of round trips.
    async fn request_after(&self, pause: Duration, operation: impl Future) -> u128 {
        self.simulation.sleep(pause).await;
        let store = &self.cluster.nodes[0].store;
        let start = self.simulation.now();
        store.signer(&self.key).await.unwrap().unwrap();
        store.bucket(&self.cluster.bucket.name).await.unwrap();
        operation.await;
        (self.simulation.now() - start).as_millis() / ROUND_TRIP.as_millis()
    }

    async fn read_after(&self, pause: Duration) -> u128 {
        self.request_after(pause, self.cluster.read_item(0, "k")).await
    }

    /// Sends the requests after which the node keeps the key and the bucket cached.
    async fn become_active(&self) {
        assert_eq!(self.read_after(Duration::ZERO).await, UNCACHED);
        assert_eq!(self.read_after(5 * SECOND).await, EXPIRED, "one request starts no refreshes");
    }
}

#[test]
fn requests_take_one_round_trip_after_short_pauses() {
    Simulation::run(1, |simulation| async move {
        let client = Client::start(simulation).await;
        client.become_active().await;
        for pause in [2 * SECOND, 7 * SECOND, 19 * SECOND] {
            let insert = client.cluster.write_item(0, "k", None, Some("B"));
            assert_eq!(client.request_after(pause, insert).await, 1);
            let range = client.cluster.sort_keys(0, KeyRange::default(), 100);
            assert_eq!(client.request_after(pause, range).await, 1);
            assert_eq!(client.read_after(pause).await, 1);
        }
        assert_eq!(client.read_after(25 * SECOND).await, EXPIRED, "the refreshes have ended");
    });
}

#[test]
fn refreshes_do_not_grow_with_the_number_of_active_keys() {
    let replies_during_pause = |count: usize| {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            let mut keys = Vec::new();
            let store = &cluster.nodes[0].store;
            let replies = &cluster.nodes[1].pulled.replies;
            for number in 0..count {
                keys.push(store.create_key(&format!("key-{number}"), false).await.unwrap().id);
            }
            for _ in 0..2 {
                for key in &keys {
                    store.signer(key).await.unwrap().unwrap();
                }
                simulation.sleep(3 * SECOND).await;
            }
            let other_replies = &cluster.nodes[2].pulled.replies;
            let total = || replies.load(Ordering::Relaxed) + other_replies.load(Ordering::Relaxed);
            let before = total();
            simulation.sleep(10 * SECOND).await;
            total() - before
        })
    };
    let [few, many] = [16, 48].map(replies_during_pause);
    assert!(few >= 16 * 5 && many < few * 3 / 2, "{few} and {many} replies");
}

#[test]
fn active_key_is_not_used_beyond_the_ttl() {
    for is_isolated in [false, true] {
        Simulation::run(1, |simulation| async move {
            let client = Client::start(simulation).await;
            client.become_active().await;
            if is_isolated {
                client.cluster.isolate(0);
            }
            let nodes = &client.cluster.nodes;
            let (_, secret) = nodes[1].store.access_keys.rotate_key(client.key.as_str()).await.unwrap();
            client.simulation.sleep(2 * SECOND).await;
            let credential = nodes[0]
                .store
                .signer(&client.key)
                .await
                .map(|signer| signer.map(|signer| signer.credential))
                .ok()
                .flatten();
            assert_eq!(credential.map(|credential| credential.secret), (!is_isolated).then_some(secret));
        });
    }
}

#[test]
fn refresh_in_flight_does_not_restore_a_secret_that_the_same_node_has_rotated() {
    Simulation::run(1, |simulation| async move {
        let Client { simulation, cluster, key } = Client::start(simulation).await;
        let store = &cluster.nodes[0].store;
        let origin = Origin::new(key.clone());
        let bucket = store.create_bucket(&origin, &BucketName::parse("owned").unwrap(), None).await.unwrap();
        // The lookup of a child key continues for a round trip after it has read the secret.
        let rights = KeyRights::default();
        let provenance = Provenance::child(key.as_str(), &bucket);
        let child = store.access_keys.create_key("child", rights, provenance).await.unwrap().id;
        for delay in (0..14).map(|step| step * ROUND_TRIP / 2) {
            store.signer(&child).await.unwrap();
            simulation.sleep(SECOND).await;
            let start_refresh = async {
                simulation.sleep(delay).await;
                store.signer(&child).await.unwrap();
            };
            let (rotation, ()) = tokio::join!(store.access_keys.rotate_key(child.as_str()), start_refresh);
            simulation.sleep(2 * ROUND_TRIP).await;
            assert_eq!(store.signer(&child).await.unwrap().unwrap().credential.secret, rotation.unwrap().1);
        }
    });
}
