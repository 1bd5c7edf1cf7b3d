//! One cell of a benchmark table: a number of clients repeat one operation for a fixed time.

use std::fmt;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::{Method, StatusCode};
use tokio::task::JoinSet;

use super::latencies::Latencies;
use super::replay::{Clients, Step, make_unique, random_body};
use super::system::{BUCKET, RESPONSE_TIMEOUT, System, SystemError, cpu_time_s};
use crate::clock::Clock;
use crate::s3client::{Connection, Request};

/// The number of keys that each client overwrites in rotation.
const KEYS_PER_CLIENT: usize = 8;
/// The total size of the objects of one size that are prepared for reading. Their number is limited to between 4 and
/// 256.
const READ_BYTES: u64 = 128 << 20;
/// The size of a range read.
const RANGE_BYTES: usize = 4096;
/// The number of objects that are prepared for listing.
const LISTED_OBJECTS: u64 = 3_000;
const PAGE_KEYS: usize = 1000;
/// Every entry of a listing is longer than this.
const ENTRY_MIN_BYTES: usize = 150;
const FILLING_CLIENTS: u64 = 32;
const PUT_ATTEMPTS: u32 = 100;
const PUT_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The number of background clients that read large objects while small reads are measured.
const BACKGROUND_CLIENTS: u32 = 32;
const BACKGROUND_BYTES: usize = 8 << 20;

/// The operation that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// A PUT of new content.
    Put,
    /// A GET of a random object of the cell's size.
    Get,
    /// A GET of a random range of 4 KiB in such an object.
    GetRange,
    /// 70% GET and 30% PUT.
    Mixed,
    /// A GET while 32 other clients read objects of 8 MiB.
    GetUnderLoad,
    /// A listing page of 1,000 keys.
    List,
}

/// The parameters of one measurement.
#[derive(Clone, Copy, Debug)]
pub struct Cell {
    /// The operation that every client repeats.
    pub operation: Operation,
    /// The object size in bytes.
    pub size: usize,
    /// The number of clients, each with one request in flight.
    pub clients: u32,
    /// For how long new requests are started.
    pub duration: Duration,
}

/// The result of a measurement.
#[derive(Clone, Debug)]
pub struct Measurement {
    size: usize,
    latencies: Latencies,
    elapsed: Duration,
    cpu_time_s: f64,
    client_cpu_time_s: f64,
}

impl Cell {
    /// The objects that must exist beforehand, as prefix, size and count.
    fn required_objects(self) -> Vec<(String, usize, u64)> {
        let objects = |size: usize| (format!("{size}"), size, object_count(size));
        match self.operation {
            Operation::Put => Vec::new(),
            Operation::Get | Operation::GetRange | Operation::Mixed => vec![objects(self.size)],
            Operation::GetUnderLoad => vec![objects(self.size), objects(BACKGROUND_BYTES)],
            Operation::List => vec![("listed".to_owned(), self.size, LISTED_OBJECTS)],
        }
    }

    /// Writes the objects that these cells read.
    pub async fn prepare(cells: &[Cell], system: &System) -> Result<(), SystemError> {
        let mut required: Vec<_> = cells.iter().flat_map(|cell| cell.required_objects()).collect();
        required.sort();
        required.dedup();
        for (prefix, size, count) in required {
            fill(system, &prefix, size, count).await?;
        }
        Ok(())
    }

    /// Measures one system.
    pub async fn measure(self, system: &System) -> Result<Measurement, SystemError> {
        self.warm_up(system).await;
        let clients = self.prepare_clients(system);
        let background = (self.operation == Operation::GetUnderLoad).then(|| {
            let size = BACKGROUND_BYTES;
            let clients = BACKGROUND_CLIENTS;
            Cell { size, clients, ..self }.prepare_clients(system)
        });
        let requests = async {
            match background {
                Some(background) => self.run_under_load(clients, background).await,
                None => Ok(clients.run(self.duration).await),
            }
        };
        let measurement = Measurement::of(system, requests).await?;
        Ok(Measurement {
            size: match self.operation {
                Operation::GetRange => RANGE_BYTES,
                Operation::List => 0,
                Operation::Put | Operation::Get | Operation::Mixed | Operation::GetUnderLoad => self.size,
            },
            ..measurement
        })
    }

    /// Flushes the previous store's writes, and loads the objects that will be read into the page cache.
    async fn warm_up(self, system: &System) {
        rustix::fs::sync();
        for (prefix, _, count) in self.required_objects().into_iter().filter(|_| self.operation != Operation::List) {
            for node in 0..system.target.endpoints.len() {
                let mut client = Client::new(system, node as u32, 0);
                for number in 0..count {
                    client.get(&format!("{prefix}/{number}")).await;
                }
            }
        }
    }

    fn prepare_clients(self, system: &System) -> Clients {
        let writes = matches!(self.operation, Operation::Put | Operation::Mixed);
        let mut listed: Vec<String> = (0..LISTED_OBJECTS).map(|number| format!("listed/{number}")).collect();
        listed.sort();
        let step = |client, index| self.step(client, index, &listed);
        Clients::new(system, self.clients, if writes { self.size } else { 0 }, step)
    }

    /// The request of a client with this index. `listed` has the keys of a complete listing.
    fn step(self, client: u32, index: usize, listed: &[String]) -> Step {
        let read_key = format!("{}/{}", self.size, fastrand::u64(..object_count(self.size)));
        let write_key = format!("{}/written/{client}/{}", self.size, index % KEYS_PER_CLIENT);
        let get = Request::new(Method::GET, BUCKET, &read_key);
        let put = Request::new(Method::PUT, BUCKET, &write_key).with_unsigned_body(Bytes::new());
        let (request, status, body_min_bytes) = match self.operation {
            Operation::Put => (put, StatusCode::OK, 0),
            Operation::Mixed if index % 10 >= 7 => (put, StatusCode::OK, 0),
            Operation::Get | Operation::Mixed | Operation::GetUnderLoad => (get, StatusCode::OK, self.size),
            Operation::GetRange => {
                let start = fastrand::usize(..self.size.saturating_sub(RANGE_BYTES).max(1));
                let request = get.with_header("range", format!("bytes={start}-{}", start + RANGE_BYTES - 1));
                (request, StatusCode::PARTIAL_CONTENT, RANGE_BYTES.min(self.size))
            }
            Operation::List => {
                let mut request = Request::new(Method::GET, BUCKET, "")
                    .with_query("list-type", "2")
                    .with_query("max-keys", &PAGE_KEYS.to_string())
                    .with_query("prefix", "listed/");
                if let Some(previous) = listed[..index * PAGE_KEYS % listed.len()].last() {
                    request = request.with_query("start-after", previous);
                }
                (request, StatusCode::OK, PAGE_KEYS * ENTRY_MIN_BYTES)
            }
        };
        Step { request, status, body_min_bytes }
    }

    /// Runs the measured clients on a dedicated thread, so that they wait for the store and not for the background
    /// clients.
    async fn run_under_load(self, measured: Clients, background: Clients) -> Result<Latencies, SystemError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let measured = tokio::task::spawn_blocking(move || runtime.block_on(measured.run(self.duration)));
        background.run(self.duration).await;
        Ok(measured.await.map_err(std::io::Error::other)?)
    }
}

/// Stores `count` objects of this size, with numbered keys under `prefix`.
pub(super) async fn fill(system: &System, prefix: &str, size: usize, count: u64) -> Result<(), SystemError> {
    let clients = FILLING_CLIENTS.min(count);
    let mut writers = JoinSet::new();
    for first in 0..clients {
        let mut client = Client::new(system, first as u32, size);
        let prefix = prefix.to_owned();
        writers.spawn(async move {
            let mut failed = 0;
            for number in (first..count).step_by(clients as usize) {
                failed += u64::from(!client.put_with_retries(&format!("{prefix}/{number}")).await);
            }
            failed
        });
    }
    let failed = writers.join_all().await.into_iter().sum();
    if failed > 0 {
        let name = system.name.clone();
        return Err(SystemError::Unprepared { name, failed });
    }
    Ok(())
}

/// Whether an object can be read.
pub(super) async fn is_readable(system: &System, key: &str) -> bool {
    Client::new(system, 0, 0).get(key).await
}

/// The number of objects of this size that are prepared for reading.
fn object_count(size: usize) -> u64 {
    (READ_BYTES / size.max(1) as u64).clamp(4, 256)
}

/// A client that prepares objects for a measurement.
struct Client {
    system: System,
    connection: Connection,
    body: Bytes,
}

impl Client {
    fn new(system: &System, number: u32, size: usize) -> Self {
        Client { system: system.clone(), connection: system.connection(number), body: random_body(size).into() }
    }

    async fn put(&mut self, key: &str) -> bool {
        // The previous request has released the buffer, so this does not copy it.
        let mut body = BytesMut::from(std::mem::take(&mut self.body));
        make_unique(&mut body);
        self.body = body.freeze();
        let request = Request::new(Method::PUT, &self.system.target.bucket, key);
        let request = request.with_unsigned_body(self.body.clone());
        self.send(&request).await
    }

    /// Writes an object and returns whether that succeeded. It retries, because a store that has just started may
    /// reject some requests.
    async fn put_with_retries(&mut self, key: &str) -> bool {
        for _ in 0..PUT_ATTEMPTS {
            if self.put(key).await {
                return true;
            }
            tokio::time::sleep(PUT_RETRY_DELAY).await;
        }
        false
    }

    async fn get(&mut self, key: &str) -> bool {
        self.send(&Request::new(Method::GET, BUCKET, key)).await
    }

    async fn send(&mut self, request: &Request) -> bool {
        let credentials = self.system.credentials();
        let response = self.connection.exchange_unread(request, credentials, RESPONSE_TIMEOUT).await;
        response.is_ok_and(|reply| reply.status == StatusCode::OK)
    }
}

impl Measurement {
    /// Measures the duration of the requests, and the CPU time of the store and of this process.
    pub(super) async fn of<E: From<std::io::Error>>(
        system: &System,
        requests: impl Future<Output = Result<Latencies, E>>,
    ) -> Result<Self, E> {
        let client = [std::process::id()];
        let store_before_s = system.cpu_time_s()?;
        let client_before_s = cpu_time_s(&client)?;
        let clock = Clock::start();
        let latencies = requests.await?;
        Ok(Measurement {
            size: 0,
            latencies,
            elapsed: clock.elapsed(),
            cpu_time_s: system.cpu_time_s()? - store_before_s,
            client_cpu_time_s: cpu_time_s(&client)? - client_before_s,
        })
    }

    pub(super) fn median_ms(&self) -> f64 {
        self.latencies.percentile_ms(50).unwrap_or(f64::NAN)
    }

    pub(super) fn client_cpu_ms(&self) -> f64 {
        self.client_cpu_time_s * 1e3 / self.latencies.count() as f64
    }

    /// The round with the median rate, and the failures of all rounds.
    pub(super) fn median(mut rounds: Vec<Measurement>) -> Measurement {
        rounds.sort_by(|a, b| a.rate().total_cmp(&b.rate()));
        let mut median = rounds.swap_remove(rounds.len() / 2);
        median.latencies.failed += rounds.iter().map(Measurement::failed).sum::<u64>();
        median
    }

    /// The throughput in operations per second.
    pub fn rate(&self) -> f64 {
        self.latencies.count() as f64 / self.elapsed.as_secs_f64()
    }

    /// The 99th percentile of the latency, in milliseconds.
    pub fn p99_ms(&self) -> f64 {
        self.latencies.percentile_ms(99).unwrap_or(f64::NAN)
    }

    /// The number of failed operations.
    pub fn failed(&self) -> u64 {
        self.latencies.failed
    }

    /// The store's CPU time per operation, in milliseconds.
    pub fn cpu_ms(&self) -> f64 {
        self.cpu_time_s * 1e3 / self.latencies.count() as f64
    }
}

impl fmt::Display for Measurement {
    /// The columns are operations/s, MB/s, median and p99 latency in ms, CPU ms per operation, and failures.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.latencies.failed;
        let Some(median) = self.latencies.percentile_ms(50) else {
            return write!(f, "- | - | - | - | - | {failed}");
        };
        let rate = self.rate();
        write!(
            f,
            "{rate:.*} | {:.1} | {median:.2} | {:.2} | {:.3} | {failed}",
            if rate < 10.0 { 1 } else { 0 },
            rate * self.size as f64 / 1e6,
            self.p99_ms(),
            self.cpu_ms(),
        )
    }
}
