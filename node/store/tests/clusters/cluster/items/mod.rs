//! K2V items on complete nodes: reads and writes, ranges, the index, quotas and the deletion of buckets.
//!
//! An item is a set of concurrent values. A client's *token* identifies the values that it has read, which its next
//! write replaces ([`trellis_spec::causal`]).

mod clocks;
mod lasting_faults;
mod latency;
mod limits;
mod markers;
mod polls;
mod repairs;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_link::PeerId;
use trellis_link::simulated::Faults;
use trellis_s3api::error::{ExceededQuota, StoreError};
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{
    ITEM_VALUE_MAX_BYTES, Item, ItemKey, ItemStore, ItemWrite, KeyRange, PartitionCounts, PolledItem, Tombstones,
};

use super::{Cluster, Simulation};
use crate::fixtures::origin;

/// The partition key of most items.
const INBOX: &str = "inbox";
const SECOND: Duration = Duration::from_secs(1);

fn item_key(partition: &str, sort: &str) -> ItemKey {
    ItemKey { partition: partition.to_owned(), sort: sort.to_owned() }
}

fn write_of(key: ItemKey, token: Option<&str>, value: Option<&str>) -> ItemWrite {
    ItemWrite {
        key,
        token: token.map(str::to_owned),
        value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
    }
}

/// The values of an item as text, with `-` for a tombstone.
fn texts(item: &Item) -> Vec<&str> {
    let text = |value| std::str::from_utf8(value).unwrap();
    (item.values.iter().map(|value| value.as_deref().map_or("-", text))).collect()
}

impl Cluster {
    async fn write_items(&self, node: usize, writes: Vec<ItemWrite>) -> Result<(), StoreError> {
        self.nodes[node].store.write_items(&self.bucket, writes).await
    }

    async fn write_item(&self, node: usize, sort: &str, token: Option<&str>, value: Option<&str>) {
        let write = write_of(item_key(INBOX, sort), token, value);
        self.write_items(node, vec![write]).await.unwrap();
    }

    async fn read_item(&self, node: usize, sort: &str) -> Option<Item> {
        let store = &self.nodes[node].store;
        let key = item_key(INBOX, sort);
        store.read_item(&self.bucket, &key).await.unwrap()
    }

    /// Replaces all values of an item.
    async fn replace_item(&self, node: usize, sort: &str, value: Option<&str>) {
        let token = self.read_item(node, sort).await.map(|item| item.token);
        self.write_item(node, sort, token.as_deref(), value).await;
    }

    async fn sort_keys(&self, node: usize, mut range: KeyRange, limit: usize) -> Vec<String> {
        let mut keys = Vec::new();
        loop {
            let page = self.nodes[node].store.read_items(&self.bucket, INBOX, &range, limit, Tombstones::Include);
            let page = page.await.unwrap();
            assert!(page.entries.len() <= limit);
            keys.extend(page.entries.into_iter().map(|(key, _)| key));
            match page.next {
                Some(next) => range.start = Some(next),
                None => return keys,
            }
        }
    }

    async fn item_index(&self, node: usize, reverse: bool, limit: usize) -> Vec<(String, PartitionCounts)> {
        let mut entries = Vec::new();
        let mut range = KeyRange { reverse, ..KeyRange::default() };
        loop {
            let page = self.nodes[node].store.read_index(&self.bucket, &range, limit).await.unwrap();
            assert!(page.entries.len() <= limit);
            entries.extend(page.entries);
            match page.next {
                Some(next) => range.start = Some(next),
                None => return entries,
            }
        }
    }

    /// Disconnects a node from all others.
    fn isolate(&self, node_index: usize) {
        let peer = |node: &super::Node| PeerId(node.member.key);
        for other in self.nodes.iter().map(peer) {
            self.world.network.cut(peer(&self.nodes[node_index]), other);
            self.world.network.cut(other, peer(&self.nodes[node_index]));
        }
    }
}

#[test]
fn a_write_replaces_exactly_the_values_of_its_token() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        assert_eq!(cluster.read_item(1, "k").await, None);
        cluster.write_item(0, "k", None, Some("A")).await;
        let first = cluster.read_item(1, "k").await.unwrap().token;
        for (node, value, expected) in
            [(1, Some("B"), &["B"][..]), (2, Some("C"), &["B", "C"]), (0, None, &["B", "C", "-"])]
        {
            simulation.sleep(SECOND).await;
            cluster.write_item(node, "k", Some(&first), value).await;
            assert_eq!(texts(&cluster.read_item((node + 1) % 3, "k").await.unwrap()), expected);
        }
        let second = cluster.read_item(0, "k").await.unwrap().token;
        cluster.write_item(1, "k", None, Some("C")).await;
        assert_eq!(texts(&cluster.read_item(2, "k").await.unwrap()), ["B", "C", "-"]);
        simulation.sleep(SECOND).await;
        cluster.write_item(2, "k", Some(&second), Some("D")).await;
        assert_eq!(texts(&cluster.read_item(0, "k").await.unwrap()), ["C", "D"]);
        cluster.replace_item(1, "k", None).await;
        assert_eq!(texts(&cluster.read_item(0, "k").await.unwrap()), ["-"]);
    });
}

#[test]
fn a_batch_with_a_malformed_token_writes_nothing() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let writes = [("a", None), ("b", Some("AAAAAAAAAAA"))];
        let writes = writes.map(|(sort, token)| write_of(item_key(INBOX, sort), token, Some("x")));
        let write_result = cluster.write_items(0, writes.to_vec()).await;
        assert!(matches!(write_result, Err(StoreError::InvalidRequest(_))), "{write_result:?}");
        assert_eq!(cluster.read_item(0, "a").await, None);
    });
}

#[test]
fn a_token_of_another_item_replaces_nothing() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        for number in 0..20 {
            let store = &cluster.nodes[0].store;
            let other = item_key(&format!("other-{number}"), "k");
            cluster.write_items(0, vec![write_of(other.clone(), None, Some("x"))]).await.unwrap();
            let token = store.read_item(&cluster.bucket, &other).await.unwrap().unwrap().token;
            cluster.write_item(0, "k", Some(&token), Some(&number.to_string())).await;
        }
        assert_eq!(cluster.read_item(1, "k").await.unwrap().values.len(), 20);
    });
}

#[test]
fn writes_reads_and_pages_take_one_round_trip_from_any_node() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        for node in 0..4 {
            cluster.write_item(node, "warm", None, Some("x")).await;
        }
        cluster.world.network.set_faults(Faults {
            delay_min: SECOND / 2,
            jitter_max: Duration::ZERO,
            ..Faults::none()
        });
        for node in [0, 3] {
            let start = simulation.now();
            let batch = (0..50).map(|number| write_of(item_key(INBOX, &format!("{node}-{number}")), None, Some("x")));
            cluster.write_items(node, batch.collect()).await.unwrap();
            assert_eq!((simulation.now() - start).as_secs(), 1);
            assert!(cluster.read_item(node, &format!("{node}-7")).await.is_some());
            assert_eq!((simulation.now() - start).as_secs(), 2);
            assert!(cluster.sort_keys(node, KeyRange::default(), 1000).await.len() > 50);
            assert_eq!((simulation.now() - start).as_secs(), 3);
        }
    });
}

#[test]
fn ranges_are_paged_in_both_directions_while_a_replica_is_behind() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let keys: Vec<String> = (0..40).map(|number| format!("{}{number:02}", ["a", "é"][number / 20])).collect();
        let writes = |parity| {
            let keys = keys.iter().skip(parity).step_by(2);
            keys.map(|key| write_of(item_key(INBOX, key), None, Some("x"))).collect()
        };
        cluster.write_items(0, writes(0)).await.unwrap();
        cluster.isolate(2);
        cluster.write_items(0, writes(1)).await.unwrap();
        simulation.sleep(4 * SECOND).await;
        cluster.world.network.heal();
        cluster.nodes[0].process.crash();
        let range = |prefix: &str, end: Option<&str>, reverse| KeyRange {
            prefix: prefix.to_owned(),
            start: None,
            end: end.map(str::to_owned),
            reverse,
        };
        let reversed = |keys: &[String]| keys.iter().rev().cloned().collect::<Vec<_>>();
        assert_eq!(cluster.sort_keys(2, range("a", None, true), 3).await, reversed(&keys[..20]));
        assert_eq!(cluster.sort_keys(2, range("", None, false), 7).await, keys);
        assert_eq!(cluster.sort_keys(1, range("é", Some("é25"), false), 100).await, keys[20..25]);
        assert_eq!(cluster.sort_keys(1, range("", Some("a17"), true), 100).await, reversed(&keys[18..]));
    });
}

#[test]
fn the_index_and_the_usage_count_live_values_even_if_replicas_differ() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let others = (0..60).map(|number| write_of(item_key(&format!("p{number:02}"), "k"), None, Some("abc")));
        cluster.write_items(0, others.collect()).await.unwrap();
        cluster.write_item(0, "deleted", None, Some("x")).await;
        cluster.isolate(2);
        cluster.replace_item(0, "deleted", None).await;
        for (sort, value) in [("one", "12345"), ("one", "12345"), ("two", "1"), ("two", "22")] {
            cluster.write_item(1, sort, None, Some(value)).await;
        }
        let usage = cluster.nodes[1].store.buckets.usage(std::slice::from_ref(&cluster.bucket)).await;
        let usage = usage[&cluster.bucket.id];
        assert_eq!((usage.objects, usage.bytes, usage.is_exact), (62, 188, true));
        simulation.sleep(4 * SECOND).await;
        cluster.world.network.heal();
        cluster.nodes[0].process.crash();
        let mut index = cluster.item_index(2, false, 25).await;
        let inbox = PartitionCounts { entries: 2, conflicts: 1, values: 3, bytes: 8 };
        assert_eq!((index.len(), &index[0]), (61, &(INBOX.to_owned(), inbox)));
        assert!(index.is_sorted_by_key(|(key, _)| key.clone()));
        index.reverse();
        assert_eq!(cluster.item_index(1, true, 7).await, index);
    });
}

#[test]
fn large_values_are_read_through_any_node_and_an_item_has_a_size_limit() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let write = |letter: &str| {
            let value = letter.repeat(ITEM_VALUE_MAX_BYTES);
            cluster.write_items(3, vec![write_of(item_key(INBOX, "k"), None, Some(&value))])
        };
        write("a").await.unwrap();
        write("b").await.unwrap();
        simulation.sleep(SECOND).await;
        assert!(matches!(write("c").await, Err(StoreError::InvalidRequest(_))));
        // A replica that does not respond could have stored the value.
        cluster.nodes[2].process.crash();
        assert!(matches!(write("c").await, Err(StoreError::Unavailable(_))));
        assert_eq!(cluster.read_item(3, "k").await.unwrap().values.len(), 2);
        assert_eq!(cluster.sort_keys(3, KeyRange::default(), 10).await, ["k"]);
        cluster.replace_item(3, "k", Some("small")).await;
        assert_eq!(texts(&cluster.read_item(0, "k").await.unwrap()), ["small"]);
    });
}

#[test]
fn a_full_bucket_accepts_only_writes_that_do_not_grow_it() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let objects = Some(3);
        let bytes = Some(10);
        cluster.nodes[0].store.buckets.set_quota(&cluster.bucket, &Quota { objects, bytes }).await.unwrap();
        cluster.put(0, "object", &Bytes::from_static(b"1234")).await.unwrap();
        let insert =
            |sort: String, value| cluster.write_items(0, vec![write_of(item_key(INBOX, &sort), None, Some(value))]);
        let results = join_all((0..5).map(|number| insert(number.to_string(), "123"))).await;
        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 2);
        assert!(results.contains(&Err(ExceededQuota::Objects(3).into())));
        let sort = cluster.sort_keys(0, KeyRange::default(), 10).await.remove(0);
        assert_eq!(insert(sort.clone(), "1").await, Err(ExceededQuota::Bytes(10).into()));
        cluster.replace_item(0, &sort, Some("abc")).await;
        assert!(cluster.put(0, "another", &Bytes::new()).await.is_err());
        cluster.replace_item(0, &sort, None).await;
        cluster.put(0, "another", &Bytes::new()).await.unwrap();
    });
}

#[test]
fn writes_with_the_same_token_cannot_exceed_a_quota_together() {
    Simulation::run(11, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let objects = None;
        let bytes = Some(5);
        cluster.nodes[0].store.buckets.set_quota(&cluster.bucket, &Quota { objects, bytes }).await.unwrap();
        cluster.write_item(0, "k", None, Some("1234")).await;
        let token = cluster.read_item(0, "k").await.unwrap().token;
        let writes = ["aaaa", "bbbb", "cccc"].map(|value| write_of(item_key(INBOX, "k"), Some(&token), Some(value)));
        assert_eq!(cluster.write_items(0, writes.to_vec()).await, Err(ExceededQuota::Bytes(5).into()));
        let results = join_all(writes.map(|write| cluster.write_items(0, vec![write]))).await;
        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
    });
}

#[test]
fn only_live_values_prevent_the_deletion_of_a_bucket() {
    Simulation::run(9, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let delete = async |node: usize| cluster.nodes[node].store.delete_bucket(&origin(), &cluster.bucket).await;
        cluster.write_item(0, "k", None, Some("x")).await;
        assert_eq!(delete(1).await, Err(StoreError::BucketNotEmpty));
        cluster.replace_item(2, "k", Some("y")).await;
        cluster.replace_item(2, "k", None).await;
        delete(1).await.unwrap();
        let stale = &cluster.nodes[0].store;
        let key = item_key(INBOX, "k");
        for value in [Some("z"), None] {
            let write_result = cluster.write_items(0, vec![write_of(key.clone(), None, value)]).await;
            assert_eq!(write_result, Err(StoreError::NoSuchBucket));
        }
        assert_eq!(stale.read_item(&cluster.bucket, &key).await, Err(StoreError::NoSuchBucket));
        let recreated = stale.create_bucket(&origin(), &cluster.bucket.name, None).await.unwrap();
        assert_eq!(stale.read_item(&recreated, &key).await, Ok(None));
    });
}

#[test]
fn a_write_and_a_deletion_of_its_bucket_never_both_succeed() {
    let race = |seed: u64| {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            if seed.is_multiple_of(2) {
                cluster.write_item(0, "earlier", None, None).await;
            }
            let after = |delay: u64| simulation.sleep(Duration::from_millis(delay));
            let write = async {
                after(seed * 3).await;
                cluster.write_items(0, vec![write_of(item_key(INBOX, "k"), None, Some("x"))]).await
            };
            let deletion = async {
                after(20).await;
                cluster.nodes[1].store.delete_bucket(&origin(), &cluster.bucket).await
            };
            let (write_result, deleted) = tokio::join!(write, deletion);
            (write_result.is_ok(), deleted.is_ok())
        })
    };
    let outcomes: Vec<(bool, bool)> = (0..24).map(race).collect();
    assert!(!outcomes.contains(&(true, true)), "{outcomes:?}");
    assert!(outcomes.contains(&(true, false)) && outcomes.contains(&(false, true)), "{outcomes:?}");
}

#[test]
fn requests_fail_without_a_quorum() {
    Simulation::run(10, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.write_item(0, "k", None, Some("x")).await;
        let token = cluster.read_item(0, "k").await.unwrap().token;
        cluster.isolate(0);
        let store = &cluster.nodes[0].store;
        let key = item_key(INBOX, "k");
        let start = simulation.now();
        let polled: Result<PolledItem, _> = store.poll_item(&cluster.bucket, &key, &token, 600 * SECOND).await;
        assert!(matches!(polled, Err(StoreError::Unavailable(_))) && simulation.now() - start < 10 * SECOND);
        assert!(matches!(store.read_item(&cluster.bucket, &key).await, Err(StoreError::Unavailable(_))));
        let write_result = cluster.write_items(0, vec![write_of(key, None, Some("y"))]).await;
        assert_eq!(write_result, Err(StoreError::OutcomeUnknown));
    });
}
