//! Parses the conditional and checksum headers of a request into the types of the store.

use std::borrow::Cow;

use hyper::header::{HeaderMap, HeaderValue, IF_MATCH, IF_NONE_MATCH};

use super::clock;
use super::error::{Code, S3Error};
use crate::checksum::{Algorithm, Checksum, ChecksumKind};
use crate::object::Etag;
use crate::object::condition::{EtagSet, ReadCondition, WriteCondition};

const CHECKSUM_PREFIX: &str = "x-amz-checksum-";

/// The first value of a header.
pub(crate) fn find<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h HeaderValue> {
    // A PUT looks up about forty headers and has about ten. A linear scan is faster than parsing and hashing each name.
    let mut names = headers.keys();
    headers.get(names.find(|candidate| candidate.as_str().eq_ignore_ascii_case(name))?)
}

/// The value of a header as text; `None` if it is absent or empty.
pub(crate) fn text<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>, S3Error> {
    let Some(value) = find(headers, name) else {
        return Ok(None);
    };
    let text = std::str::from_utf8(value.as_bytes())
        .map_err(|_| S3Error::with(Code::InvalidArgument, format!("The header {name} is not UTF-8")))?;
    Ok(Some(text).filter(|text| !text.is_empty()))
}

/// Parses the preconditions of a write.
pub(crate) fn write_condition(headers: &HeaderMap) -> Result<WriteCondition, S3Error> {
    Ok(WriteCondition { if_match: etags(headers, "if-match")?, if_none_match: etags(headers, "if-none-match")? })
}

/// The name of the header to report if the write's condition fails. A store reports that only for an existing object,
/// which `If-None-Match: *` always rejects.
pub(crate) fn write_condition_name(headers: &HeaderMap) -> Option<&'static str> {
    match (headers.get(IF_MATCH), headers.get(IF_NONE_MATCH)) {
        (None, None) => None,
        (Some(_), excluded) if excluded.is_none_or(|etags| etags != "*") => Some("If-Match"),
        (Some(_), _) | (None, Some(_)) => Some("If-None-Match"),
    }
}

/// Parses the preconditions of a read. `prefix` is `x-amz-copy-source-` for the source of a copy, and otherwise empty.
pub(crate) fn read_condition(headers: &HeaderMap, prefix: &str) -> Result<ReadCondition, S3Error> {
    if prefix.is_empty() && !headers.keys().any(|name| name.as_str().starts_with("if-")) {
        return Ok(ReadCondition::default());
    }
    let prefixed = |name| match prefix {
        "" => Cow::Borrowed(name),
        prefix => Cow::Owned([prefix, name].concat()),
    };
    let date = |name| {
        // RFC 9110 requires an invalid date to be ignored.
        text(headers, &prefixed(name)).map(|text| text.and_then(clock::parse_http))
    };
    Ok(ReadCondition {
        if_match: etags(headers, &prefixed("if-match"))?,
        if_none_match: etags(headers, &prefixed("if-none-match"))?,
        if_modified_since: date("if-modified-since")?,
        if_unmodified_since: date("if-unmodified-since")?,
    })
}

/// Parses `*` or a list of ETags, with or without quotes. A weak ETag is treated as strong, because an object has only
/// one representation.
pub(crate) fn etags(headers: &HeaderMap, name: &str) -> Result<Option<EtagSet>, S3Error> {
    let Some(text) = text(headers, name)? else {
        return Ok(None);
    };
    if text.trim() == "*" {
        return Ok(Some(EtagSet::Any));
    }
    let tags = text.split(',').map(str::trim).map(|tag| tag.strip_prefix("W/").unwrap_or(tag));
    Ok(Some(EtagSet::Of(tags.map(Etag::parse).collect())))
}

/// Parses `Content-MD5`.
pub(crate) fn content_md5(headers: &HeaderMap) -> Result<Option<[u8; 16]>, S3Error> {
    let Some(value) = headers.get("content-md5") else {
        return Ok(None);
    };
    let bytes = base64_simd::STANDARD.decode_to_vec(value.as_bytes()).ok();
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .map(Some)
        .ok_or_else(|| S3Error::with(Code::InvalidDigest, "The Content-MD5 you specified was invalid."))
}

/// Parses the checksum of the body from an `x-amz-checksum-*` header.
pub(crate) fn checksum(headers: &HeaderMap) -> Result<Option<Checksum>, S3Error> {
    // Unlike other unknown headers, an unknown checksum is rejected: the client would assume that the body was
    // verified.
    let mut names = (headers.keys()).filter_map(|name| name.as_str().strip_prefix(CHECKSUM_PREFIX)).peekable();
    if names.peek().is_none() {
        return Ok(None);
    }
    let is_known = |name: &str| {
        let algorithm =
            Algorithm::ALL.iter().any(|algorithm| algorithm.header().strip_prefix(CHECKSUM_PREFIX) == Some(name));
        algorithm || ["algorithm", "mode", "type"].contains(&name)
    };
    if names.any(|name| !is_known(name)) {
        let text = "The algorithm type you specified in x-amz-checksum- header is invalid.";
        return Err(S3Error::with(Code::InvalidRequest, text));
    }
    let mut checksum = None;
    for algorithm in Algorithm::ALL {
        let Some(value) = text(headers, algorithm.header())? else {
            continue;
        };
        if checksum.is_some() {
            let text = "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.";
            return Err(S3Error::with(Code::InvalidRequest, text));
        }
        let invalid =
            || S3Error::with(Code::InvalidRequest, format!("Value for {} header is invalid.", algorithm.header()));
        checksum = Some(Checksum::from_base64(algorithm, value).ok_or_else(invalid)?);
    }
    Ok(checksum)
}

/// Parses the checksum algorithm in the header `name`.
pub(crate) fn algorithm(headers: &HeaderMap, name: &str) -> Result<Option<Algorithm>, S3Error> {
    let Some(value) = text(headers, name)? else {
        return Ok(None);
    };
    let text = "Checksum algorithm provided is unsupported. Please try again with any of the valid types: \
                [CRC32, CRC32C, CRC64NVME, SHA1, SHA256, SHA512, MD5, XXHASH64, XXHASH3, XXHASH128]";
    Algorithm::parse(value).map(Some).ok_or_else(|| S3Error::with(Code::InvalidRequest, text))
}

/// Parses `x-amz-checksum-type`.
pub(crate) fn checksum_kind(headers: &HeaderMap) -> Result<Option<ChecksumKind>, S3Error> {
    let Some(value) = text(headers, "x-amz-checksum-type")? else {
        return Ok(None);
    };
    let invalid = || S3Error::with(Code::InvalidRequest, "Value for x-amz-checksum-type header is invalid.");
    ChecksumKind::parse(value).map(Some).ok_or_else(invalid)
}

#[cfg(test)]
pub(crate) mod tests {
    use hyper::header::HeaderValue;

    use super::{Code, Etag, EtagSet, HeaderMap, checksum, content_md5, etags};

    pub(crate) fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in list {
            map.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        map
    }

    #[test]
    fn etag_lists_accept_wildcard_quoted_bare_and_weak_forms() {
        let parse = |text| etags(&headers(&[("if-match", text)]), "if-match").unwrap();
        let set_of = |tags: &[&str]| Some(EtagSet::Of(tags.iter().map(|tag| Etag::parse(tag)).collect()));
        assert_eq!(parse("*"), Some(EtagSet::Any));
        assert_eq!(parse("\"a\""), set_of(&["a"]));
        assert_eq!(parse("a"), set_of(&["a"]));
        assert_eq!(parse("\"a\", W/\"b\""), set_of(&["a", "b"]));
        assert_eq!(etags(&HeaderMap::new(), "if-match"), Ok(None));
    }

    #[test]
    fn digests_must_be_well_formed() {
        assert_eq!(content_md5(&headers(&[("content-md5", "AAAA")])).unwrap_err().code, Code::InvalidDigest);
        assert_eq!(content_md5(&headers(&[("content-md5", "")])).unwrap_err().code, Code::InvalidDigest);
        let two =
            headers(&[("x-amz-checksum-crc32", "AAAAAA=="), ("x-amz-checksum-sha1", "qZk+NkcGgWq6PiVxeFDCbJzQ2J0=")]);
        assert!(checksum(&two).is_err());
        assert!(checksum(&headers(&[("x-amz-checksum-crc32", "AAA=")])).is_err());
        assert!(checksum(&headers(&[("x-amz-checksum-newest", "AAAAAA==")])).is_err());
    }
}
