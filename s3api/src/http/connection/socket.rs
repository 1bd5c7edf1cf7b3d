//! A socket wrapper that reports all transfers to [`Activity`], and closes in a way that lets the last response arrive.
//!
//! Closing a socket while the client is still writing causes a TCP reset, and the client's kernel then discards the
//! unread response. The wrapper therefore performs a lingering close: it shuts down its write side, reads and discards
//! input for a limited time, and only then closes (RFC 9112, section 9.6).

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Sleep, sleep};

use super::activity::Activity;
use super::unsent::{UNSENT_MAX_BYTES, set_limit};
use super::yielding::{YIELD_INTERVAL_BYTES, maybe_yield};

/// The maximum input that is discarded after a response. It exceeds the request sizes of clients that write everything
/// before they read (the AWS SDK for Ruby switches to multipart uploads at 100 MB), and what 100 Mbit/s transfer in
/// [`LINGER_MAX_MS`].
pub(crate) const LINGER_MAX_BYTES: usize = 128 << 20;
/// The maximum time for which input is discarded after a response.
pub(crate) const LINGER_MAX_MS: u64 = 10_000;
/// The size of the buffer for discarded input.
const DISCARD_BUFFER_BYTES: usize = 16 << 10;

/// Sets the options of a client's connection. It also works without them, so errors are ignored.
pub(crate) fn tune(stream: &TcpStream) {
    // Disable Nagle's algorithm, so that small responses do not wait for the acknowledgement of earlier ones.
    let _ = stream.set_nodelay(true);
    set_limit(stream, UNSENT_MAX_BYTES);
}

/// Lengthens the queue of the connections that a listener has yet to accept, up to the limit of the system. The default
/// of 128 overflows when one client opens many connections, and other clients then retransmit for seconds.
pub(crate) fn lengthen_backlog(listener: &TcpListener) {
    let _ = socket2::SockRef::from(listener).listen(4096);
}

pub(crate) struct Socket<C> {
    connection: C,
    activity: Activity,
    linger: Option<Linger>,
    /// The bytes sent since the last opportunity to yield the CPU.
    bytes_since_yield: usize,
}

/// The state of a lingering close: the write side is shut down, but the client may still be sending.
struct Linger {
    deadline: Pin<Box<Sleep>>,
    discarded_bytes: usize,
}

impl<C> Socket<C> {
    pub(crate) fn new(connection: C, activity: Activity) -> Socket<C> {
        Socket { connection, activity, linger: None, bytes_since_yield: 0 }
    }

    pub(crate) fn into_inner(self) -> C {
        self.connection
    }

    fn record_write(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match written {
            Poll::Pending => self.activity.record_blocked(),
            Poll::Ready(Ok(bytes)) => self.activity.record_sent(bytes),
            Poll::Ready(Err(_)) => self.activity.record_sent(0),
        }
        if let Poll::Ready(Ok(bytes)) = written {
            self.bytes_since_yield += bytes;
        }
        if self.bytes_since_yield >= YIELD_INTERVAL_BYTES {
            self.bytes_since_yield = 0;
            if self.activity.is_downloading() {
                maybe_yield();
            }
        }
        written
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Socket<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.connection).poll_read(cx, buffer))?;
        if buffer.filled().len() > before {
            self.activity.record_received(buffer.filled().len() - before);
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write(cx, bytes);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write_vectored(cx, bytes);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket = &mut *self;
        if socket.linger.is_none() {
            ready!(Pin::new(&mut socket.connection).poll_shutdown(cx))?;
            if !socket.activity.may_be_sending() {
                return Poll::Ready(Ok(()));
            }
        }
        let linger = socket.linger.get_or_insert_with(Linger::new);
        linger.poll(&mut socket.connection, cx).map(Ok)
    }
}

impl Linger {
    fn new() -> Linger {
        Linger { deadline: Box::pin(sleep(Duration::from_millis(LINGER_MAX_MS))), discarded_bytes: 0 }
    }

    /// Discards input until the client closes the connection or a limit is reached.
    fn poll(&mut self, connection: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<()> {
        let mut scratch = [MaybeUninit::uninit(); DISCARD_BUFFER_BYTES];
        while self.discarded_bytes < LINGER_MAX_BYTES && self.deadline.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::uninit(&mut scratch);
            let read = ready!(Pin::new(&mut *connection).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
            self.discarded_bytes += buffer.filled().len();
        }
        Poll::Ready(())
    }
}
