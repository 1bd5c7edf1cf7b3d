//! The client for HTTP requests to other services.

mod verifier;

use std::convert::Infallible;
use std::error::Error;
use std::iter::successors;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Incoming};
use hyper::rt::Executor;
use hyper::{Request, Response, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject};
use rustls::{ClientConfig, RootCertStore};

use crate::{Boxed, Env};
use verifier::Verifier;

/// The most headers in a response. The 2 KiB of user metadata of an S3 object can take several hundred.
const RESPONSE_HEADERS_MAX: usize = 1024;

/// An HTTP/1.1 client that keeps its connections open. It follows no redirects and uses no proxy.
pub struct HttpClient(Client<HttpsConnector<HttpConnector>, BoxedBody>);

/// The one type of request body, so that the library's client is compiled once.
type BoxedBody = UnsyncBoxBody<Bytes, Infallible>;

/// The certificate authorities that a client trusts.
#[derive(Clone, Copy)]
pub enum Authorities<'a> {
    /// None, for a client that only uses plain HTTP.
    None,
    /// Those of the operating system, or of `SSL_CERT_FILE` and `SSL_CERT_DIR` if one of these is set.
    System,
    /// Those in a PEM file.
    File(&'a Path),
    /// Those in PEM text.
    Pem(&'a str),
}

/// Why a client could not be created, or a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The operating system has no certificate authorities.
    #[error("no system certificate authorities were found; install the package ca-certificates, or set ca_file")]
    NoSystemAuthorities,
    /// A file of certificate authorities is unreadable.
    #[error("{}: {error}", file.display())]
    AuthoritiesFile {
        /// The file.
        file: PathBuf,
        /// The cause.
        error: pem::Error,
    },
    /// PEM text contains no usable certificate.
    #[error("the certificate authority is not a certificate in PEM format")]
    AuthoritiesText,
    /// TLS could not be configured.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    /// The request failed. It may have been executed.
    #[error("{server}: {cause}")]
    Request {
        /// The host, and the port if the URL has one.
        server: String,
        /// The innermost error.
        cause: String,
    },
}

impl HttpClient {
    /// Creates a client, and loads its certificate authorities.
    pub fn new(env: &Env, authorities: Authorities<'_>) -> Result<HttpClient, HttpError> {
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let tls = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(authorities.load()?))
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        let connector = connector.enable_http1().wrap_connector(tcp);
        let mut builder = Client::builder(NodeExecutor(env.clone()));
        builder.http1_max_headers(RESPONSE_HEADERS_MAX);
        Ok(HttpClient(builder.build(connector)))
    }

    /// Sends a request to its absolute URL. The caller sets the time limit.
    pub fn send<B>(&self, request: Request<B>) -> Boxed<'static, Result<Response<Incoming>, HttpError>>
    where
        B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
    {
        self.send_boxed(request.map(BoxedBody::new))
    }

    fn send_boxed(&self, request: Request<BoxedBody>) -> Boxed<'static, Result<Response<Incoming>, HttpError>> {
        let authority = request.uri().authority().map_or("", |authority| authority.as_str());
        // An error must not show the password in a URL.
        let server = authority.rsplit('@').next().unwrap_or_default().to_owned();
        let response = self.0.request(request);
        Box::pin(async move {
            response.await.map_err(|error| {
                let causes = successors(Some(&error as &dyn Error), |error| (*error).source());
                let cause = causes.last().unwrap_or(&error).to_string();
                HttpError::Request { server, cause }
            })
        })
    }
}

impl Authorities<'_> {
    fn load(self) -> Result<Verifier, HttpError> {
        let certificates = match self {
            Authorities::None => Vec::new(),
            Authorities::System => match rustls_native_certs::load_native_certs().certs {
                certificates if certificates.is_empty() => return Err(HttpError::NoSystemAuthorities),
                certificates => certificates,
            },
            Authorities::File(file) => {
                CertificateDer::pem_file_iter(file).and_then(Iterator::collect).map_err(|error| {
                    let file = file.to_owned();
                    HttpError::AuthoritiesFile { file, error }
                })?
            }
            Authorities::Pem(text) => CertificateDer::pem_slice_iter(text.as_bytes())
                .collect::<Result<_, _>>()
                .map_err(|_| HttpError::AuthoritiesText)?,
        };
        let mut store = RootCertStore::empty();
        // Some bundles contain obsolete certificates that cannot be parsed.
        store.add_parsable_certificates(certificates.iter().cloned());
        if store.is_empty() && matches!(self, Authorities::Pem(_)) {
            return Err(HttpError::AuthoritiesText);
        }
        let configured = if matches!(self, Authorities::System) { Vec::new() } else { certificates };
        Ok(Verifier::new(store, configured))
    }
}

/// Checks that a URL uses HTTPS, or HTTP on the loopback interface. The error continues a sentence about the URL.
pub fn check_url(url: &str) -> Result<(), String> {
    let uri: Uri = url.parse().map_err(|_| "is not a valid URL")?;
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        return Err("must not contain a user name or a password".to_owned());
    }
    let host = uri.host().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_loopback = host == "localhost" || address.is_ok_and(|address| address.is_loopback());
    match uri.scheme_str() {
        Some("https") if !host.is_empty() => Ok(()),
        Some("http") if is_loopback => Ok(()),
        Some(_) | None => {
            Err("must start with https://; plain HTTP is allowed only on the loopback interface".to_owned())
        }
    }
}

/// Runs the library's connections as tasks of the node.
#[derive(Clone)]
struct NodeExecutor(Env);

impl Executor<Boxed<'static, ()>> for NodeExecutor {
    fn execute(&self, task: Boxed<'static, ()>) {
        self.0.spawner.spawn("http", task);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_allowed_only_on_loopback() {
        for url in ["https://id.example.org/a", "http://localhost:8080", "http://127.0.0.2/", "http://[::1]:1/"] {
            assert_eq!(check_url(url), Ok(()), "{url}");
        }
        for url in [
            "http://id.example.org",
            "http://localhost.example.org",
            "http://localhost@id.example.org",
            "https://user:password@id.example.org",
            "ftp://localhost",
            "localhost",
            "",
        ] {
            assert!(check_url(url).is_err(), "{url}");
        }
    }
}
