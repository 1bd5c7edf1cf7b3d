//! TCP options for peer connections.

use std::io;

use tokio::net::TcpStream;

/// Sets the options of a new connection.
pub(crate) fn tune(socket: &TcpStream) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    tune_for_slow_links(socket);
    socket.set_nodelay(true)
}

/// The connection also works without these options, so errors are ignored.
#[cfg(target_os = "linux")]
fn tune_for_slow_links(socket: &TcpStream) {
    /// Data in the kernel's buffer can be neither overtaken nor withdrawn, so the rest waits in the send queue.
    const UNSENT_MAX_BYTES: u32 = 64 << 10;

    let options = socket2::SockRef::from(socket);
    let _ = options.set_tcp_notsent_lowat(UNSENT_MAX_BYTES);
    // BBR tolerates random loss, and keeps the router's queue short. On loopback, its pacing would only cost CPU time.
    if socket
        .peer_addr()
        .is_ok_and(|peer| !peer.ip().to_canonical().is_loopback())
    {
        let _ = options.set_tcp_congestion(b"bbr");
    }
}
