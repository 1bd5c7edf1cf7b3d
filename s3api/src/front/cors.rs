//! CORS: preflight requests, and the headers that let a browser share a response with another origin.

use hyper::header::{HOST, HeaderMap, HeaderValue, VARY};
use hyper::http::request::Parts;
use hyper::{Request, StatusCode, Uri};

use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::uri::Target;
use crate::reads::offline;
use crate::s3::server::ServerState;
use crate::settings::cors::CorsRequest;

/// Marks a response from a bucket with CORS rules, whether or not the request had an `Origin`. Otherwise a cache could
/// serve a response without CORS headers to a request that needs them.
pub(super) fn vary_by_origin(headers: &mut HeaderMap) {
    headers.insert(VARY, HeaderValue::from_static("Origin"));
}

impl ServerState {
    /// Whether the bucket of a request has CORS rules, if the request failed before its bucket was looked up.
    pub(super) async fn has_cors_after_error(&self, error: &S3Error, uri: Uri, host: Option<HeaderValue>) -> bool {
        // A second lookup would fail in the same way.
        if [Code::NoSuchBucket, Code::ServiceUnavailable, Code::InternalError].contains(&error.code) {
            return false;
        }
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.uri = uri;
        parts.headers.extend(host.map(|host| (HOST, host)));
        let rules = async {
            let bucket = self.store.bucket(self.target(&parts).ok()?.bucket()?).await.ok()?;
            self.cors_rules(&bucket).await.ok()?
        };
        rules.await.is_some()
    }

    /// The CORS headers for a response. If the rules cannot be read, there are none, so the browser blocks the
    /// response.
    pub(super) async fn cors_headers(&self, cors_request: &CorsRequest, target: &Target) -> Option<HeaderMap> {
        let name = target.bucket()?;
        let rules = async { self.cors_rules(&self.store.bucket(name).await.ok()?).await.ok()? };
        offline::scope(vec![name.clone()], Box::pin(rules)).await?.allow(cors_request)
    }

    /// Handles a CORS preflight request. These are never signed.
    pub(super) async fn preflight(
        &self,
        parts: &Parts,
        target: Result<Target, S3Error>,
    ) -> Result<S3Response, S3Error> {
        let insufficient = |header: &str| {
            let text = format!("Insufficient information. {header} request header needed.");
            S3Error::with(Code::BadRequest, text)
        };
        let cors_request =
            CorsRequest::from_request(&parts.method, &parts.headers).ok_or_else(|| insufficient("Origin"))?;
        let target = target?;
        let forbidden = |text: &'static str| {
            let kind = if target.key().is_some() { "OBJECT" } else { "BUCKET" };
            let error = S3Error::with(Code::AccessForbidden, text).field("Method", &cors_request.method);
            error.field("ResourceType", kind)
        };
        let name = target.bucket().ok_or_else(|| forbidden("CORSResponse: Bucket not found"))?;
        let bucket = match self.store.bucket(name).await {
            Err(StoreError::NoSuchBucket) => return Err(forbidden("CORSResponse: Bucket not found")),
            result => result?,
        };
        let rules = self.cors_rules(&bucket).await?;
        let rules = rules.ok_or_else(|| forbidden("CORSResponse: CORS is not enabled for this bucket."))?;
        if cors_request.method == parts.method.as_str() {
            return Err(insufficient("Access-Control-Request-Method"));
        }
        let headers = rules.allow(&cors_request).ok_or_else(|| {
            forbidden(
                "CORSResponse: This CORS request is not allowed. This is usually because the evalution of Origin, request \
                 method / Access-Control-Request-Method or Access-Control-Request-Headers are not whitelisted by the \
                 resource's CORS spec.",
            )
        })?;
        Ok(S3Response { headers, ..S3Response::empty(StatusCode::OK) })
    }
}
