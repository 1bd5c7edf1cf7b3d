//! A minimal in-memory S3 store with selectable bugs. It has one lock, no signatures and no pagination.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use trellis_locks::Mutex;
use trellis_verification::s3client::etag_of;

/// The bug of the store. Most bugs affect only some requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    IgnoresIfNoneMatch,
    IgnoresIfMatch,
    LosesWrites,
    ServesOldReads,
    ResurrectsDeleted,
    HidesFromListings,
    SwapsBodies,
    AppliesRejectedWrites,
    AcceptsWritesToDeletedBuckets,
}

/// An intermittent bug affects one in this many requests.
const BUG_ONE_IN: u64 = 10;

/// A running store, which stops when it is dropped.
pub(crate) struct FaultyStore {
    pub(crate) address: SocketAddr,
    _server: JoinSet<()>,
}

struct Store {
    bug: Bug,
    requests: u64,
    /// All values that each object has had. The last is the current one.
    objects: BTreeMap<String, Vec<Option<Bytes>>>,
    /// The bucket of each object. No two buckets have the same keys.
    bucket_of_key: BTreeMap<String, String>,
    deleted: BTreeSet<String>,
}

impl FaultyStore {
    pub(crate) async fn start(bug: Bug) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let store = Arc::new(Mutex::new(Store {
            bug,
            requests: 0,
            objects: BTreeMap::new(),
            bucket_of_key: BTreeMap::new(),
            deleted: BTreeSet::new(),
        }));
        let mut server = JoinSet::new();
        server.spawn(serve(listener, store));
        FaultyStore { address, _server: server }
    }
}

async fn serve(listener: TcpListener, store: Arc<Mutex<Store>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let store = Arc::clone(&store);
        let service = service_fn(move |request| respond(request, Arc::clone(&store)));
        connections.spawn(async move {
            // A client may disconnect at any time.
            let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

async fn respond(request: Request<Incoming>, store: Arc<Mutex<Store>>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let path = head.uri.path().trim_matches('/').to_owned();
    let mut store = store.lock();
    store.requests += 1;
    let path = path.split_once('/');
    if let Some((bucket, key)) = path {
        store.bucket_of_key.insert(key.to_owned(), bucket.to_owned());
        let accepts = store.bug == Bug::AcceptsWritesToDeletedBuckets && head.method == Method::PUT;
        if store.deleted.contains(bucket) && !accepts {
            return Ok(error_response(StatusCode::NOT_FOUND, "NoSuchBucket"));
        }
    }
    Ok(match (head.method, path) {
        (Method::DELETE, None) => store.delete_bucket(head.uri.path().trim_matches('/')),
        (Method::GET, None) => store.list(head.uri.query().unwrap_or_default()),
        (_, None) => reply(StatusCode::OK, None, Bytes::new()),
        (Method::GET | Method::HEAD, Some((_, key))) => store.get(key),
        (Method::PUT, Some((_, key))) => store.write(key, Some(body), &head.headers),
        // Multipart uploads are not supported.
        (Method::POST, Some(_)) => error_response(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
        (_, Some((_, key))) => store.write(key, None, &head.headers),
    })
}

impl Store {
    fn triggers(&self, bug: Bug) -> bool {
        self.bug == bug && self.requests.is_multiple_of(BUG_ONE_IN)
    }

    fn get(&self, key: &str) -> Response<Full<Bytes>> {
        let values = self.objects.get(key).map_or(&[][..], Vec::as_slice);
        let age = usize::from(self.triggers(Bug::ServesOldReads) && values.len() > 2) * 2;
        let mut value = values.len().checked_sub(1 + age).and_then(|index| values[index].clone());
        if self.triggers(Bug::ResurrectsDeleted) && value.is_none() {
            value = values.iter().rev().flatten().next().cloned();
        }
        if self.triggers(Bug::SwapsBodies) && value.is_some() {
            value = Some(Bytes::from_static(b"another object's body"));
        }
        match value {
            Some(body) => reply(StatusCode::OK, Some(etag_of(&body)), body),
            None => reply(StatusCode::NOT_FOUND, None, Bytes::new()),
        }
    }

    fn write(&mut self, key: &str, body: Option<Bytes>, headers: &HeaderMap) -> Response<Full<Bytes>> {
        let etag = body.as_deref().map(etag_of);
        if !self.preconditions_hold(key, headers) {
            if self.triggers(Bug::AppliesRejectedWrites) {
                self.objects.entry(key.to_owned()).or_default().push(body);
            }
            return reply(StatusCode::PRECONDITION_FAILED, None, Bytes::new());
        }
        if !self.triggers(Bug::LosesWrites) {
            self.objects.entry(key.to_owned()).or_default().push(body);
        }
        reply(StatusCode::OK, etag, Bytes::new())
    }

    fn delete_bucket(&mut self, bucket: &str) -> Response<Full<Bytes>> {
        let exists_in_bucket = |(key, values): (&String, &Vec<Option<Bytes>>)| {
            self.bucket_of_key.get(key).is_some_and(|key_bucket| key_bucket == bucket)
                && values.last().is_some_and(Option::is_some)
        };
        if self.objects.iter().any(exists_in_bucket) {
            return error_response(StatusCode::CONFLICT, "BucketNotEmpty");
        }
        self.deleted.insert(bucket.to_owned());
        reply(StatusCode::NO_CONTENT, None, Bytes::new())
    }

    fn preconditions_hold(&self, key: &str, headers: &HeaderMap) -> bool {
        let current = self.objects.get(key).and_then(|values| values.last()?.as_deref().map(etag_of));
        let if_match = headers.get("if-match").map(|etag| etag.to_str().unwrap().trim_matches('"').to_owned());
        let must_match = if_match.is_some() && self.bug != Bug::IgnoresIfMatch;
        let must_be_new = headers.contains_key("if-none-match") && self.bug != Bug::IgnoresIfNoneMatch;
        let matches = if if_match.as_deref() == Some("*") { current.is_some() } else { if_match == current };
        !(must_match && !matches || must_be_new && current.is_some())
    }

    fn list(&self, query: &str) -> Response<Full<Bytes>> {
        let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix=")).unwrap_or_default();
        let mut lines = String::new();
        for (key, values) in self.objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
            let is_hidden = self.bug == Bug::HidesFromListings && key.ends_with('1');
            if let Some(Some(body)) = values.last().filter(|_| !is_hidden) {
                lines += &format!("<Contents><Key>{key}</Key><ETag>&quot;{}&quot;</ETag></Contents>", etag_of(body));
            }
        }
        let text = format!("<ListBucketResult><IsTruncated>false</IsTruncated>{lines}</ListBucketResult>");
        reply(StatusCode::OK, None, text.into())
    }
}

fn error_response(status: StatusCode, code: &str) -> Response<Full<Bytes>> {
    reply(status, None, format!("<Error><Code>{code}</Code></Error>").into())
}

fn reply(status: StatusCode, etag: Option<String>, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::builder().status(status);
    if let Some(etag) = etag {
        response = response.header("etag", format!("\"{etag}\""));
    }
    response.body(Full::new(body)).unwrap()
}
