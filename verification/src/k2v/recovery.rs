//! The K2V checks that run while no faults are injected. A failure is recorded in the log. The [parent module](super)
//! defines the K2V terms.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_s3api::store::items::{ItemKey, KeyRange, PartitionCounts};

use super::log::encode;
use super::session::{Change, Subscription};
use super::{Backend, Failure, SORT_KEYS, Session, item_key, nanos};
use crate::history::items::View;

/// How long a check is retried. Nodes need time to notice that a peer has returned or failed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
/// The delay between the polls and the write, which makes it likely that the polls are waiting when the write arrives.
/// They must return in either case.
const POLL_HEAD_START: Duration = Duration::from_millis(200);
const INDEX_PAGE_KEYS: usize = 7;

impl<B: Backend> Session<'_, B> {
    /// Writes the first item of the bucket, which marks its row.
    pub(crate) async fn initialize(&self) {
        let key = item_key("first", SORT_KEYS[0]);
        self.retry("the first write", async || self.insert(&key).await).await;
    }

    /// Writes and reads an item, and returns whether both succeeded.
    pub(crate) async fn write_once(&self) -> bool {
        let key = item_key("progress", SORT_KEYS[0]);
        self.insert(&key).await.is_ok() && self.read(&key).await.is_ok()
    }

    /// Checks that all items are readable, that the index matches them, and that a write wakes the polls.
    pub(crate) async fn verify(&self) {
        // A write with an unknown outcome can appear between the reads of the items and of the index.
        if self.retry("the index check", async || self.compare_index().await).await.is_some() {
            self.log.count("k2v: the index matched the items");
            self.retry("the poll check", async || self.wake_polls().await).await;
        }
    }

    /// Reads every item that was ever written, and returns those that exist.
    pub(crate) async fn read_all(&self) -> Option<BTreeMap<ItemKey, View>> {
        let mut items = BTreeMap::new();
        for key in self.log.written() {
            let token = self.retry(&format!("reading {key:?}"), async || self.read(&key).await).await?;
            items.extend(token.map(|token| (key, token.view)));
        }
        Some(items)
    }

    /// Waits until no item consists only of tombstones. All tombstones must be old enough to be purged.
    pub(crate) async fn await_purge(&self) {
        let is_purged = async || {
            self.backend.sleep(RETRY_TIMEOUT / 12).await;
            let items = self.read_all().await.unwrap_or_default();
            match items.iter().find(|(_, view)| view.values.is_empty()) {
                Some((key, _)) => Err(Failure::Unexpected(format!("{key:?} still has a tombstone"))),
                None => Ok(()),
            }
        };
        if self.retry("purging", is_purged).await.is_some() {
            self.log.count("k2v: all tombstones were purged");
        }
    }

    async fn compare_index(&self) -> Result<(), Failure> {
        let Some(items) = self.read_all().await else {
            return Ok(());
        };
        let mut expected: BTreeMap<String, PartitionCounts> = BTreeMap::new();
        for (key, view) in items.into_iter().filter(|(_, view)| !view.values.is_empty()) {
            let counts = expected.entry(key.partition).or_default();
            counts.entries += 1;
            counts.conflicts += u64::from(view.values.len() > 1 || view.has_tombstone);
            counts.values += view.values.len() as u64;
            counts.bytes += view.values.iter().map(|value| encode(*value).len() as u64).sum::<u64>();
        }
        let mut range = KeyRange::default();
        let mut indexed = BTreeMap::new();
        loop {
            let page = self.read_index(&range, INDEX_PAGE_KEYS).await?;
            indexed.extend(page.entries);
            match page.next {
                None => break,
                next if next <= range.start => {
                    return Err(Failure::Unexpected(format!("the index returns to {next:?}")));
                }
                next => range.start = next,
            }
        }
        let mut keys = expected.keys().chain(indexed.keys());
        match keys.find(|key| expected.get(*key) != indexed.get(*key)) {
            None => Ok(()),
            Some(key) => Err(Failure::Unexpected(format!(
                "the index has {:?} for {key:?}, but the items amount to {:?}",
                indexed.get(key),
                expected.get(key)
            ))),
        }
    }

    async fn wake_polls(&self) -> Result<(), Failure> {
        let key = item_key("polled", SORT_KEYS[0]);
        self.insert(&key).await?;
        let token = self.read(&key).await?;
        let token = token.ok_or_else(|| Failure::Unexpected("a new item is absent".to_owned()))?;
        let mut subscription = Subscription::new(&key.partition, KeyRange::default());
        self.poll_range(&mut subscription, POLL_TIMEOUT).await?;
        let write = async {
            self.backend.sleep(POLL_HEAD_START).await;
            self.insert(&key).await
        };
        let (item, range, write_result) = tokio::join!(
            self.poll_item(&key, &token, POLL_TIMEOUT),
            self.poll_range(&mut subscription, POLL_TIMEOUT),
            write,
        );
        write_result?;
        for (kind, is_woken) in [("item", item?), ("range", range?)] {
            if !is_woken {
                self.report(format!("without faults, a waiting {kind} poll missed a write"));
            }
        }
        Ok(())
    }

    pub(super) async fn insert(&self, key: &ItemKey) -> Result<(), Failure> {
        let key = key.clone();
        let token = None;
        let is_delete = false;
        self.write(vec![Change { key, token, is_delete }]).await
    }

    pub(super) async fn retry<T>(&self, description: &str, attempt: impl AsyncFn() -> Result<T, Failure>) -> Option<T> {
        let deadline = self.backend.now() + nanos(RETRY_TIMEOUT);
        loop {
            match attempt().await {
                Ok(result) => return Some(result),
                Err(failure) if self.backend.now() > deadline => {
                    self.report(format!("without faults, {description} failed: {failure}"));
                    return None;
                }
                Err(_) => self.backend.sleep(RETRY_DELAY).await,
            }
        }
    }
}
