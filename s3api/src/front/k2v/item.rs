//! The operations on one K2V item ([`crate::store::items`]), and the negotiation of its format.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use hyper::StatusCode;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName};

use super::authorization::{Permission, authorize, read_body};
use super::input::{self, check_key, check_read_mode, check_token, invalid};
use super::json::{self, JSON};
use super::waiting::{Shutdown, Wait};
use super::{Backend, Outcome};
use crate::bucket::BucketInfo;
use crate::http::budget::{self, meter};
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::{Content, S3Response};
use crate::s3::request::S3Request;
use crate::store::items::{ITEM_VALUE_MAX_BYTES, Item, ItemKey, ItemWrite, PolledItem};

const TOKEN_HEADER: &str = "x-garage-causality-token";
const BINARY: &str = "application/octet-stream";
/// The approximate memory of a write that is in progress, without its value.
pub(super) const WRITE_BYTES: usize = 6 << 10;
/// The copies of a value that exist while it is written: in the store, in its log and in the messages to its replicas.
pub(super) const VALUE_COPIES: usize = 4;

/// The formats that a client accepts for an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    Binary,
    /// Binary for one value, and JSON for several.
    Either,
}

pub(super) async fn read(server: &Backend, request: S3Request) -> Result<Outcome, S3Error> {
    let bucket = authorize(server, &request, Permission::Read).await?;
    let key = item_key(&request)?;
    let format = Format::accepted(&request.headers)?;
    check_read_mode(&request.headers)?;
    let item = meter::respond(request.account(), || server.store.read_item(&bucket, &key)).await?;
    Ok(Outcome::Response(format.response(&item.ok_or(Code::NoSuchKey)?)))
}

pub(super) async fn poll(server: &Arc<Backend>, request: S3Request, shutdown: Shutdown) -> Result<Outcome, S3Error> {
    let bucket = authorize(server, &request, Permission::Read).await?;
    let key = item_key(&request)?;
    let format = Format::accepted(&request.headers)?;
    check_read_mode(&request.headers)?;
    let timeout = input::poll_timeout(input::parameter(&request.query, "timeout", "a whole number of seconds")?);
    let token = request.query.get("causality_token").unwrap_or_default().to_owned();
    let mut wait = Wait::new(server, &request, &bucket, &token, shutdown).await?;
    let server = Arc::clone(server);
    Ok(Outcome::Poll(Box::pin(async move {
        let change = |result: PolledItem| match result {
            PolledItem::Unchanged => None,
            PolledItem::Changed(item) => Some(Some(item)),
            PolledItem::Purged => Some(None),
        };
        let poll = |timeout| server.store.poll_item(&bucket, &key, &token, timeout).map_ok(change);
        match wait.run(&server, timeout, poll).await? {
            None => Ok(S3Response::empty(StatusCode::NOT_MODIFIED)),
            Some((Some(item), _memory)) => Ok(format.response(&item)),
            Some((None, _)) => Err(Code::NoSuchKey.into()),
        }
    })))
}

pub(super) async fn insert(server: &Backend, mut request: S3Request) -> Result<Outcome, S3Error> {
    let bucket = authorize(server, &request, Permission::Insert).await?;
    let mut write = tombstone(&request)?;
    let body = read_body(request.take_body(), &request, ITEM_VALUE_MAX_BYTES).await?;
    let _memory = budget::reserve_for_write(request.account(), WRITE_BYTES + VALUE_COPIES * body.len()).await?;
    // The store gets a copy, so that the body stops counting against the memory for documents.
    write.value = Some(Bytes::copy_from_slice(&body));
    drop(body);
    write_all(server, &bucket, vec![write]).await
}

pub(super) async fn delete(server: &Backend, request: S3Request) -> Result<Outcome, S3Error> {
    let bucket = authorize(server, &request, Permission::Delete).await?;
    write_all(server, &bucket, vec![tombstone(&request)?]).await
}

pub(super) async fn write_all(
    server: &Backend,
    bucket: &BucketInfo,
    writes: Vec<ItemWrite>,
) -> Result<Outcome, S3Error> {
    server.store.write_items(bucket, writes).await?;
    Ok(Outcome::Response(S3Response::empty(StatusCode::NO_CONTENT)))
}

fn item_key(request: &S3Request) -> Result<ItemKey, S3Error> {
    let missing = || invalid("The query parameter sort_key is required.");
    let sort = request.query.get("sort_key").ok_or_else(missing)?;
    check_key("sort key", sort)?;
    Ok(ItemKey { partition: request.object_key()?.as_str().to_owned(), sort: sort.to_owned() })
}

/// The write that a request describes, without a value, which makes it a delete.
fn tombstone(request: &S3Request) -> Result<ItemWrite, S3Error> {
    let token = headers::text(&request.headers, TOKEN_HEADER)?;
    check_token(token)?;
    Ok(ItemWrite { key: item_key(request)?, token: token.map(str::to_owned), value: None })
}

impl Format {
    fn accepted(headers: &HeaderMap) -> Result<Format, S3Error> {
        let lists = headers.get_all(ACCEPT).into_iter().filter_map(|list| list.to_str().ok());
        let ranges = lists.flat_map(|list| list.split(',')).filter(|range| !range.trim().is_empty());
        let ranges: Vec<(&str, bool)> = ranges.map(media_range).collect();
        // The most specific media range in `Accept` takes precedence.
        let accepts = |media_type: &str| {
            let find = |name: &str| ranges.iter().find(|(range, _)| range.eq_ignore_ascii_case(name));
            let range = [media_type, "application/*", "*/*"].into_iter().find_map(find);
            range.is_some_and(|(_, is_acceptable)| *is_acceptable)
        };
        match (ranges.is_empty() || accepts(JSON), accepts(BINARY)) {
            (true, false) => Ok(Format::Json),
            (false, true) => Ok(Format::Binary),
            (true, true) => Ok(Format::Either),
            (false, false) => Err(Code::NotAcceptable.into()),
        }
    }

    fn response(self, item: &Item) -> S3Response {
        let response = match (self, item.values.as_slice()) {
            (Format::Binary | Format::Either, [Some(value)]) => S3Response {
                content: Content::Short(value.clone()),
                ..S3Response::empty(StatusCode::OK).header(CONTENT_TYPE, BINARY)
            },
            (Format::Binary | Format::Either, [None]) => {
                S3Response::empty(StatusCode::NO_CONTENT).header(CONTENT_TYPE, BINARY)
            }
            (Format::Binary, _) => S3Response::empty(StatusCode::CONFLICT),
            (Format::Json | Format::Either, _) => json::values_response(item),
        };
        response.header(HeaderName::from_static(TOKEN_HEADER), &item.token)
    }
}

/// Splits an element of `Accept` into its media range, and whether its weight is above zero.
fn media_range(element: &str) -> (&str, bool) {
    let mut parts = element.split(';').map(str::trim);
    let range = parts.next().unwrap_or_default();
    let is_zero_weight = |(name, value): (&str, &str)| name.eq_ignore_ascii_case("q") && value.parse() == Ok(0.0_f32);
    (range, !parts.filter_map(|part| part.split_once('=')).any(is_zero_weight))
}
