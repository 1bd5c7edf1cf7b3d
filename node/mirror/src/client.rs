//! Signed requests to one service of one store.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use aws_lc_rs::{digest, hmac};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::{OnceCell, mpsc};
use trellis_env::http::{Authorities, HttpClient, HttpError};
use trellis_env::{Boxed, Env};
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::object::hex;
use trellis_s3api::object::import::INSPECT;

use crate::error::{Error, Rejection, Result};
use crate::options::Options;
use crate::profile::{Endpoint, Profile};
use crate::session::Session;
use crate::xml::{Element, format_time};

/// A connection fails if it makes no progress for this long. There is no limit on the duration of a transfer.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout of a [slow](Call::slow) request.
const SLOW_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The upload rate that the timeout of a request with a body in memory allows for.
const UPLOAD_MIN_BYTES_PER_S: u64 = 4 << 10;
/// The number of such requests that are expected to share a rate limit.
const CONCURRENT_UPLOADS: u64 = 16;
/// The largest error document that is read.
const ERROR_MAX_BYTES: usize = 64 << 10;

/// A response that has not arrived yet.
pub(crate) type Pending = Boxed<'static, std::result::Result<Response<Incoming>, HttpError>>;

/// Serves the requests to a bucket in a snapshot.
pub(crate) type Snapshot = dyn Fn(&Call) -> Result<Download> + Send + Sync;

#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) session: Arc<Session>,
    pub(crate) profile: Profile,
    pub(crate) endpoint: Endpoint,
    /// The snapshot that responds instead of a store, during a restore.
    pub(crate) snapshot: Option<Arc<Snapshot>>,
    name: Arc<str>,
    service: &'static str,
    http: Arc<HttpClient>,
    user_id: Arc<OnceCell<String>>,
}

impl Client {
    pub(crate) fn s3(session: &Arc<Session>, profile: &Profile) -> Result<Client> {
        Client::new(session, profile, profile.s3_endpoint(), "s3")
    }

    /// The client for K2V, if the profile has an endpoint for it.
    pub(crate) fn k2v(session: &Arc<Session>, profile: &Profile) -> Result<Option<Client>> {
        let client = |endpoint| Client::new(session, profile, endpoint, "k2v");
        profile.k2v_endpoint.clone().map(client).transpose()
    }

    fn new(session: &Arc<Session>, profile: &Profile, endpoint: Endpoint, service: &'static str) -> Result<Client> {
        let authorities = match (endpoint.is_https, &profile.ca_bundle) {
            (false, _) => Authorities::None,
            (true, Some(file)) => Authorities::File(file),
            (true, None) => Authorities::System,
        };
        let http = HttpClient::new(&session.env, authorities).map_err(|error| {
            let cause = error.to_string().replace("ca_file", "ca_bundle");
            Error::Other(format!("cannot set up TLS for the profile {}: {cause}", profile.name))
        })?;
        Ok(Client {
            session: Arc::clone(session),
            profile: profile.clone(),
            endpoint,
            snapshot: None,
            name: profile.name.as_str().into(),
            service,
            http: Arc::new(http),
            user_id: Arc::default(),
        })
    }

    /// The value of `aws:userid` for the requests of this client: the ID of its access key or, in Trellis, of that key's user.
    pub(crate) async fn user_id(&self) -> Result<&str> {
        let ask = async || {
            let call = Call::new("ListBuckets", Method::GET, "").header(INSPECT, "true").query("max-buckets", "1");
            let reply = match Box::pin(self.send(call)).await {
                Ok(reply) if reply.header(INSPECT).is_some() => reply,
                Err(error) if !error.is_final_rejection() => return Err(error),
                Ok(_) | Err(_) => return Ok(self.profile.access_key.clone()),
            };
            let document = reply.xml(&["ListAllMyBucketsResult"])?;
            let owner = document.child("Owner").and_then(|owner| owner.get("ID"));
            Ok(owner.unwrap_or(&self.profile.access_key).to_owned())
        };
        self.user_id.get_or_try_init(ask).await.map(String::as_str)
    }

    /// The same store in another region.
    pub(crate) fn in_region(&self, region: &str) -> Client {
        let mut client = self.clone();
        region.clone_into(&mut client.profile.region);
        client.endpoint = client.profile.s3_endpoint();
        client
    }

    /// Sends a request that is safe to repeat, and retries it after temporary errors.
    pub(crate) async fn send(&self, call: Call) -> Result<Reply> {
        self.send_with_retries(call, self.session.options.retries).await
    }

    pub(crate) async fn send_with_retries(&self, call: Call, retries: u32) -> Result<Reply> {
        let mut retry = 0;
        // The digests of a body in memory are correct, so a mismatch arose in transit.
        let may_retry =
            |error: &Error| error.is_temporary() || error.has_code(&["BadDigest", "XAmzContentSHA256Mismatch"]);
        loop {
            match self.send_once(&call).await {
                Err(error) if may_retry(&error) && retry == retries => {
                    return Err(Error::Unavailable(error.to_string()));
                }
                Err(error) if may_retry(&error) => self.session.back_off(retry).await,
                result => return result,
            }
            retry += 1;
        }
    }

    pub(crate) async fn send_once(&self, call: &Call) -> Result<Reply> {
        let download = self.open(call).await?;
        self.read(call, download).await
    }

    /// Sends a request once, and returns its response without reading the body.
    pub(crate) async fn open(&self, call: &Call) -> Result<Download> {
        if let Some(respond) = &self.snapshot {
            return respond(call);
        }
        let response = self.start_complete(call)?;
        let download = self.receive(call, response).await?;
        // Google Cloud Storage and Cloudflare R2 decompress a stored gzip body unless the client accepts gzip. Accepting
        // it in every request would make proxies compress other objects.
        let is_content = matches!(call.operation, "GetObject" | "HeadObject");
        if is_content && download.may_be_transcoded() && !download.is_gzip() {
            let call = call.clone().header("accept-encoding", "gzip");
            let stored = self.receive(&call, self.start_complete(&call)?).await?;
            if stored.is_gzip() && !stored.may_be_transcoded() {
                return Ok(stored);
            }
        }
        Ok(download)
    }

    fn start_complete(&self, call: &Call) -> Result<Pending> {
        let length = call.body.len() as u64;
        let hash = sha256(&call.body);
        self.start(call, Payload::paced(&self.session, call.body.clone()), length, &hash)
    }

    /// Signs a request. It is sent when the result is polled. `hash` is the SHA-256 of the body, or the name of a mode.
    pub(crate) fn start(&self, call: &Call, payload: Payload, length: u64, hash: &str) -> Result<Pending> {
        let invalid = || Error::Other(format!("cannot build a valid request for {}", call.operation));
        if call.has_invalid_header {
            return Err(invalid());
        }
        let mut host = self.endpoint.authority.clone();
        let mut path = format!("{}/", self.endpoint.path);
        if self.profile.is_virtual_hosted && self.service == "s3" && !call.bucket.is_empty() {
            host = format!("{}.{host}", call.bucket);
        } else {
            path += &encode(&call.bucket);
            path += if call.key.is_empty() { "" } else { "/" };
        }
        path += &encode_path(&call.key);

        let mut headers = call.headers.clone();
        headers.insert("host", header_value(&host)?);
        headers.insert(PAYLOAD_HASH, header_value(hash)?);
        let user_agent = concat!("trellis-mirror/", env!("CARGO_PKG_VERSION"));
        headers.insert("user-agent", header_value(user_agent)?);
        headers.entry("accept-encoding").or_insert(header_value("identity")?);
        if call.method == Method::PUT || call.method == Method::POST {
            headers.insert("content-length", length.into());
        }
        let (signed_query, query) = call.queries();
        let target = Target {
            service: self.service,
            method: call.method.as_str(),
            path: &path,
            query: &signed_query,
            keeps_spaces: call.keeps_spaces,
        };
        sign(&self.profile, self.session.now_ms(), &target, &mut headers)?;

        let scheme = if self.endpoint.is_https { "https" } else { "http" };
        let separator = if query.is_empty() { "" } else { "?" };
        let request = Request::builder().method(call.method.clone());
        let request = request.uri(format!("{scheme}://{host}{path}{separator}{query}"));
        let mut request = request.body(payload).map_err(|_| invalid())?;
        *request.headers_mut() = headers;
        Ok(self.http.send(request))
    }

    /// Waits for the headers of a response, and converts an error response.
    pub(crate) async fn receive(&self, call: &Call, response: Pending) -> Result<Download> {
        let mut download = self.receive_any(call, response).await?;
        if (200..300).contains(&download.status) {
            return Ok(download);
        }
        let body = download.collect(ERROR_MAX_BYTES).await.unwrap_or_default();
        Err(self.rejection(call, &download, &body))
    }

    async fn receive_any(&self, call: &Call, response: Pending) -> Result<Download> {
        let share = self.session.options.bytes_per_s.map(|rate| rate / CONCURRENT_UPLOADS);
        let rate = share.unwrap_or(u64::MAX).clamp(1, UPLOAD_MIN_BYTES_PER_S);
        let upload_time = Duration::from_secs(call.body.len() as u64 / rate);
        let timeout = if call.is_slow { SLOW_TIMEOUT } else { STALL_TIMEOUT + upload_time };
        let describe = |cause: &str| format!("{} at {} failed: {cause}", call.operation, self.name);
        let response = self.session.env.timeout(timeout, response).await;
        let response = response.map_err(|_| Error::Network(describe("no response arrived in time")))?;
        let (head, body) = match response.map_err(|error| error.to_string()) {
            Ok(response) => response.into_parts(),
            Err(cause) if cause.contains("certificate") => {
                let advice = "for a private certificate authority, set ca_bundle in the profile";
                return Err(Error::Other(describe(&format!("{cause}; {advice}"))));
            }
            Err(cause) => return Err(Error::Network(describe(&cause))),
        };
        Ok(Download {
            headers: head.headers,
            status: head.status.as_u16(),
            session: Arc::clone(&self.session),
            profile: Arc::clone(&self.name),
            body: Content::Network(body),
            pending: Bytes::new(),
        })
    }

    /// Reads the body of a response into memory.
    pub(crate) async fn read(&self, call: &Call, mut download: Download) -> Result<Reply> {
        let body = download.collect(call.response_max_bytes).await?;
        // A slow operation reports its error after the status 200.
        if call.is_slow && Element::parse(&body).is_some_and(|root| root.name == "Error") {
            return Err(self.rejection(call, &download, &body));
        }
        Ok(Reply { operation: call.operation, headers: download.headers, body })
    }

    /// Converts an error response of S3, which is XML, or of K2V, which is JSON.
    fn rejection(&self, call: &Call, response: &Download, body: &[u8]) -> Error {
        let xml = Element::parse(body).unwrap_or_default();
        let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let field = |name: &str| xml.get(name).or(json[name.to_ascii_lowercase()].as_str()).map(str::to_owned);
        // A response to HEAD has no body, so MinIO repeats the code in a header.
        let code = field("Code").or(header(&response.headers, "x-minio-error-code").map(str::to_owned));
        let region = header(&response.headers, "x-amz-bucket-region").map(str::to_owned);
        Error::Rejected(Box::new(Rejection {
            profile: match self.profile.endpoint {
                Some(_) => self.profile.name.clone(),
                None => format!("{} (Amazon S3, because it has no endpoint_url)", self.profile.name),
            },
            operation: call.operation,
            status: response.status,
            code: code.unwrap_or_default(),
            message: field("Message").unwrap_or_default().replace(char::is_control, " "),
            region: region.or(field("Region")),
        }))
    }
}

/// Sends one request to a URL without a query, signed for S3 with the key of a profile. Returns the status and the body.
pub async fn send_signed(
    env: &Env,
    profile: &Profile,
    method: &str,
    url: &str,
    body: Vec<u8>,
) -> Result<(u16, Vec<u8>)> {
    let invalid = || Error::Other(format!("cannot send {method} to {url}; expected a URL such as http://HOST:3904"));
    let mut endpoint = Endpoint::parse(url).ok_or_else(invalid)?;
    let path = std::mem::take(&mut endpoint.path);
    let path = percent_encoding::percent_decode_str(path.trim_start_matches('/')).decode_utf8_lossy();
    let (first_segment, rest) = path.split_once('/').unwrap_or((&path, ""));
    let call = Call::new("the request", method.parse().map_err(|_| invalid())?, first_segment);
    let call = call.key(rest).header("content-type", "application/json").body(body);

    let session = Arc::new(Session::new(env.clone(), Options::default()));
    let mut client = Client::new(&session, profile, endpoint, "s3")?;
    client.profile.is_virtual_hosted = false;
    let mut response = client.receive_any(&call, client.start_complete(&call)?).await?;
    Ok((response.status, response.collect(DOCUMENT_MAX_BYTES).await?.to_vec()))
}

// The bodies of requests and responses.

/// Under a rate limit, bodies pass in chunks of this size, so that no connection is idle for long.
const THROTTLED_CHUNK_BYTES: usize = 16 << 10;

/// The body of a request. A stream that ends before its `Content-Length` aborts the request.
pub(crate) enum Payload {
    Complete(Bytes),
    Stream(mpsc::Receiver<Bytes>),
}

impl Payload {
    /// A body in memory, which is sent no faster than the rate limit allows.
    fn paced(session: &Arc<Session>, mut bytes: Bytes) -> Payload {
        if session.options.bytes_per_s.is_none() || bytes.len() <= THROTTLED_CHUNK_BYTES {
            return Payload::Complete(bytes);
        }
        let (sender, receiver) = mpsc::channel(1);
        let pacer = Arc::clone(session);
        let task = async move {
            while !bytes.is_empty()
                && let Ok(slot) = sender.reserve().await
            {
                let chunk = bytes.split_to(THROTTLED_CHUNK_BYTES.min(bytes.len()));
                pacer.throttle_upload(chunk.len()).await;
                slot.send(chunk);
            }
        };
        session.env.spawner.spawn("pace an upload", Box::pin(task));
        Payload::Stream(receiver)
    }
}

impl Body for Payload {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, Self::Error>>> {
        let chunk = match self.get_mut() {
            Payload::Complete(bytes) => Poll::Ready(Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty())),
            Payload::Stream(chunks) => chunks.poll_recv(context),
        };
        chunk.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Payload::Complete(bytes) if bytes.is_empty())
    }
}

/// The body of a response that is read from a snapshot.
pub(crate) trait StoredBody: Send + Sync {
    /// The next bytes; `None` at the end. The mirror retries none of the errors.
    fn chunk(&mut self) -> Boxed<'_, Result<Option<Bytes>>>;
}

/// The source of a response's body.
enum Content {
    Network(Incoming),
    Snapshot(Option<Box<dyn StoredBody>>),
}

/// A response whose body has not been read. Reading it counts towards the rate limit.
pub(crate) struct Download {
    pub(crate) headers: HeaderMap,
    status: u16,
    session: Arc<Session>,
    /// The profile of the store.
    profile: Arc<str>,
    body: Content,
    /// The rest of the last chunk.
    pending: Bytes,
}

impl Download {
    /// A response from a snapshot, with either a document or the content of an object.
    pub(crate) fn stored(
        session: &Arc<Session>,
        headers: HeaderMap,
        document: Bytes,
        body: Option<Box<dyn StoredBody>>,
    ) -> Download {
        Download {
            headers,
            status: 200,
            session: Arc::clone(session),
            profile: "the snapshot".into(),
            body: Content::Snapshot(body),
            pending: document,
        }
    }

    fn is_gzip(&self) -> bool {
        header(&self.headers, "content-encoding") == Some("gzip")
    }

    /// Whether the response has the signs of a body that was compressed or decompressed in transit.
    fn may_be_transcoded(&self) -> bool {
        !self.headers.contains_key("content-length")
            || header(&self.headers, "etag").is_some_and(|etag| etag.starts_with("W/"))
    }

    /// The next bytes, of which there are at most `limit`; `None` at the end.
    pub(crate) async fn chunk(&mut self, limit: usize) -> Result<Option<Bytes>> {
        while self.pending.is_empty() {
            let body = match &mut self.body {
                Content::Network(body) => body,
                Content::Snapshot(None) => return Ok(None),
                Content::Snapshot(Some(body)) => {
                    let Some(bytes) = body.chunk().await? else {
                        return Ok(None);
                    };
                    self.pending = bytes;
                    continue;
                }
            };
            let frame = self.session.env.timeout(STALL_TIMEOUT, body.frame()).await;
            let error = |cause: String| Error::Network(format!("a response from {} {cause}", self.profile));
            let Some(frame) = frame.map_err(|_| error("stalled".to_owned()))? else {
                return Ok(None);
            };
            let frame = frame.map_err(|cause| error(format!("was interrupted: {cause}")))?;
            self.pending = frame.into_data().unwrap_or_default();
        }
        let limit = match self.session.options.bytes_per_s {
            Some(_) => limit.min(THROTTLED_CHUNK_BYTES),
            None => limit,
        };
        let chunk = self.pending.split_to(limit.min(self.pending.len()));
        match self.body {
            Content::Network(_) => self.session.throttle(chunk.len()).await,
            // A repository counts its own reads, but those are large, and would be sent on in bursts.
            Content::Snapshot(_) => self.session.throttle_upload(chunk.len()).await,
        }
        Ok(Some(chunk))
    }

    async fn collect(&mut self, max_bytes: usize) -> Result<Bytes> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk(usize::MAX).await? {
            if body.len() + chunk.len() > max_bytes {
                return Err(Error::TooLarge(max_bytes));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }
}

// Requests before they are signed, and their responses.

/// The largest response that is read into memory, unless a request sets another limit.
pub(crate) const DOCUMENT_MAX_BYTES: usize = 16 << 20;

/// A request.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) operation: &'static str,
    pub(crate) method: Method,
    /// Empty for a request to the service.
    bucket: String,
    /// Empty for a request to the bucket.
    pub(crate) key: String,
    /// The encoded parameters.
    pub(crate) parameters: Vec<(&'static str, String)>,
    pub(crate) headers: HeaderMap,
    body: Bytes,
    response_max_bytes: usize,
    /// Whether the store may take minutes to respond.
    is_slow: bool,
    /// Whether header values are signed without collapsing their white space, as Garage expects.
    pub(crate) keeps_spaces: bool,
    /// Whether a header could not be represented.
    has_invalid_header: bool,
}

impl Call {
    pub(crate) fn new(operation: &'static str, method: Method, bucket: &str) -> Call {
        Call {
            operation,
            method,
            bucket: bucket.to_owned(),
            key: String::new(),
            parameters: Vec::new(),
            headers: HeaderMap::new(),
            body: Bytes::new(),
            response_max_bytes: DOCUMENT_MAX_BYTES,
            is_slow: false,
            keeps_spaces: false,
            has_invalid_header: false,
        }
    }

    /// The same request as another operation.
    pub(crate) fn with_method(mut self, operation: &'static str, method: Method) -> Call {
        (self.operation, self.method) = (operation, method);
        self
    }

    pub(crate) fn key(mut self, key: &str) -> Call {
        key.clone_into(&mut self.key);
        self
    }

    pub(crate) fn query(mut self, name: &'static str, value: &str) -> Call {
        self.parameters.push((name, encode(value)));
        self.parameters.sort_unstable();
        self
    }

    /// Adds a parameter if it has a value.
    pub(crate) fn optional(self, name: &'static str, value: Option<&str>) -> Call {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    pub(crate) fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Call {
        match (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_ref())) {
            (Ok(name), Ok(value)) => drop(self.headers.insert(name, value)),
            _ => self.has_invalid_header = true,
        }
        self
    }

    pub(crate) fn headers<N: AsRef<str>, V: AsRef<[u8]>>(self, headers: impl IntoIterator<Item = (N, V)>) -> Call {
        headers.into_iter().fold(self, |call, (name, value)| call.header(name.as_ref(), value))
    }

    pub(crate) fn body(mut self, body: impl Into<Bytes>) -> Call {
        self.body = body.into();
        self
    }

    /// Sets the body and its `Content-MD5`, which S3 requires for most settings.
    pub(crate) fn document(self, body: impl Into<Bytes>) -> Call {
        let body = body.into();
        self.header("content-md5", Checksum::of(Algorithm::Md5, &body).to_base64()).body(body)
    }

    pub(crate) fn response_max_bytes(mut self, limit: usize) -> Call {
        self.response_max_bytes = limit;
        self
    }

    pub(crate) fn slow(mut self) -> Call {
        self.is_slow = true;
        self
    }

    /// The query as it is signed, and as it is sent.
    fn queries(&self) -> (String, String) {
        let pairs: Vec<String> = self.parameters.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let sent: Vec<&str> = pairs.iter().map(|pair| pair.trim_end_matches('=')).collect();
        (pairs.join("&"), sent.join("&"))
    }
}

/// A complete response.
pub(crate) struct Reply {
    pub(crate) operation: &'static str,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Reply {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }

    /// The XML document in the body, whose root must have one of these names.
    pub(crate) fn xml(&self, roots: &[&str]) -> Result<Element> {
        let root = Element::parse(&self.body).filter(|root| roots.contains(&root.name.as_str()));
        root.ok_or_else(|| self.malformed())
    }

    pub(crate) fn malformed(&self) -> Error {
        Error::Other(format!(
            "the response to {} is not valid; check that the profile's endpoint is the port of that API",
            self.operation
        ))
    }
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok().filter(|text| !text.is_empty())
}

/// An ETag without its quotes. Proxies that compress responses mark ETags as weak.
pub(crate) fn bare_etag(text: &str) -> &str {
    text.trim().trim_start_matches("W/").trim_matches('"')
}

// Signature Version 4.

const PAYLOAD_HASH: &str = "x-amz-content-sha256";

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// Encodes a key for a path. Slashes and dot segments are kept, because S3 does not normalise paths.
fn encode_path(key: &str) -> String {
    utf8_percent_encode(key, RESERVED_IN_PATH).to_string()
}

/// Encodes a name or a value for a query.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn header_value(text: &str) -> Result<HeaderValue> {
    HeaderValue::from_str(text).map_err(|_| Error::Other("a header value contains a control character".to_owned()))
}

/// The parts of a request that a signature covers, apart from its headers.
struct Target<'a> {
    service: &'a str,
    method: &'a str,
    /// The path as it is sent.
    path: &'a str,
    /// The encoded parameters in sorted order, each with an equals sign.
    query: &'a str,
    /// Whether header values are signed as they are, although the standard collapses their white space.
    keeps_spaces: bool,
}

/// Adds the date, the session token and the signature to headers that include `host` and [`PAYLOAD_HASH`].
fn sign(profile: &Profile, now_ms: u64, target: &Target<'_>, headers: &mut HeaderMap) -> Result<()> {
    let time = format!("{}Z", format_time(now_ms)[..19].replace(['-', ':'], ""));
    headers.insert("x-amz-date", header_value(&time)?);
    if let Some(token) = &profile.session_token {
        headers.insert("x-amz-security-token", header_value(token)?);
    }
    let is_signed = |name: &str| name.starts_with("x-amz-") || matches!(name, "host" | "content-md5" | "content-type");
    let signed = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    let mut signed: Vec<(&str, &[u8])> = signed.filter(|(name, _)| is_signed(name)).collect();
    signed.sort_unstable();
    let names = signed.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");

    let mut canonical = format!("{}\n{}\n{}\n", target.method, target.path, target.query).into_bytes();
    for (name, value) in signed {
        let words: Vec<&[u8]> = value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        canonical.extend_from_slice(name.as_bytes());
        canonical.push(b':');
        if target.keeps_spaces {
            canonical.extend_from_slice(value)
        } else {
            canonical.extend(words.join(&b' '))
        }
        canonical.push(b'\n');
    }
    canonical.extend_from_slice(format!("\n{names}\n").as_bytes());
    canonical.extend_from_slice(headers.get(PAYLOAD_HASH).map(HeaderValue::as_bytes).unwrap_or_default());

    let scope = [&time[..8], profile.region.as_str(), target.service, "aws4_request"];
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{}\n{}", scope.join("/"), sha256(&canonical));
    let mut key = format!("AWS4{}", profile.secret).into_bytes();
    for message in scope.into_iter().chain([text.as_str()]) {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), message.as_bytes());
        key = tag.as_ref().to_vec();
    }
    let access_key = &profile.access_key;
    let scope = scope.join("/");
    let signature = hex(&key);
    let authorization =
        format!("AWS4-HMAC-SHA256 Credential={access_key}/{scope}, SignedHeaders={names}, Signature={signature}");
    headers.insert(AUTHORIZATION, header_value(&authorization)?);
    Ok(())
}
