//! Finds the [row](super::routes) of a request, applies its access rule, and calls its handler.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::Method;
use serde::Serialize;
use trellis_env::boxed;
use trellis_store::Arrival;

use super::actor::Actor;
use super::arguments::Input;
use super::routes::ROWS;
use super::rules::{Access, authorize};
use super::to_json;
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::port::PortCall;

/// The circumstances of a request, which its listener has established.
pub(crate) struct Call<'a> {
    pub(crate) context: &'a AdminContext,
    pub(crate) actor: Actor,
    pub(crate) arrival: Arrival,
    /// `None` on the admin socket.
    pub(crate) port: Option<PortCall<'a>>,
}

/// A row of the table of routes.
pub(crate) struct Row {
    pub(crate) method: Method,
    /// The path, with `{name}` in place of each parameter.
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    pub(crate) flags: &'static [Flag],
    /// Resolves the arguments of the handler and calls it. It does not apply the access rule.
    pub(super) serve: for<'a> fn(&'a Input<'a>) -> BoxFuture<'a, Result<Bytes, AdminError>>,
    #[cfg(test)]
    pub(super) operation: super::openapi::generate::Operation,
}

/// A property that few routes have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flag {
    /// The route changes nothing, and uses POST only because it has a body. The audit trail omits it, but access rules
    /// and policies treat it like any other POST.
    Query,
    /// The route reports only the state and the load of nodes and disks, and so [works without a quorum](crate::outage).
    DuringOutage,
    /// The admin socket accepts a body with the files of a block.
    LargeBody,
    /// A body that is not a JSON object, such as none or `null`, counts as `{}`.
    OptionalBody,
    /// A malformed body is reported before a missing bucket or access key, instead of after it.
    BodyFirst,
}

/// The result of a handler.
pub(super) trait ResponseBody {
    fn into_json(self) -> Bytes;
}

impl<T: Serialize> ResponseBody for T {
    fn into_json(self) -> Bytes {
        to_json(&self)
    }
}

/// Serves a request, if its sender may use the route.
#[boxed]
pub(crate) async fn dispatch(call: &Call<'_>, method: &Method, path: &str, body: &[u8]) -> Result<Bytes, AdminError> {
    let row = Row::find(method, path);
    let input = Input::new(call, row, method, path, body);
    authorize(&input, Access::of(method, path)).await?;
    let row = row.ok_or_else(|| unknown_route_error(method, path))?;
    (row.serve)(&input).await
}

impl Row {
    /// The first row that matches a request.
    pub(crate) fn find(method: &Method, path: &str) -> Option<&'static Row> {
        ROWS.iter().find(|row| row.method == method && row.matches(path))
    }

    /// The rows with a flag.
    pub(crate) fn with_flag(flag: Flag) -> impl Iterator<Item = &'static Row> {
        ROWS.iter().filter(move |row| row.has(flag))
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    fn matches(&self, path: &str) -> bool {
        let is_match = |(pattern, segment): (&str, &str)| pattern == segment || parameter_name(pattern).is_some();
        segments(self.path).count() == segments(path).count() && segments(self.path).zip(segments(path)).all(is_match)
    }
}

pub(super) fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.trim_start_matches('/').split('/')
}

/// The name in a segment of the form `{name}`.
pub(super) fn parameter_name(pattern: &str) -> Option<&str> {
    pattern.strip_prefix('{')?.strip_suffix('}')
}

pub(super) fn encode<T: ResponseBody>(result: Result<T, impl Into<AdminError>>) -> Result<Bytes, AdminError> {
    result.map(T::into_json).map_err(Into::into)
}

pub(crate) fn unknown_route_error(method: &Method, path: &str) -> AdminError {
    AdminError::not_found(format!("there is no {method} {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Route;
    use crate::routes::GetKey;

    #[test]
    fn no_row_is_hidden_by_an_earlier_one() {
        for row in ROWS {
            assert_eq!(Row::find(&row.method, row.path).map(|found| found.path), Some(row.path));
        }
    }

    #[test]
    fn request_matches_only_with_the_method_and_all_segments() {
        let find = |method, path| Row::find(&method, path).map(|row| row.path);
        assert_eq!(find(Method::GET, "/v1/keys/import"), Some(GetKey::PATH));
        assert_eq!(find(Method::PUT, "/v1/keys"), None);
        assert_eq!(find(Method::GET, "/v1/status/"), None);
        assert_eq!(find(Method::GET, "/v1"), None);
    }

    #[test]
    fn parameter_of_a_client_stays_one_segment() {
        let path = GetKey { key: "photos/my key-1.a_b?" }.path();
        assert_eq!(path, "/v1/keys/photos%2Fmy%20key-1.a_b%3F");
    }
}
