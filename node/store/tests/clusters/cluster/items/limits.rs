//! Writes to full K2V items: equal values, and the effect of rejections on the markers of range polls.
//!
//! A *marker* records which writes a client has seen. A rejected write leaves a gap in it, which enlarges the marker
//! unless the write is *cancelled*.

use futures_util::future::join_all;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::{ITEM_VALUE_MAX_BYTES, ItemStore, KeyRange};
use trellis_s3api_testing::changes::all_changes;
use trellis_spec::causal::ITEM_VALUES_MAX;

use super::{Cluster, INBOX, SECOND, Simulation, item_key, texts, write_of};

impl Cluster {
    async fn insert(&self, node: usize, sort: &str, value: &str) -> Result<(), StoreError> {
        let write = write_of(item_key(INBOX, sort), None, Some(value));
        self.write_items(node, vec![write]).await
    }

    async fn fill_item(&self, sort: &str) {
        for letter in ["a", "b"] {
            self.insert(0, sort, &letter.repeat(ITEM_VALUE_MAX_BYTES)).await.unwrap();
        }
    }

    async fn marker_length(&self) -> usize {
        let range = KeyRange { prefix: "none".to_owned(), ..KeyRange::default() };
        let poll = all_changes((self.nodes[0].store).poll_range(&self.bucket, INBOX, &range, None, SECOND));
        poll.await.unwrap().unwrap().marker.len()
    }
}

#[test]
fn equal_values_count_once_towards_the_size_of_an_item() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        for (node, letter) in ["a", "a", "a", "b", "a", "b"].into_iter().enumerate() {
            let value = letter.repeat(ITEM_VALUE_MAX_BYTES);
            cluster.insert(node % 4, "k", &value).await.unwrap();
            simulation.sleep(SECOND).await;
        }
        assert!(matches!(cluster.insert(3, "k", "c").await, Err(StoreError::InvalidRequest(_))));
        assert_eq!(cluster.read_item(3, "k").await.unwrap().values.len(), 2);
    });
}

#[test]
fn rejected_writes_do_not_enlarge_markers() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.fill_item("full").await;
        simulation.sleep(SECOND).await;
        let before = cluster.marker_length().await;
        for number in 0..10 {
            let keys = ["full", &format!("item-{number}"), "full"].map(|sort| item_key(INBOX, sort));
            let batch = keys.map(|key| write_of(key, None, Some("x"))).to_vec();
            let result = cluster.write_items(0, batch).await;
            assert!(matches!(result, Err(StoreError::InvalidRequest(_))), "{result:?}");
        }
        simulation.sleep(SECOND).await;
        assert_eq!(cluster.marker_length().await, before);

        // No write can be cancelled while a replica is offline, but only the first rejected write leaves a gap.
        cluster.nodes[2].process.crash();
        for number in 0..10 {
            assert!(matches!(cluster.insert(0, "full", "x").await, Err(StoreError::Unavailable(_))));
            cluster.insert(0, &format!("item-{number}"), "y").await.unwrap();
        }
        assert!(cluster.marker_length().await <= before + 3);
    });
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn equal_values_count_once_towards_the_number_of_values() {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            cluster.nodes[2].process.crash();
            let flags = vec![write_of(item_key(INBOX, "k"), None, Some("online")); ITEM_VALUES_MAX];
            cluster.write_items(0, flags).await.unwrap();
            let old_token = cluster.read_item(0, "k").await.unwrap().token;
            cluster.insert(1, "k", "other").await.unwrap();
            let results = join_all((0..20).map(|number| cluster.insert(number % 2, "k", "online"))).await;
            assert!(results.iter().all(Result::is_ok), "{results:?}");
            cluster.write_item(1, "k", Some(&old_token), None).await;
            let item = cluster.read_item(0, "k").await.unwrap();
            let mut values = texts(&item);
            values.sort_unstable();
            assert_eq!(values, ["-", "online", "other"]);
            assert!(item.token.len() < 200, "{}", item.token);
        });
    }
}
