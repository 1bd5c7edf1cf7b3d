//! Determines the address and scheme of a client behind trusted reverse proxies.
//!
//! Any client can send forwarding headers. They are therefore used only on connections from a trusted proxy, and only
//! the entries that trusted proxies wrote are used: each proxy appends the address of its own client.

use std::net::{IpAddr, SocketAddr};

use hyper::header::HeaderMap;
use serde::{Deserialize, Serialize};

use super::network::Network;
use super::peer::Peer;

const FORWARDED: &str = "forwarded";
const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// Whether a request has a header that proxies add. Any client can send one, so this must not affect permissions.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    let names = [FORWARDED_FOR, FORWARDED_PROTO, FORWARDED, "via", "x-real-ip"];
    names.into_iter().any(|name| headers.contains_key(name))
}

/// The trusted reverse proxies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    /// The networks from which trusted proxies connect.
    pub trusted: Vec<Network>,
    /// The header that these proxies set. Other forwarding headers are ignored, because proxies pass them through from
    /// clients.
    pub header: ProxyHeader,
}

/// The headers in which proxies report the client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProxyHeader {
    /// `X-Forwarded-For`, and `X-Forwarded-Proto` for the scheme.
    #[default]
    XForwardedFor,
    /// `Forwarded` (RFC 7239).
    Forwarded,
}

/// One entry of a forwarding header.
#[derive(Debug, Clone, Copy, Default)]
struct Hop {
    /// `None` if the proxy did not report a valid address.
    address: Option<IpAddr>,
    secure: Option<bool>,
}

impl Proxies {
    /// The original client of a request that arrived on a connection from `peer`.
    pub(crate) fn client(&self, peer: Peer, headers: &HeaderMap) -> Peer {
        if !self.is_trusted(peer.address) {
            return peer;
        }
        let mut hops = match self.header {
            ProxyHeader::XForwardedFor => parse_forwarded_for(headers, peer),
            ProxyHeader::Forwarded => parse_forwarded(headers),
        };
        let mut client = peer;
        while let Some(hop) = hops.pop().filter(|_| self.is_trusted(client.address)) {
            client = Peer { address: hop.address, secure: hop.secure.unwrap_or(client.secure), ..Peer::default() };
        }
        client
    }

    fn is_trusted(&self, address: Option<IpAddr>) -> bool {
        address.is_some_and(|address| self.trusted.iter().any(|network| network.contains(address)))
    }
}

/// The comma-separated values of a header, across all its lines.
fn header_values<'h>(headers: &'h HeaderMap, name: &str) -> Vec<&'h str> {
    let lines = headers.get_all(name).iter().map(|line| line.to_str().unwrap_or_default());
    lines.flat_map(|line| line.split(',')).map(str::trim).collect()
}

fn parse_forwarded_for(headers: &HeaderMap, proxy: Peer) -> Vec<Hop> {
    let schemes = header_values(headers, FORWARDED_PROTO);
    // Proxies normally replace this header. If it has several values, the request is secure only if all are `https`.
    let secure = (!schemes.is_empty()).then(|| schemes.iter().all(|scheme| is_https(scheme)));
    let hop = |text: &&str| Hop { address: parse_address(text), secure };
    let hops: Vec<Hop> = header_values(headers, FORWARDED_FOR).iter().map(hop).collect();
    if hops.is_empty() {
        // The proxy reported at most the scheme.
        vec![Hop { address: proxy.address, secure }]
    } else {
        hops
    }
}

fn parse_forwarded(headers: &HeaderMap) -> Vec<Hop> {
    let hop = |text: &&str| {
        let mut hop = Hop::default();
        for (name, value) in text.split(';').filter_map(|pair| pair.split_once('=')) {
            let value = value.trim().trim_matches('"');
            match name.trim().to_ascii_lowercase().as_str() {
                "for" => hop.address = parse_address(value),
                "proto" => hop.secure = Some(is_https(value)),
                _ => {}
            }
        }
        hop
    };
    header_values(headers, FORWARDED).iter().map(hop).collect()
}

fn is_https(scheme: &str) -> bool {
    scheme.eq_ignore_ascii_case("https")
}

/// Parses an IP address with an optional port.
fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let with_port = || text.parse::<SocketAddr>().map(|address| address.ip());
    let address = bare.parse().or_else(|_| with_port()).ok()?;
    Some(IpAddr::to_canonical(&address))
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    /// The client of a request from 10.0.0.1, where 10.0.0.0/8 and ::1 are trusted.
    fn client(header: ProxyHeader, headers: &[(&'static str, &'static str)]) -> (String, bool) {
        client_from("10.0.0.1", header, headers)
    }

    fn client_from(from: &str, header: ProxyHeader, headers: &[(&'static str, &'static str)]) -> (String, bool) {
        let trusted = ["10.0.0.0/8", "::1"].map(|network| network.parse().unwrap()).into();
        let pairs = headers.iter();
        let pairs = pairs.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        let mut headers = HeaderMap::new();
        pairs.for_each(|(name, value)| _ = headers.append(name, value));
        let peer = Peer { address: from.parse().ok(), ..Peer::default() };
        let client = Proxies { trusted, header }.client(peer, &headers);
        let address = client.address.map_or("?".to_owned(), |address| address.to_string());
        (address, client.secure)
    }

    #[test]
    fn client_is_the_last_hop_that_is_not_a_trusted_proxy() {
        let client_for = |lines: &[(&'static str, &'static str)]| client(ProxyHeader::XForwardedFor, lines);
        let plain = |address: &str| (address.to_owned(), false);
        assert_eq!(client_for(&[]), plain("10.0.0.1"));
        assert_eq!(client_for(&[("x-forwarded-for", "192.0.2.1")]), plain("192.0.2.1"));
        // The client forged the first entry.
        assert_eq!(client_for(&[("x-forwarded-for", "10.0.0.9, 192.0.2.1, 10.0.0.2")]), plain("192.0.2.1"));
        let lines = [("x-forwarded-for", "192.0.2.7"), ("x-forwarded-for", "[2001:db8::1]:443, ::1")];
        assert_eq!(client_for(&lines), plain("2001:db8::1"));
        assert_eq!(client_for(&[("x-forwarded-for", "192.0.2.1, unknown")]), plain("?"));
        assert_eq!(client_for(&[("x-forwarded-for", "10.0.0.3:80")]), plain("10.0.0.3"));
        let secure = [("x-forwarded-for", "192.0.2.1"), ("x-forwarded-proto", "https")];
        assert_eq!(client_for(&secure), ("192.0.2.1".to_owned(), true));
        assert_eq!(client_for(&secure[1..]), ("10.0.0.1".to_owned(), true));
    }

    #[test]
    fn forwarded_header_is_used_only_if_configured() {
        let lines = [
            ("forwarded", "for=192.0.2.9;proto=http"),
            ("forwarded", "For=\"[2001:db8::1]:47\";Proto=https;by=10.0.0.1, for=10.0.0.2;proto=http"),
            ("x-forwarded-for", "192.0.2.1"),
        ];
        assert_eq!(client(ProxyHeader::Forwarded, &lines), ("2001:db8::1".to_owned(), true));
        assert_eq!(client(ProxyHeader::XForwardedFor, &lines), ("192.0.2.1".to_owned(), false));
    }

    #[test]
    fn forwarding_headers_from_untrusted_peers_are_ignored() {
        let lines = [("x-forwarded-for", "10.0.0.5"), ("x-forwarded-proto", "https")];
        let untrusted = client_from("192.0.2.66", ProxyHeader::XForwardedFor, &lines);
        assert_eq!(untrusted, ("192.0.2.66".to_owned(), false));
    }
}
