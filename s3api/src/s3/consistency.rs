//! The read mode of a request ([`crate::reads`]), and the headers that report how it was served.

use std::sync::OnceLock;
use std::time::Duration;

use hyper::Method;
use hyper::header::{HeaderMap, HeaderName};
use hyper::http::request::Parts;

use super::request::with_query_headers;
use crate::bucket::BucketName;
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::request_log::RequestDetails;
use crate::http::response::S3Response;
use crate::http::uri::{Query, Target};
use crate::reads::{CONSISTENCY, Guarantee, Observed, SESSION, STALE_S, SessionToken, offline};
use crate::routing::operation::Operation;
use crate::settings::Settings;
use crate::settings::consistency::ReadMode;

/// The header with which clients of Tigris request a linearizable read.
const TIGRIS_CONSISTENT: &str = "x-tigris-consistent";
/// The headers with which a request chooses its mode. They are also accepted as query parameters.
const MODE_HEADERS: [&str; 3] = [CONSISTENCY, TIGRIS_CONSISTENT, SESSION];

/// A GET or HEAD of a current version in a bucket that allows local reads: its guarantee, and how it was served.
pub(crate) struct ReadWithMode {
    pub(crate) guarantee: Guarantee,
    /// The token and the staleness, once the store has reported them.
    outcome: OnceLock<(SessionToken, Option<Duration>)>,
}

/// The mode that a request chooses, if it chooses one.
fn requested_mode(headers: &HeaderMap) -> Result<Option<ReadMode>, S3Error> {
    if headers::text(headers, TIGRIS_CONSISTENT)?.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Ok(Some(ReadMode::Linearizable));
    }
    parse_header(headers, CONSISTENCY)
}

/// Whether a query parameter chooses the mode.
pub(super) fn is_mode_parameter(name: &str) -> bool {
    MODE_HEADERS.iter().any(|header| header.eq_ignore_ascii_case(name))
}

/// The bucket of a request that a site without a quorum may serve from its local replicas; `None` for other requests.
/// Only a read of a current version that need not be linearizable qualifies.
pub(crate) fn offline_bucket(parts: &Parts, target: &Target, query: &Query) -> Option<BucketName> {
    let Target::Object(bucket, _) = target else { return None };
    let is_read = || {
        let operation = Operation::from_request(&parts.method, target, query, &parts.headers);
        operation.is_ok_and(|operation| matches!(operation.name, "GetObject" | "HeadObject"))
    };
    let mode = || {
        if query.iter().any(|(name, _)| is_mode_parameter(name)) {
            requested_mode(&with_query_headers(parts.headers.clone(), query)?)
        } else {
            requested_mode(&parts.headers)
        }
    };
    let is_candidate = [Method::GET, Method::HEAD].contains(&parts.method)
        && !query.has("versionId")
        && is_read()
        && mode().is_ok_and(|mode| mode != Some(ReadMode::Linearizable));
    is_candidate.then(|| bucket.clone())
}

/// Adds the token that the store has returned for a write. [`run_write`] supplies [`SessionToken::Quorum`].
pub(crate) fn with_token(response: S3Response, token: SessionToken) -> S3Response {
    let position = (token != SessionToken::Quorum).then(|| token.to_string());
    response.opt_header(HeaderName::from_static(SESSION), position)
}

/// Runs a write. Its response has a session token if and only if the bucket allows local reads.
pub(crate) async fn run_write(
    write: impl Future<Output = Result<S3Response, S3Error>>,
    details: RequestDetails,
) -> Result<S3Response, S3Error> {
    let mut response = write.await?;
    if !details.has_local_reads() {
        response.headers.remove(SESSION);
    } else if !response.headers.contains_key(SESSION) {
        response = response.header(HeaderName::from_static(SESSION), SessionToken::Quorum.to_string());
    }
    Ok(response)
}

fn parse_header<T: std::str::FromStr<Err = &'static str>>(
    headers: &HeaderMap,
    name: &str,
) -> Result<Option<T>, S3Error> {
    let parse = |text: &str| {
        let invalid = |reason| S3Error::argument(name, text, format!("Invalid {name}: {reason}."));
        text.parse().map_err(invalid)
    };
    headers::text(headers, name)?.map(parse).transpose()
}

impl ReadWithMode {
    /// Determines the guarantee of a read. Returns `None` if the bucket allows only linearizable reads, whatever the
    /// request chooses.
    pub(crate) fn from_request(
        headers: &HeaderMap,
        settings: &Settings,
        is_head: bool,
    ) -> Result<Option<ReadWithMode>, S3Error> {
        let requested = requested_mode(headers)?;
        let token = parse_header(headers, SESSION)?;
        let consistency = settings.consistency();
        let guarantee = match (requested.unwrap_or(consistency.mode), settings.content_addressing()) {
            (ReadMode::Linearizable, _) => Guarantee::Linearizable,
            // Clients skip an upload if a HEAD finds the object, so a stale 200 for a deleted object would lose data.
            (_, Some(addressing)) if addressing.allow_delete && is_head => Guarantee::Linearizable,
            (_, _) if token.is_some() => Guarantee::Session(token),
            (ReadMode::Session, _) => Guarantee::Session(None),
            (ReadMode::Bounded, Some(_)) => Guarantee::ContentAddressed,
            (ReadMode::Bounded, None) => Guarantee::Bounded,
        };
        if guarantee == Guarantee::Linearizable && offline::limit_ms().is_some() {
            let message = "This site cannot reach a majority of the replicas, and serves only local reads.";
            return Err(S3Error::with(Code::ServiceUnavailable, message));
        }
        let outcome = OnceLock::new();
        Ok((consistency.allows_local_reads()).then_some(ReadWithMode { guarantee, outcome }))
    }

    /// The guarantee of a read that may have a mode.
    pub(crate) fn guarantee_of(read: Option<&ReadWithMode>) -> Option<Guarantee> {
        read.map(|read| read.guarantee)
    }

    /// Records how the store served a read, if it has a mode, and returns the result.
    pub(crate) fn record<T>(read: Option<&ReadWithMode>, observed: Observed<T>) -> Result<T, StoreError> {
        if let Some(read) = read {
            let _ = read.outcome.set((observed.token, observed.staleness));
        }
        observed.result
    }

    /// Adds the headers to the response. A caller that is denied access learns nothing about the key.
    pub(crate) fn report(&self, result: Result<S3Response, S3Error>) -> Result<S3Response, S3Error> {
        let Some((token, staleness)) = self.outcome.get() else {
            return result;
        };
        let mode = match (staleness, self.guarantee) {
            (None, _) | (_, Guarantee::Linearizable) => ReadMode::Linearizable,
            (Some(_), Guarantee::Session(_)) => ReadMode::Session,
            (Some(_), Guarantee::Bounded | Guarantee::ContentAddressed) => ReadMode::Bounded,
        };
        let stale_s = staleness.map(|staleness| (STALE_S, staleness.as_millis().div_ceil(1000).to_string()));
        let headers = [(CONSISTENCY, mode.to_string()), (SESSION, token.to_string())];
        let headers = headers.into_iter().chain(stale_s);
        match result {
            Ok(response) => {
                Ok(headers
                    .fold(response, |response, (name, value)| response.header(HeaderName::from_static(name), value)))
            }
            Err(error) if [Code::NoSuchKey, Code::PreconditionFailed, Code::InvalidRange].contains(&error.code) => {
                Err(headers.fold(error, |error, (name, value)| error.header(name, value)))
            }
            Err(error) => Err(error),
        }
    }
}
