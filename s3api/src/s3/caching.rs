//! How long caches may keep the responses of a [content-addressed bucket](crate::settings::content_addressing).

use super::request::S3Request;
use crate::access::Rules;
use crate::bucket::Caller;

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

/// The `Cache-Control` of a content-addressed object that was stored without one.
///
/// A shared cache serves a response to anyone who requests its URL, also after a presigned URL has expired. It may
/// therefore store only responses that every anonymous caller would get.
pub(super) fn cache_control(request: &S3Request, rules: &Rules) -> &'static str {
    let is_anonymous = match request.context.route {
        Route::Api => request.caller == Caller::Anonymous,
        Route::Website => true,
        Route::WebsiteSubstitute => return "no-cache",
    };
    let policy = rules.parsed_policy();
    match is_anonymous && !policy.is_some_and(|policy| policy.distinguishes_anonymous_readers()) {
        true => "max-age=31536000, immutable",
        false => "private, max-age=31536000, immutable",
    }
}
