//! The life cycle of a website request: its log entry, its attempts, its error page and its metrics.

use std::pin::pin;

use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response};

use super::WebsiteServer;
use super::address::Origin;
use super::page::{self, Failure, without_body};
use crate::bucket::Caller;
use crate::front::host;
use crate::front::serve::{RequestHandler, ResponseFuture};
use crate::http::connection::activity::Activity;
use crate::http::connection::now;
use crate::http::raw_body::{KeepAlive, RawBody};
use crate::http::request_log::LogEntry;
use crate::http::response::{ResponseBody, ResponseContext, S3Response, respond};
use crate::http::uri;
use crate::reads::{offline, tentative};
use crate::s3::config::{RequestMetrics, S3ServerConfig};

/// The operation name of website requests in [`RequestMetrics`].
const OPERATION: &str = "Website";

impl RequestHandler for WebsiteServer {
    fn config(&self) -> &S3ServerConfig {
        &self.server.config
    }

    fn respond_to<'a>(&'a self, request: Request<Incoming>, activity: &'a Activity) -> ResponseFuture<'a> {
        Box::pin(self.handle(request, activity))
    }
}

impl WebsiteServer {
    /// Builds the response and its CORS headers [tentatively](tentative), and again if that attempt is abandoned.
    async fn confirmed_response(&self, parts: &Parts, raw_body: &RawBody) -> (Result<S3Response, Failure>, HeaderMap) {
        let mut is_tentative = true;
        loop {
            let attempt = pin!(async {
                let mut cors_headers = HeaderMap::new();
                let names = self.bucket_names(Origin::new(false, host(parts)).host);
                names.iter().for_each(|name| self.server.store.prefetch_bucket(name));
                let result = offline::scope(names, self.build_response(parts, raw_body, &mut cors_headers)).await;
                (result, cors_headers)
            });
            if let Some(response) = tentative::attempt(std::mem::take(&mut is_tentative), attempt).await {
                return response;
            }
        }
    }

    async fn handle(&self, request: Request<Incoming>, activity: &Activity) -> Response<ResponseBody> {
        let (parts, incoming) = request.into_parts();
        let started = now();
        let server = &self.server;
        let raw_body = RawBody::new(incoming, &parts, activity);
        raw_body.details.record_operation(OPERATION);
        let response_context = ResponseContext {
            method: parts.method.clone(),
            resource: parts.uri.path().to_owned(),
            request_id: self.request_id(),
            details: raw_body.details.clone(),
        };
        let log = server.config.log_request.clone();
        let now = (server.config.clock)();
        let path = uri::full_path(parts.uri.path(), host(&parts), self.domain.as_deref());
        let log_entry = log.map(|log| LogEntry::begin(&parts, &path, now, raw_body.clone(), log));
        raw_body.open_account(&Caller::Anonymous, "");
        let (result, cors_headers) = self.confirmed_response(&parts, &raw_body).await;
        let response = match result {
            Ok(response) => response,
            Err(Failure { error, document }) => {
                let page = page::error_page(&error, document.as_ref(), &response_context.request_id);
                response_context.report(&Err(error));
                page
            }
        };
        let response = if parts.method == Method::HEAD { without_body(response) } else { response };
        let keep_alive = raw_body.discard_remainder(parts.version).await;
        let mut response = raw_body.charge_response(respond(Ok(response), response_context));
        response.headers_mut().extend(cors_headers);
        (self.config().served)(RequestMetrics::new(&raw_body, &response, started));
        if keep_alive == KeepAlive::Close {
            activity.mark_body_unread();
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        match log_entry {
            Some(log_entry) => log_entry.attach_to(response),
            None => response,
        }
    }
}
