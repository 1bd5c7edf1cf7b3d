//! Webhooks are told of every object that there is, wherever the node crashed that wrote it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::events::{Queue, WebhookConfig, open};
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_store::{ClusterStore, SecretWrapping};

use super::{Sites, key, origin};

const WANTED: &str = "<NotificationConfiguration><QueueConfiguration><Id>all</Id>\
    <Queue>arn:trellis:sqs::audit:webhook</Queue><Event>s3:ObjectCreated:*</Event>\
    </QueueConfiguration></NotificationConfiguration>";

impl Sites {
    /// The store of a node that tells a webhook.
    fn telling(&self, at: usize) -> (ClusterStore, Arc<Queue>) {
        let webhook = WebhookConfig {
            name: "audit".to_owned(),
            url: "http://127.0.0.1:1/".to_owned(),
            authorization_file: None,
            ca_file: None,
            queue_max: 1_000,
        };
        let site = &self.sites[at];
        let rows = site.coordinator.replica.cells().rows.clone();
        let queue = open(&site.node.env(), rows, &[webhook]).unwrap();
        let wrapping = SecretWrapping::new(&[7; 32]);
        let store = ClusterStore::with_events(site.coordinator.clone(), wrapping, Some(queue.clone()));
        (store, queue)
    }
}

#[test]
fn every_object_that_a_crash_leaves_behind_has_its_event() {
    const SEEDS: u64 = 6;
    const OBJECTS: usize = 12;
    let mut seen = [0; 2];
    for seed in 0..SEEDS {
        let (there, told) = Simulation::run(seed, |simulation| async move {
            let mut three = Sites::three(&simulation).await;
            let change = SettingsChange::from([(Setting::Notification, Some(WANTED.to_owned()))]);
            let (store, _) = three.telling(0);
            store.change_settings(&origin(), &three.bucket, change).await.unwrap();
            for number in 0..OBJECTS {
                let (store, bucket, name) = (store.clone(), three.bucket.clone(), key(&format!("object {number}")));
                let put = async move {
                    let body = Body::from_bytes(Bytes::from(vec![7; 5 + number]));
                    let _ = store
                        .put_object(&origin(), &bucket, &name, PutObject::default(), body)
                        .await;
                };
                three.sites[0].node.env().spawner.spawn("client", Box::pin(put));
            }
            simulation.sleep(Duration::from_micros(500 * simulation.draw(40))).await;
            three.sites[0].node.crash();
            let rows = three.sites[0].left.rows.clone();
            three.restart(0, rows);
            let (store, queue) = three.telling(0);
            three.sites[0]
                .node
                .env()
                .spawner
                .spawn("events", Box::pin(store.settle_events()));
            simulation.sleep(Duration::from_secs(25)).await;
            let waiting = queue.events("audit", three.bucket.name.as_str()).unwrap();
            let told: Vec<String> = waiting.into_iter().map(|event| event.key).collect();
            let mut there = 0;
            for number in 0..OBJECTS {
                let name = format!("object {number}");
                if three.get(1, &name).await.is_ok() {
                    assert!(
                        told.contains(&name),
                        "seed {seed}: {name} is there, and told was {told:?}"
                    );
                    there += 1;
                }
            }
            (there, told.len())
        });
        seen[0] += there;
        seen[1] += told;
    }
    assert!(
        seen[0] > 0 && seen[0] < SEEDS as usize * OBJECTS && seen[1] >= seen[0],
        "{seen:?}"
    );
}
