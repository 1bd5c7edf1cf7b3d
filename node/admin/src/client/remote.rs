//! The transport to the admin port of a node, which can be on another machine.

use std::path::Path;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::http::uri::Scheme;
use hyper::{Method, StatusCode, Uri};
use trellis_env::http::{Authorities, HttpClient, HttpError, check_url};
use trellis_env::{Env, secret_file};

use super::{ClientError, Route};
use crate::api::rules::Access;
use crate::routes;

const CHECK_URL: &str = "check that --admin-url names the admin port of a running node";

/// The routes that change the layout. They depend on state that only one node has, such as the staged changes, and a load
/// balancer could send the requests of one change to different nodes. The checks are included, so that a command fails
/// before its first change.
const LAYOUT_PATHS: [&str; 7] = [
    routes::CheckLayout::PATH,
    routes::StageLayout::PATH,
    routes::RevertLayout::PATH,
    routes::ApplyLayout::PATH,
    routes::AdoptLayout::PATH,
    routes::PreviewForcedLayout::PATH,
    routes::ForceLayout::PATH,
];

/// The URL of an admin port, to which a token can be sent safely. It has no trailing slash.
#[derive(Debug, Clone)]
pub struct AdminUrl {
    text: String,
    is_https: bool,
}

impl AdminUrl {
    /// Accepts HTTPS, and HTTP on the loopback interface. A path is the prefix under which a proxy serves the port.
    pub fn parse(text: &str) -> Result<AdminUrl, String> {
        check_url(text).map_err(|problem| format!("the value {problem}"))?;
        let uri: Uri = text.parse().map_err(|_| "the value is not a valid URL")?;
        // The connection would otherwise go to the default port.
        let has_invalid_port = uri.port().is_none() && uri.authority().is_some_and(|all| all.as_str() != all.host());
        if has_invalid_port || text.contains(['?', '#']) {
            return Err("the value must have the form https://HOST[:PORT][/PATH]".to_owned());
        }
        Ok(AdminUrl { text: text.trim_end_matches('/').to_owned(), is_https: uri.scheme() == Some(&Scheme::HTTPS) })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }
}

pub(super) struct Remote {
    url: AdminUrl,
    authorization: HeaderValue,
    http: HttpClient,
}

impl Remote {
    pub(super) fn new(url: &AdminUrl, token_file: &Path, ca_pem: Option<&str>) -> Result<Remote, String> {
        let authorities = ca_pem.map_or(Authorities::System, Authorities::Pem);
        let http = match HttpClient::new(&Env::real(), if url.is_https { authorities } else { Authorities::None }) {
            Err(HttpError::NoSystemAuthorities) => {
                return Err(
                    "this machine has no certificate authorities; install the package ca-certificates, or add \
                            --admin-ca-file"
                        .to_owned(),
                );
            }
            Err(error @ HttpError::AuthoritiesText) => return Err(format!("--admin-ca-file: {error}")),
            result => result.map_err(|error| format!("cannot load the certificate authorities: {error}"))?,
        };
        Ok(Remote { url: url.clone(), authorization: read_token(token_file)?, http })
    }

    pub(super) async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), ClientError> {
        if let Some(reason) = local_only_reason(&method, path) {
            return Err(ClientError::Remote(reason.to_owned()));
        }
        let request = hyper::Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url.text))
            .header(AUTHORIZATION, self.authorization.clone())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|error| ClientError::Remote(format!("cannot encode the request: {error}")))?;
        // A prompt blocks the runtime, and the server may have closed the idle connection meanwhile. The runtime must see
        // that before the request is written, so that it opens a new connection.
        tokio::task::yield_now().await;
        let response = self.http.send(request).await.map_err(|error| self.request_error(&error))?;
        let status = response.status();
        let body = response.into_body().collect().await.map_err(|error| self.no_response(error.to_string()))?;
        Ok((status, body.to_bytes()))
    }

    fn request_error(&self, error: &HttpError) -> ClientError {
        let problem = error.to_string();
        // The HTTP client reports only the text of a TLS error.
        if problem.contains("invalid peer certificate") {
            return ClientError::Remote(format!(
                "{problem}; use a host name of the certificate in --admin-url and, if a private authority has issued it, \
                 give the authority's certificate with --admin-ca-file"
            ));
        }
        self.no_response(format!("{problem}; {CHECK_URL}"))
    }

    /// The error for a response that is not one of the admin API.
    pub(super) fn foreign_response(&self, status: StatusCode, problem: &str) -> ClientError {
        let url = &self.url.text;
        if status.is_success() {
            ClientError::Remote(format!(
                "cannot decode the response of {url}: {problem}; {CHECK_URL} of the same version as this command"
            ))
        } else if status.is_server_error() {
            // A proxy may have forwarded the request before it failed.
            self.no_response(format!("status {status}; {CHECK_URL}"))
        } else {
            ClientError::Remote(format!("{url} returned the status {status}; {CHECK_URL}, with the right scheme"))
        }
    }

    pub(super) fn no_response(&self, problem: String) -> ClientError {
        ClientError::NoResponse { place: format!("at {}", self.url.text), problem }
    }
}

/// The header for the token in the first line of a file, which is where `trellis token create` prints it.
fn read_token(file: &Path) -> Result<HeaderValue, String> {
    let text = secret_file::read_provided(file)?;
    let token = text.lines().next().unwrap_or_default().trim();
    // Another file can contain another secret, which must not be sent.
    let header = token.starts_with("trellis.").then(|| HeaderValue::try_from(format!("Bearer {token}")).ok());
    header.flatten().ok_or_else(|| {
        format!("{} does not start with a token; create one with `trellis token create` on a node", file.display())
    })
}

/// Why a request must be sent through the admin socket, if it must.
fn local_only_reason(method: &Method, path: &str) -> Option<&'static str> {
    if let Access::Socket(reason) = Access::of(method, path) {
        Some(reason)
    } else if LAYOUT_PATHS.contains(&path) {
        Some("the layout cannot be changed with --admin-url, so nothing was changed; run this command on a node")
    } else if path == routes::FreeRetained::PATH {
        Some(
            "with --admin-url, a load balancer could select the node that loses its blocks; run this command on the node",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_has_a_valid_port_and_can_have_a_prefix() {
        for (text, expected) in [
            ("https://node.example.org:3904/", "https://node.example.org:3904"),
            ("https://example.org/trellis/", "https://example.org/trellis"),
            ("http://[::1]:3904", "http://[::1]:3904"),
        ] {
            assert_eq!(AdminUrl::parse(text).unwrap().as_str(), expected);
        }
        for text in
            ["", "example.org:3904", "https://example.org:99999", "https://example.org/?a", "https://example.org/#/"]
        {
            assert!(AdminUrl::parse(text).is_err(), "{text}");
        }
    }
}
