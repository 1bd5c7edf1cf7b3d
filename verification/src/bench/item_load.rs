//! The K2V clients of the benchmark. Any failed request ends the measurement.
//!
//! K2V is the key-value API (docs/use/k2v.md). An *item* is addressed by a partition key and a sort key.

use std::error::Error;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use hyper::StatusCode;
use trellis_s3api::store::items::{ItemKey, ItemWrite, KeyRange};

use super::cell::Measurement;
use super::latencies::Latencies;
use super::replay::{Clients, Step};
use super::system::{BUCKET, RESPONSE_TIMEOUT, System};
use crate::clock::Clock;
use crate::k2v::http;
use crate::s3client::{Connection, Reply, Request};

const VALUE_BYTES: usize = 256;
/// The items that exist before a measurement. They are few, because Garage is slow to store them with fsync.
const PARTITIONS: u32 = 8;
const ITEMS_PER_PARTITION: usize = 150;
const PAGE_ITEMS: usize = 100;
const POLL_TIMEOUT_S: u64 = 30;
/// How long a poll has waited, at least, when its item is written. It must exceed the round-trip time between nodes.
const POLL_HEAD_START: Duration = Duration::from_millis(200);

/// What each client does repeatedly.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    /// Inserts a new item without a causality token.
    Insert,
    /// Reads a random item.
    Read,
    /// Reads a page from a random position.
    Range,
    /// Polls an item on one node and replaces its value through the next. The time runs from sending the write until
    /// the poll returns.
    Poll,
}

/// Writes the items that are read later, and checks that a page of them is complete.
pub(super) async fn prepare(system: &System) -> Result<(), String> {
    let mut client = Client::new(system, 0);
    for partition in 0..PARTITIONS {
        let writes: Vec<_> = (0..ITEMS_PER_PARTITION).map(|sort| insert(stored_key(partition, sort), None)).collect();
        client.write(&writes).await?;
    }
    let page = client.send(&page_request(), StatusCode::OK).await?;
    match http::parse_page(&page).map_err(|failure| failure.to_string())?.entries.len() {
        PAGE_ITEMS => Ok(()),
        items => Err(format!("{}: a page has {items} items instead of {PAGE_ITEMS}", system.name)),
    }
}

pub(super) async fn measure(
    system: &System,
    operation: Operation,
    clients: u32,
    duration: Duration,
) -> Result<Measurement, Box<dyn Error>> {
    let (request, items): (fn() -> Request, usize) = match operation {
        Operation::Read => (item_request, 1),
        Operation::Range => (page_request, PAGE_ITEMS),
        Operation::Insert => return measure_writes(system, clients, duration, Client::insert).await,
        Operation::Poll => return measure_writes(system, clients, duration, Client::poll).await,
    };
    let clients = Clients::new(system, clients, 0, |_, _| Step {
        request: request(),
        status: StatusCode::OK,
        body_min_bytes: items * base64_simd::STANDARD.encoded_length(VALUE_BYTES),
    });
    let requests = async { Ok::<_, std::io::Error>(clients.run(duration).await) };
    let measurement = Measurement::of(system, requests).await?;
    match measurement.failed() {
        0 => Ok(measurement),
        failed => Err(format!("{}: {operation}: {failed} requests failed", system.name).into()),
    }
}

/// Repeats an operation that returns its latency. Each write has a new key, so it cannot be signed in advance.
async fn measure_writes<'a>(
    system: &'a System,
    clients: u32,
    duration: Duration,
    operation: impl AsyncFn(&mut Client<'a>) -> Result<Duration, String>,
) -> Result<Measurement, Box<dyn Error>> {
    let clock = Clock::start();
    let operation = &operation;
    let run = |number| async move {
        let mut client = Client::new(system, number);
        let mut latencies = Latencies::default();
        while clock.elapsed() < duration {
            latencies.add(Some(operation(&mut client).await?));
        }
        Ok::<_, Box<dyn Error>>(latencies)
    };
    let requests = async { try_join_all((0..clients).map(run)).await.map(Latencies::merge) };
    Measurement::of(system, requests).await
}

struct Client<'a> {
    system: &'a System,
    number: u32,
    connection: Connection,
}

impl<'a> Client<'a> {
    fn new(system: &'a System, number: u32) -> Self {
        Client { system, number, connection: system.connection(number) }
    }

    async fn insert(&mut self) -> Result<Duration, String> {
        let clock = Clock::start();
        self.write(&[insert(self.new_key("inserted"), None)]).await?;
        Ok(clock.elapsed())
    }

    async fn poll(&mut self) -> Result<Duration, String> {
        let key = self.new_key("polled");
        let mut writer = Client::new(self.system, self.number + 1);
        writer.write(&[insert(key.clone(), None)]).await?;
        let reply = self.send(&http::read(BUCKET, &key), StatusCode::OK).await?;
        let token = http::parse_item(&reply).ok().flatten().ok_or_else(|| http::describe(&reply))?.token;
        let request = http::poll_item(BUCKET, &key, &token, POLL_TIMEOUT_S);
        let clock = Clock::start();
        let poll = async { self.send(&request, StatusCode::OK).await.map(|_| clock.elapsed()) };
        let write = async {
            // The random part keeps the clients from writing in lockstep.
            tokio::time::sleep(POLL_HEAD_START.mul_f64(1.0 + fastrand::f64())).await;
            let sent_at = clock.elapsed();
            writer.write(&[insert(key, Some(token))]).await.map(|()| sent_at)
        };
        let (returned_at, sent_at) = tokio::try_join!(poll, write)?;
        let returned_early = || format!("{}: a poll returned before its item changed", self.system.name);
        returned_at.checked_sub(sent_at).ok_or_else(returned_early)
    }

    fn new_key(&self, prefix: &str) -> ItemKey {
        ItemKey { partition: format!("{prefix}-{}", self.number), sort: format!("{:016x}", fastrand::u64(..)) }
    }

    async fn write(&mut self, writes: &[ItemWrite]) -> Result<(), String> {
        self.send(&http::write(BUCKET, writes), StatusCode::NO_CONTENT).await.map(drop)
    }

    async fn send(&mut self, request: &Request, expected: StatusCode) -> Result<Reply, String> {
        let reply = self.connection.exchange(request, self.system.credentials(), RESPONSE_TIMEOUT);
        let problem = match reply.await {
            Ok(reply) if reply.status == expected => return Ok(reply),
            Ok(reply) => http::describe(&reply),
            Err(failure) => failure.to_string(),
        };
        Err(format!("{}: {request}: {problem}", self.system.name))
    }
}

fn stored_key(partition: u32, sort: usize) -> ItemKey {
    ItemKey { partition: format!("stored-{partition}"), sort: format!("{sort:016}") }
}

fn insert(key: ItemKey, token: Option<String>) -> ItemWrite {
    let mut value = vec![0; VALUE_BYTES];
    fastrand::fill(&mut value);
    let value = Some(Bytes::from(value));
    ItemWrite { key, token, value }
}

fn item_request() -> Request {
    let key = stored_key(fastrand::u32(..PARTITIONS), fastrand::usize(..ITEMS_PER_PARTITION));
    http::read(BUCKET, &key)
}

fn page_request() -> Request {
    let first = stored_key(fastrand::u32(..PARTITIONS), fastrand::usize(..=ITEMS_PER_PARTITION - PAGE_ITEMS));
    let range = KeyRange { start: Some(first.sort), ..KeyRange::default() };
    http::read_range(BUCKET, &first.partition, &range, PAGE_ITEMS)
}

impl Display for Operation {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Insert => write!(f, "insert {VALUE_BYTES} B"),
            Operation::Read => write!(f, "read {VALUE_BYTES} B"),
            Operation::Range => write!(f, "range of {PAGE_ITEMS} items"),
            Operation::Poll => write!(f, "write sent to poll returned"),
        }
    }
}

impl Operation {
    /// The cells for the rate, the latencies and the CPU times. Polls mostly wait, so they have only latencies.
    pub(super) fn cells(self, round: &Measurement) -> String {
        let latencies = format!("{:.2} | {:.2}", round.median_ms(), round.p99_ms());
        let rate = round.rate();
        let server = round.cpu_ms();
        let client = round.client_cpu_ms();
        match self {
            Operation::Poll => format!("| {latencies} | |"),
            Operation::Insert | Operation::Read | Operation::Range => {
                format!("{rate:.0} | {latencies} | {server:.3} | {client:.3}")
            }
        }
    }
}
