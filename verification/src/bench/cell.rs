//! One cell of a benchmark table: a number of clients repeat one operation for a fixed time.

use std::fmt;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::{Method, StatusCode};
use tokio::task::JoinSet;

use super::latencies::Latencies;
use super::system::{RESPONSE_TIMEOUT, System, SystemError};
use crate::clock::Clock;
use crate::s3client::{Connection, Request};

/// The number of keys that each client overwrites in rotation.
const KEYS_PER_CLIENT: u64 = 8;
/// The total size of the objects of one size that are prepared for reading. Their number is limited to between 4 and
/// 256.
const READ_BYTES: u64 = 128 << 20;
/// Every chunk of this size that is written is unique and incompressible, so deduplication and compression gain
/// nothing.
const CHUNK_BYTES: usize = 4096;
/// The size of a range read.
const RANGE_BYTES: usize = 4096;
/// The number of objects that are prepared for listing.
const LISTED_OBJECTS: u64 = 10_000;
const PAGE_KEYS: &str = "1000";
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
        let (clock, cpu_before_s) = (Clock::start(), system.cpu_time_s()?);
        let latencies = match self.operation {
            Operation::GetUnderLoad => self.measure_under_load(system).await?,
            Operation::Put | Operation::Get | Operation::GetRange | Operation::Mixed | Operation::List => {
                Latencies::merge(self.spawn(system).join_all().await)
            }
        };
        Ok(Measurement {
            size: match self.operation {
                Operation::GetRange => RANGE_BYTES,
                Operation::List => 0,
                Operation::Put | Operation::Get | Operation::Mixed | Operation::GetUnderLoad => self.size,
            },
            latencies,
            elapsed: clock.elapsed(),
            cpu_time_s: system.cpu_time_s()? - cpu_before_s,
        })
    }

    /// Flushes the previous store's writes, and loads the objects that will be read into the page cache.
    async fn warm_up(self, system: &System) {
        rustix::fs::sync();
        for (prefix, _, count) in self
            .required_objects()
            .into_iter()
            .filter(|_| self.operation != Operation::List)
        {
            for node in 0..system.target.endpoints.len() {
                let mut client = Client::new(system, node as u32, 0);
                for number in 0..count {
                    client.get(&format!("{prefix}/{number}"), None).await;
                }
            }
        }
    }

    fn spawn(self, system: &System) -> JoinSet<Latencies> {
        let mut clients = JoinSet::new();
        for client in 0..self.clients {
            clients.spawn(run_client(system.clone(), client, self));
        }
        clients
    }

    /// Measures reads while background clients read large objects. The measured clients run on a dedicated thread, so
    /// that they wait for the store and not for the background clients.
    async fn measure_under_load(self, system: &System) -> Result<Latencies, SystemError> {
        let background = Cell {
            operation: Operation::Get,
            size: BACKGROUND_BYTES,
            clients: BACKGROUND_CLIENTS,
            ..self
        };
        let background = background.spawn(system);
        let foreground = Cell {
            operation: Operation::Get,
            ..self
        };
        let (system, runtime) = (
            system.clone(),
            tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        );
        let foreground = move || runtime.block_on(async { foreground.spawn(&system).join_all().await });
        let latencies = tokio::task::spawn_blocking(foreground)
            .await
            .map_err(std::io::Error::other)?;
        background.join_all().await;
        Ok(Latencies::merge(latencies))
    }
}

/// Stores `count` objects of this size, with numbered keys under `prefix`.
pub(super) async fn fill(system: &System, prefix: &str, size: usize, count: u64) -> Result<(), SystemError> {
    let clients = FILLING_CLIENTS.min(count);
    let mut writers = JoinSet::new();
    for first in 0..clients {
        let (mut client, prefix) = (Client::new(system, first as u32, size), prefix.to_owned());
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
    Client::new(system, 0, 0).get(key, None).await
}

/// The number of objects of this size that are prepared for reading.
fn object_count(size: usize) -> u64 {
    (READ_BYTES / size.max(1) as u64).clamp(4, 256)
}

/// A client with one request in flight at a time.
struct Client {
    system: System,
    connection: Connection,
    body: Bytes,
}

/// Repeats the cell's operation as the client with this number, until the cell's duration has elapsed.
async fn run_client(system: System, number: u32, cell: Cell) -> Latencies {
    let writes = matches!(cell.operation, Operation::Put | Operation::Mixed);
    let mut client = Client::new(&system, number, if writes { cell.size } else { 0 });
    let (mut latencies, clock, mut request_count) = (Latencies::default(), Clock::start(), 0);
    // The key after which the next listing page starts.
    let mut after = None;
    while clock.elapsed() < cell.duration {
        let read_key = format!("{}/{}", cell.size, fastrand::u64(..object_count(cell.size)));
        let write_key = format!("{}/written/{number}/{}", cell.size, request_count % KEYS_PER_CLIENT);
        let started_at = clock.elapsed();
        let succeeded = match cell.operation {
            Operation::Put => client.put(&write_key).await,
            Operation::Mixed if request_count % 10 >= 7 => client.put(&write_key).await,
            Operation::Get | Operation::Mixed | Operation::GetUnderLoad => client.get(&read_key, None).await,
            Operation::GetRange => {
                let range_start = fastrand::usize(..cell.size.saturating_sub(RANGE_BYTES).max(1));
                client.get(&read_key, Some(range_start)).await
            }
            Operation::List => client.list(&mut after).await,
        };
        latencies.add(succeeded.then(|| clock.elapsed() - started_at));
        request_count += 1;
    }
    latencies
}

impl Client {
    fn new(system: &System, number: u32, size: usize) -> Self {
        let mut body = vec![0; size];
        fastrand::fill(&mut body);
        Client {
            system: system.clone(),
            connection: system.connection(number),
            body: body.into(),
        }
    }

    async fn put(&mut self, key: &str) -> bool {
        // The previous request has released the buffer, so this does not copy it.
        let mut body = BytesMut::from(std::mem::take(&mut self.body));
        make_unique(&mut body);
        self.body = body.freeze();
        let request = Request::new(Method::PUT, &self.system.target.bucket, key);
        let request = request.with_unsigned_body(self.body.clone());
        self.send(&request, StatusCode::OK).await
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

    async fn get(&mut self, key: &str, range_start: Option<usize>) -> bool {
        let request = Request::new(Method::GET, &self.system.target.bucket, key);
        match range_start {
            None => self.send(&request, StatusCode::OK).await,
            Some(range_start) => {
                let range = format!("bytes={range_start}-{}", range_start + RANGE_BYTES - 1);
                let request = request.with_header("range", range);
                self.send(&request, StatusCode::PARTIAL_CONTENT).await
            }
        }
    }

    /// Lists the page after the key `after`, and sets `after` to the last key of that page, or to `None` at the end.
    async fn list(&mut self, after: &mut Option<String>) -> bool {
        let request = Request::new(Method::GET, &self.system.target.bucket, "")
            .with_query("list-type", "2")
            .with_query("max-keys", PAGE_KEYS)
            .with_query("prefix", "listed/");
        let request = match &after {
            Some(key) => request.with_query("start-after", key),
            None => request,
        };
        let credentials = self.system.credentials();
        let response = self.connection.exchange(&request, credentials, RESPONSE_TIMEOUT).await;
        let Some(page) = response.ok().filter(|reply| reply.status == StatusCode::OK) else {
            return false;
        };
        let text = String::from_utf8_lossy(&page.body);
        let last = text.rsplit("<Key>").next().and_then(|rest| rest.split("</Key>").next());
        let has_more = text.contains("<IsTruncated>true<");
        *after = last.filter(|_| has_more).map(str::to_owned);
        text.contains("<Key>")
    }

    async fn send(&mut self, request: &Request, expected: StatusCode) -> bool {
        let credentials = self.system.credentials();
        let response = self
            .connection
            .exchange_unread(request, credentials, RESPONSE_TIMEOUT)
            .await;
        response.is_ok_and(|reply| reply.status == expected)
    }
}

/// Makes a body unique by overwriting a few bytes of each chunk.
fn make_unique(body: &mut [u8]) {
    for chunk in body.chunks_mut(CHUNK_BYTES) {
        let nonce = fastrand::u128(..).to_le_bytes();
        let length = chunk.len().min(nonce.len());
        chunk[..length].copy_from_slice(&nonce[..length]);
    }
}

impl Measurement {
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
