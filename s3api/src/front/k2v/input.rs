//! Limits and validation of the keys, ranges, headers and JSON bodies of K2V requests ([`crate::store::items`]).

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use hyper::header::HeaderMap;
use serde::de::{DeserializeOwned, Deserializer as _, Error as _, SeqAccess, Visitor};

use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::uri::Query;
use crate::store::items::{ITEM_KEY_MAX_BYTES, KeyRange};

/// The maximum length of a causality token.
pub(super) const TOKEN_MAX_BYTES: usize = 64 << 10;
const POLL_TIMEOUT_DEFAULT_S: u64 = 300;
const POLL_TIMEOUT_MAX_S: u64 = 600;
/// The maximum length of the JSON parser's message in an error. The message quotes the input, which can be long.
const PARSER_MESSAGE_MAX_CHARACTERS: usize = 300;

pub(super) fn invalid(message: impl Into<Cow<'static, str>>) -> S3Error {
    S3Error::with(Code::InvalidRequest, message)
}

pub(super) fn check_length(name: &str, length: usize, limit_bytes: usize) -> Result<(), S3Error> {
    if length > limit_bytes {
        return Err(invalid(format!("The {name} has {length} bytes, but the limit is {limit_bytes}.")));
    }
    Ok(())
}

/// Validates a partition key or a sort key.
pub(super) fn check_key(name: &str, key: &str) -> Result<(), S3Error> {
    if key.is_empty() {
        return Err(invalid(format!("The {name} must not be empty.")));
    }
    check_length(name, key.len(), ITEM_KEY_MAX_BYTES)
}

pub(super) fn check_token(token: Option<&str>) -> Result<(), S3Error> {
    check_length("causality token", token.map_or(0, str::len), TOKEN_MAX_BYTES)
}

/// Validates the bounds of a range.
pub(super) fn key_range(
    prefix: Option<&str>,
    start: Option<&str>,
    end: Option<&str>,
    reverse: bool,
) -> Result<KeyRange, S3Error> {
    for (name, bound) in [("prefix", prefix), ("start key", start), ("end key", end)] {
        check_length(name, bound.map_or(0, str::len), ITEM_KEY_MAX_BYTES)?;
    }
    let prefix = prefix.unwrap_or_default();
    if let Some(start) = start.filter(|start| !start.starts_with(prefix)) {
        return Err(invalid(format!("The start key {start:?} must begin with the prefix {prefix:?}.")));
    }
    Ok(KeyRange { prefix: prefix.to_owned(), start: start.map(str::to_owned), end: end.map(str::to_owned), reverse })
}

/// Parses a query parameter. An empty one counts as absent.
pub(super) fn parameter<T: FromStr>(query: &Query, name: &str, expected: &str) -> Result<Option<T>, S3Error> {
    let malformed = |_| invalid(format!("The query parameter {name} must be {expected}."));
    query.text(name).map(str::parse).transpose().map_err(malformed)
}

pub(super) fn poll_timeout(seconds: Option<u64>) -> Duration {
    Duration::from_secs(seconds.unwrap_or(POLL_TIMEOUT_DEFAULT_S).clamp(1, POLL_TIMEOUT_MAX_S))
}

/// Validates the header that allows a non-monotonic read. A monotonic read satisfies either value.
pub(super) fn check_read_mode(headers: &HeaderMap) -> Result<(), S3Error> {
    match headers::text(headers, "x-garage-non-monotonic-read")? {
        None | Some("true" | "false") => Ok(()),
        Some(_) => Err(Code::InvalidNonMonotonicRead.into()),
    }
}

pub(super) fn parse_object<T: DeserializeOwned>(body: &[u8]) -> Result<T, S3Error> {
    serde_json::from_slice(body).map_err(|error| malformed_json(&error))
}

/// Parses a JSON array, and stops as soon as it has more than `limit` entries.
pub(super) fn parse_batch<T: DeserializeOwned>(body: &[u8], limit: usize) -> Result<Vec<T>, S3Error> {
    let mut parser = serde_json::Deserializer::from_slice(body);
    let entries = parser.deserialize_seq(BoundedArray(limit, PhantomData));
    let entries = entries.and_then(|entries| parser.end().map(|()| entries));
    entries.map_err(|error| malformed_json(&error))
}

/// Adds the position of a batch entry to the message of its error.
pub(super) fn in_entry(index: usize) -> impl FnOnce(S3Error) -> S3Error {
    move |error| S3Error::with(error.code, format!("Batch entry at index {index}: {}", error.message))
}

fn malformed_json(error: &serde_json::Error) -> S3Error {
    let cause: String = error.to_string().chars().take(PARSER_MESSAGE_MAX_CHARACTERS).collect();
    invalid(format!("The JSON body is not valid: {cause}."))
}

struct BoundedArray<T>(usize, PhantomData<T>);

impl<'de, T: DeserializeOwned> Visitor<'de> for BoundedArray<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Vec<T>, A::Error> {
        let limit = self.0;
        let mut entries = Vec::new();
        while let Some(entry) = array.next_element()? {
            if entries.len() == limit {
                return Err(A::Error::custom(format!("the batch exceeds the limit of {limit} entries")));
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poll_timeout_has_a_default_and_is_clamped() {
        let timeouts = [None, Some(0), Some(7), Some(u64::MAX)].map(|seconds| poll_timeout(seconds).as_secs());
        assert_eq!(timeouts, [300, 1, 7, 600]);
    }
}
