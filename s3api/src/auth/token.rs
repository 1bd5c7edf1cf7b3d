//! Finds the [session](crate::session) token of a request, and runs the checks that need no store.

use hyper::header::{HeaderMap, HeaderName};

use crate::http::uri::Query;
use crate::session::{Rejection, TOKEN_MAX_BYTES, is_temporary_key};

/// The name of the header, the query parameter and the form field.
pub(crate) const SECURITY_TOKEN: &str = "x-amz-security-token";

/// The token in the headers or the query of a request that was signed with `access_key`.
pub(crate) fn find<'r>(
    headers: &'r HeaderMap,
    query: &'r Query,
    access_key: &str,
) -> Result<Option<&'r str>, Rejection> {
    let in_headers = headers.get_all(const { HeaderName::from_static(SECURITY_TOKEN) }).into_iter();
    let in_query = query.iter().filter(|(name, _)| name.eq_ignore_ascii_case(SECURITY_TOKEN));
    let mut tokens = in_headers
        .map(|value| value.as_bytes())
        .chain(in_query.map(|(_, value)| value.as_bytes()))
        // Some SDKs send an empty token if AWS_SESSION_TOKEN is set but empty.
        .filter(|token| !token.is_empty());
    let Some(token) = tokens.next() else { return Ok(None) };
    if tokens.any(|other| other != token) {
        return Err(Rejection::SeveralTokens);
    }
    check(token, access_key).map(Some)
}

/// Checks the length and the encoding of a token that was sent with `access_key`.
pub(super) fn check<'t>(token: &'t [u8], access_key: &str) -> Result<&'t str, Rejection> {
    if !is_temporary_key(access_key) {
        return Err(Rejection::NotTemporaryKey);
    }
    if token.len() > TOKEN_MAX_BYTES {
        return Err(Rejection::Oversized);
    }
    std::str::from_utf8(token).map_err(|_| Rejection::Malformed)
}
