//! A mix of operations on a few keys: reads, writes of several sizes, multipart uploads, deletes, conditional requests
//! and listings.
//!
//! A delete with an unknown outcome may take effect at any later time, after which a missing object proves nothing. The
//! clients therefore move to new keys periodically.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use tokio::task::JoinSet;

use super::{Outcome, RETRY_TIMEOUT_MS, WorkloadError, back_off, prepare, read_with_retries};
use crate::clock::Clock;
use crate::history::{Condition, Outcome as Response};
use crate::s3client::{PART_MIN_BYTES, Recorder, Session, Target};

/// How long one set of keys is in use.
const KEY_PERIOD_MS: u128 = 3_000;
/// The maximum size of a long body. Most bodies are short, but the long ones exercise the code that splits objects into
/// blocks.
const LONG_BODY_BYTES_MAX: usize = 300_000;
const SHORT_BODY_BYTES_MAX: usize = 2_000;
/// Uploads of two parts are rare, because one costs as much as a few thousand other operations.
const UPLOADS_ONE_IN: u32 = 2_000;

/// The parameters of the workload.
#[derive(Clone, Copy, Debug)]
pub struct Mixed {
    /// The number of clients.
    pub clients: u32,
    /// The number of keys in concurrent use.
    pub keys: u32,
    /// How long the clients run.
    pub duration: Duration,
    /// The percentage of operations that are unconditional multipart uploads of one small part.
    pub upload_percent: u32,
    /// Determines the clients' choices, but not their timing or results.
    pub seed: u64,
}

/// Runs the clients, then reads every key that was ever used.
pub async fn run(target: &Target, mixed: Mixed) -> Result<Outcome, WorkloadError> {
    let recorder = Arc::new(Recorder::start());
    let (mut inspector, target) = prepare(target, &recorder).await?;
    let clock = Clock::start();
    let mut clients = JoinSet::new();
    for number in 1..=mixed.clients {
        let rng = Rng::with_seed(mixed.seed.wrapping_mul(1_000_003).wrapping_add(number.into()));
        let session = Session::new(number, &target, &recorder);
        clients.spawn(Client { number, session, rng, mixed, clock, last_read: None, body_count: 0 }.run());
    }
    clients.join_all().await;
    // List before reading the keys, because a read repairs the replicas.
    let mut violations = Vec::new();
    for _ in &target.endpoints {
        violations.extend(inspect_listing(&mut inspector).await);
    }
    for key_set in 0..=mixed.duration.as_millis() / KEY_PERIOD_MS {
        for key in 0..mixed.keys {
            read_with_retries(&mut inspector, &key_name(key_set, key)).await?;
        }
    }
    violations.extend(inspect_listing(&mut inspector).await);
    let summary = format!("mixed: {} clients for {} s, seed {}", mixed.clients, mixed.duration.as_secs(), mixed.seed);
    Ok(Outcome::check(&recorder, violations, summary).with_continuation(&target, &recorder))
}

/// Retries a listing through the next node until it succeeds. The history checker validates its content.
async fn inspect_listing(inspector: &mut Session) -> Vec<String> {
    let clock = Clock::start();
    while clock.elapsed() < Duration::from_millis(RETRY_TIMEOUT_MS) {
        if inspector.list("").await.iter().all(|outcome| matches!(outcome, Response::Page { .. })) {
            return Vec::new();
        }
        back_off().await;
    }
    vec!["no listing succeeded after the run".to_owned()]
}

fn key_name(key_set: u128, key: u32) -> String {
    format!("{}{key:03}", prefix(key_set))
}

fn prefix(key_set: u128) -> String {
    format!("mixed-{key_set:04}-")
}

struct Client {
    number: u32,
    session: Session,
    rng: Rng,
    mixed: Mixed,
    clock: Clock,
    last_read: Option<(String, String)>,
    body_count: u64,
}

impl Client {
    async fn run(mut self) {
        while self.clock.elapsed() < self.mixed.duration {
            let key_set = self.clock.elapsed().as_millis() / KEY_PERIOD_MS;
            let key = key_name(key_set, self.rng.u32(0..self.mixed.keys));
            let response = self.send_random_request(key_set, &key).await;
            if matches!(response, Response::Failed { .. } | Response::Unknown { .. }) {
                back_off().await;
            }
        }
    }

    async fn send_random_request(&mut self, key_set: u128, key: &str) -> Response {
        let condition = self.condition(key);
        if self.rng.u32(0..UPLOADS_ONE_IN) == 0 {
            return self.upload(key, condition).await;
        }
        if self.rng.u32(0..100) < self.mixed.upload_percent {
            let parts = [self.body()];
            return self.session.upload(key, &parts, Condition::Always).await;
        }
        match self.rng.u32(0..100) {
            0..30 => self.read_and_replace(key).await,
            30..35 => self.session.head(key).await,
            35..60 => self.put(key, Condition::Always).await,
            60..80 => self.put(key, condition).await,
            80..90 => self.session.delete(key, Condition::Always).await,
            90..95 if condition == Condition::Absent => self.session.delete(key, Condition::Present).await,
            90..95 => self.session.delete(key, condition).await,
            _ => self.list(key_set).await,
        }
    }

    /// Lists the current keys, or earlier ones that are no longer written. Among those, no object may disappear or
    /// reappear.
    async fn list(&mut self, key_set: u128) -> Response {
        let sets_ago = self.rng.u128(0..=key_set.min(2));
        let pages = self.session.list(&prefix(key_set - sets_ago)).await;
        pages.into_iter().next_back().unwrap_or(Response::NotFound)
    }

    /// `If-Match` with the last ETag read, if that was for this key, and otherwise `If-None-Match: *`.
    fn condition(&self, key: &str) -> Condition {
        match &self.last_read {
            Some((read_key, value)) if read_key == key => Condition::Is(value.clone()),
            Some(_) | None => Condition::Absent,
        }
    }

    async fn read_and_replace(&mut self, key: &str) -> Response {
        let (response, _) = self.session.get(key, Condition::Always).await;
        if let Response::Found { value } = &response {
            self.last_read = Some((key.to_owned(), value.clone()));
            let if_unchanged = Condition::Is(value.clone());
            return self.put(key, if_unchanged).await;
        }
        response
    }

    async fn put(&mut self, key: &str, condition: Condition) -> Response {
        let body = self.body();
        self.session.put(key, body, condition).await
    }

    async fn upload(&mut self, key: &str, condition: Condition) -> Response {
        let mut first = self.body().to_vec();
        first.resize(first.len().max(PART_MIN_BYTES), self.rng.u8(..));
        let parts = [first.into(), self.body()];
        self.session.upload(key, &parts, condition).await
    }

    /// Generates a body that is unique within the run.
    fn body(&mut self) -> Bytes {
        self.body_count += 1;
        let length = match self.rng.u32(0..20) {
            0 => self.rng.usize(0..LONG_BODY_BYTES_MAX),
            _ => self.rng.usize(0..SHORT_BODY_BYTES_MAX),
        };
        let mut body = format!("{} {} {}\n", self.mixed.seed, self.number, self.body_count).into_bytes();
        body.resize(body.len() + length, self.rng.u8(..));
        body.into()
    }
}
