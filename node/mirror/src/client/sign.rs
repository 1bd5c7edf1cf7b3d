//! Signature Version 4.

use aws_lc_rs::{digest, hmac};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use trellis_s3api::object::hex;

use crate::error::{Error, Result};
use crate::profile::Profile;
use crate::xml::format_time;

pub(super) const PAYLOAD_HASH: &str = "x-amz-content-sha256";

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// Encodes a key for a path. Slashes and dot segments are kept, because S3 does not normalise paths.
pub(super) fn encode_path(key: &str) -> String {
    utf8_percent_encode(key, RESERVED_IN_PATH).to_string()
}

/// Encodes a name or a value for a query.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

pub(super) fn header_value(text: &str) -> Result<HeaderValue> {
    HeaderValue::from_str(text).map_err(|_| Error::Other("a header value contains a control character".to_owned()))
}

/// The parts of a request that a signature covers, apart from its headers.
pub(super) struct Target<'a> {
    pub(super) service: &'a str,
    pub(super) method: &'a str,
    /// The path as it is sent.
    pub(super) path: &'a str,
    /// The encoded parameters in sorted order, each with an equals sign.
    pub(super) query: &'a str,
    /// Whether header values are signed as they are, although the standard collapses their white space.
    pub(super) keeps_spaces: bool,
}

/// Adds the date, the session token and the signature to headers that include `host` and [`PAYLOAD_HASH`].
pub(super) fn sign(profile: &Profile, now_ms: u64, target: &Target<'_>, headers: &mut HeaderMap) -> Result<()> {
    let time = format!("{}Z", format_time(now_ms)[..19].replace(['-', ':'], ""));
    headers.insert("x-amz-date", header_value(&time)?);
    if let Some(token) = &profile.session_token {
        headers.insert("x-amz-security-token", header_value(token)?);
    }
    let is_signed = |name: &str| name.starts_with("x-amz-") || matches!(name, "host" | "content-md5" | "content-type");
    let signed = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    let mut signed: Vec<(&str, &[u8])> = signed.filter(|(name, _)| is_signed(name)).collect();
    signed.sort_unstable();
    let names = signed.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");

    let mut canonical = format!("{}\n{}\n{}\n", target.method, target.path, target.query).into_bytes();
    for (name, value) in signed {
        let words: Vec<&[u8]> = value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        canonical.extend_from_slice(name.as_bytes());
        canonical.push(b':');
        if target.keeps_spaces {
            canonical.extend_from_slice(value)
        } else {
            canonical.extend(words.join(&b' '))
        }
        canonical.push(b'\n');
    }
    canonical.extend_from_slice(format!("\n{names}\n").as_bytes());
    canonical.extend_from_slice(headers.get(PAYLOAD_HASH).map(HeaderValue::as_bytes).unwrap_or_default());

    let scope = [&time[..8], profile.region.as_str(), target.service, "aws4_request"];
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{}\n{}", scope.join("/"), sha256(&canonical));
    let mut key = format!("AWS4{}", profile.secret).into_bytes();
    for message in scope.into_iter().chain([text.as_str()]) {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), message.as_bytes());
        key = tag.as_ref().to_vec();
    }
    let access_key = &profile.access_key;
    let scope = scope.join("/");
    let signature = hex(&key);
    let authorization =
        format!("AWS4-HMAC-SHA256 Credential={access_key}/{scope}, SignedHeaders={names}, Signature={signature}");
    headers.insert(AUTHORIZATION, header_value(&authorization)?);
    Ok(())
}
