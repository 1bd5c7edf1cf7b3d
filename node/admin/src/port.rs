//! The admin API and the console over HTTP, for who can show an access key or a token.

use std::sync::Arc;

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, HeaderValue, LOCATION, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use trellis_env::boxed;
use trellis_s3api::bucket::{AccessKey, Credential};
use trellis_s3api::error::StoreError;
use trellis_s3api::portal::{Pages, Unproven, Visit, Visitor};
use trellis_s3api::store::ObjectStore;
use trellis_store::KeySummary;

use crate::api::actor::Actor;
use crate::api::me::Me;
use crate::api::tokens::{self, TokenSummary};
use crate::api::{ME, openapi, owners, response, route, to_json};
use crate::console;
use crate::outage::{Operators, is_diagnostic};
use crate::refusal::{Refused, refused};
use crate::status::observer::Observer;

const CONSOLE: &str = "/console/";

/// What a node answers on its admin port, besides S3.
#[derive(Clone)]
pub struct AdminPages(Observer, Arc<Operators>);

impl Pages for AdminPages {
    async fn credential(
        &self,
        request: &Parts,
        key: &AccessKey,
        stored: impl Future<Output = Result<Option<Credential>, StoreError>> + Send,
    ) -> Result<Option<Credential>, StoreError> {
        if !is_diagnostic(&request.method, request.uri.path()) {
            return stored.await;
        }
        let local = || self.1.find(&self.0, key).map(|(_, credential)| credential);
        self.or_local(stored, local).await
    }

    async fn answer(&self, visit: Result<Visit, Unproven>) -> Response<Bytes> {
        let visit = match visit {
            Ok(visit) => visit,
            Err(unproven) => return response(Err(refused(unproven.status, unproven.message))),
        };
        let (method, path) = (&visit.method, visit.uri.path());
        if path.starts_with("/v1/") {
            let result = self.call(&visit).await;
            let is_stranger = matches!(&result, Err(refused) if refused.status == StatusCode::UNAUTHORIZED);
            let mut response = response(result);
            let headers = response.headers_mut();
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            if is_stranger {
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("AWS4-HMAC-SHA256, Bearer"));
            }
            return response;
        }
        if ![Method::GET, Method::HEAD].contains(method) {
            return response(Err(nothing_there(method, path)));
        }
        if ["/", "/console"].contains(&path) {
            return to_console();
        }
        let page = path.strip_prefix(CONSOLE);
        let page = page.and_then(|page| console::serve(page, &visit.headers));
        page.unwrap_or_else(|| response(Err(nothing_there(method, path))))
    }
}

impl AdminPages {
    pub fn new(observer: Observer) -> Self {
        AdminPages(observer, Arc::default())
    }

    /// The result of a quorum read or, during an outage, the local value.
    async fn or_local<T>(
        &self,
        read: impl Future<Output = Result<Option<T>, StoreError>>,
        local: impl Fn() -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        // The read would fail only at its deadline.
        if let Some(found) = self.0.stuck().and_then(|_| local()) {
            return Ok(Some(found));
        }
        match read.await {
            Err(error @ StoreError::Unavailable(_)) => local().map(Some).ok_or(error),
            result => result,
        }
    }

    /// The access key that signed a request, unless it has been deleted or has expired.
    async fn signer(&self, visit: &Visit, id: &AccessKey) -> Result<Option<KeySummary>, StoreError> {
        let AdminPages(observer, operators) = self;
        if !is_diagnostic(&visit.method, visit.uri.path()) {
            return observer.store().key_now(id).await;
        }
        let read = async {
            let key = observer.store().key_now(id).await?;
            let secret = observer.store().credential(id).await?.map(|found| found.secret);
            operators.record(id, key.clone().zip(secret), observer.uptime());
            Ok(key)
        };
        let local = || operators.find(observer, id).map(|(key, _)| key);
        self.or_local(read, local).await
    }

    #[boxed]
    async fn call(&self, visit: &Visit) -> Result<Bytes, Refused> {
        let (observer, method, path) = (&self.0, &visit.method, visit.uri.path());
        if (method, path) == (&Method::GET, openapi::PATH) {
            return Ok(Bytes::from_static(openapi::DOCUMENT.as_bytes()));
        }
        let (who, result) = match &visit.visitor {
            Visitor::Stranger => return Err(stranger()),
            Visitor::Key(key) => {
                let me = self.signer(visit, key).await?.ok_or_else(stranger)?;
                let result = match me.operator && path != ME {
                    true => route(observer, &Actor::of_key(&me), method, path, &visit.body).await,
                    false => owners::route(observer, me, method, path, &visit.body).await,
                };
                (key.0.clone(), result)
            }
            Visitor::Bearer(token) => {
                let token = tokens::find(observer, token).await?.ok_or_else(ended)?;
                let who = format!("token {}", token.name);
                let result = match (method, path) {
                    (&Method::GET, ME) => Ok(to_json(&Me::of_token(observer, token))),
                    _ if token.scope.covers(method, path) => {
                        route(observer, &Actor::of_token(&token), method, path, &visit.body).await
                    }
                    _ => Err(beyond(&token)),
                };
                (who, result)
            }
        };
        if *method != Method::GET {
            let status = result.as_ref().err().map_or(200, |refused| refused.status);
            tracing::info!(who, %method, path, status, "admin request");
        }
        result
    }
}

fn stranger() -> Refused {
    let message = "sign the request with an access key (AWS Signature Version 4, service s3), or send a bearer token";
    refused(StatusCode::UNAUTHORIZED, message.to_owned())
}

fn ended() -> Refused {
    let message = "the token is unknown or has expired; create one with `trellis token create` on a node";
    refused(StatusCode::UNAUTHORIZED, message.to_owned())
}

fn beyond(token: &TokenSummary) -> Refused {
    let message = format!("the scope of the token {} does not cover this request", token.name);
    refused(StatusCode::FORBIDDEN, message)
}

fn nothing_there(method: &Method, path: &str) -> Refused {
    refused(StatusCode::NOT_FOUND, format!("there is no {method} {path}"))
}

fn to_console() -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = StatusCode::FOUND;
    response
        .headers_mut()
        .insert(LOCATION, HeaderValue::from_static(CONSOLE));
    response
}
