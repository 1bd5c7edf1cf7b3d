//! A background load of concurrent readers and writers, which verify every byte that they receive.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fastrand::Rng;
use hyper::{Method, StatusCode};
use tokio::task::JoinSet;

use super::latencies::Latencies;
use super::system::{RESPONSE_TIMEOUT, System};
use crate::clock::Clock;
use crate::s3client::{Connection, Reply, Request};

/// The number of keys that each writer keeps overwriting.
const KEYS_PER_WRITER: u64 = 50;

/// The parameters of the load. Each client has one request in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) readers: u32,
    pub(super) writers: u32,
    /// The number of objects to read. The body of each is derived from its number.
    pub(super) objects: u64,
    /// The object size in bytes.
    pub(super) size: usize,
}

/// The latencies of one phase of the load.
pub(super) struct LoadReport {
    reads: Latencies,
    writes: Latencies,
    seconds: f64,
}

/// The seed of the last acknowledged body of each key. `None` if the last write failed, because its outcome is unknown.
pub(super) type AcknowledgedSeeds = BTreeMap<String, Option<u64>>;

/// One reader or writer.
struct Client {
    system: System,
    connection: Connection,
    size: usize,
}

impl Load {
    /// Writes every object that will be read, and returns the number of failed writes.
    pub(super) async fn prepare(self, system: &System) -> u64 {
        self.for_each_object(system, async |client, number| client.put(&object_key(number), number).await).await
    }

    /// Reads every object, including those in `acknowledged`, and returns how many differ from their last acknowledged
    /// body.
    pub(super) async fn verify(self, system: &System, acknowledged: &AcknowledgedSeeds) -> u64 {
        let mismatches =
            self.for_each_object(system, async |client, number| client.get(&object_key(number), number).await);
        let mut mismatches = mismatches.await;
        let mut client = self.client(system, 0);
        for (key, seed) in acknowledged {
            if let Some(seed) = seed {
                mismatches += u64::from(!client.get(key, *seed).await);
            }
        }
        mismatches
    }

    /// Runs the clients until `work` completes.
    pub(super) async fn run_until<T>(
        self,
        system: &System,
        acknowledged: &mut AcknowledgedSeeds,
        work: impl Future<Output = T>,
    ) -> (LoadReport, T) {
        let clock = Clock::start();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let mut readers = JoinSet::new();
        let mut writers = JoinSet::new();
        for number in 0..self.readers {
            readers.spawn(read(self.client(system, number), self.objects, is_stopped.clone()));
        }
        for number in 0..self.writers {
            writers.spawn(write(self.client(system, number), number, is_stopped.clone()));
        }
        let work = work.await;
        is_stopped.store(true, Ordering::Relaxed);
        let reads = Latencies::merge(readers.join_all().await);
        let (writes, seeds): (Vec<Latencies>, Vec<AcknowledgedSeeds>) = writers.join_all().await.into_iter().unzip();
        acknowledged.extend(seeds.into_iter().flatten());
        let writes = Latencies::merge(writes);
        let seconds = clock.elapsed().as_secs_f64();
        (LoadReport { reads, writes, seconds }, work)
    }

    /// Runs `work` once for every object, spread over all clients, and returns the number of failures.
    async fn for_each_object(self, system: &System, work: impl AsyncFn(&mut Client, u64) -> bool) -> u64 {
        let clients = self.readers + self.writers;
        let work = &work;
        let workers = (0..clients).map(|first| async move {
            let mut client = self.client(system, first);
            let mut failed = 0;
            for number in (u64::from(first)..self.objects).step_by(clients as usize) {
                failed += u64::from(!work(&mut client, number).await);
            }
            failed
        });
        futures_util::future::join_all(workers).await.into_iter().sum()
    }

    fn client(self, system: &System, number: u32) -> Client {
        Client { system: system.clone(), connection: system.connection(number), size: self.size }
    }
}

async fn read(mut client: Client, objects: u64, is_stopped: Arc<AtomicBool>) -> Latencies {
    let mut latencies = Latencies::default();
    let clock = Clock::start();
    while !is_stopped.load(Ordering::Relaxed) {
        let number = fastrand::u64(..objects);
        let started_at = clock.elapsed();
        let is_correct = client.get(&object_key(number), number).await;
        latencies.add(is_correct.then(|| clock.elapsed() - started_at));
    }
    latencies
}

async fn write(mut client: Client, writer: u32, is_stopped: Arc<AtomicBool>) -> (Latencies, AcknowledgedSeeds) {
    let mut latencies = Latencies::default();
    let mut acknowledged = AcknowledgedSeeds::new();
    let clock = Clock::start();
    while !is_stopped.load(Ordering::Relaxed) {
        let key = format!("written/{writer}/{}", fastrand::u64(..KEYS_PER_WRITER));
        let seed = fastrand::u64(..);
        let started_at = clock.elapsed();
        let is_stored = client.put(&key, seed).await;
        latencies.add(is_stored.then(|| clock.elapsed() - started_at));
        acknowledged.insert(key, is_stored.then_some(seed));
    }
    (latencies, acknowledged)
}

impl Client {
    async fn put(&mut self, key: &str, seed: u64) -> bool {
        let body = Bytes::from(body(seed, self.size));
        self.send(Method::PUT, key, body).await.is_some()
    }

    /// Whether the object exists and has the body for this seed.
    async fn get(&mut self, key: &str, seed: u64) -> bool {
        let reply = self.send(Method::GET, key, Bytes::new()).await;
        reply.is_some_and(|reply| reply.body == body(seed, self.size))
    }

    async fn send(&mut self, method: Method, key: &str, body: Bytes) -> Option<Reply> {
        let request = Request::new(method, &self.system.target.bucket, key).with_unsigned_body(body);
        let response = self.connection.exchange(&request, self.system.credentials(), RESPONSE_TIMEOUT);
        response.await.ok().filter(|reply| reply.status == StatusCode::OK)
    }
}

fn object_key(number: u64) -> String {
    format!("objects/{number}")
}

/// An incompressible body that is unique to the seed.
pub(super) fn body(seed: u64, size: usize) -> Vec<u8> {
    let mut body = vec![0; size];
    Rng::with_seed(seed).fill(&mut body);
    body
}

impl LoadReport {
    /// Table rows with operations/s, the median, p99 and maximum latency in ms, and the number of failed or wrong
    /// responses.
    pub(super) fn rows(&self, phase: &str) -> String {
        let row = |(name, latencies): (&str, &Latencies)| {
            let rate = latencies.count() as f64 / self.seconds;
            let percentile = |percent| latencies.percentile_ms(percent).unwrap_or(f64::NAN);
            let median = percentile(50);
            let p99 = percentile(99);
            let longest = percentile(100);
            let failed = latencies.failed;
            format!("| {name} {phase} | {rate:.0} | {median:.1} | {p99:.1} | {longest:.0} | {failed} |\n")
        };
        [("GET", &self.reads), ("PUT", &self.writes)].map(row).concat()
    }
}
