//! The K2V key-value API (docs/use/k2v.md) over HTTP.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use trellis_s3api::store::items::{Item, ItemKey, ItemWrite, KeyRange, PartitionCounts, PolledItem, RangePage};
use trellis_s3api_testing::changes::RangeChanges;

use super::{Backend, Failure};
use crate::clock::Clock;
use crate::s3client::{self, Connection, Reply, Request, Target};

const TOKEN_HEADER: &str = "x-garage-causality-token";
/// How long a response may take, in addition to the timeout of a poll.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends each request to the next endpoint in turn.
pub(crate) struct HttpBackend {
    /// The store, with the endpoints of its K2V API.
    target: Target,
    clock: Clock,
    request_count: Cell<usize>,
    /// The idle connections to each endpoint.
    idle: RefCell<Vec<Vec<Connection>>>,
}

impl HttpBackend {
    pub(crate) fn new(target: Target, clock: Clock) -> Self {
        HttpBackend {
            idle: RefCell::new(target.endpoints.iter().map(|_| Vec::new()).collect()),
            request_count: Cell::new(0),
            target,
            clock,
        }
    }

    async fn send(&self, request: Request, poll_timeout_s: u64) -> Result<Reply, Failure> {
        let node = self.request_count.replace(self.request_count.get() + 1) % self.target.endpoints.len();
        let idle = self.idle.borrow_mut()[node].pop();
        let mut connection = idle.unwrap_or_else(|| Connection::new(self.target.endpoints[node].clone()));
        let timeout = RESPONSE_TIMEOUT + Duration::from_secs(poll_timeout_s);
        let reply = connection.exchange(&request, &self.target.credentials, timeout).await;
        self.idle.borrow_mut()[node].push(connection);
        match reply {
            Ok(reply) if reply.status.is_server_error() => Err(Failure::Unknown(describe(&reply))),
            Ok(reply) => Ok(reply),
            Err(s3client::Failure::NotSent(reason)) => Err(Failure::NotSent(reason)),
            Err(s3client::Failure::NoResponse(reason)) => Err(Failure::Unknown(reason)),
        }
    }
}

impl Backend for HttpBackend {
    fn now(&self) -> u64 {
        self.clock.nanoseconds()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn write(&self, writes: Vec<ItemWrite>) -> Result<(), Failure> {
        let reply = self.send(write(&self.target.bucket, &writes), 0).await?;
        match reply.status {
            StatusCode::NO_CONTENT => Ok(()),
            _ => Err(unexpected(&reply)),
        }
    }

    async fn read(&self, key: ItemKey) -> Result<Option<Item>, Failure> {
        parse_item(&self.send(read(&self.target.bucket, &key), 0).await?)
    }

    async fn read_range(&self, partition: String, range: KeyRange, limit: usize) -> Result<RangePage<Item>, Failure> {
        parse_page(&self.send(read_range(&self.target.bucket, &partition, &range, limit), 0).await?)
    }

    async fn read_index(&self, range: KeyRange, limit: usize) -> Result<RangePage<PartitionCounts>, Failure> {
        let mut request = Request::k2v(Method::GET, &self.target.bucket, "")
            .with_query("limit", &limit.to_string())
            .with_query("reverse", &range.reverse.to_string());
        for (name, bound) in bounds(&range) {
            request = request.with_query(name, bound);
        }
        let index: IndexJson = parse(&self.send(request, 0).await?)?;
        let entry = |json: PartitionJson| {
            let counts = PartitionCounts {
                entries: json.entries,
                conflicts: json.conflicts,
                values: json.values,
                bytes: json.bytes,
            };
            (json.pk, counts)
        };
        Ok(RangePage { entries: index.partition_keys.into_iter().map(entry).collect(), next: index.next_start })
    }

    async fn poll_item(&self, key: ItemKey, token: String, timeout: Duration) -> Result<PolledItem, Failure> {
        let timeout_s = timeout.as_secs().max(1);
        let request = poll_item(&self.target.bucket, &key, &token, timeout_s);
        match self.send(request, timeout_s).await? {
            reply if reply.status == StatusCode::NOT_MODIFIED => Ok(PolledItem::Unchanged),
            reply => Ok(parse_item(&reply)?.map_or(PolledItem::Purged, PolledItem::Changed)),
        }
    }

    async fn poll_range(
        &self,
        partition: String,
        range: KeyRange,
        marker: Option<String>,
        timeout: Duration,
    ) -> Result<Option<RangeChanges>, Failure> {
        let timeout_s = timeout.as_secs().max(1);
        let body = with_bounds(json!({"seenMarker": marker, "timeout": timeout_s}), &range);
        let request = Request::k2v(Method::POST, &self.target.bucket, &partition)
            .with_query("poll_range", "")
            .with_body(body.to_string().into());
        let reply = self.send(request, timeout_s).await?;
        if reply.status == StatusCode::NOT_MODIFIED {
            return Ok(None);
        }
        let changes: ChangesJson = parse(&reply)?;
        Ok(Some(RangeChanges { items: decode_items(changes.items)?, marker: changes.seen_marker }))
    }
}

/// InsertItem or DeleteItem for one write, and InsertBatch for several.
pub(crate) fn write(bucket: &str, writes: &[ItemWrite]) -> Request {
    let [ItemWrite { key, token, value }] = writes else {
        let entry = |ItemWrite { key, token, value }: &ItemWrite| {
            let value = value.as_ref().map(|value| base64_simd::STANDARD.encode_to_string(value));
            json!({"pk": key.partition, "sk": key.sort, "ct": token, "v": value})
        };
        let body: Value = writes.iter().map(entry).collect();
        return Request::k2v(Method::POST, bucket, "").with_body(body.to_string().into());
    };
    let request = match value {
        Some(value) => item_request(Method::PUT, bucket, key).with_body(value.clone()),
        None => item_request(Method::DELETE, bucket, key),
    };
    match token {
        Some(token) => request.with_header(TOKEN_HEADER, token.clone()),
        None => request,
    }
}

/// ReadItem, with a response in JSON.
pub(crate) fn read(bucket: &str, key: &ItemKey) -> Request {
    item_request(Method::GET, bucket, key).with_header("accept", "application/json".to_owned())
}

/// PollItem, with a response in JSON.
pub(crate) fn poll_item(bucket: &str, key: &ItemKey, token: &str, timeout_s: u64) -> Request {
    read(bucket, key).with_query("causality_token", token).with_query("timeout", &timeout_s.to_string())
}

/// ReadBatch with one range, including tombstones.
pub(crate) fn read_range(bucket: &str, partition: &str, range: &KeyRange, limit: usize) -> Request {
    let search = json!({"partitionKey": partition, "limit": limit, "reverse": range.reverse, "tombstones": true});
    Request::k2v(Method::POST, bucket, "")
        .with_query("search", "")
        .with_body(json!([with_bounds(search, range)]).to_string().into())
}

/// Parses the response to [`read`] or [`poll_item`].
pub(crate) fn parse_item(reply: &Reply) -> Result<Option<Item>, Failure> {
    if reply.status == StatusCode::NOT_FOUND && describe(reply).contains("NoSuchKey") {
        return Ok(None);
    }
    let values = parse(reply)?;
    let token = reply.headers.get(TOKEN_HEADER).and_then(|token| token.to_str().ok());
    decode_item(token.ok_or_else(|| unexpected(reply))?.to_owned(), values).map(Some)
}

/// Parses the response to [`read_range`].
pub(crate) fn parse_page(reply: &Reply) -> Result<RangePage<Item>, Failure> {
    let [page]: [PageJson; 1] = parse(reply)?;
    Ok(RangePage { entries: decode_items(page.items)?, next: page.next_start })
}

pub(crate) fn describe(reply: &Reply) -> String {
    format!("{} {}", reply.status, String::from_utf8_lossy(&reply.body))
}

fn item_request(method: Method, bucket: &str, key: &ItemKey) -> Request {
    Request::k2v(method, bucket, &key.partition).with_query("sort_key", &key.sort)
}

fn bounds(range: &KeyRange) -> impl Iterator<Item = (&'static str, &String)> {
    let prefix = Some(&range.prefix).filter(|prefix| !prefix.is_empty());
    let all = [("prefix", prefix), ("start", range.start.as_ref()), ("end", range.end.as_ref())];
    all.into_iter().filter_map(|(name, bound)| Some((name, bound?)))
}

fn with_bounds(mut object: Value, range: &KeyRange) -> Value {
    for (name, bound) in bounds(range) {
        object[name] = json!(bound);
    }
    object
}

fn parse<T: DeserializeOwned>(reply: &Reply) -> Result<T, Failure> {
    let parsed = serde_json::from_slice(&reply.body).ok();
    parsed.filter(|_| reply.status == StatusCode::OK).ok_or_else(|| unexpected(reply))
}

fn unexpected(reply: &Reply) -> Failure {
    Failure::Unexpected(describe(reply))
}

fn decode_items(items: Vec<ItemJson>) -> Result<Vec<(String, Item)>, Failure> {
    let decode = |json: ItemJson| Ok((json.sk, decode_item(json.ct, json.v)?));
    items.into_iter().map(decode).collect()
}

fn decode_item(token: String, values: Vec<Option<String>>) -> Result<Item, Failure> {
    let decode = |text: String| match base64_simd::STANDARD.decode_to_vec(&text) {
        Ok(bytes) => Ok(Bytes::from(bytes)),
        Err(_) => Err(Failure::Unexpected(format!("the value {text:?} is not base64"))),
    };
    let values = values.into_iter().map(|value| value.map(decode).transpose());
    Ok(Item { token, values: values.collect::<Result<_, _>>()? })
}

#[derive(Deserialize)]
struct ItemJson {
    sk: String,
    ct: String,
    v: Vec<Option<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageJson {
    items: Vec<ItemJson>,
    next_start: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChangesJson {
    items: Vec<ItemJson>,
    seen_marker: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct IndexJson {
    partition_keys: Vec<PartitionJson>,
    next_start: Option<String>,
}

#[derive(Deserialize)]
struct PartitionJson {
    pk: String,
    entries: u64,
    conflicts: u64,
    values: u64,
    bytes: u64,
}
