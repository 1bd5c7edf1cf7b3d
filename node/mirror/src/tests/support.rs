//! S3 and K2V servers in this process, and a proxy that injects faults.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::TcpListener;
use trellis_env::Env;
use trellis_env::http::{Authorities, HttpClient};
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::front::{S3Server, S3ServerConfig};
use trellis_s3api::object::import::ResolvedPolicy;
use trellis_s3api::port::Port;
use trellis_s3api_testing::memory::MemoryStore;

use crate::bucket::{Bucket, Version};
use crate::client::{Call, Client, Reply};
use crate::listing::{Merge, Sorter};
use crate::profile::{Endpoint, Profile};
use crate::session::Session;
use crate::{CustomerKey, Loss, Mirror, Options, Report};

const BUCKET: &str = "photos";
type Headers<'a> = &'a [(&'a str, &'a str)];

/// A store with an access key of its own name, and the key `guest`.
pub(super) struct Store {
    pub(super) profile: Profile,
    pub(super) memory: Arc<MemoryStore>,
    s3: Client,
    k2v: Client,
    /// The ledgers of the runs into this store.
    ledgers: TempDir,
}

async fn listen() -> (TcpListener, Option<Endpoint>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = Endpoint::parse(&format!("http://{}", listener.local_addr().unwrap()));
    (listener, endpoint)
}

pub(super) fn customer_key() -> CustomerKey {
    CustomerKey::decode(&[7; 32]).unwrap()
}

/// The in-memory store does not keep modification times.
pub(super) fn options() -> Options {
    Options {
        accepted: [Loss::ModificationTimes].into(),
        customer_keys: vec![customer_key()],
        retries: 0,
        ..Options::default()
    }
}

/// The usual options with one change.
pub(super) fn with(change: impl FnOnce(&mut Options)) -> Options {
    let mut options = options();
    change(&mut options);
    options
}

pub(super) async fn mirror(source: &Profile, destination: &Profile, options: Options) -> Report {
    let mirror = Mirror::new(Env::real(), [source, destination], None, options).unwrap();
    Box::pin(mirror.run()).await
}

/// Runs a mirror with the ledger of earlier runs.
pub(super) async fn rerun(source: &Store, destination: &Store, options: Options) -> Report {
    mirror(&source.profile, &destination.profile, destination.with_ledger(options)).await
}

/// Runs a mirror that must be complete.
pub(super) async fn complete(source: &Store, destination: &Store, options: Options) -> Report {
    let report = rerun(source, destination, options).await;
    assert!(report.complete, "{report:#?}");
    report
}

/// The names of the losses that were not accepted. There must be no failure.
pub(super) fn losses(report: &Report) -> Vec<&'static str> {
    assert_eq!(report.failure_count, 0, "{report:#?}");
    let unaccepted = report.losses.iter().filter(|loss| !loss.accepted);
    unaccepted.map(|loss| loss.name.name()).collect()
}

impl Store {
    pub(super) async fn start(name: &str) -> Store {
        let env = Env::real();
        let memory = Arc::new(MemoryStore::new().with_key(name, "secret").with_key("guest", "secret"));
        let server = S3Server::new(memory.clone(), S3ServerConfig::default());
        let (s3_listener, endpoint) = listen().await;
        let (k2v_listener, k2v_endpoint) = listen().await;
        let serve = async move {
            let k2v = server.serve_k2v(vec![Port::new(k2v_listener, None)], pending());
            tokio::join!(server.serve(vec![s3_listener], pending()), k2v);
        };
        env.spawner.spawn("store", Box::pin(serve));
        let profile = Profile {
            name: name.to_owned(),
            region: "us-east-1".to_owned(),
            endpoint,
            k2v_endpoint,
            is_virtual_hosted: false,
            ca_bundle: None,
            access_key: name.to_owned(),
            secret: "secret".to_owned(),
            session_token: None,
        };
        let session = Arc::new(Session::new(env, options()));
        Store {
            s3: Client::s3(&session, &profile).unwrap(),
            k2v: Client::k2v(&session, &profile).unwrap().unwrap(),
            profile,
            memory,
            ledgers: tempfile::tempdir().unwrap(),
        }
    }

    /// A store with the bucket, which has no public access block, and Object Lock and versioning if `is_versioned`.
    pub(super) async fn with_bucket(name: &str, is_versioned: bool) -> Store {
        let store = Store::start(name).await;
        let lock = [("x-amz-bucket-object-lock-enabled", if is_versioned { "true" } else { "false" })];
        store.send("PUT", "", &[], &lock, "").await;
        store.send("DELETE", "", &[("publicAccessBlock", "")], &[], "").await;
        store
    }

    /// A store with the bucket as it is created, which blocks public ACLs.
    pub(super) async fn with_new_bucket(name: &str) -> Store {
        let store = Store::start(name).await;
        store.send("PUT", "", &[], &[], "").await;
        store
    }

    /// Creates another bucket, which has an object unless `is_empty`.
    pub(super) async fn add_bucket(&self, name: &str, is_empty: bool) {
        let call = Call::new("a test request", Method::PUT, name);
        self.s3.send(call.clone()).await.unwrap();
        if !is_empty {
            self.s3.send(call.key("own")).await.unwrap();
        }
    }

    pub(super) fn with_ledger(&self, options: Options) -> Options {
        let ledger_directory = Some(self.ledgers.path().to_owned());
        Options { ledger_directory, ..options }
    }

    /// Sends a request to the bucket or to a key, which must succeed.
    pub(super) async fn send(
        &self,
        method: &str,
        key: &str,
        query: &[(&'static str, &str)],
        headers: Headers<'_>,
        body: impl Into<Bytes>,
    ) -> Reply {
        let call = Call::new("a test request", method.parse().unwrap(), BUCKET).key(key);
        let call = query.iter().fold(call, |call, (name, value)| call.query(name, value));
        Box::pin(self.s3.send(call.headers(headers.iter().copied()).body(body))).await.unwrap()
    }

    /// Writes an object, and returns its version ID.
    pub(super) async fn put(&self, key: &str, headers: Headers<'_>, body: &str) -> String {
        let reply = self.send("PUT", key, &[], headers, body.to_owned()).await;
        reply.header("x-amz-version-id").unwrap_or("null").to_owned()
    }

    pub(super) async fn put_with_customer_key(&self, key: &str, body: &str) {
        let headers = customer_key().headers();
        let headers = headers.each_ref().map(|(name, value)| (*name, value.as_str()));
        self.put(key, &headers, body).await;
    }

    pub(super) async fn set(&self, key: &str, subresource: &'static str, document: &str) {
        self.send("PUT", key, &[(subresource, "")], &[], document.to_owned()).await;
    }

    pub(super) async fn text(&self, key: &str, query: &[(&'static str, &str)]) -> String {
        String::from_utf8_lossy(&self.send("GET", key, query, &[], "").await.body).into_owned()
    }

    /// The status of a GET by anonymous users, and by the key `guest`.
    pub(super) async fn foreign_statuses(&self, path: &str) -> [u16; 2] {
        let url = format!("http://{}/{BUCKET}/{path}", self.profile.s3_endpoint().authority);
        let client = HttpClient::new(&Env::real(), Authorities::None).unwrap();
        let anonymous = client.send(Request::get(&url).body(Full::default()).unwrap()).await;
        let guest = Profile { access_key: "guest".to_owned(), ..self.profile.clone() };
        let signed = crate::send_signed(&Env::real(), &guest, "GET", &url, Vec::new()).await;
        [anonymous.unwrap().status().as_u16(), signed.unwrap().0]
    }

    /// The keys that have a current object, with their sizes.
    pub(super) async fn objects(&self) -> Vec<(String, u64)> {
        let bucket = Box::pin(Bucket::open(&self.s3, BUCKET)).await.unwrap();
        let mut keys = Merge::new(bucket.list_current().await.unwrap(), Sorter::default(), Vec::new()).unwrap();
        let listed = std::iter::from_fn(|| keys.next_key().unwrap());
        listed.map(|versions| (versions.key, versions.source[0].size)).collect()
    }

    pub(super) async fn has_setting(&self, subresource: &'static str) -> bool {
        let call = Call::new("a test request", Method::GET, BUCKET).query(subresource, "");
        self.s3.send(call).await.is_ok()
    }

    /// Uploads parts of these sizes, each with a CRC32 if `headers` request that.
    pub(super) async fn put_parts(&self, key: &str, headers: Headers<'_>, sizes: &[usize]) {
        let created = self.send("POST", key, &[("uploads", "")], headers, "").await;
        let document = created.xml(&["InitiateMultipartUploadResult"]).unwrap();
        let id = document.get("UploadId").unwrap();
        let mut parts = String::new();
        for (index, size) in sizes.iter().enumerate() {
            let number = (index + 1).to_string();
            let body = vec![index as u8; *size];
            let checksum = Checksum::of(Algorithm::Crc32, &body).to_base64();
            let mut part_headers = Vec::new();
            let mut element = String::new();
            if created.header("x-amz-checksum-algorithm").is_some() {
                part_headers.push(("x-amz-checksum-crc32", checksum.as_str()));
                element = format!("<ChecksumCRC32>{checksum}</ChecksumCRC32>");
            }
            let query = [("uploadId", id), ("partNumber", number.as_str())];
            let reply = self.send("PUT", key, &query, &part_headers, body).await;
            let etag = reply.header("etag").unwrap();
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag>{element}</Part>");
        }
        let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        self.send("POST", key, &[("uploadId", id)], &[], document).await;
    }

    /// Writes K2V values in Base64 to an item. They replace its values if `replaces`, and are concurrent otherwise.
    pub(super) async fn insert(&self, sort_key: &str, values: &[Option<&str>], replaces: bool) {
        let items = self.items().await;
        let item = items.iter().find(|item| item["sk"] == sort_key && replaces);
        let token = item.map(|item| &item["ct"]);
        let writes = values.iter().map(|value| json!({"pk": "a/b", "sk": sort_key, "ct": token, "v": value}));
        let call = Call::new("InsertBatch", Method::POST, BUCKET).body(Value::from_iter(writes).to_string());
        self.k2v.send(call).await.unwrap();
    }

    async fn items(&self) -> Vec<Value> {
        let call = Call::new("ReadBatch", Method::POST, BUCKET).query("search", "");
        let reply = self.k2v.send(call.body(json!([{"partitionKey": "a/b"}]).to_string())).await;
        let pages: Value = serde_json::from_slice(&reply.unwrap().body).unwrap();
        pages[0]["items"].as_array().unwrap().clone()
    }

    /// One line for each version, in order, with its content and all headers that a copy must have, and one for each
    /// K2V item. A key that starts with `sse-` has no comparable ETag, and one that starts with `sse-c` needs its key.
    pub(super) async fn contents(&self) -> Vec<String> {
        let bucket = Box::pin(Bucket::open(&self.s3, BUCKET)).await.unwrap();
        let mut keys = Merge::new(bucket.list().await.unwrap(), Sorter::default(), Vec::new()).unwrap();
        let mut lines = Vec::new();
        while let Some(versions) = keys.next_key().unwrap() {
            for entry in &versions.source {
                let key = versions.key.as_str();
                lines.push(if entry.is_marker() {
                    format!("{key:?} delete marker")
                } else {
                    self.describe(&bucket, Version { key, entry }).await
                });
            }
        }
        for item in self.items().await {
            let mut values: Vec<String> = item["v"].as_array().unwrap().iter().map(Value::to_string).collect();
            values.sort();
            lines.push(format!("{} {values:?}", item["sk"]));
        }
        lines
    }

    async fn describe(&self, bucket: &Bucket, version: Version<'_>) -> String {
        let customer_key = version.key.starts_with("sse-c").then_some(0);
        let call = bucket.call_content(Method::GET, version, customer_key);
        let reply = self.s3.send(call.header("x-amz-checksum-mode", "ENABLED")).await.unwrap();
        let is_kept = |name: &str| match name {
            "date" | "last-modified" | "x-amz-version-id" | "x-amz-request-id" | "x-amz-id-2" | "x-amz-expiration" => {
                false
            }
            "etag" => !version.key.starts_with("sse-"),
            _ => true,
        };
        let headers = reply.headers.iter().filter(|(name, _)| is_kept(name.as_str()));
        let mut headers: Vec<String> = headers.map(|(name, value)| format!("{name}: {value:?}")).collect();
        headers.sort();
        let mut line = format!("{:?} {:?} {headers:?}", version.key, Checksum::of(Algorithm::Crc32, &reply.body));
        for subresource in ["tagging", "acl"] {
            let call = bucket.call_version("a test request", Method::GET, version).query(subresource, "");
            let document = self.s3.send(call).await.unwrap().body;
            line += &String::from_utf8_lossy(&document).replace(&self.profile.access_key, "OWNER");
        }
        line
    }

    /// The profile of a proxy to the S3 port. `fault` gets the method and the URI of each request.
    pub(super) async fn behind_proxy(&self, fault: impl Fn(&Method, &str) -> Fault + Send + Sync + 'static) -> Profile {
        let env = Env::real();
        let (listener, endpoint) = listen().await;
        let proxy = Arc::new(Proxy {
            client: HttpClient::new(&env, Authorities::None).unwrap(),
            authority: self.profile.s3_endpoint().authority,
            fault: Box::new(fault),
        });
        let spawner = Arc::clone(&env.spawner);
        let accept = async move {
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).unwrap();
                let proxy = Arc::clone(&proxy);
                let service = service_fn(move |request| Arc::clone(&proxy).forward(request));
                let connection =
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                spawner.spawn("proxy", Box::pin(async move { drop(connection.await) }));
            }
        };
        env.spawner.spawn("proxy", Box::pin(accept));
        Profile { endpoint, ..self.profile.clone() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// Responds with this status without forwarding the request.
    Reject(u16),
    /// Forwards the request, and responds with 503.
    LoseResponse,
    /// Changes the first byte of the response's body.
    Corrupt,
    /// Responds with a listing that has no versions.
    EmptyListing,
    /// Responds with this document.
    Respond(&'static str),
    /// Sets this header in the response.
    Header(&'static str, &'static str),
    /// Responds with 400, this code and this message.
    BadRequest(&'static str, &'static str),
    /// Omits checksums, the number of tags and the headers of Trellis from the response.
    Foreign,
    /// Returns a policy without the IDs of its principals.
    NoKeyIds,
    /// Identifies the store as MinIO, which allows this origin.
    Minio(&'static str),
    /// Rejects a checksum in a trailer without naming it.
    NoTrailers,
    /// Returns a longer body for an object with `Content-Encoding`, unless the request accepts this coding.
    Decompress(&'static str),
}

impl Fault {
    pub(super) fn only_if(self, condition: bool) -> Fault {
        if condition { self } else { Fault::None }
    }
}

/// Whether a request changes a bucket, apart from the upload that tests whether two buckets are the same.
pub(super) fn is_write(method: &Method, uri: &str) -> bool {
    method != Method::GET && method != Method::HEAD && !uri.contains("mirror-probe")
}

type Injector = Box<dyn Fn(&Method, &str) -> Fault + Send + Sync>;

struct Proxy {
    client: HttpClient,
    authority: String,
    fault: Injector,
}

impl Proxy {
    async fn forward(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let error = |status: u16| Ok(Response::builder().status(status).body(Full::default()).unwrap());
        let (mut head, body) = request.into_parts();
        let fault = (self.fault)(&head.method, &head.uri.to_string());
        let Ok(body) = body.collect().await else {
            return error(400);
        };
        if let Fault::Reject(status) = fault {
            return error(status);
        }
        if let Fault::Respond(document) = fault {
            return Ok(Response::new(Full::from(document)));
        }
        if fault == Fault::EmptyListing {
            let listing = "<ListVersionsResult><IsTruncated>false</IsTruncated></ListVersionsResult>";
            return Ok(Response::new(Full::from(listing)));
        }
        let fault = if fault == Fault::NoTrailers && head.headers.contains_key("x-amz-trailer") {
            Fault::BadRequest("SignatureDoesNotMatch", "Invalid argument.")
        } else {
            fault
        };
        if let Fault::BadRequest(code, message) = fault {
            let document = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
            return Ok(Response::builder().status(400).body(Full::from(document)).unwrap());
        }
        let decompresses = matches!(fault, Fault::Decompress(coding) if head.headers["accept-encoding"] != coding);
        head.uri = format!("http://{}{}", self.authority, head.uri).parse().unwrap();
        let response = self.client.send(Request::from_parts(head, Full::new(body.to_bytes())));
        let (mut head, body) = response.await.unwrap().into_parts();
        let mut body = body.collect().await.unwrap().to_bytes().to_vec();
        if fault == Fault::Corrupt {
            body[0] ^= 1;
        }
        if fault == Fault::NoKeyIds
            && let Ok(resolved) = serde_json::from_slice::<ResolvedPolicy>(&body)
        {
            body = resolved.policy.into_bytes();
            head.headers.insert("content-length", body.len().into());
        }
        if let Fault::Header(name, value) = fault {
            head.headers.insert(name, value.parse().unwrap());
        }
        if let Fault::Minio(origin) = fault {
            head.headers.insert("server", "MinIO".parse().unwrap());
            head.headers.insert("access-control-allow-origin", origin.parse().unwrap());
        }
        if fault == Fault::Foreign {
            let is_omitted =
                |name: &str| ["checksum", "tagging-count", "trellis"].iter().any(|part| name.contains(part));
            let kept = head.headers.iter().filter(|(name, _)| !is_omitted(name.as_str()));
            head.headers = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
        }
        if decompresses && head.headers.remove("content-encoding").is_some() {
            head.headers.remove("content-length");
            head.headers.insert("transfer-encoding", "chunked".parse().unwrap());
            body = body.repeat(2);
        }
        if fault == Fault::LoseResponse { error(503) } else { Ok(Response::from_parts(head, Full::new(body.into()))) }
    }
}
