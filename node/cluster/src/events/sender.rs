//! Delivery of queued events.
//!
//! Each bucket with queued events has its own task and its own backoff, so a bucket whose events a webhook rejects does
//! not delay the others. Retries use separate connections, because a webhook can also fail by not responding.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Semaphore;
use trellis_env::Env;
use trellis_locks::Mutex;

use super::Webhook;
use super::barriers::{Barriers, Nodes, Peers};
use super::http::Connection;
use super::queue::{Outbox, Queue, Queued};

/// The number of concurrent requests for one bucket. The events of one key are sent sequentially, in the same lane.
const LANES: u64 = 8;
/// Connections to one webhook for buckets whose last attempt succeeded, and for buckets whose last attempt failed.
const HEALTHY_CONNECTIONS: usize = 16;
const RETRY_CONNECTIONS: usize = 8;
/// Batches in memory at the same time, in each of the two pools.
const BATCHES_MAX: usize = 32;
/// The backoff of a bucket after a failed delivery doubles from the minimum to the maximum.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The polling interval while another node has older events of the same keys also doubles.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);

/// Receives the progress of delivery.
pub trait Progress: Send + Sync {
    /// A bucket has started to deliver events to a webhook.
    fn started(&self);
    /// A webhook has accepted an event.
    fn delivered(&self);
    /// A delivery has failed and will be retried.
    fn failed(&self, webhook: &str, bucket: &str, problem: &str);
    /// A bucket that had started has no more events for that webhook.
    fn finished(&self);
}

/// Delivers events to all webhooks.
pub struct Sender {
    queue: Arc<Queue>,
    region: String,
    nodes: Arc<dyn Nodes>,
    progress: Arc<dyn Progress>,
}

/// The state that the delivery tasks of one webhook share.
struct Delivery<'a> {
    queue: &'a Queue,
    outbox: &'a Outbox,
    region: &'a str,
    progress: &'a dyn Progress,
    peers: Peers,
    healthy: Pool,
    retries: Pool,
}

/// A bounded set of connections. Waiters are served in order of arrival, so buckets share it fairly.
struct Pool {
    batches: Semaphore,
    requests: Semaphore,
    /// Has at least as many connections as `requests` has available permits.
    idle: Mutex<Vec<Connection>>,
}

/// The outcome of one attempt to deliver the oldest events of a bucket.
enum Attempt {
    Delivered,
    /// Older events of the same keys have to be delivered first.
    Blocked,
    Failed(String),
}

impl Sender {
    /// Creates a sender for this queue. Messages contain `region`.
    pub fn new(queue: Arc<Queue>, region: String, nodes: Arc<dyn Nodes>, progress: Arc<dyn Progress>) -> Self {
        Sender { queue, region, nodes, progress }
    }

    /// Runs until the node stops.
    pub async fn run(self) {
        join_all(self.queue.outboxes().map(|outbox| self.serve(outbox))).await;
    }

    async fn serve(&self, outbox: &Outbox) {
        let delivery = Delivery {
            queue: &self.queue,
            outbox,
            region: &self.region,
            progress: &*self.progress,
            peers: Peers::new(self.nodes.clone()),
            healthy: Pool::new(&self.queue.env, &outbox.webhook, HEALTHY_CONNECTIONS),
            retries: Pool::new(&self.queue.env, &outbox.webhook, RETRY_CONNECTIONS),
        };
        let mut tasks = FuturesUnordered::new();
        loop {
            let buckets = outbox.backlog().take_unassigned();
            for bucket in buckets {
                tasks.push(delivery.drain(bucket));
            }
            tokio::select! {
                biased;
                () = outbox.enqueued.notified() => {}
                Some(()) = tasks.next() => {}
            }
        }
    }
}

impl Delivery<'_> {
    /// Delivers the events of a bucket until it has none left.
    async fn drain(&self, bucket: String) {
        let mut barriers = Barriers::new(&self.peers);
        let mut pool = &self.healthy;
        let mut backoff = BACKOFF_MIN;
        let mut poll_interval = POLL_MIN;
        self.progress.started();
        while !self.outbox.backlog().finish(&bucket) {
            match self.attempt(&bucket, pool, &mut barriers).await {
                Attempt::Delivered => {
                    self.record(&bucket, None);
                    (pool, backoff, poll_interval) = (&self.healthy, BACKOFF_MIN, POLL_MIN);
                }
                Attempt::Blocked => {
                    if poll_interval == POLL_MAX {
                        let problem = "another node has older events of the same keys; check its status";
                        self.record(&bucket, Some(problem.to_owned()));
                    }
                    self.sleep(&bucket, poll_interval).await;
                    poll_interval = (poll_interval * 2).min(POLL_MAX);
                }
                Attempt::Failed(problem) => {
                    self.progress.failed(&self.outbox.webhook.name, &bucket, &problem);
                    self.record(&bucket, Some(problem));
                    self.outbox.record_failure(&bucket, self.queue.env.clock.monotonic());
                    self.sleep(&bucket, backoff).await;
                    (pool, backoff, poll_interval) = (&self.retries, (backoff * 2).min(BACKOFF_MAX), POLL_MIN);
                }
            }
        }
        self.progress.finished();
    }

    async fn attempt(&self, bucket: &str, pool: &Pool, barriers: &mut Barriers<'_>) -> Attempt {
        let _permit = pool.batches.acquire().await;
        let batch = match self.queue.batch(self.outbox, bucket) {
            Ok(batch) => batch,
            Err(error) => return Attempt::Failed(format!("cannot read the event queue: {error}")),
        };
        let ready = barriers.ready_events(self.queue, &self.outbox.webhook.name, batch).await;
        if ready.is_empty() {
            return Attempt::Blocked;
        }
        let lanes = (0..LANES).map(|lane| {
            let events = ready.iter().filter(|queued| lane_of(queued) == lane).collect();
            self.send(bucket, pool, events)
        });
        let mut problems = join_all(lanes).await.into_iter().filter_map(Result::err);
        problems.next().map_or(Attempt::Delivered, Attempt::Failed)
    }

    /// Sends events in order, and stops at the first failure.
    async fn send(&self, bucket: &str, pool: &Pool, events: Vec<&Queued>) -> Result<(), String> {
        for queued in events {
            // An operator may have dropped the event since the batch was read.
            if !self.outbox.contains(bucket, &queued.key) {
                continue;
            }
            pool.post(queued.stored.message(self.region).into()).await?;
            self.progress.delivered();
            // A slow webhook can need hours for a batch, and a restart would repeat every event that is still queued.
            let removed = self.queue.remove(self.outbox, bucket, slice::from_ref(&queued.key));
            removed.map_err(|error| format!("cannot update the event queue: {error}"))?;
        }
        Ok(())
    }

    fn record(&self, bucket: &str, problem: Option<String>) {
        let now_ms = self.queue.env.clock.wall_us() / 1000;
        self.outbox.record_attempt(bucket, problem, now_ms);
    }

    /// Sleeps, but returns early if an operator drops events of the bucket.
    async fn sleep(&self, bucket: &str, duration: Duration) {
        let retry_now = self.outbox.backlog().get(bucket).map(|bucket| bucket.retry_now.clone());
        if let Some(retry_now) = retry_now {
            let _ = self.queue.env.timeout(duration, retry_now.notified()).await;
        }
    }
}

impl Pool {
    fn new(env: &Env, webhook: &Webhook, connections: usize) -> Self {
        let idle = (0..connections).map(|_| Connection::new(env.clone(), webhook));
        Pool {
            batches: Semaphore::new(BATCHES_MAX),
            requests: Semaphore::new(connections),
            idle: Mutex::new(idle.collect()),
        }
    }

    async fn post(&self, message: Bytes) -> Result<(), String> {
        let _permit = self.requests.acquire().await;
        let idle = || self.idle.lock();
        let mut connection = idle().pop().ok_or("no connection is available")?;
        let result = connection.post(message).await;
        idle().push(connection);
        result
    }
}

fn lane_of(queued: &Queued) -> u64 {
    let mut hasher = DefaultHasher::new();
    queued.stored.event.key.hash(&mut hasher);
    hasher.finish() % LANES
}
