//! Every stored object has an event notification, no matter when its coordinator crashed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::events::{Queue, WebhookConfig, open};
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_store::{ClusterStore, SecretWrapping};

use super::{Cluster, key, origin};

const CONFIGURATION: &str = "<NotificationConfiguration><QueueConfiguration><Id>all</Id>\
    <Queue>arn:trellis:sqs::audit:webhook</Queue><Event>s3:ObjectCreated:*</Event>\
    </QueueConfiguration></NotificationConfiguration>";

impl Cluster {
    /// A store on this node with a webhook, and its event queue.
    fn store_with_webhook(&self, at: usize) -> (ClusterStore, Arc<Queue>) {
        let webhook = WebhookConfig {
            name: "audit".to_owned(),
            url: "http://127.0.0.1:1/".to_owned(),
            authorization_file: None,
            ca_file: None,
            queue_max: 1_000,
        };
        let node = &self.nodes[at];
        let rows = node.coordinator.replica.cells().rows.clone();
        let queue = open(&node.process.env(), rows, &[webhook]).unwrap();
        let wrapping = SecretWrapping::new(&[7; 32]);
        let store = ClusterStore::with_events(node.coordinator.clone(), wrapping, Some(queue.clone()));
        (store, queue)
    }
}

#[test]
fn every_object_that_survives_a_crash_has_its_event() {
    const SEEDS: u64 = 6;
    const OBJECTS: usize = 12;
    let mut seen = [0; 2];
    for seed in 0..SEEDS {
        let (stored, notified) = Simulation::run(seed, |simulation| async move {
            let mut three = Cluster::three(&simulation).await;
            let change = SettingsChange::from([(Setting::Notification, Some(CONFIGURATION.to_owned()))]);
            let (store, _) = three.store_with_webhook(0);
            store.change_settings(&origin(), &three.bucket, change).await.unwrap();
            for number in 0..OBJECTS {
                let (store, bucket, name) = (store.clone(), three.bucket.clone(), key(&format!("object {number}")));
                let put = async move {
                    let body = Body::from_bytes(Bytes::from(vec![7; 5 + number]));
                    let _ = store
                        .put_object(&origin(), &bucket, &name, PutObject::default(), body)
                        .await;
                };
                three.nodes[0].process.env().spawner.spawn("client", Box::pin(put));
            }
            simulation.sleep(Duration::from_micros(500 * simulation.draw(40))).await;
            three.nodes[0].process.crash();
            let rows = three.nodes[0].durable.rows.clone();
            three.restart(0, rows);
            let (store, queue) = three.store_with_webhook(0);
            three.nodes[0]
                .process
                .env()
                .spawner
                .spawn("events", Box::pin(store.settle_events()));
            simulation.sleep(Duration::from_secs(25)).await;
            let waiting = queue.events("audit", three.bucket.name.as_str()).unwrap();
            let notified: Vec<String> = waiting.into_iter().map(|event| event.key).collect();
            let mut stored = 0;
            for number in 0..OBJECTS {
                let name = format!("object {number}");
                if three.get(1, &name).await.is_ok() {
                    assert!(
                        notified.contains(&name),
                        "seed {seed}: {name} exists, but the events are {notified:?}"
                    );
                    stored += 1;
                }
            }
            (stored, notified.len())
        });
        seen[0] += stored;
        seen[1] += notified;
    }
    assert!(
        seen[0] > 0 && seen[0] < SEEDS as usize * OBJECTS && seen[1] >= seen[0],
        "{seen:?}"
    );
}
