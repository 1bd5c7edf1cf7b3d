//! Long polls of K2V items and of ranges of items.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_link::simulated::Faults;
use trellis_s3api::store::items::{EMPTY_TOKEN, ItemStore, KeyRange, PageEnd, PolledItem};
use trellis_s3api_testing::changes::all_changes;

use super::{Cluster, INBOX, SECOND, Simulation, item_key, texts, write_of};

const LONG_TIMEOUT: Duration = Duration::from_secs(600);

impl Cluster {
    /// Starts to poll an item that exists, with the token of its current values.
    async fn start_poll(&self, node: usize, sort: &str, timeout: Duration) -> impl Future<Output = PolledItem> + use<> {
        let token = self.read_item(node, sort).await.unwrap().token;
        let store = self.nodes[node].store.clone();
        let bucket = self.bucket.clone();
        let key = item_key(INBOX, sort);
        async move { store.poll_item(&bucket, &key, &token, timeout).await.unwrap() }
    }
}

#[track_caller]
fn assert_changed(result: &PolledItem, value: &str) {
    assert!(matches!(result, PolledItem::Changed(item) if texts(item) == [value]), "{result:?}");
}

#[test]
fn a_poll_returns_promptly_after_a_change_and_otherwise_at_its_timeout() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.write_item(0, "k", None, Some("first")).await;
        for node in [0, 3] {
            let start = simulation.now();
            let (result, ()) = tokio::join!(cluster.start_poll(node, "k", 20 * SECOND).await, async {
                simulation.sleep(SECOND).await;
                cluster.write_item(1, "other", None, Some("x")).await;
            });
            assert_eq!((result, (simulation.now() - start).as_secs()), (PolledItem::Unchanged, 20));
            let (result, written_at) = tokio::join!(cluster.start_poll(node, "k", LONG_TIMEOUT).await, async {
                simulation.sleep(100 * SECOND).await;
                cluster.replace_item(1, "k", Some("next")).await;
                simulation.now()
            });
            assert_changed(&result, "next");
            assert!(simulation.now() - written_at < SECOND / 5);
        }
    });
}

#[test]
fn more_polls_can_wait_than_a_link_serves_requests() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.write_item(0, "k", None, Some("first")).await;
        let token = cluster.read_item(3, "k").await.unwrap().token;
        let key = item_key(INBOX, "k");
        let polls = (0..1_000).map(|_| cluster.nodes[3].store.poll_item(&cluster.bucket, &key, &token, LONG_TIMEOUT));
        let (result, ()) = tokio::join!(join_all(polls), async {
            simulation.sleep(10 * SECOND).await;
            cluster.replace_item(3, "k", Some("next")).await;
        });
        result.into_iter().for_each(|result| assert_changed(&result.unwrap(), "next"));
    });
}

#[test]
fn a_poll_survives_the_restart_of_every_replica() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.write_item(0, "k", None, Some("first")).await;
        let poll = cluster.start_poll(3, "k", LONG_TIMEOUT).await;
        let (result, written_at) = tokio::join!(poll, async {
            for node in 0..3 {
                simulation.sleep(15 * SECOND).await;
                cluster.restart(node, cluster.nodes[node].durable.rows.clone());
            }
            simulation.sleep(15 * SECOND).await;
            cluster.replace_item(1, "k", Some("next")).await;
            simulation.now()
        });
        assert_changed(&result, "next");
        assert!(simulation.now() - written_at < SECOND);
    });
}

#[test]
fn a_poll_follows_its_item_to_new_replicas() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(&simulation, 7, 3).await;
        cluster.write_item(0, "k", None, Some("first")).await;
        let (result, written_at) = tokio::join!(cluster.start_poll(6, "k", LONG_TIMEOUT).await, async {
            simulation.sleep(SECOND).await;
            cluster.elect_owners(0, &[4, 5, 6]).await;
            cluster.await_transition(&simulation, 0).await;
            cluster.replace_item(4, "k", Some("next")).await;
            simulation.now()
        });
        assert_changed(&result, "next");
        assert!(simulation.now() - written_at < 5 * SECOND);
    });
}

#[test]
fn a_loop_of_range_polls_sees_every_write_in_its_range() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let range = KeyRange { prefix: "in-".to_owned(), ..KeyRange::default() };
        let poll = async |marker: Option<&str>| {
            let request =
                all_changes(cluster.nodes[3].store.poll_range(&cluster.bucket, INBOX, &range, marker, 5 * SECOND));
            request.await.unwrap()
        };
        let first = poll(None).await.unwrap();
        assert_eq!(first.items, []);
        let writers = (0..3).map(async |node| {
            for number in 0..30 {
                let keys = ["in", "out"].map(|side| item_key(INBOX, &format!("{side}-{node}-{number}")));
                let writes = keys.map(|key| write_of(key, None, Some("x")));
                cluster.write_items(node, writes.to_vec()).await.unwrap();
                simulation.sleep(simulation.draw_duration(SECOND / 20)).await;
            }
        });
        let reader = async {
            let mut changed_keys = BTreeSet::new();
            let mut marker = first.marker;
            while let Some(changes) = poll(Some(&marker)).await {
                changed_keys.extend(changes.items.into_iter().map(|(key, _)| key));
                marker = changes.marker;
            }
            (changed_keys, marker)
        };
        let ((changed_keys, marker), _) = tokio::join!(reader, join_all(writers));
        assert!(changed_keys.len() == 90 && changed_keys.iter().all(|key| range.contains(key)));
        cluster.replace_item(0, "in-1-7", None).await;
        let changes = poll(Some(&marker)).await.unwrap().items;
        assert!(matches!(&changes[..], [(key, item)] if key == "in-1-7" && !item.is_live()));
    });
}

#[test]
fn a_poll_with_the_empty_token_waits_for_the_first_value() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let key = item_key(INBOX, "k");
        let poll = |timeout| (cluster.nodes[0].store).poll_item(&cluster.bucket, &key, EMPTY_TOKEN, timeout);
        assert_eq!(poll(SECOND).await, Ok(PolledItem::Unchanged));
        let (result, ()) = tokio::join!(poll(LONG_TIMEOUT), async {
            simulation.sleep(100 * SECOND).await;
            cluster.write_item(1, "k", None, Some("first")).await;
        });
        assert_changed(&result.unwrap(), "first");
    });
}

#[test]
fn a_range_poll_is_paged_and_then_reads_only_the_changes() {
    Simulation::run(7, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        let writes = (0..3_500).map(|number| write_of(item_key(INBOX, &format!("{number:04}")), None, Some("x")));
        cluster.write_items(0, writes.collect()).await.unwrap();
        simulation.sleep(5 * SECOND).await;
        let store = cluster.nodes[0].store.clone();
        let bucket = cluster.bucket.clone();
        let range = KeyRange::default();
        let first = store.poll_range(&bucket, INBOX, &range, None, SECOND);
        let mut page = first.await.unwrap().unwrap();
        let mut lengths = Vec::new();
        let marker = loop {
            lengths.push(page.items.len());
            match page.end {
                PageEnd::Next(next) => page = next.read().await.unwrap(),
                PageEnd::Marker(marker) => break marker,
            }
        };
        assert_eq!((lengths.len(), lengths.iter().sum::<usize>()), (4, 3_500));

        cluster.replace_item(1, "3499", Some("y")).await;
        let round_trips_of_poll = async |cluster: &Cluster| {
            simulation.sleep(15 * SECOND).await;
            cluster.world.network.set_faults(Faults {
                delay_min: SECOND / 2,
                jitter_max: Duration::ZERO,
                ..Faults::none()
            });
            let start = simulation.now();
            let changes = all_changes(store.poll_range(&bucket, INBOX, &range, Some(&marker), LONG_TIMEOUT)).await;
            let changes = changes.unwrap().unwrap().items;
            assert!(matches!(&changes[..], [(key, _)] if key == "3499"), "{changes:?}");
            cluster.world.network.set_faults(Faults::none());
            (simulation.now() - start).as_secs()
        };
        assert_eq!(round_trips_of_poll(&cluster).await, 2);
        // A restarted replica has no log of this change, and reads the range instead.
        for node in 1..3 {
            cluster.restart(node, cluster.nodes[node].durable.rows.clone());
        }
        assert_eq!(round_trips_of_poll(&cluster).await, 5);
    });
}
