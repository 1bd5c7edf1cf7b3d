//! The clients of the [`Spread`](super::Spread) benchmark. They never retry, and they know the key and the body of
//! every object.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::{join, join_all};
use hyper::{Method, StatusCode};

use super::Keys;
use crate::bench::latencies::Latencies;
use crate::bench::load::body;
use crate::bench::system::{BUCKET, System};
use crate::clock::Clock;
use crate::history::{Entry, Outcome};
use crate::s3client::transport::parse_page;
use crate::s3client::{Connection, Reply, Request, etag_of};

const WRITERS: usize = 32;
/// The response timeout, which equals the default of the AWS SDK for Python.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const LIGHT_CLIENTS: usize = 2;
/// The pause of a client of the light load after each round of four requests.
const LIGHT_PAUSE: Duration = Duration::from_millis(50);
const LIGHT_PAGE_KEYS: usize = 100;
const FULL_PAGE_KEYS: usize = 1000;
/// The number of bodies that are read at the end.
const SAMPLE_OBJECTS: usize = 500;
const PRINTED_FAILURES_MAX: u64 = 20;

/// The state that all clients share. They run in one task, which leaves the CPU to the nodes.
pub(super) struct Clients {
    system: System,
    size: usize,
    /// In the order of their first write. An object's number is its index in this list.
    objects: Vec<Object>,
    /// The numbers of the objects, in key order.
    sorted: Vec<usize>,
    latencies: RefCell<Latencies>,
    failures: Cell<u64>,
}

struct Object {
    key: String,
    /// The seed of the current body.
    seed: Cell<u64>,
}

/// Sends one request at a time, each to the next node.
struct Client<'a> {
    shared: &'a Clients,
    connections: Vec<Connection>,
    node: usize,
}

impl Clients {
    pub(super) fn new(system: System, keys: Keys, count: u64, size: usize) -> Self {
        let object = |number: u64| Object {
            key: match keys {
                Keys::Random => format!("{:016x}-{number:010}", Rng::with_seed(number).u64(..)),
                Keys::Ascending => format!("events/{number:020}"),
            },
            seed: Cell::new(number),
        };
        let objects: Vec<Object> = (0..count).map(object).collect();
        let mut sorted: Vec<usize> = (0..objects.len()).collect();
        sorted.sort_unstable_by_key(|number| &objects[*number].key);
        Clients { system, size, objects, sorted, latencies: RefCell::default(), failures: Cell::new(0) }
    }

    /// The number of failed requests and wrong responses so far.
    pub(super) fn failures(&self) -> u64 {
        self.failures.get()
    }

    /// The latencies of the requests since the previous call.
    pub(super) fn take_latencies(&self) -> Latencies {
        Latencies::merge([self.latencies.take()])
    }

    /// Writes every object once.
    pub(super) async fn fill(&self) {
        let next = &Cell::new(0);
        let writers = (0..WRITERS).map(|number| async move {
            let mut client = self.client(number);
            while let Some(object) = self.objects.get(next.replace(next.get() + 1)) {
                client.put(object).await;
            }
        });
        join_all(writers).await;
    }

    /// Reads, overwrites and lists until `work` has finished.
    pub(super) async fn with_light_load<T>(&self, work: impl Future<Output = T>) -> T {
        let is_done = &Cell::new(false);
        let clients = (0..LIGHT_CLIENTS).map(|number| async move {
            let mut client = self.client(number);
            let count = self.objects.len();
            while !is_done.get() {
                // Each object belongs to one client, so every read has exactly one correct result.
                let object = &self.objects[fastrand::usize(..count / LIGHT_CLIENTS) * LIGHT_CLIENTS + number];
                client.get(object).await;
                object.seed.set(fastrand::u64(..));
                client.put(object).await;
                client.get(object).await;
                client.list_from(fastrand::usize(1..count)).await;
                tokio::time::sleep(LIGHT_PAUSE).await;
            }
        });
        let work = async {
            let result = work.await;
            is_done.set(true);
            result
        };
        join(work, join_all(clients)).await.0
    }

    /// Checks the key and the ETag of every object in a full listing, and the bodies of a sample.
    pub(super) async fn verify(&self) {
        let mut client = self.client(0);
        client.list_all().await;
        for number in self.sorted.iter().step_by(self.sorted.len().div_ceil(SAMPLE_OBJECTS)) {
            client.get(&self.objects[*number]).await;
        }
    }

    fn client(&self, number: usize) -> Client<'_> {
        let endpoints = self.system.target.endpoints.iter().cloned();
        Client { shared: self, connections: endpoints.map(Connection::new).collect(), node: number }
    }

    fn body(&self, object: &Object) -> Vec<u8> {
        body(object.seed.get(), self.size)
    }

    /// The objects in key order, without the `first` lowest ones.
    fn in_order(&self, first: usize) -> impl Iterator<Item = &Object> {
        self.sorted[first..].iter().map(|number| &self.objects[*number])
    }

    #[expect(clippy::print_stderr, reason = "this is the command's output")]
    fn fail(&self, message: &str) {
        if self.failures.replace(self.failures.get() + 1) < PRINTED_FAILURES_MAX {
            eprintln!("{message}");
        }
    }
}

impl Client<'_> {
    async fn put(&mut self, object: &Object) {
        let body = Bytes::from(self.shared.body(object));
        let request = Request::new(Method::PUT, BUCKET, &object.key).with_unsigned_body(body);
        self.send(&request).await;
    }

    async fn get(&mut self, object: &Object) {
        let request = Request::new(Method::GET, BUCKET, &object.key);
        let reply = self.send(&request).await;
        if reply.is_some_and(|reply| reply.body != self.shared.body(object)) {
            self.shared.fail(&format!("{request}: wrong body"));
        }
    }

    /// Checks the keys of the page that starts at index `first` in key order. `first` must be above 0.
    async fn list_from(&mut self, first: usize) {
        let shared = self.shared;
        let after = &shared.objects[shared.sorted[first - 1]].key;
        let request = listing(LIGHT_PAGE_KEYS).with_query("start-after", after);
        let Some((entries, next)) = self.list(&request).await else {
            return;
        };
        // A truncated page may have fewer keys than requested.
        let length = if next.is_some() { entries.len() } else { usize::MAX };
        let expected = shared.in_order(first).take(length).map(|object| &object.key);
        if !entries.iter().map(|entry| &entry.key).eq(expected) {
            shared.fail(&format!("the page after {after} has wrong keys"));
        }
    }

    async fn list_all(&mut self) {
        let shared = self.shared;
        let mut expected = shared.in_order(0);
        let mut request = listing(FULL_PAGE_KEYS);
        loop {
            let Some((entries, next)) = self.list(&request).await else {
                return;
            };
            for Entry { key, value } in entries {
                match expected.next() {
                    Some(object) if object.key != key => {
                        return shared.fail(&format!("the listing has {key} instead of {}", object.key));
                    }
                    Some(object) if etag_of(&shared.body(object)) != value => {
                        shared.fail(&format!("the listing has a wrong ETag for {key}"));
                    }
                    Some(_) => {}
                    None => return shared.fail(&format!("the listing has {key} after the last key")),
                }
            }
            let Some(token) = next else { break };
            request = listing(FULL_PAGE_KEYS).with_query("continuation-token", &token);
        }
        if let Some(object) = expected.next() {
            shared.fail(&format!("the listing stops before {}", object.key));
        }
    }

    /// The entries of a page, and the token of the next one.
    async fn list(&mut self, request: &Request) -> Option<(Vec<Entry>, Option<String>)> {
        let (outcome, next) = parse_page(&self.send(request).await?, "");
        let Outcome::Page { entries, .. } = outcome else {
            self.shared.fail(&format!("{request}: {outcome:?}"));
            return None;
        };
        Some((entries, next))
    }

    /// Counts every result except 200 as a failure.
    async fn send(&mut self, request: &Request) -> Option<Reply> {
        let shared = self.shared;
        self.node = (self.node + 1) % self.connections.len();
        let clock = Clock::start();
        let response = self.connections[self.node].exchange(request, shared.system.credentials(), RESPONSE_TIMEOUT);
        let error = match response.await {
            Ok(reply) if reply.status == StatusCode::OK => {
                shared.latencies.borrow_mut().add(Some(clock.elapsed()));
                return Some(reply);
            }
            Ok(reply) => reply.describe(),
            Err(failure) => failure.to_string(),
        };
        let node = self.node + 1;
        let elapsed = clock.elapsed();
        shared.latencies.borrow_mut().add(None);
        shared.fail(&format!("{request} failed on node {node} after {elapsed:.1?}: {error}"));
        None
    }
}

fn listing(keys_max: usize) -> Request {
    let request = Request::new(Method::GET, BUCKET, "").with_query("list-type", "2");
    request.with_query("max-keys", &keys_max.to_string())
}
