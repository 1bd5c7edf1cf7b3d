//! Binding a listener, and the advice if that fails.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpListener;

use crate::start::node::StartError;

/// Listens on an address. `purpose` appears in the error message.
pub async fn listen(address: SocketAddr, purpose: &'static str) -> Result<TcpListener, StartError> {
    let listener = TcpListener::bind(address).await;
    listener.map_err(|source| StartError::Listen {
        address,
        purpose,
        source,
    })
}

/// The next step after a failure to listen.
pub(super) fn advice(error: &io::Error) -> &'static str {
    match error.kind() == io::ErrorKind::PermissionDenied {
        true => {
            "a port below 1024 needs the capability CAP_NET_BIND_SERVICE, which deploy/trellis.service grants. Run the \
             node with that unit, or choose a higher port"
        }
        false => "stop the process that uses this address, or choose another address",
    }
}
