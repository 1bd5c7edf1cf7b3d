//! Writes beside replicas of release 0.5.0, whose report of a full disk does not show that they have stored nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use trellis_cluster::{ReplicaService, decode, encode};
use trellis_env::Boxed;
use trellis_env::simulation::Simulation;
use trellis_link::{Message, OLDEST_VERSION, PeerId, Service};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::versioning::Versioning;
use trellis_spec::flaw::Sound;
use trellis_spec::peer::{CallReply, Envelope};
use trellis_spec::reservation::Effect;

use super::{KEY, LAN, Sites};

/// A replica that serves the writes of one coordinator, and then replies that its disk is full. Release 0.5.0 does that
/// if the disk fills up while a write replaces a corrupt row.
struct FullAfterStoring {
    service: ReplicaService,
    coordinator: PeerId,
}

impl Service for FullAfterStoring {
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        let envelope = decode::<Envelope>(&message.head).ok();
        let effect = envelope.and_then(|envelope| Effect::of_call::<Sound>(&envelope.call));
        let reports_full = from == self.coordinator && matches!(effect, Some(Effect::Writes(_)));
        let pending = self.service.serve(from, message);
        Box::pin(async move {
            let reply = pending.await;
            match reports_full {
                true => Message {
                    head: encode(&CallReply::Full),
                    body: Bytes::new(),
                },
                false => reply,
            }
        })
    }
}

impl Sites {
    fn downgrade(&self, node: usize) {
        let peer = self.cluster.peer_id(node);
        self.cluster.world.network.set_version(peer, OLDEST_VERSION);
    }
}

#[test]
fn write_takes_no_second_stamp_if_an_old_replica_has_stored_it_and_reported_a_full_disk() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled] {
        Simulation::run(1, |simulation| async move {
            let sites = Sites::start(simulation, 3, LAN, versioning).await;
            let cluster = &sites.cluster;
            let network = &cluster.world.network;
            let old_node = &cluster.nodes[2];
            let service = FullAfterStoring {
                service: ReplicaService::new(old_node.coordinator.replica.clone(), None),
                coordinator: cluster.peer_id(0),
            };
            network.attach(&old_node.process, cluster.peer_id(2), Arc::new(service));
            sites.downgrade(2);

            // Node 1 receives the first write only after its value has been read and replaced.
            network.lag(cluster.peer_id(0), cluster.peer_id(1), Duration::from_secs(1));
            let read_and_replace = async {
                sites.simulation.sleep(20 * LAN).await;
                assert_eq!(cluster.get(2, KEY).await.unwrap(), "first");
                sites.put(1, "second".to_owned()).await.unwrap();
            };
            let (first, ()) = join(sites.put(0, "first".to_owned()), read_and_replace).await;

            assert_eq!(cluster.get(2, KEY).await.unwrap(), "second", "{versioning:?}");
            assert_eq!(first, Err(StoreError::OutcomeUnknown), "{versioning:?}");
            if versioning == Versioning::Enabled {
                assert_eq!(sites.versions(2).await.unwrap().len(), 2);
            }
        });
    }
}

#[test]
fn full_disks_beside_old_replicas_are_reported_and_allow_deletes() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled, Versioning::Suspended] {
        Simulation::run(1, |simulation| async move {
            let sites = Sites::start(simulation, 3, LAN, versioning).await;
            sites.downgrade(1);
            sites.downgrade(2);
            for node in &sites.cluster.nodes {
                node.durable.rows.set_full(true);
            }
            // The row store checks its free space after each commit, so it accepts one more.
            sites.put(0, "last".to_owned()).await.unwrap();
            sites.simulation.sleep(Duration::from_secs(1)).await;

            let response = sites.put(0, "rejected".to_owned()).await;
            assert_eq!(response, Err(StoreError::StorageFull), "{versioning:?}");
            assert_eq!(sites.cluster.get(0, KEY).await.unwrap(), "last");
            sites.delete(0).await.unwrap();
            let read = sites.cluster.get(0, KEY).await;
            let is_deleted = matches!(read, Err(StoreError::NoSuchKey | StoreError::DeleteMarker { .. }));
            assert!(is_deleted, "{versioning:?}: {read:?}");
        });
    }
}
