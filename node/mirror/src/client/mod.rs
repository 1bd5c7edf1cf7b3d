//! Signed requests to one service of one store.

mod body;
mod call;
mod sign;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use trellis_env::http::{Authorities, HttpClient, HttpError};
use trellis_env::{Boxed, Env};

use crate::error::{Error, Rejection, Result};
use crate::options::Options;
use crate::profile::{Endpoint, Profile};
use crate::session::Session;
use crate::xml::Element;
use body::Content;
pub(crate) use body::{Download, Payload, StoredBody};
pub(crate) use call::{Call, DOCUMENT_MAX_BYTES, Reply, bare_etag, header};
pub(crate) use sign::encode;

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
        })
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
        let hash = sign::sha256(&call.body);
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
        path += &sign::encode_path(&call.key);

        let mut headers = call.headers.clone();
        headers.insert("host", sign::header_value(&host)?);
        headers.insert(sign::PAYLOAD_HASH, sign::header_value(hash)?);
        let user_agent = concat!("trellis-mirror/", env!("CARGO_PKG_VERSION"));
        headers.insert("user-agent", sign::header_value(user_agent)?);
        headers.entry("accept-encoding").or_insert(sign::header_value("identity")?);
        if call.method == Method::PUT || call.method == Method::POST {
            headers.insert("content-length", length.into());
        }
        let (signed_query, query) = call.queries();
        let target = sign::Target {
            service: self.service,
            method: call.method.as_str(),
            path: &path,
            query: &signed_query,
            keeps_spaces: call.keeps_spaces,
        };
        sign::sign(&self.profile, self.session.now_ms(), &target, &mut headers)?;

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
