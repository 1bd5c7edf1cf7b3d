//! K2V polls that wait while faults are injected, and must still detect a write afterwards (claim K4 in
//! docs/design/k2v.md).

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_s3api::store::items::{ItemKey, KeyRange};

use super::recovery::RETRY_DELAY;
use super::session::Subscription;
use super::{Backend, SORT_KEYS, Session, item_key};

/// The number of items. Each has an item poll and a range poll.
const ITEMS: usize = 3;
/// The longest poll timeout that the API allows.
const POLL_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a poll may take to return after the write was acknowledged.
const WAKE_TIMEOUT: Duration = Duration::from_secs(20);

impl<B: Backend> Session<'_, B> {
    /// Polls idle items until `faults` has ended, and then checks that a write to each item makes its polls return.
    pub(crate) async fn with_waiting_polls<T>(&self, faults: impl Future<Output = T>) -> T {
        let key = |number| item_key(&format!("waiting/{number}"), SORT_KEYS[0]);
        let keys: Vec<ItemKey> = (0..ITEMS).map(key).collect();
        let faults_ended = Cell::new(false);
        let polls = keys.iter().map(async |key| {
            tokio::join!(self.keep_polling_item(key, &faults_ended), self.keep_polling_range(key, &faults_ended));
        });
        let (written_sender, written_receiver) = tokio::sync::oneshot::channel();
        let write = async {
            let result = faults.await;
            faults_ended.set(true);
            for key in &keys {
                self.retry("a write to a polled item", async || self.insert(key).await).await;
            }
            // The polls may all have returned already.
            let _ = written_sender.send(());
            result
        };
        let timeout = async {
            let _ = written_receiver.await;
            self.backend.sleep(WAKE_TIMEOUT).await;
        };
        let wait = async {
            tokio::select! {
                biased;
                _ = join_all(polls) => self.log.count("k2v: polls that outlasted the faults were woken"),
                () = timeout => self.report("a poll that waited during the faults missed a later write".to_owned()),
            }
        };
        tokio::join!(write, wait).0
    }

    async fn keep_polling_item(&self, key: &ItemKey, faults_ended: &Cell<bool>) {
        while !faults_ended.get() {
            // Failures are expected, and the session has recorded them.
            match self.read(key).await {
                Ok(Some(token)) if !faults_ended.get() => drop(self.poll_item(key, &token, POLL_TIMEOUT).await),
                Ok(None) => drop(self.insert(key).await),
                Ok(Some(_)) | Err(_) => {}
            }
            self.backend.sleep(RETRY_DELAY).await;
        }
    }

    async fn keep_polling_range(&self, key: &ItemKey, faults_ended: &Cell<bool>) {
        let mut subscription = Subscription::new(&key.partition, KeyRange::default());
        while !faults_ended.get() {
            drop(self.poll_range(&mut subscription, POLL_TIMEOUT).await);
            self.backend.sleep(RETRY_DELAY).await;
        }
    }
}
