//! The K2V workload. The simulation and the fault injection on real processes run the same clients and checks, each
//! through its own [`Backend`]. [`history::items`](crate::history::items) checks the responses.
//!
//! K2V is the key-value API (docs/use/k2v.md). An *item* has a partition key, a sort key and one or more concurrent
//! values. A read returns a *causality token*, and a write with that token replaces the values that were read. A *poll*
//! waits until an item or a range changes, and a range poll returns a *marker* from which the next one continues. The
//! *index* lists the partition keys with their counts.

mod client;
pub(crate) mod http;
mod log;
mod recovery;
mod session;
mod waiting;

use std::time::Duration;

use trellis_s3api::store::items::{Item, ItemKey, ItemWrite, KeyRange, PartitionCounts, PolledItem, RangePage};
use trellis_s3api_testing::changes::RangeChanges;

pub(crate) use client::{ClientPlan, run_clients};
pub(crate) use log::Log;
pub(crate) use session::Session;

/// Why a request did not succeed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// It had no effect.
    #[error("not sent: {0}")]
    NotSent(String),
    /// It timed out or was interrupted. A write may still take effect.
    #[error("outcome unknown: {0}")]
    Unknown(String),
    /// No fault justifies this response to a valid request.
    #[error("unexpected response: {0}")]
    Unexpected(String),
}

/// A bucket in a cluster, and the cluster's time. The requests are those of
/// [`ItemStore`](trellis_s3api::store::items::ItemStore). Each is sent once, to a node that the backend chooses.
pub(crate) trait Backend {
    /// The time of the history, in nanoseconds.
    fn now(&self) -> u64;

    async fn sleep(&self, duration: Duration);

    async fn write(&self, writes: Vec<ItemWrite>) -> Result<(), Failure>;

    async fn read(&self, key: ItemKey) -> Result<Option<Item>, Failure>;

    async fn read_range(&self, partition: String, range: KeyRange, limit: usize) -> Result<RangePage<Item>, Failure>;

    async fn read_index(&self, range: KeyRange, limit: usize) -> Result<RangePage<PartitionCounts>, Failure>;

    async fn poll_item(&self, key: ItemKey, token: String, timeout: Duration) -> Result<PolledItem, Failure>;

    async fn poll_range(
        &self,
        partition: String,
        range: KeyRange,
        marker: Option<String>,
        timeout: Duration,
    ) -> Result<Option<RangeChanges>, Failure>;
}

/// The sort keys that each partition key can have, in ascending order.
const SORT_KEYS: [&str; 6] = ["a", "a/1", "a/é", "b", "b/1", "c"];

fn item_key(partition: &str, sort: &str) -> ItemKey {
    ItemKey { partition: partition.to_owned(), sort: sort.to_owned() }
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
