//! The changes that proxies make to signed requests. This module runs only after a signature has failed to match.
//!
//! A changed `Accept-Encoding` is accepted, because it affects neither what a request does nor the content of its
//! response. Any other change is rejected, with an error that names it.

use hyper::Method;
use hyper::header::{ACCEPT_ENCODING, HOST, HeaderValue};
use hyper::http::request::Parts;

use super::header;
use crate::http::connection::proxy::is_forwarded;
use crate::http::error::{Code, S3Error};

/// The values of `Accept-Encoding` that clients sign: the AWS SDK for Go, rclone, and HTTP libraries by default.
const SIGNED_ENCODINGS: [&str; 3] = ["identity", "gzip", "gzip, deflate"];
/// The signed headers that a proxy may remove. HTTP/2 has no `Host` header.
const REMOVABLE_HEADERS: [&str; 3] = ["accept-encoding", "expect", "host"];
/// Each guess hashes the request again, so there are none for a longer canonical request.
pub(super) const REQUEST_MAX_BYTES: usize = 16 << 10;

/// Returns the result of `verify` for the request as it was before a proxy changed its `Accept-Encoding`, or the error
/// for its signature.
pub(super) fn verify_original<T>(
    parts: &Parts,
    signed_headers: &str,
    verify: impl Fn(&Parts) -> Option<T>,
) -> Result<T, S3Error> {
    let signs_encoding = signed_headers.split(';').any(|name| name == "accept-encoding");
    let verify_encodings = |mut original: Parts| {
        let mut encodings = SIGNED_ENCODINGS.into_iter().filter(|_| signs_encoding);
        encodings.find_map(|encoding| {
            original.headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(encoding));
            verify(&original)
        })
    };
    verify_encodings(parts.clone()).ok_or_else(|| {
        let was_signed = |original: Parts| verify(&original).or_else(|| verify_encodings(original)).is_some();
        match proven_cause(parts, was_signed).or_else(|| possible_cause(parts, signed_headers)) {
            Some(cause) => S3Error::misconfiguration(Code::SignatureDoesNotMatch, cause),
            None => Code::SignatureDoesNotMatch.into(),
        }
    })
}

/// Describes a change without which the signature is valid.
fn proven_cause(parts: &Parts, was_signed: impl Fn(Parts) -> bool) -> Option<String> {
    let mut original = parts.clone();
    original.method = Method::HEAD;
    if parts.method == Method::GET && was_signed(original) {
        let text = "The signature is for HEAD, but the request arrived as GET. A caching proxy or CDN makes this \
                    change; disable its cache for signed requests.";
        return Some(text.to_owned());
    }
    let host = host(parts);
    let forwarded_host = header(parts, "x-forwarded-host").map(str::to_owned);
    let with_port = header(parts, "x-forwarded-port").map(|port| format!("{host}:{port}"));
    let signed_host = forwarded_host.into_iter().chain(with_port).find(|candidate| {
        HeaderValue::from_str(candidate).is_ok_and(|value| {
            let mut original = parts.clone();
            original.headers.insert(HOST, value);
            was_signed(original)
        })
    })?;
    Some(format!(
        "The signature is for the host {signed_host:.256}, but a proxy changed the Host header to {host:.256}. \
         Configure the proxy to preserve that header, including its port."
    ))
}

/// Describes a change that cannot be proven, because the original value is unknown.
fn possible_cause(parts: &Parts, signed_headers: &str) -> Option<String> {
    let is_missing = |name: &&str| !REMOVABLE_HEADERS.contains(name) && !parts.headers.contains_key(*name);
    if let Some(name) = signed_headers.split(';').find(is_missing) {
        return Some(format!(
            "The signature covers the header {name:.64}, which the request does not have. Check that the client \
             sends it, and that no proxy removes it."
        ));
    }
    let host = host(parts);
    let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let change = match has_port {
        false => "removed a port from the Host header",
        true if is_forwarded(&parts.headers) => "changed the Host header",
        true => return None,
    };
    Some(format!(
        "{} If they are correct, a proxy may have {change}, which arrived as {host:.256}, or changed the path.",
        S3Error::new(Code::SignatureDoesNotMatch).message
    ))
}

fn host(parts: &Parts) -> &str {
    let authority = parts.uri.authority().map(|authority| authority.as_str());
    header(parts, "host").or(authority).unwrap_or_default()
}
