//! The headers that control which caches may keep a response, and for how long.

use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue, VARY};

use super::request::S3Request;
use crate::access::Rules;
use crate::bucket::Caller;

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

/// Keeps caches from serving the response to a signed request to other callers. nginx would, contrary to RFC 9111.
pub(crate) fn vary_by_authorization(headers: &mut HeaderMap) {
    // Older versions of nginx read only one `Vary` header.
    let extend = |names: &HeaderValue| HeaderValue::from_bytes(&[names.as_bytes(), b", Authorization"].concat()).ok();
    let names = headers.get(VARY).and_then(extend);
    headers.insert(VARY, names.unwrap_or(HeaderValue::from_static("Authorization")));
}
