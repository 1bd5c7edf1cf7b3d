//! The socket of a connection: it tells the front door of every byte, and ends in an order that lets the last answer
//! arrive.
//!
//! A socket that is closed while the client still writes answers with a reset, and the client's system throws away what it
//! has received but not read: the answer. So the socket says that nothing more comes, reads on for a moment, and closes then
//! (RFC 9112, section 9.6).

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::activity::Activity;
use super::yielding::{TURN_BYTES, end_turn};

/// How much is read behind an answer: more than clients send in one piece that write everything before they read (the SDK
/// for Ruby begins parts at 100 MB), and what 100 Mbit/s carry in [`READ_ON_MAX_MS`].
pub(crate) const READ_ON_MAX_BYTES: usize = 128 << 20;
/// For how long.
pub(crate) const READ_ON_MAX_MS: u64 = 10_000;
/// How much is read at once of what nobody wants.
const PIECE_BYTES: usize = 16 << 10;

pub(crate) struct Socket<C> {
    connection: C,
    activity: Activity,
    farewell: Option<Farewell>,
    /// Sent since the last turn ended.
    turn_bytes: usize,
}

/// Everything is said; the client may have more to say.
struct Farewell {
    end: Pin<Box<Sleep>>,
    bytes: usize,
}

impl<C> Socket<C> {
    pub(crate) fn new(connection: C, activity: Activity) -> Socket<C> {
        Socket {
            connection,
            activity,
            farewell: None,
            turn_bytes: 0,
        }
    }

    pub(crate) fn into_inner(self) -> C {
        self.connection
    }

    fn told(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        match written {
            Poll::Pending => self.activity.blocked(),
            Poll::Ready(_) => self.activity.sent(),
        }
        if let Poll::Ready(Ok(bytes)) = written {
            self.turn_bytes += bytes;
        }
        if self.turn_bytes >= TURN_BYTES {
            self.turn_bytes = 0;
            if self.activity.is_downloading() {
                end_turn();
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
            self.activity.received();
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write(cx, bytes);
        self.told(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write_vectored(cx, bytes);
        self.told(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let socket = &mut *self;
        if socket.farewell.is_none() {
            ready!(Pin::new(&mut socket.connection).poll_shutdown(cx))?;
            if !socket.activity.may_be_sending() {
                return Poll::Ready(Ok(()));
            }
        }
        let farewell = socket.farewell.get_or_insert_with(Farewell::new);
        farewell.poll(&mut socket.connection, cx).map(Ok)
    }
}

impl Farewell {
    fn new() -> Farewell {
        Farewell {
            end: Box::pin(sleep(Duration::from_millis(READ_ON_MAX_MS))),
            bytes: 0,
        }
    }

    /// Reads on until the client has said everything, or enough.
    fn poll(&mut self, connection: &mut (impl AsyncRead + Unpin), cx: &mut Context<'_>) -> Poll<()> {
        let mut piece = [MaybeUninit::uninit(); PIECE_BYTES];
        while self.bytes < READ_ON_MAX_BYTES && self.end.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::uninit(&mut piece);
            let read = ready!(Pin::new(&mut *connection).poll_read(cx, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
            self.bytes += buffer.filled().len();
        }
        Poll::Ready(())
    }
}
