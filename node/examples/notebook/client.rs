//! Signed HTTP requests. S3 and K2V use the same access key and AWS Signature Version 4, with different service names.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::hmac;
use reqwest::{Certificate, Method, StatusCode, Url};
use time::OffsetDateTime;
use time::macros::format_description;

use crate::Result;
use crate::crypto::hex;

/// How long the server holds a poll when nothing changes.
pub(crate) const POLL_TIMEOUT_S: u64 = 60;
/// The timeout of a request. It is longer than a poll, and long enough to transfer an attachment.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of one bucket, for either S3 or K2V.
pub(crate) struct Client {
    http: reqwest::Client,
    service: &'static str,
    bucket_url: String,
    region: String,
    key_id: String,
    secret: String,
}

impl Client {
    /// Reads the credentials from the environment, and the server's URL from the variable named `endpoint`.
    pub(crate) fn from_env(service: &'static str, endpoint: &str, bucket: &str) -> Result<Client> {
        let variable = |name: &str| std::env::var(name).map_err(|_| format!("set {name}; see `notebook --help`"));
        let url = Url::parse(&variable(endpoint)?).ok().filter(Url::has_host);
        let url = url.ok_or(format!("{endpoint} must be a URL, such as http://127.0.0.1:3900"))?;
        // This fails only if the provider is already installed.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let mut http = reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT);
        if let Ok(path) = variable("AWS_CA_BUNDLE") {
            let bundle = std::fs::read(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
            http = http.tls_certs_only(Certificate::from_pem_bundle(&bundle)?);
        } else if url.scheme() == "http" {
            // Do not load the system's certificates, which may not be installed.
            http = http.tls_certs_only([]);
        }
        Ok(Client {
            http: http.timeout(REQUEST_TIMEOUT).build()?,
            service,
            bucket_url: format!("{}/{bucket}", url.as_str().trim_end_matches('/')),
            region: variable("AWS_REGION")?,
            key_id: variable("AWS_ACCESS_KEY_ID")?,
            secret: variable("AWS_SECRET_ACCESS_KEY")?,
        })
    }

    /// Sends a request and returns the response body. It returns `None` if a GET finds nothing or a poll times out.
    ///
    /// `target` is the path and query after the bucket. It must already be in canonical form: this application has at most
    /// one query parameter, and no characters that need percent-encoding.
    pub(crate) async fn send(&self, method: Method, target: &str, body: Vec<u8>) -> Result<Option<Vec<u8>>> {
        let url = Url::parse(&format!("{}{target}", self.bucket_url))?;
        let time =
            OffsetDateTime::now_utc().format(format_description!("[year][month][day]T[hour][minute][second]Z"))?;
        let hash = hex(digest(&SHA256, &body).as_ref());
        let request = self.http.request(method.clone(), url.clone());
        let request = request
            .header("authorization", self.authorization(&method, &url, &time, &hash))
            .header("x-amz-content-sha256", hash)
            .header("x-amz-date", time)
            .header("accept", "application/json")
            .header("content-length", body.len());
        let response = request.body(body).send().await?;
        let status = response.status();
        let body = response.bytes().await?;
        match status {
            StatusCode::NOT_MODIFIED => Ok(None),
            StatusCode::NOT_FOUND if method == Method::GET => Ok(None),
            _ if status.is_success() => Ok(Some(body.into())),
            _ => Err(format!("{method} {url} returned {status}: {}", String::from_utf8_lossy(&body)).into()),
        }
    }

    fn authorization(&self, method: &Method, url: &Url, time: &str, hash: &str) -> String {
        let names = "host;x-amz-content-sha256;x-amz-date";
        let host = url.authority();
        let path = url.path();
        let query = url.query().unwrap_or_default();
        let headers = format!("host:{host}\nx-amz-content-sha256:{hash}\nx-amz-date:{time}\n");
        let request = format!("{method}\n{path}\n{query}\n{headers}\n{names}\n{hash}");
        let request_hash = hex(digest(&SHA256, request.as_bytes()).as_ref());
        let scope = format!("{}/{}/{}/aws4_request", &time[..8], self.region, self.service);
        let message = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request_hash}");
        // Each HMAC is the key of the next. The last one is the signature.
        let mut key = format!("AWS4{}", self.secret).into_bytes();
        for input in scope.split('/').chain([message.as_str()]) {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), input.as_bytes());
            key = tag.as_ref().to_vec();
        }
        let key_id = &self.key_id;
        let signature = hex(&key);
        format!("AWS4-HMAC-SHA256 Credential={key_id}/{scope}, SignedHeaders={names}, Signature={signature}")
    }
}
