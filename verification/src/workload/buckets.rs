//! Deletes buckets while other clients write to them.
//!
//! One client creates a bucket, lets the others write, read and delete in it, empties and deletes it, and continues
//! with a new name. The others are not notified, and keep using deleted buckets for a while. The history records a
//! deletion as an empty listing: the bucket had no key at some instant during the request, and never has one
//! afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use tokio::task::JoinSet;

use super::{Outcome, WorkloadError, back_off, prepare, read_with_retries};
use crate::clock::Clock;
use crate::history::{Condition, Entry, Outcome as Response};
use crate::s3client::{BucketDeletion, Recorder, Session, Target};

/// The number of keys in a bucket.
const KEYS: u32 = 4;
/// The longest pause between two requests of a client. Without pauses, no bucket would ever be empty.
const THINK_TIME_MS_MAX: u64 = 60;
/// The longest time for which a bucket is used before the first attempt to delete it.
const IN_USE_MS_MAX: u64 = 400;
/// The most attempts to delete a bucket before the next one is created.
const ATTEMPTS_MAX: u32 = 40;
/// One in this many requests goes to the previous bucket.
const PREVIOUS_BUCKET_ONE_IN: u32 = 3;
const BODY_BYTES_MAX: usize = 500;

/// The parameters of the workload.
#[derive(Clone, Copy, Debug)]
pub struct Buckets {
    /// The number of clients, apart from the one that deletes buckets.
    pub clients: u32,
    /// How long the clients run.
    pub duration: Duration,
    /// Determines the clients' choices, but not their timing or results.
    pub seed: u64,
}

/// The state that the clients share.
struct Shared {
    target: Target,
    /// The number of the bucket in use, or zero before the first one.
    current: AtomicU32,
    deleted: AtomicU32,
    clock: Clock,
    buckets: Buckets,
}

/// Runs the clients, then reads every key that was ever used.
pub async fn run(target: &Target, buckets: Buckets) -> Result<Outcome, WorkloadError> {
    let recorder = Arc::new(Recorder::start());
    let (mut inspector, target) = prepare(target, &recorder).await?;
    let shared = Arc::new(Shared {
        target: target.clone(),
        current: AtomicU32::new(0),
        deleted: AtomicU32::new(0),
        clock: Clock::start(),
        buckets,
    });
    let mut clients = JoinSet::new();
    for number in 1..=buckets.clients {
        let client = Client::new(number, &shared, &recorder);
        clients.spawn(client.write());
    }
    clients.spawn(Client::new(buckets.clients + 1, &shared, &recorder).create_and_delete_buckets());
    clients.join_all().await;
    let last = shared.current.load(Ordering::Relaxed);
    for number in 1..=last {
        inspector.use_bucket(&shared.bucket_name(number));
        for key in 0..KEYS {
            read_with_retries(&mut inspector, &key_name(number, key)).await?;
        }
    }
    let summary = format!(
        "buckets: {} clients for {} s, {last} buckets, {} deleted, seed {}",
        buckets.clients,
        buckets.duration.as_secs(),
        shared.deleted.load(Ordering::Relaxed),
        buckets.seed
    );
    Ok(Outcome::check(&recorder, Vec::new(), summary))
}

impl Shared {
    fn bucket_name(&self, number: u32) -> String {
        format!("{}-{number}", self.target.bucket)
    }

    fn is_running(&self) -> bool {
        self.clock.elapsed() < self.buckets.duration
    }
}

/// The name of a key. Keys of different buckets differ, so that the history needs no buckets.
fn key_name(bucket: u32, key: u32) -> String {
    format!("{}key-{key}", scope(bucket))
}

fn scope(bucket: u32) -> String {
    format!("{bucket:04}-")
}

struct Client {
    number: u32,
    session: Session,
    rng: Rng,
    shared: Arc<Shared>,
    body_count: u64,
}

impl Client {
    fn new(number: u32, shared: &Arc<Shared>, recorder: &Arc<Recorder>) -> Self {
        let seed = shared.buckets.seed.wrapping_mul(1_000_003).wrapping_add(number.into());
        Client {
            number,
            session: Session::new(number, &shared.target, recorder),
            rng: Rng::with_seed(seed),
            shared: shared.clone(),
            body_count: 0,
        }
    }

    async fn think(&mut self, max_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.rng.u64(0..=max_ms))).await;
    }

    /// Writes, reads and deletes objects in the current or the previous bucket.
    async fn write(mut self) {
        while self.shared.is_running() {
            self.think(THINK_TIME_MS_MAX).await;
            let current = self.shared.current.load(Ordering::Relaxed);
            let uses_previous = current > 1 && self.rng.u32(0..PREVIOUS_BUCKET_ONE_IN) == 0;
            let bucket = current - u32::from(uses_previous);
            if bucket == 0 {
                continue;
            }
            self.session.use_bucket(&self.shared.bucket_name(bucket));
            let key = key_name(bucket, self.rng.u32(0..KEYS));
            let body = self.body();
            match self.rng.u32(0..100) {
                0..35 => self.session.put(&key, body, Condition::Always).await,
                35..50 => self.session.put(&key, body, Condition::Absent).await,
                50..75 => self.session.delete(&key, Condition::Always).await,
                _ => self.session.get(&key, Condition::Always).await.0,
            };
        }
    }

    /// Creates and deletes one bucket after another.
    async fn create_and_delete_buckets(mut self) {
        let mut bucket = 0;
        while self.shared.is_running() {
            bucket += 1;
            self.session.use_bucket(&self.shared.bucket_name(bucket));
            while self.session.create_bucket().await.is_err() && self.shared.is_running() {
                back_off().await;
            }
            self.shared.current.store(bucket, Ordering::Relaxed);
            self.think(IN_USE_MS_MAX).await;
            for _ in 0..ATTEMPTS_MAX {
                if self.empty_and_delete(bucket).await == BucketDeletion::Deleted || !self.shared.is_running() {
                    break;
                }
            }
        }
    }

    /// Deletes the listed objects of a bucket, and tries to delete the bucket.
    async fn empty_and_delete(&mut self, bucket: u32) -> BucketDeletion {
        for page in self.session.list(&scope(bucket)).await {
            let Response::Page { entries, .. } = page else { continue };
            for Entry { key, .. } in entries {
                self.session.delete(&key, Condition::Always).await;
            }
        }
        let deleted = self.session.delete_bucket(&scope(bucket)).await;
        match deleted {
            BucketDeletion::Deleted => _ = self.shared.deleted.fetch_add(1, Ordering::Relaxed),
            BucketDeletion::NotEmpty => {}
            BucketDeletion::Unknown => back_off().await,
        }
        deleted
    }

    /// Generates a body that is unique within the run.
    fn body(&mut self) -> Bytes {
        self.body_count += 1;
        let mut body = format!("{} {} {}\n", self.shared.buckets.seed, self.number, self.body_count).into_bytes();
        body.resize(body.len() + self.rng.usize(0..BODY_BYTES_MAX), self.rng.u8(..));
        body.into()
    }
}
