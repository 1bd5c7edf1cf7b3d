//! The limit on the unsent data that the kernel buffers for a connection.
//!
//! Without a limit, the kernel buffers megabytes for each client that does not read, and they count towards the memory
//! limit of a container. A low limit wakes the sender of a fast download more often, so a few downloads get a higher one.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::activity::Activity;
use super::unread::ReceiveBuffer;

pub(super) const UNSENT_MAX_BYTES: u32 = 128 << 10;
/// The higher limit. It is the size of the largest chunks of a download, which are then written at once.
const DOWNLOAD_UNSENT_MAX_BYTES: u32 = 512 << 10;

/// The connections that may have the higher limit.
static DOWNLOADS: Semaphore = Semaphore::const_new(32);

/// A connection whose limit is raised while it sends a download. Its [unread data](super::unread) is limited too.
pub(crate) struct AdaptiveLimit<C> {
    connection: C,
    socket: fn(&C) -> &TcpStream,
    activity: Activity,
    permit: Option<SemaphorePermit<'static>>,
    receive_buffer: ReceiveBuffer,
}

/// Sets the limit. A connection also works without it, so errors are ignored.
pub(super) fn set_limit(stream: &TcpStream, bytes: u32) {
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes);
    #[cfg(not(target_os = "linux"))]
    let _ = (stream, bytes);
}

impl<C> AdaptiveLimit<C> {
    pub(crate) fn new(connection: C, socket: fn(&C) -> &TcpStream, activity: &Activity) -> AdaptiveLimit<C> {
        AdaptiveLimit {
            connection,
            socket,
            activity: activity.clone(),
            permit: None,
            receive_buffer: ReceiveBuffer::default(),
        }
    }

    fn adapt(&mut self) {
        if !self.activity.is_downloading() {
            if self.permit.take().is_some() {
                set_limit((self.socket)(&self.connection), UNSENT_MAX_BYTES);
            }
        } else if self.permit.is_none()
            && let Ok(permit) = DOWNLOADS.try_acquire()
        {
            self.permit = Some(permit);
            set_limit((self.socket)(&self.connection), DOWNLOAD_UNSENT_MAX_BYTES);
        }
    }
}

/// Resets an evicted connection. After an orderly close, the kernel would keep its unsent data for minutes.
impl<C> Drop for AdaptiveLimit<C> {
    fn drop(&mut self) {
        if self.activity.has_abandoned_response() {
            let _ = socket2::SockRef::from((self.socket)(&self.connection)).set_linger(Some(Duration::ZERO));
        }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for AdaptiveLimit<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let limit = &mut *self;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut limit.connection).poll_read(cx, buffer))?;
        let bytes = buffer.filled().len() - before;
        let stream = (limit.socket)(&limit.connection);
        limit.receive_buffer.record_read(bytes, stream, &limit.activity);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for AdaptiveLimit<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.adapt();
        Pin::new(&mut self.connection).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.adapt();
        Pin::new(&mut self.connection).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use hyper::{Response, Version};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn evicted_connection_is_reset_only_if_its_response_is_incomplete() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (is_blocked, expected) in [(false, Ok(0)), (true, Err(io::ErrorKind::ConnectionReset))] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let activity = Activity::new(1, 1);
            let (stream, _) = listener.accept().await.unwrap();
            if is_blocked {
                activity.record_blocked();
            }
            activity.evict();
            drop(AdaptiveLimit::new(stream, |stream| stream, &activity));
            assert_eq!(client.read(&mut [0]).await.map_err(|error| error.kind()), expected);
        }
    }

    #[tokio::test]
    async fn limit_is_raised_only_during_a_download() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let activity = Activity::new(1, 1);
        let mut connection = AdaptiveLimit::new(stream, |stream| stream, &activity);
        let mut limit = || {
            connection.adapt();
            let socket = socket2::SockRef::from(&connection.connection);
            socket.tcp_notsent_lowat().unwrap()
        };
        let response = Response::builder().header("content-length", 1 << 30).body(());
        let download = activity.open_request(Version::HTTP_11, Default::default()).attach_to(response.unwrap());
        assert_eq!(limit(), DOWNLOAD_UNSENT_MAX_BYTES);
        drop(download);
        assert_eq!(limit(), UNSENT_MAX_BYTES);
    }
}
