//! Binding a listener, and the advice if that fails.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpListener;

use crate::node::StartError;

/// Listens on an address. `purpose` appears in the error message.
pub async fn listen(address: SocketAddr, purpose: &'static str) -> Result<TcpListener, StartError> {
    let listener = TcpListener::bind(address).await;
    listener.map_err(|source| StartError::Listen { address, purpose, source })
}

/// The next step after a failure to listen.
pub(crate) fn advice(error: &io::Error) -> &'static str {
    let kind = error.kind();
    if kind == io::ErrorKind::PermissionDenied {
        "a port below 1024 needs the capability CAP_NET_BIND_SERVICE, which deploy/trellis.service grants. Run the \
         node with that unit, or choose a higher port"
    } else if kind == io::ErrorKind::AddrInUse {
        "stop the process that uses this address, or choose another address"
    } else if kind == io::ErrorKind::AddrNotAvailable {
        "this machine does not have that IP address. Choose one that `ip address` lists, or 0.0.0.0 for all of them. \
         If the address belongs to a VPN, start the VPN first"
    } else {
        "choose another address"
    }
}
