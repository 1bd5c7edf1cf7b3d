//! Listening ports, with or without TLS.

use tokio::net::TcpListener;

use super::tls::Certificates;

/// A TCP listener and its TLS certificates, if any.
#[derive(Debug)]
pub struct Port {
    pub(crate) listener: TcpListener,
    pub(crate) certificates: Option<Certificates>,
}

impl Port {
    /// Creates a port that serves TLS if `certificates` is given, and plain HTTP otherwise. Clients on this machine can
    /// use plain HTTP in both cases, unless they forward requests for other machines.
    pub fn new(listener: TcpListener, certificates: Option<Certificates>) -> Port {
        Port { listener, certificates }
    }

    /// The URL of the listener. Its host may be `0.0.0.0` or `[::]`.
    pub fn url(&self) -> String {
        let address = self.listener.local_addr();
        let address = address.expect("a socket that listens has an address");
        match self.certificates {
            Some(_) => format!("https://{address}"),
            None => format!("http://{address}"),
        }
    }
}

/// Creates a port that serves plain HTTP.
impl From<TcpListener> for Port {
    fn from(listener: TcpListener) -> Port {
        Port::new(listener, None)
    }
}
