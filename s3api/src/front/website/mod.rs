//! Static website hosting, on a dedicated port.
//!
//! The host name selects the bucket. It is `BUCKET.localhost`, `BUCKET.` followed by the configured domain, or exactly
//! the name of a bucket. A website configuration grants nothing: each page is read with an anonymous S3 request. Unlike the
//! S3 API, a website reports that a key is missing if anonymous users could read an object with that key.
//!
//! `settings/website.rs` parses the configuration, `route` maps a path to an object or a redirect, and this file reads
//! the objects and builds the responses.

mod address;
mod handler;
mod page;
mod route;

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::fmt;
use std::future::Future;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hyper::header::{
    HeaderMap, HeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, LOCATION, RANGE,
    REFERER, USER_AGENT,
};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use trellis_locks::Mutex;

use super::serve::{serve, serve_connection};
use super::{S3Server, cors, host};
use crate::auth::Payload;
use crate::auth::source::UnreadBody;
use crate::bucket::{BucketId, BucketInfo, BucketName, Caller};
use crate::error::StoreError;
use crate::http::connection::peer::Peer;
use crate::http::connection::port::Port;
use crate::http::error::{Code, S3Error};
use crate::http::raw_body::RawBody;
use crate::http::response::S3Response;
use crate::http::uri::{self, Query, Target};
use crate::object::ObjectKey;
use crate::reads::SESSION;
use crate::routing::operation::Operation;
use crate::s3::caching::Route;
use crate::s3::context::{FORWARDED_SCHEME, RequestContext};
use crate::s3::ops;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::cors::CorsRequest;
use crate::settings::website::{Pages, Website};
use crate::settings::{Setting, Settings};
use address::{Origin, PageUrl};
use page::Failure;
use route::{Redirects, Step};

/// The request headers that are forwarded to the read of the object.
const FORWARDED_HEADERS: [HeaderName; 6] =
    [IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE];
const REDIRECT_HEADER: &str = "x-amz-website-redirect-location";
/// The longest chain of redirects within one website. A longer one counts as a loop.
const REDIRECTS_MAX: usize = 10;
/// The maximum number of cached website configurations.
const CACHED_WEBSITES_MAX: usize = 1_000;

/// Serves buckets as websites. Clones share all state.
#[derive(Clone)]
pub struct Websites(Arc<WebsiteServer>);

struct WebsiteServer {
    server: Arc<ServerState>,
    domain: Option<String>,
    /// The parsed website configuration of each recently used bucket.
    cache: Mutex<HashMap<BucketId, CachedWebsite>>,
    /// A random offset that makes the request IDs of this process differ from those of other processes.
    seed: u64,
    requests: AtomicU64,
}

/// A website configuration, and the settings that it was parsed from.
type CachedWebsite = (Arc<Settings>, Arc<Website>);

/// One attempt to fetch a page for a visitor's request.
#[derive(Clone, Copy)]
struct Fetch<'r> {
    parts: &'r Parts,
    raw_body: &'r RawBody,
    bucket: &'r BucketInfo,
    redirects: Redirects,
    /// Whether the page is only looked up to see if it redirects.
    is_probe: bool,
}

impl S3Server {
    /// Creates a website server with the same store and limits. `domain` is an additional base domain for buckets,
    /// without a leading dot.
    pub fn websites(&self, domain: Option<String>) -> Websites {
        Websites(Arc::new(WebsiteServer {
            server: Arc::clone(&self.state),
            domain,
            cache: Mutex::default(),
            seed: RandomState::new().hash_one("request ids of websites"),
            requests: AtomicU64::new(0),
        }))
    }
}

impl Websites {
    /// Serves the ports until `shutdown` ends, as [`S3Server::serve`] does.
    pub async fn serve(&self, ports: Vec<Port>, shutdown: impl Future<Output = ()>) {
        serve(self.0.clone(), ports, shutdown).await;
    }

    /// Serves one connection over any byte stream, as [`S3Server::serve_connection`] does.
    pub async fn serve_connection<C>(&self, connection: C, shutdown: impl Future<Output = ()>)
    where
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        serve_connection(self.0.clone(), Box::new(connection), shutdown).await;
    }
}

impl WebsiteServer {
    /// Builds the response to a request. Adds the CORS headers to `cors_headers`, because they also apply to an error.
    #[expect(clippy::result_large_err, reason = "a response is about as large")]
    async fn build_response(
        &self,
        parts: &Parts,
        raw_body: &RawBody,
        cors_headers: &mut HeaderMap,
    ) -> Result<S3Response, Failure> {
        if ![Method::GET, Method::HEAD, Method::OPTIONS].contains(&parts.method) {
            let error = S3Error::new(Code::MethodNotAllowed).field("Method", parts.method.as_str());
            return Err(error.header("allow", "GET, HEAD, OPTIONS").into());
        }
        // The header needs no trusted proxy, because a client that forges the scheme misdirects only itself.
        let is_proxied_tls = parts.headers.get(FORWARDED_SCHEME).is_some_and(|scheme| scheme == "https");
        let is_tls = parts.extensions.get::<Peer>().is_some_and(|peer| peer.secure);
        let origin = Origin::new(is_tls || is_proxied_tls, host(parts));
        let bucket = self.bucket(origin.host).await?;
        raw_body.details.record_website_request(&bucket.name, parts.uri.path());
        let rules = self.server.cors_rules(&bucket).await?;
        if rules.is_some() {
            cors::vary_by_origin(cors_headers);
        }
        let website = self.website(&bucket).await?;
        let cors_request = CorsRequest::from_request(&parts.method, &parts.headers);
        let granted = cors_request.zip(rules).and_then(|(cors, rules)| rules.allow(&cors));
        let is_granted = granted.is_some();
        cors_headers.extend(granted.into_iter().flatten());
        if parts.method == Method::OPTIONS {
            let forbidden = || S3Error::from(Code::AccessForbidden).into();
            return is_granted.then(|| S3Response::empty(StatusCode::OK)).ok_or_else(forbidden);
        }
        let path = parts.uri.path();
        let url = PageUrl {
            origin,
            path,
            query: parts.uri.query(),
            key: uri::decode(path.strip_prefix('/').ok_or(Code::InvalidURI)?)?,
        };
        let mut fetch = Fetch { parts, raw_body, bucket: &bucket, redirects: Redirects::Allowed, is_probe: false };
        let pages = match &*website {
            Website::Serve(pages) => pages,
            Website::RedirectAll(target) => {
                let text = "RedirectAllRequestsTo points to this website itself.";
                let redirect = target.redirect(&url).ok_or_else(|| S3Error::with(Code::InvalidRequest, text))?;
                return Ok(self.execute(&fetch, redirect).await?);
            }
        };
        let response = self.serve_page(&fetch, pages, &url).await?;
        if let Some(location) = redirect_location(&response)
            && Box::pin(self.is_loop(&fetch, pages, &url, location)).await
        {
            fetch.redirects = Redirects::Ignored;
            return Box::pin(self.serve_page(&fetch, pages, &url)).await;
        }
        Ok(response)
    }

    /// Whether a browser that follows `location` would enter a redirect loop within this website.
    async fn is_loop(&self, fetch: &Fetch<'_>, pages: &Pages, url: &PageUrl<'_>, mut location: String) -> bool {
        let probe = Fetch { is_probe: true, ..*fetch };
        let mut current = url.clone();
        for _ in 0..REDIRECTS_MAX {
            let Some(next) = current.follow(&location) else {
                return false;
            };
            let secure = next.origin.secure;
            let response = self.serve_page(&probe, pages, &next).await;
            let Some(next_location) = response.ok().as_ref().and_then(redirect_location) else {
                return false;
            };
            (current.origin.secure, location) = (secure, next_location);
        }
        true
    }

    /// The bucket names that a host may stand for, in order of precedence.
    fn bucket_names(&self, host: &str) -> Vec<BucketName> {
        let in_domain = uri::bucket_in_host(host, self.domain.as_deref());
        let names = in_domain.into_iter().chain([host.to_ascii_lowercase()]);
        names.filter_map(|name| BucketName::parse_alias(&name).ok()).collect()
    }

    /// The bucket with one of the names that the host may stand for.
    async fn bucket(&self, host: &str) -> Result<BucketInfo, S3Error> {
        for name in self.bucket_names(host) {
            match self.server.store.bucket(&name).await {
                Err(StoreError::NoSuchBucket) => {}
                result => return Ok(result?),
            }
        }
        Err(S3Error::new(Code::NoSuchBucket).field("BucketName", host))
    }

    /// The bucket's website configuration, from the cache if its settings have not changed.
    async fn website(&self, bucket: &BucketInfo) -> Result<Arc<Website>, S3Error> {
        let settings = self.server.store.settings(bucket).await?;
        let cache = || self.cache.lock();
        if let Some((cached_settings, website)) = cache().get(&bucket.id)
            && Arc::ptr_eq(cached_settings, &settings)
        {
            return Ok(Arc::clone(website));
        }
        let missing = || S3Error::new(Code::NoSuchWebsiteConfiguration).field("BucketName", bucket.name.as_str());
        let website = Arc::new(Website::read(settings.get(Setting::Website).ok_or_else(missing)?)?);
        let mut cache = cache();
        if cache.len() >= CACHED_WEBSITES_MAX {
            cache.clear();
        }
        cache.insert(bucket.id, (settings, Arc::clone(&website)));
        Ok(website)
    }

    #[expect(clippy::result_large_err, reason = "a response is about as large")]
    async fn serve_page(&self, fetch: &Fetch<'_>, pages: &Pages, url: &PageUrl<'_>) -> Result<S3Response, Failure> {
        let error = match self.execute(fetch, pages.route(url, fetch.redirects)).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        // A directory without its slash can be denied rather than missing: a policy for `docs/*` does not cover `docs`.
        if [Code::NoSuchKey, Code::AccessDenied].contains(&error.code)
            && fetch.redirects == Redirects::Allowed
            && let Some((page, redirect)) = pages.directory_redirect(url)
            && self.is_readable(fetch, page).await?
        {
            return Ok(self.execute(fetch, redirect).await?);
        }
        // These errors result from the client's conditional or range headers, so routing rules and the error document
        // do not apply.
        let is_about_page = ![Code::PreconditionFailed, Code::InvalidRange].contains(&error.code);
        let fallback = pages.route_error(url, error.code.status(), fetch.redirects).filter(|_| is_about_page);
        let Some(fallback) = fallback else {
            return Err(error.into());
        };
        self.execute(fetch, fallback).await.map_err(|document| Failure { error, document: Some(document) })
    }

    async fn is_readable(&self, fetch: &Fetch<'_>, key: String) -> Result<bool, S3Error> {
        match self.read(fetch, key, HeaderMap::new()).await {
            Ok(_) => Ok(true),
            Err(error) if error.code.status().is_client_error() => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn execute(&self, fetch: &Fetch<'_>, step: Step) -> Result<S3Response, S3Error> {
        let (key, status) = match step {
            Step::Redirect { location, status } => return Ok(S3Response::empty(status).header(LOCATION, location)),
            Step::Serve { key, status } => (key, status),
        };
        let is_error_document = status != StatusCode::OK;
        let forwarded =
            FORWARDED_HEADERS.into_iter().filter(|_| !fetch.is_probe && !is_error_document).filter_map(|name| {
                let value = fetch.parts.headers.get(&name)?.clone();
                Some((name, value))
            });
        let mut response = self.read(fetch, key, forwarded.collect()).await?;
        if fetch.redirects == Redirects::Allowed
            && let Some(location) = response.headers.remove(REDIRECT_HEADER)
        {
            return Ok(S3Response {
                headers: HeaderMap::from_iter([(LOCATION, location)]),
                ..S3Response::empty(StatusCode::MOVED_PERMANENTLY)
            });
        }
        if is_error_document {
            response.status = status;
        }
        Ok(response)
    }

    /// Reads an object as an anonymous user.
    async fn read(&self, fetch: &Fetch<'_>, key: String, mut headers: HeaderMap) -> Result<S3Response, S3Error> {
        let key = ObjectKey::parse(key).map_err(|_| Code::KeyTooLongError)?;
        // The conditions of a policy can depend on these headers.
        for name in [REFERER, USER_AGENT] {
            let values = fetch.parts.headers.get_all(&name).into_iter();
            headers.extend(values.map(|value| (name.clone(), value.clone())));
        }
        let (operation, mut request) = self.object_request(fetch, &key, headers)?;
        let is_requested = uri::decode(fetch.parts.uri.path())?.strip_prefix('/') == Some(key.as_str());
        request.context.route = if is_requested { Route::Website } else { Route::WebsiteSubstitute };
        let mut response = ops::run(&self.server, operation, request).await?;
        response.headers.remove(SESSION);
        Ok(response)
    }

    /// Builds an anonymous GetObject or HeadObject request.
    fn object_request(
        &self,
        fetch: &Fetch<'_>,
        key: &ObjectKey,
        headers: HeaderMap,
    ) -> Result<(&'static Operation, S3Request), S3Error> {
        let target = Target::Object(fetch.bucket.name.clone(), key.clone());
        let query = Query::default();
        let method = if fetch.is_probe { &Method::HEAD } else { &fetch.parts.method };
        let operation = Operation::from_request(method, &target, &query, &headers)?;
        let now = (self.server.config.clock)();
        let request = S3Request {
            context: RequestContext::new(operation, fetch.parts.extensions.get(), now),
            target,
            query,
            headers,
            caller: Caller::Anonymous,
            credential: None,
            identity: None,
            body: UnreadBody {
                raw_body: fetch.raw_body.clone(),
                payload: Payload::Unsigned,
                idle_timeout: Duration::from_millis(self.server.config.body_idle_timeout_ms),
            },
        };
        Ok((operation, request))
    }

    fn request_id(&self) -> String {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        format!("{:016X}", self.seed.wrapping_add(number))
    }
}

fn redirect_location(response: &S3Response) -> Option<String> {
    let location = response.headers.get(LOCATION)?;
    Some(String::from_utf8_lossy(location.as_bytes()).into_owned())
}

impl fmt::Debug for Websites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Websites").field("domain", &self.0.domain).finish_non_exhaustive()
    }
}
