//! K2V clients that send random requests while faults are injected. The [parent module](super) defines the K2V terms.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use trellis_s3api::store::items::{ItemKey, KeyRange};

use super::session::{Change, Subscription, Token};
use super::{Backend, Failure, SORT_KEYS, Session, item_key, nanos};

const BACKOFF_MAX: Duration = Duration::from_millis(200);
const POLL_TIMEOUTS_MS: [u64; 3] = [100, 300, 1_000];
/// The number of partition keys in one period (see [`ClientPlan::period`]).
const PARTITIONS: u32 = 3;

/// The size of a run.
#[derive(Clone, Copy)]
pub(crate) struct ClientPlan {
    pub(crate) clients: u32,
    /// The number of sort keys that are written under each partition key.
    pub(crate) keys: usize,
    pub(crate) duration: Duration,
    /// How long clients prefer one set of partition keys. Afterwards its items are mostly idle, and their tombstones
    /// age.
    pub(crate) period: Duration,
    /// The longest pause between two actions of a client.
    pub(crate) pause_max: Duration,
    pub(crate) seed: u64,
}

pub(crate) async fn run_clients<B: Backend>(session: &Session<'_, B>, plan: ClientPlan) {
    let mut rng = Rng::with_seed(plan.seed);
    let client = |_| Client { session, plan, rng: rng.fork(), tokens: BTreeMap::new(), subscriptions: BTreeMap::new() };
    join_all((0..plan.clients).map(client).map(Client::run)).await;
}

struct Client<'a, B> {
    session: &'a Session<'a, B>,
    plan: ClientPlan,
    rng: Rng,
    /// The latest token of each item. It can be stale, or already used.
    tokens: BTreeMap<ItemKey, Token>,
    subscriptions: BTreeMap<String, Subscription>,
}

impl<B: Backend> Client<'_, B> {
    async fn run(mut self) {
        let backend = &self.session.backend;
        let start = backend.now();
        while backend.now() - start < nanos(self.plan.duration) {
            let pause_max = match self.send_random_request((backend.now() - start) / nanos(self.plan.period)).await {
                Ok(()) => self.plan.pause_max,
                Err(_) => BACKOFF_MAX,
            };
            backend.sleep(Duration::from_nanos(self.rng.u64(..=nanos(pause_max)))).await;
        }
    }

    async fn send_random_request(&mut self, period: u64) -> Result<(), Failure> {
        let session = self.session;
        let key = self.key(period);
        let timeout = Duration::from_millis(self.pick(&POLL_TIMEOUTS_MS));
        match self.rng.u32(..100) {
            roll @ 0..10 => {
                let token = None;
                let is_delete = roll == 0;
                session.write(vec![Change { key, token, is_delete }]).await
            }
            10..42 => {
                self.read(&key).await?;
                session.write(vec![self.change(key)]).await
            }
            42..50 => session.write(vec![self.change(key)]).await,
            50..55 => {
                let keys = [key, self.key(period), self.key(period)];
                session.write(keys.map(|key| self.change(key)).into()).await
            }
            55..74 => self.read(&key).await,
            74..84 => self.read_range(&key.partition).await,
            84..86 => {
                let range = KeyRange { reverse: self.rng.bool(), ..KeyRange::default() };
                session.read_index(&range, self.pick(&[2, 100])).await.map(drop)
            }
            roll @ 86..92 => {
                if roll < 89 {
                    self.read(&key).await?;
                }
                match self.tokens.get(&key) {
                    Some(token) => session.poll_item(&key, token, timeout).await.map(drop),
                    None => Ok(()),
                }
            }
            _ => {
                let new_subscription = Subscription::new(&key.partition, self.range(false));
                let subscription = self.subscriptions.entry(key.partition).or_insert(new_subscription);
                session.poll_range(subscription, timeout).await?;
                session.poll_range(subscription, timeout).await.map(drop)
            }
        }
    }

    async fn read(&mut self, key: &ItemKey) -> Result<(), Failure> {
        if let Some(token) = self.session.read(key).await? {
            self.tokens.insert(key.clone(), token);
        }
        Ok(())
    }

    async fn read_range(&mut self, partition: &str) -> Result<(), Failure> {
        let reverse = self.rng.u32(..4) == 0;
        let limit = self.pick(&[1, 2, 100]);
        let mut range = self.range(reverse);
        for _ in 0..=SORT_KEYS.len() {
            let page = self.session.read_range(partition, &range, limit).await?;
            for (sort, token) in page.entries {
                self.tokens.insert(item_key(partition, &sort), token);
            }
            let Some(next) = page.next else { break };
            range.start = Some(next);
        }
        Ok(())
    }

    fn change(&mut self, key: ItemKey) -> Change {
        Change { token: self.tokens.get(&key).cloned(), is_delete: self.rng.u32(..3) == 0, key }
    }

    /// Chooses a random key. Low partition and sort keys are more likely, so that some items are contended and others
    /// are not.
    fn key(&mut self, current_period: u64) -> ItemKey {
        let period = match self.rng.u32(..100) {
            0..85 => current_period,
            _ => self.rng.u64(..=current_period),
        };
        let keys = self.plan.keys.min(SORT_KEYS.len());
        let partition = self.rng.u32(..PARTITIONS).min(self.rng.u32(..PARTITIONS));
        let sort = self.rng.usize(..keys).min(self.rng.usize(..keys));
        item_key(&format!("{period:04}/{partition}"), SORT_KEYS[sort])
    }

    fn range(&mut self, reverse: bool) -> KeyRange {
        let mut range = KeyRange { reverse, ..KeyRange::default() };
        match self.rng.u32(..8) {
            0 => self.pick(&["a", "a/", "b"]).clone_into(&mut range.prefix),
            1 => range.start = Some(self.pick(&SORT_KEYS).to_owned()),
            2 => range.end = Some(self.pick(&SORT_KEYS).to_owned()),
            _ => {}
        }
        range
    }

    fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.rng.usize(..options.len())]
    }
}
