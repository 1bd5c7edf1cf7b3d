//! The client at the other end of a connection.

use std::net::IpAddr;

use rustls::ProtocolVersion;
use tokio::net::TcpStream;

/// The origin of a request. Every request has it among its extensions: `extensions.get::<Peer>()`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    /// The address of the client; `None` if it is unknown, as for an in-process connection.
    pub(crate) address: Option<IpAddr>,
    /// Whether the client uses TLS.
    pub(crate) secure: bool,
    /// The TLS version, such as `1.3`; unknown for a client behind a proxy.
    pub(crate) tls_version: Option<&'static str>,
    /// The port of the connection, if it has certificates but this [local client](super::local) uses plain HTTP.
    pub(crate) bypassed_tls_port: Option<u16>,
}

impl Peer {
    /// The client that opened this connection.
    pub(crate) fn from_stream(stream: &TcpStream) -> Peer {
        let address = stream.peer_addr().ok();
        Peer::from_address(address.map(|address| address.ip()))
    }

    /// The same client after a TLS handshake.
    pub(crate) fn with_tls(self, version: Option<ProtocolVersion>) -> Peer {
        let names = [(ProtocolVersion::TLSv1_2, "1.2"), (ProtocolVersion::TLSv1_3, "1.3")];
        let found = names.into_iter().find(|(candidate, _)| Some(*candidate) == version);
        Peer { secure: true, tls_version: found.map(|(_, name)| name), ..self }
    }

    /// Converts an IPv4-mapped address to IPv4, so that a client has the same address on IPv4 and IPv6 listeners.
    fn from_address(address: Option<IpAddr>) -> Peer {
        Peer {
            address: address.map(|address| address.to_canonical()),
            secure: false,
            tls_version: None,
            bypassed_tls_port: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv4_mapped_address_equals_its_ipv4_address() {
        let [plain, mapped] = ["192.0.2.1", "::ffff:192.0.2.1"].map(|text| Peer::from_address(text.parse().ok()));
        assert_eq!(plain, mapped);
    }
}
