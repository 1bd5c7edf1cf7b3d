//! Plain HTTP from this machine on a port that has certificates.
//!
//! A certificate is rarely valid for `127.0.0.1`, so local clients such as the backup cannot use TLS at that address, and
//! their traffic does not leave the machine. A proxy or tunnel also connects from this machine, so each request is
//! checked for signs of one. That check prevents accidental exposure. It grants no permissions, because a client can
//! choose its headers.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue};
use hyper::{Request, Response, StatusCode, Version};
use tokio::net::TcpStream;

use super::peer::Peer;
use super::proxy::is_forwarded;
use super::tls::HANDSHAKE_RECORD;
use crate::http::response::ResponseBody;

const REJECTION: &str = "This port requires TLS: use https:// instead of http://. Plain HTTP is accepted only from the \
                         node's machine, at 127.0.0.1 or localhost, and not through a proxy.\n";

/// The local port of a connection, if its client is on this machine and does not start a TLS handshake. Waits for the
/// first byte of such a client.
pub(crate) async fn plain_connection_port(stream: &TcpStream) -> Option<u16> {
    let local = stream.local_addr().ok()?;
    let client = stream.peer_addr().ok()?.ip();
    if !client.to_canonical().is_loopback() && client != local.ip() {
        return None;
    }
    let mut first = [0];
    let length = stream.peek(&mut first).await.ok()?;
    (length > 0 && first != [HANDSHAKE_RECORD]).then_some(local.port())
}

/// Whether a request must be rejected, because it has bypassed TLS and may come from another machine. `peer` is the
/// client of the connection, not the one that a proxy reports.
pub(crate) fn requires_tls<B>(peer: &Peer, request: &Request<B>) -> bool {
    let Some(port) = peer.bypassed_tls_port else {
        return false;
    };
    let authority = request.uri().authority().map(|authority| authority.as_str());
    let host = authority.or_else(|| request.headers().get(HOST)?.to_str().ok());
    let own_address = peer.address.map(|address| SocketAddr::new(address, port));
    // By default, nginx replaces the host and adds no header, but it uses HTTP/1.0.
    request.version() < Version::HTTP_11
        || is_proxied(request.headers())
        || !host.is_some_and(|host| is_local_host(host, own_address))
}

fn is_proxied(headers: &HeaderMap) -> bool {
    is_forwarded(headers) || headers.contains_key("x-forwarded-host")
}

/// Whether the host of a request is `own_address`, or a name or address that is valid only on this machine.
fn is_local_host(host: &str, own_address: Option<SocketAddr>) -> bool {
    if own_address.is_some() && host.parse::<SocketAddr>().ok() == own_address {
        return true;
    }
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        Some(_) | None => host,
    };
    match name.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => name.rsplit('.').next().is_some_and(|label| label.eq_ignore_ascii_case("localhost")),
    }
}

/// The response to a request that [requires TLS](requires_tls).
pub(crate) fn rejection() -> Response<ResponseBody> {
    let body = Full::new(Bytes::from_static(REJECTION.as_bytes()));
    let mut response = Response::new(body.map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = StatusCode::BAD_REQUEST;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
