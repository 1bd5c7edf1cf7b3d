//! Entry points that feed arbitrary bytes to the server's parsers, for `verification/src/fuzz`.
//!
//! A parser must return a value or an error for every input. An entry point panics if the parser does, or if a property
//! of the parser, such as a round trip, does not hold.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, Request};

use crate::auth::chunked::{Decoder, Trailers};
use crate::auth::{Trailer, fuzz_signature};
use crate::error::BodyError;
use crate::http::uri::{Query, Target, decode, decode_bytes, encode};
use crate::http::{headers, xml};
use crate::routing::operation::Operation;
use crate::s3::ops::{bucket, delete, metadata, parse_parts, tagging};
use crate::settings::cors::Rules;
use crate::settings::lifecycle::{self, Lifecycle};
use crate::settings::website::Website;

/// The base domain for virtual-hosted-style requests.
const DOMAIN: &str = "s3.example";

/// Fuzzes the `aws-chunked` decoder. The first byte selects the size of the reads, and whether trailers are declared.
pub fn chunked(data: &[u8]) {
    let Some((options, wire)) = data.split_first() else {
        return;
    };
    let trailer = if options % 2 == 0 { Trailer::Absent } else { Trailer::Present };
    let at_once = decode_chunked(wire, wire.len().max(1), trailer);
    let split = decode_chunked(wire, usize::from(options / 2).max(1), trailer);
    match (at_once, split) {
        (Ok(at_once), Ok(split)) => assert_eq!(at_once, split, "the result must not depend on the size of the reads"),
        (Err(_), Err(_)) => {}
        (at_once, split) => panic!("the result must not depend on the size of the reads: {at_once:?}, {split:?}"),
    }
}

type DecodedBody = (Vec<u8>, Vec<(String, String)>);

fn decode_chunked(wire: &[u8], step: usize, trailer: Trailer) -> Result<DecodedBody, BodyError> {
    let trailers = Trailers::default();
    let mut decoder = Decoder::new(None, trailer, Arc::clone(&trailers));
    let mut out = VecDeque::new();
    for chunk in wire.chunks(step) {
        decoder.feed(Bytes::copy_from_slice(chunk), &mut out)?;
    }
    decoder.finish()?;
    let body: Vec<u8> = out.into_iter().flatten().collect();
    assert!(body.len() < wire.len(), "a decoded body must be shorter than its encoding");
    let trailers = trailers.lock().clone();
    Ok((body, trailers))
}

/// Fuzzes the parsers of XML request bodies.
pub fn documents(data: &[u8]) {
    let _ = xml::read(data, &delete::DELETE);
    let _ = xml::read(data, &bucket::CONFIGURATION);
    let _ = parse_parts(data);
    let _ = tagging::parse_document(data);
    if let Ok((rules, stored)) = Rules::parse(data) {
        assert_eq!(Rules::parse(stored.as_bytes()), Ok((rules, stored)));
    }
    if let Ok(stored) = lifecycle::accept(data) {
        assert!(Lifecycle::parse(&stored).is_some(), "stored rules must load");
    }
    if let Ok(stored) = Website::accept(data) {
        assert!(Website::read(&stored).is_ok(), "a stored website must load");
    }
}

/// Fuzzes URL parsing. The input is a path, a newline, and a query or host name.
pub fn targets(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    assert_eq!(decode_bytes(&encode(data, b"/")), data);
    let (path, query) = text.split_once('\n').unwrap_or((&text, ""));
    if let Ok(plain) = decode(path) {
        assert_eq!(decode(&encode(plain.as_bytes(), b"")).ok(), Some(plain));
    }
    let _ = Target::parse(path, query, Some(DOMAIN));
    if let Ok(Target::Object(bucket, key)) = Target::parse(path, "", None) {
        let host = format!("{bucket}.{DOMAIN}");
        let key_path = format!("/{}", encode(key.as_str().as_bytes(), b"/"));
        let in_path = Target::parse(&format!("/{bucket}{key_path}"), DOMAIN, Some(DOMAIN));
        assert_eq!(in_path.ok(), Some(Target::Object(bucket.clone(), key.clone())));
        let in_host = Target::parse(&key_path, &host, Some(DOMAIN));
        assert_eq!(in_host.ok(), Some(Target::Object(bucket, key)));
    }
    if let Ok(query) = Query::parse(query) {
        let encoded = |text: &str| encode(text.as_bytes(), b"");
        let pairs: Vec<String> =
            query.iter().map(|(name, value)| format!("{}={}", encoded(name), encoded(value))).collect();
        assert_eq!(Query::parse(&pairs.join("&")).ok(), Some(query));
    }
}

/// Fuzzes the parsing of signatures and headers. The input is a request line without the HTTP version, followed by
/// headers.
pub fn heads(data: &[u8]) {
    let Some(parts) = parse_request(data) else { return };
    let Ok(query) = Query::parse(parts.uri.query().unwrap_or_default()) else {
        return;
    };
    fuzz_signature(&parts, &query);
    let _ = headers::write_condition(&parts.headers);
    let _ = headers::read_condition(&parts.headers, "");
    let _ = headers::checksum(&parts.headers);
    let _ = headers::content_md5(&parts.headers);
    if let Ok(metadata) = metadata::parse(&parts.headers) {
        // Stored metadata is returned in response headers, so formatting it must not panic either.
        let _ = metadata::to_headers(&metadata);
    }
    if let Ok(target) = Target::parse(parts.uri.path(), "", None) {
        let _ = Operation::from_request(&parts.method, &target, &query, &parts.headers);
    }
}

fn parse_request(data: &[u8]) -> Option<Parts> {
    let mut lines = data.split(|byte| *byte == b'\n');
    let (method, target) = std::str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
    let mut request = Request::builder().method(Method::from_bytes(method.as_bytes()).ok()?).uri(target);
    for line in lines {
        let colon = line.iter().position(|byte| *byte == b':')?;
        let (name, value) = line.split_at(colon);
        request = request.header(name, value.get(1..)?.trim_ascii());
    }
    Some(request.body(()).ok()?.into_parts().0)
}
