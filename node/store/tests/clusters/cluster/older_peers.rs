//! Requests from a node whose version cannot read the rows of a replica.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{SINCE_AUTHENTICATED_ENCRYPTION, SINCE_VERSIONING, is_format_harmless, older_nodes};
use trellis_link::PeerId;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_spec::block::Finding;
use trellis_spec::row::{Address, BucketId, VersionId};

use super::{INLINE_MAX_BYTES, Simulation, Sites, origin};

/// The link version of the last release without versioning.
const OLDER: u16 = 12;
/// The node without a role.
const OUTSIDER: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

impl Sites {
    /// Three replicas in the first format, and a node without a role that they take for an older release.
    async fn with_older_node(simulation: &Simulation) -> Self {
        let sites = Sites::start(simulation, 4, 3).await;
        let outsider = &sites.sites[OUTSIDER].member;
        sites.world.network.set_version(PeerId(outsider.key), OLDER);
        for site in &sites.sites {
            site.left.rows.set_format(3);
            let known = [(outsider.id, PeerId(outsider.key))];
            site.coordinator.calls.meet(known.into_iter());
        }
        sites
    }

    fn rejected_nodes(&self, at: usize) -> Vec<bool> {
        let older = older_nodes(&self.sites[at].coordinator);
        older.iter().map(|node| node.is_rejected).collect()
    }
}

#[test]
fn an_older_node_is_served_while_no_newer_feature_is_used() {
    Simulation::run(1, |simulation| async move {
        let sites = Sites::with_older_node(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        sites.put(OUTSIDER, "object", &body).await.unwrap();
        assert_eq!(sites.get(OUTSIDER, "object").await, Ok(body));
        sites.delete(OUTSIDER, "object").await.unwrap();
        let store = &sites.sites[OUTSIDER].store;
        store.delete_bucket(&origin(), &sites.bucket).await.unwrap();
        assert_eq!(sites.rejected_nodes(0), [false]);
        assert!(!is_format_harmless(&sites.sites[0].coordinator, SINCE_AUTHENTICATED_ENCRYPTION).await);
    });
}

#[test]
fn an_older_node_can_neither_delete_a_versioned_bucket_nor_prove_its_blocks_dead() {
    Simulation::run(2, |simulation| async move {
        let sites = Sites::with_older_node(&simulation).await;
        sites.enable_object_lock().await;
        simulation.sleep(SECOND).await;
        let owner = Address::object(BucketId(sites.bucket.id.0), 1, b"key");
        let inquire = |at: usize| sites.sites[at].coordinator.inquire(&owner, VersionId([1; 16]), 0);
        assert!(matches!(inquire(0).await, Finding::Dead(_)));
        assert_eq!(inquire(OUTSIDER).await, Finding::Unreached);

        let store = &sites.sites[OUTSIDER].store;
        assert!(store.delete_bucket(&origin(), &sites.bucket).await.is_err());
        sites.put(0, "key", &Bytes::from_static(b"kept")).await.unwrap();
        assert_eq!(sites.rejected_nodes(0), [true]);
        assert!(is_format_harmless(&sites.sites[0].coordinator, SINCE_AUTHENTICATED_ENCRYPTION).await);

        let outsider = PeerId(sites.sites[OUTSIDER].member.key);
        sites.world.network.set_version(outsider, trellis_link::VERSION);
        assert_eq!(sites.get(OUTSIDER, "key").await.unwrap(), b"kept"[..]);
        assert!(sites.rejected_nodes(0).is_empty());
    });
}

#[test]
fn an_older_node_cannot_delete_a_bucket_that_has_had_items() {
    Simulation::run(3, |simulation| async move {
        let sites = Sites::with_older_node(&simulation).await;
        let (partition, sort) = ("p".to_owned(), "s".to_owned());
        let tombstone = ItemWrite {
            key: ItemKey { partition, sort },
            token: None,
            value: None,
        };
        let (upgraded, older) = (&sites.sites[0].store, &sites.sites[OUTSIDER].store);
        upgraded.write_items(&sites.bucket, vec![tombstone]).await.unwrap();
        assert!(older.delete_bucket(&origin(), &sites.bucket).await.is_err());
        upgraded.delete_bucket(&origin(), &sites.bucket).await.unwrap();
    });
}

#[test]
fn the_row_of_a_versioned_bucket_raises_the_format_at_the_next_start() {
    Simulation::run(4, |simulation| async move {
        let mut one = Sites::start(&simulation, 1, 1).await;
        one.enable_object_lock().await;
        simulation.sleep(SECOND).await;
        one.sites[0].left.rows.set_format(4);
        one.restart(0, one.sites[0].left.rows.clone());
        assert_eq!(one.sites[0].coordinator.replica.rows_format(), SINCE_VERSIONING);
    });
}
