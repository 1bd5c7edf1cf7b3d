//! The admin API and the console over HTTP, for who can show an access key or a token.

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, HeaderValue, LOCATION, WWW_AUTHENTICATE};
use hyper::{Method, Response, StatusCode};
use trellis_s3api::portal::{Pages, Unproven, Visit, Visitor};

use super::api::me::Me;
use super::api::tokens::{self, TokenSummary};
use super::api::{ME, openapi, owners, response, route, to_json};
use super::console;
use super::refusal::{Refused, refused};
use super::status::observer::Observer;

const CONSOLE: &str = "/console/";

/// What a node answers on its admin port, besides S3.
#[derive(Clone)]
pub(crate) struct AdminPages(pub(crate) Observer);

impl Pages for AdminPages {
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
    async fn call(&self, visit: &Visit) -> Result<Bytes, Refused> {
        let (observer, method, path) = (&self.0, &visit.method, visit.uri.path());
        if (method, path) == (&Method::GET, openapi::PATH) {
            return Ok(Bytes::from_static(openapi::DOCUMENT.as_bytes()));
        }
        let (who, result) = match &visit.visitor {
            Visitor::Stranger => return Err(stranger()),
            Visitor::Key(key) => {
                let me = observer.store().key_now(key).await?.ok_or_else(stranger)?;
                let result = match me.operator && path != ME {
                    true => route(observer, method, path, &visit.body).await,
                    false => owners::route(observer, me, method, path, &visit.body).await,
                };
                (key.0.clone(), result)
            }
            Visitor::Bearer(token) => {
                let token = tokens::find(observer, token).await?.ok_or_else(ended)?;
                let who = format!("token {}", token.name);
                let result = match (method, path) {
                    (&Method::GET, ME) => Ok(to_json(&Me::of_token(observer, token))),
                    _ if token.scope.covers(method, path) => route(observer, method, path, &visit.body).await,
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
    let message = "sign the request with an access key, by AWS Signature Version 4 for the service s3, or send a token";
    refused(StatusCode::UNAUTHORIZED, message.to_owned())
}

fn ended() -> Refused {
    let message = "the token is not known, or has ended; `trellis token create` on a node makes one";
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
