//! The headers that control which caches may keep a response and for how long, and whether proxies may compress it.

use hyper::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CACHE_CONTROL, CONTENT_ENCODING, HeaderMap, HeaderName, HeaderValue, USER_AGENT,
    VARY,
};

use super::request::S3Request;
use crate::access::Rules;
use crate::bucket::Caller;
use crate::http::connection::proxy::is_forwarded;

const CUSTOMER_KEY: &str = "x-amz-server-side-encryption-customer-key";

/// How the URL of a request relates to the object in the response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Route {
    /// A request to the S3 API.
    #[default]
    Api,
    /// A website visitor requested the object by its key.
    Website,
    /// A website serves the object for another URL: as an index or error document, or by a routing rule.
    WebsiteSubstitute,
}

/// The `Cache-Control` of an object that was stored without one. `is_immutable` is for content-addressed buckets.
///
/// A shared cache serves a response to anyone who requests its URL, also after a presigned URL has expired. It may
/// therefore store only responses that every anonymous caller would get.
pub(super) fn cache_control(request: &S3Request, rules: &Rules, is_immutable: bool) -> Option<&'static str> {
    let is_anonymous = match request.context.route {
        // Clients would copy the header as metadata of the object, so these responses only get `Vary`.
        Route::Api if !is_immutable && request.headers.contains_key(AUTHORIZATION) => return None,
        Route::Api => request.caller == Caller::Anonymous && !request.headers.contains_key(CUSTOMER_KEY),
        Route::WebsiteSubstitute if is_immutable => return Some("no-cache"),
        Route::Website | Route::WebsiteSubstitute => true,
    };
    let policy = rules.parsed_policy();
    let is_public = is_anonymous && !policy.is_some_and(|policy| policy.distinguishes_anonymous_readers());
    match (is_public, is_immutable) {
        (true, true) => Some("max-age=31536000, immutable"),
        (true, false) => None,
        (false, true) => Some("private, max-age=31536000, immutable"),
        (false, false) => Some("private"),
    }
}

/// Keeps proxies from compressing a download whose client would save the compressed bytes.
///
/// rclone, like any client that signs `Accept-Encoding`, sets that header itself in order to receive objects as they are
/// stored, and treats the encoding as the object's. Other responses stay unmarked, because clients copy these headers
/// as metadata.
pub(super) fn forbid_compression(request: &HeaderMap, response: &mut HeaderMap) {
    fn contains(headers: &HeaderMap, name: HeaderName, text: &str) -> bool {
        let value = headers.get(name).and_then(|value| value.to_str().ok());
        value.is_some_and(|value| value.contains(text))
    }
    // `trellis mirror` accepts gzip only for objects that are stored in it, although a tunnel may add it to any request.
    let saves_encoded_bytes = contains(request, ACCEPT_ENCODING, "gzip")
        && (contains(request, AUTHORIZATION, "accept-encoding") || contains(request, USER_AGENT, "rclone/"))
        && !contains(request, USER_AGENT, "trellis-mirror/");
    if !saves_encoded_bytes || !is_forwarded(request) {
        return;
    }
    // nginx and Traefik ignore `no-transform`, but skip a response that has an encoding.
    response.entry(CONTENT_ENCODING).or_insert(HeaderValue::from_static("identity"));
    if !contains(response, CACHE_CONTROL, "no-transform") {
        append(response, CACHE_CONTROL, "no-transform");
    }
}

/// Keeps caches from serving the response to a signed request to other callers. nginx would, contrary to RFC 9111.
pub(crate) fn vary_by_authorization(headers: &mut HeaderMap) {
    append(headers, VARY, "Authorization");
}

/// Adds an item to the list in a header. Some proxies would ignore a second header with the same name.
fn append(headers: &mut HeaderMap, name: HeaderName, item: &'static str) {
    let extend = |list: &HeaderValue| HeaderValue::from_bytes(&[list.as_bytes(), b", ", item.as_bytes()].concat()).ok();
    let list = headers.get(&name).and_then(extend);
    headers.insert(name, list.unwrap_or(HeaderValue::from_static(item)));
}
