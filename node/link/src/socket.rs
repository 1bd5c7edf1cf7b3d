//! TCP options for peer connections.

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;

/// Sets the options of a new connection.
pub(crate) fn tune(socket: &TcpStream) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    tune_for_slow_links(socket);
    socket.set_nodelay(true)
}

/// Makes the kernel close a connection whose other side has vanished. No probe is sent while heartbeats arrive.
pub(crate) fn keep_alive(socket: &TcpStream) -> io::Result<()> {
    const FIRST_PROBE_AFTER: Duration = Duration::from_secs(120);

    socket2::SockRef::from(socket).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(FIRST_PROBE_AFTER))
}

/// Sets the options that help on slow links. The connection also works without them, so errors are ignored.
#[cfg(target_os = "linux")]
fn tune_for_slow_links(socket: &TcpStream) {
    /// The limit on unsent data in the kernel's buffer, where it can be neither overtaken nor withdrawn. Further data
    /// waits in the connection's own send queue.
    const UNSENT_MAX_BYTES: u32 = 64 << 10;

    let options = socket2::SockRef::from(socket);
    let _ = options.set_tcp_notsent_lowat(UNSENT_MAX_BYTES);
    // BBR tolerates random loss, and keeps the router's queue short. On loopback, its pacing would only cost CPU time.
    if socket.peer_addr().is_ok_and(|peer| !peer.ip().to_canonical().is_loopback()) {
        let _ = options.set_tcp_congestion(b"bbr");
    }
}
