//! Requests from a node whose version cannot read the rows of a replica.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::health::format::nodes_unready_for_shares;
use trellis_cluster::wire::SINCE_SHARES;
use trellis_cluster::{SINCE_AUTHENTICATED_ENCRYPTION, SINCE_VERSIONING, is_format_harmless, older_nodes};
use trellis_link::PeerId;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_spec::block::Finding;
use trellis_spec::layout::successor;
use trellis_spec::row::{Address, BucketId, VersionId};
use trellis_spec::share::Code;

use super::{Cluster, INLINE_MAX_BYTES, Simulation, origin};

/// The link version of the last release without versioning.
const OLDER_LINK_VERSION: u16 = 12;
/// The node without a role.
const OUTSIDER: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

impl Cluster {
    /// Three replicas in the oldest data format, and a node without a role that appears to run an older release.
    async fn with_older_node(simulation: &Simulation) -> Self {
        let cluster = Cluster::start(simulation, 4, 3).await;
        let outsider = &cluster.nodes[OUTSIDER].member;
        cluster
            .world
            .network
            .set_version(PeerId(outsider.key), OLDER_LINK_VERSION);
        for node in &cluster.nodes {
            node.durable.rows.set_format(3);
            let peers = [(outsider.id, PeerId(outsider.key))];
            node.coordinator.calls.set_known_nodes(peers.into_iter());
        }
        cluster
    }

    fn rejected_nodes(&self, node_index: usize) -> Vec<bool> {
        let older = older_nodes(&self.nodes[node_index].coordinator);
        older.iter().map(|node| node.is_rejected).collect()
    }
}

#[test]
fn an_older_node_is_served_while_no_newer_feature_is_used() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_older_node(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(OUTSIDER, "object", &body).await.unwrap();
        assert_eq!(cluster.get(OUTSIDER, "object").await, Ok(body));
        cluster.delete(OUTSIDER, "object").await.unwrap();
        let store = &cluster.nodes[OUTSIDER].store;
        store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
        assert_eq!(cluster.rejected_nodes(0), [false]);
        assert!(!is_format_harmless(&cluster.nodes[0].coordinator, SINCE_AUTHENTICATED_ENCRYPTION).await);
    });
}

#[test]
fn an_older_node_can_neither_delete_a_versioned_bucket_nor_prove_its_blocks_dead() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_older_node(&simulation).await;
        cluster.enable_object_lock().await;
        simulation.sleep(SECOND).await;
        let owner = Address::object(BucketId(cluster.bucket.id.0), 1, b"key");
        let inquire = |node: usize| cluster.nodes[node].coordinator.inquire(&owner, VersionId([1; 16]), 0);
        assert!(matches!(inquire(0).await, Finding::Dead(_)));
        assert_eq!(inquire(OUTSIDER).await, Finding::Unreached);

        let store = &cluster.nodes[OUTSIDER].store;
        assert!(store.delete_bucket(&origin(), &cluster.bucket).await.is_err());
        cluster.put(0, "key", &Bytes::from_static(b"kept")).await.unwrap();
        assert_eq!(cluster.rejected_nodes(0), [true]);
        assert!(is_format_harmless(&cluster.nodes[0].coordinator, SINCE_AUTHENTICATED_ENCRYPTION).await);

        let outsider = PeerId(cluster.nodes[OUTSIDER].member.key);
        cluster.world.network.set_version(outsider, trellis_link::VERSION);
        assert_eq!(cluster.get(OUTSIDER, "key").await.unwrap(), b"kept"[..]);
        assert!(cluster.rejected_nodes(0).is_empty());
    });
}

#[test]
fn an_older_node_cannot_delete_a_bucket_that_has_had_items() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_older_node(&simulation).await;
        let (partition, sort) = ("p".to_owned(), "s".to_owned());
        let tombstone = ItemWrite {
            key: ItemKey { partition, sort },
            token: None,
            value: None,
        };
        let (upgraded, older) = (&cluster.nodes[0].store, &cluster.nodes[OUTSIDER].store);
        upgraded.write_items(&cluster.bucket, vec![tombstone]).await.unwrap();
        assert!(older.delete_bucket(&origin(), &cluster.bucket).await.is_err());
        upgraded.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
    });
}

#[test]
fn the_row_of_a_versioned_bucket_raises_the_format_at_the_next_start() {
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.enable_object_lock().await;
        simulation.sleep(SECOND).await;
        cluster.nodes[0].durable.rows.set_format(4);
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        assert_eq!(cluster.nodes[0].coordinator.replica.rows_format(), SINCE_VERSIONING);
    });
}

#[test]
fn compatibility_mode_requires_every_node_to_be_upgraded() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(&simulation, 3, 3).await;
        let (store, peer) = (&cluster.nodes[0].store, PeerId(cluster.nodes[2].member.key));
        for (version, mode, is_accepted) in [(17, "minio", false), (18, "minio", true), (17, "off", true)] {
            cluster.world.network.set_version(peer, version);
            let change = SettingsChange::from([(Setting::Tagging, Some(format!("trellis-compatibility={mode}")))]);
            let result = store.change_settings(&origin(), &cluster.bucket, change).await;
            assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        }
    });
}

#[test]
fn disabling_compatibility_mode_returns_only_when_no_node_has_it_cached() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(&simulation, 3, 3).await;
        let (store, other) = (&cluster.nodes[0].store, &cluster.nodes[1].store);
        for mode in ["minio", "off"] {
            let change = SettingsChange::from([(Setting::Tagging, Some(format!("trellis-compatibility={mode}")))]);
            store.change_settings(&origin(), &cluster.bucket, change).await.unwrap();
            if mode == "minio" {
                simulation.sleep(60 * SECOND).await;
            }
            let settings = other.settings(&cluster.bucket).await.unwrap();
            assert_eq!(settings.dialect().is_some(), mode == "minio");
        }
    });
}

#[test]
fn a_coded_layout_raises_the_format_and_reaches_an_older_node_only_after_its_upgrade() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::with_older_node(&simulation).await;
        let (network, outsider) = (&cluster.world.network, cluster.peer_id(OUTSIDER));
        network.set_version(outsider, trellis_link::SINCE_SHARES - 1);
        let mut requirements = cluster.world.layout.requirements();
        requirements.set_code(Some(Code::TwoOne));
        let coded = successor(&cluster.world.layout, requirements, Default::default()).unwrap();
        let (proposer, older) = (&cluster.nodes[0], &cluster.nodes[OUTSIDER]);
        let unready = nodes_unready_for_shares(&proposer.coordinator, &coded).await;
        assert!(matches!(unready[..], [node] if node.is_older), "{unready:?}");

        let state = |node: usize| {
            let coordinator = &cluster.nodes[node].coordinator;
            (
                coordinator.layouts().now().newest().0,
                coordinator.replica.rows_format() >= SINCE_SHARES,
            )
        };
        assert_eq!(state(0), (1, false));
        proposer.coordinator.elect(coded).await.unwrap();
        assert_eq!(proposer.coordinator.calls.exchange(older.member.id).await, None);
        assert_eq!(older.coordinator.calls.exchange(proposer.member.id).await, None);
        assert_eq!([0, OUTSIDER].map(state), [(2, true), (1, false)]);

        network.set_version(outsider, trellis_link::SINCE_SHARES);
        older.coordinator.calls.exchange(proposer.member.id).await.unwrap();
        assert_eq!(state(OUTSIDER), (2, true));
    });
}
