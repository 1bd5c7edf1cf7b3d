//! The arguments of handlers, which are resolved by their types.
//!
//! A handler takes a [`Receiver`], one [`Parameter`] for each parameter of its row, the parsed body if the row has one,
//! and the constant if the row has one. They are resolved in that order, and the first error is the response.

use std::borrow::Cow;
use std::future::ready;

use futures_util::future::BoxFuture;
use hyper::Method;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;
use trellis_identity::Identity;
use trellis_s3api::bucket::BucketInfo;

use super::access::key_names;
use super::dispatch::{Call, Flag, Row, parameter_name, segments, unknown_route_error};
use super::{buckets, percent_decode};
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::port::PortCall;

/// A request, before it is converted to the arguments of its handler.
pub(super) struct Input<'a> {
    pub(super) call: &'a Call<'a>,
    pub(super) method: &'a Method,
    /// The bucket in the path, once it has been looked up. The handler thus gets the very bucket whose owner was checked,
    /// even if another bucket has taken its name since.
    pub(super) bucket: OnceCell<BucketInfo>,
    flags: &'static [Flag],
    path: &'a str,
    parameters: Vec<Segment<'a>>,
    body: &'a [u8],
}

/// The value of a parameter.
struct Segment<'a> {
    name: &'static str,
    verbatim: &'a str,
    decoded: Cow<'a, str>,
}

impl<'a> Input<'a> {
    /// `row` is `None` for an unknown route.
    pub(super) fn new(
        call: &'a Call<'a>,
        row: Option<&Row>,
        method: &'a Method,
        path: &'a str,
        body: &'a [u8],
    ) -> Self {
        let patterns = segments(row.map_or("", |row| row.path));
        let parameters = patterns.zip(segments(path)).filter_map(|(pattern, verbatim)| {
            Some(Segment { name: parameter_name(pattern)?, verbatim, decoded: percent_decode(verbatim) })
        });
        let flags = row.map(|row| row.flags).unwrap_or_default();
        Input { call, method, bucket: OnceCell::new(), flags, path, parameters: parameters.collect(), body }
    }

    pub(super) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// The value of one of the row's parameters, as it appears in the path.
    pub(super) fn verbatim(&self, name: &str) -> &'a str {
        self.parameter(name).verbatim
    }

    /// Implements [`Flag::BodyFirst`].
    pub(super) fn check_body_first<T: DeserializeOwned>(&self) -> Result<(), AdminError> {
        if self.has(Flag::BodyFirst) { self.parse_body::<T>().map(drop) } else { Ok(()) }
    }

    pub(super) fn parse_body<T: DeserializeOwned>(&self) -> Result<T, AdminError> {
        parse_body(self.body, self.flags)
    }

    fn parameter(&self, name: &str) -> &Segment<'a> {
        let found = self.parameters.iter().find(|segment| segment.name == name);
        found.expect("the path of the row has this parameter")
    }
}

/// Parses the JSON body of a request to a route with these flags.
pub(super) fn parse_body<T: DeserializeOwned>(body: &[u8], flags: &[Flag]) -> Result<T, AdminError> {
    let is_omitted = flags.contains(&Flag::OptionalBody) && !body.trim_ascii_start().starts_with(b"{");
    let body = if is_omitted { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| AdminError::invalid(error.to_string()))
}

/// The first argument of a handler.
pub(super) trait Receiver<'a>: Sized {
    fn of(input: &'a Input<'a>) -> Result<Self, AdminError>;
}

impl<'a> Receiver<'a> for &'a Call<'a> {
    fn of(input: &'a Input<'a>) -> Result<Self, AdminError> {
        Ok(input.call)
    }
}

impl<'a> Receiver<'a> for &'a AdminContext {
    fn of(input: &'a Input<'a>) -> Result<Self, AdminError> {
        Ok(input.call.context)
    }
}

impl<'a> Receiver<'a> for &'a Identity {
    fn of(input: &'a Input<'a>) -> Result<Self, AdminError> {
        Ok(input.call.context.identity())
    }
}

/// The route of such a handler does not exist on the admin socket.
impl<'a> Receiver<'a> for &'a PortCall<'a> {
    fn of(input: &'a Input<'a>) -> Result<Self, AdminError> {
        input.call.port.as_ref().ok_or_else(|| unknown_route_error(input.method, input.path))
    }
}

/// The argument of a handler for a parameter in the path.
pub(super) trait Parameter<'a>: Sized {
    fn resolve(input: &'a Input<'a>, name: &'static str) -> BoxFuture<'a, Result<Self, AdminError>>;
}

/// The percent-decoded value.
impl<'a> Parameter<'a> for &'a str {
    fn resolve(input: &'a Input<'a>, name: &'static str) -> BoxFuture<'a, Result<Self, AdminError>> {
        Box::pin(ready(Ok(&*input.parameter(name).decoded)))
    }
}

/// A name that is not percent-decoded, because no valid name of its kind needs encoding.
pub(crate) struct Verbatim<'a>(pub(crate) &'a str);

impl<'a> Parameter<'a> for Verbatim<'a> {
    fn resolve(input: &'a Input<'a>, name: &'static str) -> BoxFuture<'a, Result<Self, AdminError>> {
        Box::pin(ready(Ok(Verbatim(input.verbatim(name)))))
    }
}

/// The bucket with this name.
impl<'a> Parameter<'a> for &'a BucketInfo {
    fn resolve(input: &'a Input<'a>, name: &'static str) -> BoxFuture<'a, Result<Self, AdminError>> {
        assert_eq!(name, "bucket", "a request remembers only one bucket");
        Box::pin(input.bucket.get_or_try_init(move || buckets::find(input.call.context, input.verbatim(name))))
    }
}

/// The ID of the access key that the value refers to, by ID or by name.
pub(crate) struct KeyId(pub(crate) String);

impl<'a> Parameter<'a> for KeyId {
    fn resolve(input: &'a Input<'a>, name: &'static str) -> BoxFuture<'a, Result<Self, AdminError>> {
        Box::pin(
            async move { Ok(KeyId(key_names::resolve_id(input.call.context, &input.parameter(name).decoded).await?)) },
        )
    }
}
