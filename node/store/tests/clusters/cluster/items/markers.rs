//! The expiry and the renewal of the markers of range polls.

use std::time::Duration;

use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::{ItemStore, KeyRange};
use trellis_s3api_testing::changes::{RangeChanges, all_changes};
use trellis_spec::causal::DatedMarker;

use super::{Cluster, INBOX, SECOND, Simulation};

const TOMBSTONE_AGE: Duration = Duration::from_secs(120);
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

impl Cluster {
    async fn poll_inbox(
        &self,
        node: usize,
        marker: Option<&str>,
        timeout: Duration,
    ) -> Result<Option<RangeChanges>, StoreError> {
        let store = &self.nodes[node].store;
        let range = KeyRange::default();
        all_changes(store.poll_range(&self.bucket, INBOX, &range, marker, timeout)).await
    }

    async fn first_marker(&self) -> String {
        self.poll_inbox(0, None, SECOND).await.unwrap().unwrap().marker
    }
}

#[test]
fn marker_from_before_a_purged_deletion_is_rejected_unless_it_has_no_date() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        cluster.write_item(0, "deleted", None, Some("x")).await;
        let marker = cluster.first_marker().await;
        cluster.replace_item(1, "deleted", None).await;
        simulation.sleep(TOMBSTONE_AGE / 2).await;
        let changes = cluster.poll_inbox(2, Some(&marker), SECOND).await.unwrap().unwrap();
        assert!(matches!(&changes.items[..], [(_, item)] if !item.is_live()));

        simulation.sleep(2 * TOMBSTONE_AGE).await;
        assert!(cluster.read_item(0, "deleted").await.is_none());
        for node in 0..3 {
            let result = cluster.poll_inbox(node, Some(&marker), LONG_TIMEOUT).await;
            assert!(
                matches!(&result, Err(StoreError::InvalidRequest(reason)) if reason.contains("without a marker")),
                "{result:?}"
            );
            cluster.write_item(node, "other", None, Some("x")).await;
        }

        let undated = DatedMarker::decode(&marker).unwrap().seen.encode();
        let changes = cluster.poll_inbox(0, Some(&undated), SECOND).await.unwrap().unwrap();
        assert!(matches!(&changes.items[..], [(key, _)] if key == "other"));
        assert!(DatedMarker::decode(&changes.marker).unwrap().date_ms.is_some());
    });
}

#[test]
fn idle_polls_renew_their_marker_whatever_their_timeout() {
    for timeout in [2 * SECOND, LONG_TIMEOUT] {
        Simulation::run(2, move |simulation| async move {
            let cluster = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
            cluster.write_item(0, "k", None, Some("x")).await;
            let mut marker = cluster.first_marker().await;
            assert_eq!(cluster.poll_inbox(1, Some(&marker), SECOND).await, Ok(None));

            let end = simulation.now() + 2 * TOMBSTONE_AGE;
            for node in (0..3).cycle().take_while(|_| simulation.now() < end) {
                if let Some(changes) = cluster.poll_inbox(node, Some(&marker), timeout).await.unwrap() {
                    assert_eq!(changes.items, []);
                    marker = changes.marker;
                }
            }
            cluster.replace_item(1, "k", None).await;
            let changes = cluster.poll_inbox(0, Some(&marker), timeout).await.unwrap().unwrap();
            assert!(matches!(&changes.items[..], [(_, item)] if !item.is_live()));
        });
    }
}
