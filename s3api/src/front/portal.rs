//! A port that serves S3 below `/s3`, optionally K2V below `/k2v`, and the calls and pages of the program on all other paths.
//!
//! Who sends those is found out as for S3, by signatures of Version 4 in the header. Presigned URLs prove nothing here: they
//! are made for others, who could use the ones for a bucket with the name of this host for something else. Bearer tokens are
//! handed on as they are.

use std::fmt;
use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_SECURITY_POLICY, HeaderMap, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Uri};
use sha2::{Digest as _, Sha256};

use super::FrontDoor;
use super::k2v::K2v;
use super::serve::{Site, serve};
use crate::auth::source::Arrival;
use crate::auth::{self, Payload};
use crate::bucket::{AccessKey, Caller, Credential};
use crate::error::StoreError;
use crate::http::answer::{Answer, Content, Occasion, ResponseBody, respond};
use crate::http::connection::activity::Activity;
use crate::http::connection::port::Port;
use crate::http::fault::{Code, Fault};
use crate::http::intake::{Intake, Prospect};
use crate::http::uri::Query;
use crate::object::hex;
use crate::s3::config::FrontDoorConfig;
use crate::store::ObjectStore;
use crate::store::items::ItemStore;

/// Where S3 is.
const S3_PREFIX: &str = "/s3";
const K2V_PREFIX: &str = "/k2v";
const HASH_HEADER: &str = "x-amz-content-sha256";
/// The longest body of a request that is not for S3.
pub const BODY_MAX_BYTES: u64 = 256 << 10;

/// Who sends a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Visitor {
    /// Nobody says.
    Stranger,
    /// The holder of an access key: the signature is good.
    Key(AccessKey),
    /// Somebody with a token, which is not looked at here.
    Bearer(String),
}

/// A request that is not for S3.
#[derive(Debug, Clone)]
pub struct Visit {
    /// What is to be done.
    pub method: Method,
    /// With what.
    pub uri: Uri,
    /// How, and by which program.
    pub headers: HeaderMap,
    /// All of the body. That of a stranger is not read.
    pub body: Bytes,
    /// Who asks.
    pub visitor: Visitor,
}

/// Why a request is not believed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unproven {
    /// Of the answer.
    pub status: StatusCode,
    /// The name that S3 has for it.
    pub code: &'static str,
    /// For people.
    pub message: String,
}

/// What answers requests that are not for S3.
pub trait Pages: Clone + Send + Sync + 'static {
    /// Answers one.
    fn answer(&self, visit: Result<Visit, Unproven>) -> impl Future<Output = Response<Bytes>> + Send;

    /// The credential that verifies the signature of a request for these pages. By default it is `stored`, the result of
    /// looking the key up in the object store.
    fn credential(
        &self,
        _request: &Parts,
        _key: &AccessKey,
        stored: impl Future<Output = Result<Option<Credential>, StoreError>> + Send,
    ) -> impl Future<Output = Result<Option<Credential>, StoreError>> + Send {
        stored
    }
}

/// A port with S3 and pages. Clones share everything.
pub struct Portal<S, P> {
    door: FrontDoor<S>,
    pages: P,
}

impl<S: ObjectStore, P: Pages> Portal<S, P> {
    /// The objects of `store` below `/s3`, and `pages` beside them.
    pub fn new(store: S, config: FrontDoorConfig, pages: P) -> Portal<S, P> {
        let config = FrontDoorConfig {
            prefix: Some(S3_PREFIX.to_owned()),
            ..config
        };
        let door = FrontDoor::new(store, config);
        Portal { door, pages }
    }

    /// Serves the ports until `shutdown` ends, as [`FrontDoor::serve`] does.
    pub async fn serve(&self, ports: Vec<Port>, shutdown: impl Future<Output = ()>) {
        serve(self, ports, shutdown).await;
    }

    /// Finds out who asks, and reads the body.
    async fn visit(&self, parts: &mut Parts, intake: &Intake) -> Result<Visit, Fault> {
        let (visitor, body) = match parts.headers.get(AUTHORIZATION) {
            None => (Visitor::Stranger, Bytes::new()),
            Some(said) => match bearer(said) {
                Some(token) => (
                    Visitor::Bearer(token),
                    self.body(parts, intake, Payload::Unsigned).await?,
                ),
                None => self.signed(parts, intake).await?,
            },
        };
        Ok(Visit {
            method: parts.method.clone(),
            uri: parts.uri.clone(),
            headers: parts.headers.clone(),
            body,
            visitor,
        })
    }

    /// Who signed the request. Signers of other services than S3 cover the hash of the body without saying it in a header.
    async fn signed(&self, parts: &mut Parts, intake: &Intake) -> Result<(Visitor, Bytes), Fault> {
        if parts.headers.contains_key(HASH_HEADER) {
            let (visitor, payload) = self.authenticate(parts).await?;
            return Ok((visitor, self.body(parts, intake, payload).await?));
        }
        let body = self.body(parts, intake, Payload::Unsigned).await?;
        let hash = HeaderValue::try_from(hex(&Sha256::digest(&body))).map_err(|_| Code::InternalError)?;
        parts.headers.insert(HASH_HEADER, hash);
        let (visitor, _) = self.authenticate(parts).await?;
        Ok((visitor, body))
    }

    async fn authenticate(&self, parts: &Parts) -> Result<(Visitor, Payload), Fault> {
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let (path, now) = (parts.uri.path(), (self.config().clock)());
        let find = async |key: AccessKey| {
            let stored = self.door.store().credential(&key);
            self.pages.credential(parts, &key, stored).await.map_err(Fault::from)
        };
        let who = auth::authenticate(parts, &query, path, auth::Service::S3, &self.config().region, now, find).await?;
        let visitor = match who.caller {
            Caller::Key(key) => Visitor::Key(key),
            Caller::Anonymous => Visitor::Stranger,
        };
        Ok((visitor, who.payload))
    }

    async fn body(&self, parts: &Parts, intake: &Intake, payload: Payload) -> Result<Bytes, Fault> {
        let idle = Duration::from_millis(self.config().body_idle_timeout_ms);
        let intake = intake.clone();
        let arrival = Arrival { intake, payload, idle };
        arrival.document(&parts.headers, BODY_MAX_BYTES).await
    }
}

/// The token in an `Authorization` header, if it has one.
fn bearer(said: &HeaderValue) -> Option<String> {
    let (scheme, token) = said.to_str().ok()?.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
}

impl<S: ObjectStore, P: Pages> Site for Portal<S, P> {
    fn config(&self) -> &FrontDoorConfig {
        &self.door.door.config
    }

    async fn answer(&self, request: Request<Incoming>, activity: &Activity) -> Response<ResponseBody> {
        if is_below(S3_PREFIX, request.uri().path()) {
            let mut response = self.door.handle(request, activity).await;
            keep_apart(response.headers_mut());
            return response;
        }
        let (mut parts, incoming) = request.into_parts();
        let intake = Intake::new(incoming, &parts.headers);
        let occasion = Occasion {
            method: parts.method.clone(),
            resource: parts.uri.path().to_owned(),
            request_id: self.door.door.request_id(),
            notes: intake.notes.clone(),
        };
        let visit = self.visit(&mut parts, &intake).await;
        let (answer, body) = self.pages.answer(visit.map_err(unproven)).await.into_parts();
        let content = match parts.method {
            Method::HEAD => Content::Absent(body.len() as u64),
            _ => Content::Short(body),
        };
        let answer = Answer {
            status: answer.status,
            headers: answer.headers,
            content,
        };
        let prospect = intake.settle(parts.version).await;
        let mut response = respond(Ok(answer), occasion);
        if let Ok(region) = HeaderValue::from_str(&self.config().region) {
            let name = HeaderName::from_static("x-amz-bucket-region");
            response.headers_mut().insert(name, region);
        }
        if prospect == Prospect::Close {
            activity.leave_unread();
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
        }
        response
    }
}

impl<S: ItemStore, P: Pages> Portal<S, P> {
    /// Like [`Portal::serve`], and also serves the K2V API below `/k2v`. Signatures cover that prefix.
    pub async fn serve_with_k2v(&self, ports: Vec<Port>, shutdown: impl Future<Output = ()>) {
        let k2v = K2v::new(&self.door, K2V_PREFIX);
        let site = WithK2v(self.clone(), k2v.clone());
        k2v.serve_in(&site, ports, shutdown).await;
    }
}

/// A portal that also serves K2V.
struct WithK2v<S, P>(Portal<S, P>, K2v<S>);

impl<S: ItemStore, P: Pages> Site for WithK2v<S, P> {
    fn config(&self) -> &FrontDoorConfig {
        self.0.config()
    }

    async fn answer(&self, request: Request<Incoming>, activity: &Activity) -> Response<ResponseBody> {
        if !is_below(K2V_PREFIX, request.uri().path()) {
            return self.0.answer(request, activity).await;
        }
        let mut response = self.1.answer(request, activity).await;
        keep_apart(response.headers_mut());
        response
    }
}

impl<S, P: Clone> Clone for WithK2v<S, P> {
    fn clone(&self) -> WithK2v<S, P> {
        WithK2v(self.0.clone(), self.1.clone())
    }
}

/// What people store is shown on the site of the pages, and must not act for them.
fn keep_apart(headers: &mut HeaderMap) {
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

fn is_below(prefix: &str, path: &str) -> bool {
    let below = path.strip_prefix(prefix);
    below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
}

fn unproven(fault: Fault) -> Unproven {
    Unproven {
        status: fault.code.status(),
        code: fault.code.name(),
        message: fault.message.into_owned(),
    }
}

impl<S, P: Clone> Clone for Portal<S, P> {
    fn clone(&self) -> Portal<S, P> {
        Portal {
            door: self.door.clone(),
            pages: self.pages.clone(),
        }
    }
}

impl<S, P> fmt::Debug for Portal<S, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Portal")
            .field("door", &self.door)
            .finish_non_exhaustive()
    }
}
