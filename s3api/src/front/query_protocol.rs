//! AWS's *query protocol*, in which clients call STS and IAM on the S3 port: a form with an `Action` parameter is
//! posted to `/`, and the response is XML.
//!
//! This module reads, authenticates, rate-limits and logs such requests. A [`QueryHandler`] of the embedding
//! application authorises and runs the actions.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Parts;
use tracing::{debug, error};

pub use crate::s3::query_handler::{
    Parameters, QueryError, QueryFuture, QueryHandler, QueryRequest, QueryService, QuerySigner, Xml, iso_time,
    parse_parameters,
};

use super::S3Server;
use crate::access::identity::Context;
use crate::auth::query_protocol::{SignedFor, authenticate, signed_for};
use crate::auth::source::UnreadBody;
use crate::auth::{Payload, Service, Verifier};
use crate::bucket::Caller;
use crate::http::budget::document::Coverage;
use crate::http::misconfiguration;
use crate::http::raw_body::RawBody;
use crate::http::rejected_tokens;
use crate::http::response::S3Response;
use crate::http::uri::{Query, Target};
use crate::s3::server::ServerState;

/// The maximum size of a request body, which is read before the request is authenticated.
const BODY_MAX_BYTES: u64 = 64 << 10;

impl S3Server {
    /// Serves STS and IAM with `handler`. Only the first call has an effect.
    #[must_use]
    pub fn with_query_handler(self, handler: Arc<dyn QueryHandler>) -> S3Server {
        self.state.query_handler.get_or_init(|| handler);
        self
    }
}

/// The service of a request for the path `/`; `None` if it is an S3 request.
fn service(parts: &Parts, query: &Query) -> Option<QueryService> {
    let is_form = || {
        let content_type = parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let media_type = content_type.and_then(|text| text.split(';').next());
        media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded"))
    };
    if parts.method != Method::POST && !(parts.method == Method::GET && query.has("Action")) {
        return None;
    }
    match signed_for(parts, query) {
        SignedFor::Service(Service::Iam) => Some(QueryService::Iam),
        SignedFor::Service(_) => Some(QueryService::Sts),
        SignedFor::Nothing => (query.has("Action") || is_form()).then_some(QueryService::Sts),
        SignedFor::Other => None,
    }
}

/// A request whose body has not been read yet.
pub(super) struct Call<'a> {
    server: &'a ServerState,
    handler: &'a dyn QueryHandler,
    service: QueryService,
    parts: &'a Parts,
    query: &'a Query,
    raw_body: &'a RawBody,
}

impl<'a> Call<'a> {
    /// Interprets a request for the path `/`; `None` if it is an S3 request.
    pub(super) fn new(
        server: &'a ServerState,
        parts: &'a Parts,
        query: &'a Query,
        raw_body: &'a RawBody,
    ) -> Option<Self> {
        Some(Call {
            handler: &**server.query_handler.get()?,
            service: service(parts, query)?,
            server,
            parts,
            query,
            raw_body,
        })
    }

    /// Runs the request. An error is returned as a response, because its document differs from that of S3.
    pub(super) async fn respond(self) -> S3Response {
        let details = &self.raw_body.details;
        let request_id = &*details.request_id;
        let error = match self.run().await {
            Ok((action, result)) => return result.into_response(self.service, action, request_id),
            Err(error) => error,
        };
        let action = details.operation_name();
        let code = error.code;
        details.record_error(code);
        if let Some(cause) = &error.cause {
            misconfiguration::log(cause, request_id, details.peer.address);
            rejected_tokens::log(cause, request_id, details.peer.address);
        }
        match error.cause.as_ref().and_then(|cause| cause.detail.as_deref()) {
            Some(detail) => error!(%request_id, action, code, detail, "request failed"),
            None => debug!(%request_id, action, code, "request rejected"),
        }
        error.into_response(self.service, request_id)
    }

    async fn run(&self) -> Result<(&'static str, Xml), QueryError> {
        let config = &self.server.config;
        let details = &self.raw_body.details;
        let unread_body = UnreadBody {
            raw_body: self.raw_body.clone(),
            payload: Payload::Unsigned,
            idle_timeout: Duration::from_millis(config.body_idle_timeout_ms),
        };
        let body = unread_body.read_to_end(&self.parts.headers, BODY_MAX_BYTES, Coverage::Parsed).await?;
        let parameters = Parameters::parse(self.query, &body)?;
        let action = self.action(&parameters);
        if let Ok(action) = action {
            details.record_operation(action);
        }
        let signer = self.authenticate(&body).await?;
        let request = QueryRequest {
            service: self.service,
            action: action?,
            parameters,
            signer,
            address: details.peer.address,
            is_secure: details.peer.secure,
            context: Context::of_peer(&details.peer, (config.clock)()),
        };
        Ok((request.action, self.handler.call(&request).await?))
    }

    fn action(&self, parameters: &Parameters) -> Result<&'static str, QueryError> {
        let missing = || QueryError::new(400, "MissingAction", "The request has no Action parameter.");
        let name = parameters.get("Action").ok_or_else(missing)?;
        let unsupported = || QueryError::new(400, "InvalidAction", format!("The action {name:.64} is not supported."));
        self.handler.operation(self.service, name).ok_or_else(unsupported)
    }

    /// Verifies the signature, if there is one, and applies the rate limit of its key.
    async fn authenticate(&self, body: &[u8]) -> Result<Option<QuerySigner>, QueryError> {
        let Call { server, parts, query, raw_body, .. } = *self;
        let service = match self.service {
            QueryService::Sts => Service::Sts,
            QueryService::Iam => Service::Iam,
        };
        let now = (server.config.clock)();
        let found = authenticate(parts, query, body, service, now, |key, token| server.verifier(key, token)).await?;
        let Some((named_key, verifier)) = found else {
            return Ok(None);
        };
        let key = verifier.principal(named_key);
        let Verifier { signer, session } = verifier;
        let caller = Caller::Key(key.clone());
        raw_body.details.record_request(&Target::Service, &caller);
        let credential = Some(&signer.credential);
        raw_body.details.record_signer(credential, session.as_ref());
        let parent = server.rate_limit_parent(&caller, credential).await?;
        let rates = &server.config.rates;
        let rate_limited_caller = parent.as_ref().unwrap_or(&caller);
        rates.admit(rate_limited_caller, credential, &parts.headers, raw_body).await?;
        let signing_key = signer.credential.user_key.as_ref().map_or(&key, |user_key| &user_key.id).clone();
        Ok(Some(QuerySigner { key, signing_key, secret: signer.credential.secret, identity: signer.identity, session }))
    }
}
