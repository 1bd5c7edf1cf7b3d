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
    fn store_with_webhook(&self, node_index: usize) -> (ClusterStore, Arc<Queue>) {
        let webhook = WebhookConfig {
            name: "audit".to_owned(),
            url: "http://127.0.0.1:1/".to_owned(),
            authorization_file: None,
            ca_file: None,
            queue_max: 1_000,
        };
        let node = &self.nodes[node_index];
        let rows = node.coordinator.replica.cells().rows.clone();
        let queue = open(&node.process.env(), rows, &[webhook]).unwrap();
        let wrapping = SecretWrapping::new(&[7; 32]);
        let store = ClusterStore::new(node.coordinator.clone(), wrapping, Some(queue.clone()));
        (store, queue)
    }
}

#[test]
fn every_object_that_survives_a_crash_has_its_event() {
    const SEEDS: u64 = 6;
    const OBJECTS: usize = 12;
    let mut total_stored = 0;
    let mut total_notified = 0;
    for seed in 0..SEEDS {
        let (stored, notified) = Simulation::run(seed, |simulation| async move {
            let mut cluster = Cluster::three_nodes(&simulation).await;
            let change = SettingsChange::from([(Setting::Notification, Some(CONFIGURATION.to_owned()))]);
            let (store, _) = cluster.store_with_webhook(0);
            store.change_settings(&origin(), &cluster.bucket, change).await.unwrap();
            for number in 0..OBJECTS {
                let store = store.clone();
                let bucket = cluster.bucket.clone();
                let name = key(&format!("object {number}"));
                let put = async move {
                    let body = Body::from_bytes(Bytes::from(vec![7; 5 + number]));
                    let _ = store.put_object(&origin(), &bucket, &name, PutObject::default(), body).await;
                };
                cluster.nodes[0].process.env().spawner.spawn("client", Box::pin(put));
            }
            simulation.sleep(Duration::from_micros(500 * simulation.draw(40))).await;
            cluster.nodes[0].process.crash();
            let rows = cluster.nodes[0].durable.rows.clone();
            cluster.restart(0, rows);
            let (store, queue) = cluster.store_with_webhook(0);
            cluster.nodes[0].process.env().spawner.spawn("events", Box::pin(store.resolve_events()));
            simulation.sleep(Duration::from_secs(25)).await;
            let queued_events = queue.events("audit", cluster.bucket.name.as_str()).unwrap();
            let notified: Vec<String> = queued_events.into_iter().map(|event| event.key).collect();
            let mut stored = 0;
            for number in 0..OBJECTS {
                let name = format!("object {number}");
                if cluster.get(1, &name).await.is_ok() {
                    assert!(notified.contains(&name), "seed {seed}: {name} exists, but the events are {notified:?}");
                    stored += 1;
                }
            }
            (stored, notified.len())
        });
        total_stored += stored;
        total_notified += notified;
    }
    assert!(
        total_stored > 0 && total_stored < SEEDS as usize * OBJECTS && total_notified >= total_stored,
        "{total_stored} objects, {total_notified} events"
    );
}
