//! The listener for peer connections, which accepts IPv6 if peers dial the node at an IPv6 address.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpListener, lookup_host};
use trellis_link::tcp::listen_dual_stack;

use crate::node::{StartError, listen};

const PURPOSE: &str = "peer connections";
/// How long the start of a node may wait for its own name to resolve.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Listens on `address`. A wildcard address includes IPv6 if it is `[::]`, or if the node's `advertised` address is or
/// resolves to an IPv6 address. It always includes IPv4.
pub async fn open(address: SocketAddr, advertised: Option<&str>) -> Result<TcpListener, StartError> {
    if !address.ip().is_unspecified() || address.is_ipv4() && !has_ipv6(advertised).await {
        return listen(address, PURPOSE).await;
    }
    match listen_dual_stack(address.port()) {
        Ok(listener) => Ok(listener),
        Err(error) => {
            let listener = listen((Ipv4Addr::UNSPECIFIED, address.port()).into(), PURPOSE).await?;
            tracing::warn!(%error, "cannot listen on IPv6; accepting peer connections only over IPv4");
            Ok(listener)
        }
    }
}

async fn has_ipv6(address: Option<&str>) -> bool {
    let Some(address) = address else { return false };
    match tokio::time::timeout(LOOKUP_TIMEOUT, lookup_host(address)).await {
        Ok(Ok(mut resolved)) => resolved.any(|socket_address| socket_address.is_ipv6()),
        Ok(Err(_)) | Err(_) => false,
    }
}
