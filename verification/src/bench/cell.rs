//! One cell of the table: so many clients do one thing for so long.

use std::fmt;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hyper::{Method, StatusCode};
use tokio::task::JoinSet;

use super::system::{ANSWER_TIMEOUT, System, SystemError};
use super::times::Times;
use crate::clock::Clock;
use crate::s3client::{Connection, Request};

/// Keys that each client writes over, again and again.
const KEYS_PER_CLIENT: u64 = 8;
/// Objects of one size that are there to be read have so many bytes together, if that is neither too few nor too many.
const READ_BYTES: u64 = 128 << 20;
/// No two pieces of this length that are written are alike, and none can be compressed: a store that does gains nothing.
const PIECE_BYTES: usize = 4096;
/// What is read of a large object at once.
const PART_BYTES: usize = 4096;
/// Objects that are there to be listed.
const LISTED: u64 = 10_000;
const PAGE_KEYS: &str = "1000";
const FILLING_CLIENTS: u64 = 32;
const PUT_TRIES: u32 = 100;
const PUT_PAUSE: Duration = Duration::from_millis(250);
/// Who reads large objects while one client reads small ones.
const LOUD_CLIENTS: u32 = 32;
const LOUD_BYTES: usize = 8 << 20;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// New bytes under a key.
    Put,
    /// Any of the objects of this size.
    Get,
    /// 4 KiB from anywhere in such an object.
    GetPart,
    /// Seven GET and three PUT of ten.
    Mixed,
    /// GET, while 32 other clients read objects of 8 MiB.
    GetBesideLarge,
    /// A page of a thousand keys.
    List,
}

/// How it is measured.
#[derive(Clone, Copy, Debug)]
pub struct Cell {
    /// What every client does.
    pub operation: Operation,
    /// Bytes of an object.
    pub size: usize,
    /// Clients, each with one request at a time.
    pub clients: u32,
    /// For how long new requests are begun.
    pub duration: Duration,
}

/// What came out.
#[derive(Clone, Debug)]
pub struct Measured {
    size: usize,
    times: Times,
    elapsed: Duration,
    processor_seconds: f64,
}

impl Cell {
    /// Objects that have to be there, by prefix, size and number.
    fn needs(self) -> Vec<(String, usize, u64)> {
        let objects = |size: usize| (format!("{size}"), size, objects_of(size));
        match self.operation {
            Operation::Put => Vec::new(),
            Operation::Get | Operation::GetPart | Operation::Mixed => vec![objects(self.size)],
            Operation::GetBesideLarge => vec![objects(self.size), objects(LOUD_BYTES)],
            Operation::List => vec![("listed".to_owned(), self.size, LISTED)],
        }
    }

    /// Writes what these cells read.
    pub async fn prepare(cells: &[Cell], system: &System) -> Result<(), SystemError> {
        let mut needs: Vec<_> = cells.iter().flat_map(|cell| cell.needs()).collect();
        needs.sort();
        needs.dedup();
        for (prefix, size, count) in needs {
            fill(system, &prefix, size, count).await?;
        }
        Ok(())
    }

    /// Measures one system.
    pub async fn measure(self, system: &System) -> Result<Measured, SystemError> {
        self.warm_up(system).await;
        let (clock, used) = (Clock::start(), system.processor_seconds()?);
        let times = match self.operation {
            Operation::GetBesideLarge => self.beside_large(system).await?,
            Operation::Put | Operation::Get | Operation::GetPart | Operation::Mixed | Operation::List => {
                Times::of_all(self.spawn(system).join_all().await)
            }
        };
        Ok(Measured {
            size: match self.operation {
                Operation::GetPart => PART_BYTES,
                Operation::List => 0,
                Operation::Put | Operation::Get | Operation::Mixed | Operation::GetBesideLarge => self.size,
            },
            times,
            elapsed: clock.elapsed(),
            processor_seconds: system.processor_seconds()? - used,
        })
    }

    /// Each store begins with what it is to read in the page cache, and with no writes of the store before it under way.
    async fn warm_up(self, system: &System) {
        rustix::fs::sync();
        for (prefix, _, count) in self.needs().into_iter().filter(|_| self.operation != Operation::List) {
            for node in 0..system.target.endpoints.len() {
                let mut client = Client::new(system, node as u32, 0);
                for number in 0..count {
                    client.get(&format!("{prefix}/{number}"), None).await;
                }
            }
        }
    }

    fn spawn(self, system: &System) -> JoinSet<Times> {
        let mut clients = JoinSet::new();
        for client in 0..self.clients {
            clients.spawn(work(system.clone(), client, self));
        }
        clients
    }

    /// The quiet clients have a thread of their own, so that they wait for the store and not for the loud ones.
    async fn beside_large(self, system: &System) -> Result<Times, SystemError> {
        let loud = Cell {
            operation: Operation::Get,
            size: LOUD_BYTES,
            clients: LOUD_CLIENTS,
            ..self
        };
        let loud = loud.spawn(system);
        let quiet = Cell {
            operation: Operation::Get,
            ..self
        };
        let (system, runtime) = (
            system.clone(),
            tokio::runtime::Builder::new_current_thread().enable_all().build()?,
        );
        let quiet = move || runtime.block_on(async { quiet.spawn(&system).join_all().await });
        let times = tokio::task::spawn_blocking(quiet)
            .await
            .map_err(std::io::Error::other)?;
        loud.join_all().await;
        Ok(Times::of_all(times))
    }
}

/// Stores so many objects of this size, numbered below a prefix.
pub(super) async fn fill(system: &System, prefix: &str, size: usize, count: u64) -> Result<(), SystemError> {
    let clients = FILLING_CLIENTS.min(count);
    let mut filling = JoinSet::new();
    for first in 0..clients {
        let (mut client, prefix) = (Client::new(system, first as u32, size), prefix.to_owned());
        filling.spawn(async move {
            let mut failed = 0;
            for number in (first..count).step_by(clients as usize) {
                failed += u64::from(!client.put_patiently(&format!("{prefix}/{number}")).await);
            }
            failed
        });
    }
    let failed = filling.join_all().await.into_iter().sum();
    if failed > 0 {
        let name = system.name.clone();
        return Err(SystemError::Unprepared { name, failed });
    }
    Ok(())
}

/// Reads an object.
pub(super) async fn is_there(system: &System, key: &str) -> bool {
    Client::new(system, 0, 0).get(key, None).await
}

fn objects_of(size: usize) -> u64 {
    (READ_BYTES / size.max(1) as u64).clamp(4, 256)
}

/// One client, with one request at a time.
struct Client {
    system: System,
    connection: Connection,
    body: Bytes,
}

async fn work(system: System, number: u32, cell: Cell) -> Times {
    let writes = matches!(cell.operation, Operation::Put | Operation::Mixed);
    let mut client = Client::new(&system, number, if writes { cell.size } else { 0 });
    let (mut times, clock, mut done) = (Times::default(), Clock::start(), 0);
    // Where the next page of a listing begins.
    let mut after = None;
    while clock.elapsed() < cell.duration {
        let object = format!("{}/{}", cell.size, fastrand::u64(..objects_of(cell.size)));
        let own = format!("{}/written/{number}/{}", cell.size, done % KEYS_PER_CLIENT);
        let before = clock.elapsed();
        let is_done = match cell.operation {
            Operation::Put => client.put(&own).await,
            Operation::Mixed if done % 10 >= 7 => client.put(&own).await,
            Operation::Get | Operation::Mixed | Operation::GetBesideLarge => client.get(&object, None).await,
            Operation::GetPart => {
                let from = fastrand::usize(..cell.size.saturating_sub(PART_BYTES).max(1));
                client.get(&object, Some(from)).await
            }
            Operation::List => client.list(&mut after).await,
        };
        times.add(is_done.then(|| clock.elapsed() - before));
        done += 1;
    }
    times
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
        // The last request is done with it, so that it need not be copied.
        let mut body = BytesMut::from(std::mem::take(&mut self.body));
        make_new(&mut body);
        self.body = body.freeze();
        let request = Request::new(Method::PUT, &self.system.target.bucket, key);
        let request = request.with_unsigned_body(self.body.clone());
        self.ask(&request, StatusCode::OK).await
    }

    /// A store that was started just now may refuse some requests.
    async fn put_patiently(&mut self, key: &str) -> bool {
        for _ in 0..PUT_TRIES {
            if self.put(key).await {
                return true;
            }
            tokio::time::sleep(PUT_PAUSE).await;
        }
        false
    }

    async fn get(&mut self, key: &str, from: Option<usize>) -> bool {
        let request = Request::new(Method::GET, &self.system.target.bucket, key);
        match from {
            None => self.ask(&request, StatusCode::OK).await,
            Some(from) => {
                let range = format!("bytes={from}-{}", from + PART_BYTES - 1);
                let request = request.with_header("range", range);
                self.ask(&request, StatusCode::PARTIAL_CONTENT).await
            }
        }
    }

    /// The page that begins behind this key; afterwards it is the last one of this page, or nothing if there are no more.
    async fn list(&mut self, after: &mut Option<String>) -> bool {
        let request = Request::new(Method::GET, &self.system.target.bucket, "")
            .with_query("list-type", "2")
            .with_query("max-keys", PAGE_KEYS)
            .with_query("prefix", "listed/");
        let request = match &after {
            Some(key) => request.with_query("start-after", key),
            None => request,
        };
        let who = self.system.credentials();
        let answer = self.connection.exchange(&request, who, ANSWER_TIMEOUT).await;
        let Some(page) = answer.ok().filter(|reply| reply.status == StatusCode::OK) else {
            return false;
        };
        let text = String::from_utf8_lossy(&page.body);
        let last = text.rsplit("<Key>").next().and_then(|rest| rest.split("</Key>").next());
        let has_more = text.contains("<IsTruncated>true<");
        *after = last.filter(|_| has_more).map(str::to_owned);
        text.contains("<Key>")
    }

    async fn ask(&mut self, request: &Request, wanted: StatusCode) -> bool {
        let who = self.system.credentials();
        let answer = self.connection.exchange_unread(request, who, ANSWER_TIMEOUT).await;
        answer.is_ok_and(|reply| reply.status == wanted)
    }
}

/// Fills a body with bytes that were not written before, at the cost of a few bytes in each piece.
fn make_new(body: &mut [u8]) {
    for piece in body.chunks_mut(PIECE_BYTES) {
        let stamp = fastrand::u128(..).to_le_bytes();
        let length = piece.len().min(stamp.len());
        piece[..length].copy_from_slice(&stamp[..length]);
    }
}

impl Measured {
    /// The round with the median rate, and the failures of all rounds.
    pub(super) fn median(mut rounds: Vec<Measured>) -> Measured {
        rounds.sort_by(|one, other| one.rate().total_cmp(&other.rate()));
        let mut median = rounds.swap_remove(rounds.len() / 2);
        median.times.failed += rounds.iter().map(Measured::failed).sum::<u64>();
        median
    }

    /// Operations a second.
    pub fn rate(&self) -> f64 {
        self.times.count() as f64 / self.elapsed.as_secs_f64()
    }

    /// What 99 of a hundred operations did not exceed, in milliseconds.
    pub fn late_ms(&self) -> f64 {
        self.times.percentile_ms(99).unwrap_or(f64::NAN)
    }

    /// How many operations failed.
    pub fn failed(&self) -> u64 {
        self.times.failed
    }

    /// Processor time of the store for one operation, in milliseconds.
    pub fn processor_ms(&self) -> f64 {
        self.processor_seconds * 1e3 / self.times.count() as f64
    }
}

impl fmt::Display for Measured {
    /// Columns: operations a second, MB a second, median and 99th percentile in milliseconds, milliseconds of processor
    /// time an operation, failures.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.times.failed;
        let Some(median) = self.times.percentile_ms(50) else {
            return write!(f, "- | - | - | - | - | {failed}");
        };
        let rate = self.rate();
        write!(
            f,
            "{rate:.*} | {:.1} | {median:.2} | {:.2} | {:.3} | {failed}",
            if rate < 10.0 { 1 } else { 0 },
            rate * self.size as f64 / 1e6,
            self.late_ms(),
            self.processor_ms(),
        )
    }
}
