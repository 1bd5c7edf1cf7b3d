//! Spells the names of HTTP/1 response headers as AWS does: `Content-Length` and `ETag`, but `x-amz-meta-colour`.
//!
//! HTTP allows any case, but some clients match the standard names exactly, and boto3 returns the names of metadata as it
//! receives them. The HTTP library can only capitalise all names or none, so they are changed on the way to the socket.
//!
//! A body is never inspected. With vectored writes, the library keeps headers in a separate buffer, and accepts a response
//! only after it has written the previous body. The first slice of its next write therefore contains only headers.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use hyper::Version;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum number of slices in a write that contains headers. The library retries with the rest.
const SLICES_MAX: usize = 16;
/// The size of the buffer that a connection keeps between responses.
const RETAINED_MAX_BYTES: usize = 1024;

/// A handle that reports the start of each response to the socket of one connection. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct HeaderCase {
    has_new_headers: Arc<AtomicBool>,
}

impl HeaderCase {
    /// Must be called in the poll that returns a response to the HTTP library.
    pub(crate) fn start_response(&self, version: Version) {
        self.has_new_headers.store(version < Version::HTTP_2, Ordering::Relaxed);
    }

    /// Wraps the socket of the connection.
    pub(crate) fn socket<S>(&self, inner: S) -> HeaderCaseSocket<S> {
        HeaderCaseSocket { inner, handle: self.clone(), unwritten: Vec::new() }
    }
}

/// A socket that capitalises the names of response headers.
pub(crate) struct HeaderCaseSocket<S> {
    inner: S,
    handle: HeaderCase,
    /// The capitalised copy of the first bytes that the library has yet to write.
    unwritten: Vec<u8>,
}

impl<S: AsyncRead + Unpin> AsyncRead for HeaderCaseSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeaderCaseSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        debug_assert!(self.unwritten.is_empty(), "HTTP/1 uses only vectored writes");
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket = self.get_mut();
        let copied = socket.unwritten.len();
        let has_new_headers = socket.handle.has_new_headers.swap(false, Ordering::Relaxed);
        let Some(headers) = slices.first().filter(|_| has_new_headers || copied > 0) else {
            return Pin::new(&mut socket.inner).poll_write_vectored(cx, slices);
        };
        // After a partial write, the slice starts with the copied bytes. Headers of pipelined responses can follow.
        socket.unwritten.extend_from_slice(&headers[copied..]);
        capitalize_names(&mut socket.unwritten[copied..]);
        let count = slices.len().min(SLICES_MAX);
        let mut replaced = [IoSlice::new(&socket.unwritten); SLICES_MAX];
        replaced[1..count].copy_from_slice(&slices[1..count]);
        let written = ready!(Pin::new(&mut socket.inner).poll_write_vectored(cx, &replaced[..count]))?;
        socket.unwritten.drain(..written.min(headers.len()));
        socket.unwritten.shrink_to(RETAINED_MAX_BYTES);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

/// Capitalises the header names that do not start with `x-`. The first line is a status line.
fn capitalize_names(mut rest: &mut [u8]) {
    while let Some(end) = memchr::memchr(b'\n', rest) {
        rest = &mut rest[end + 1..];
        if rest.starts_with(b"etag:") {
            rest[..2].make_ascii_uppercase();
        } else if !rest.starts_with(b"x-") {
            let mut starts_word = true;
            for byte in rest.iter_mut().take_while(|byte| !matches!(**byte, b':' | b' ' | b'\r')) {
                if starts_word {
                    byte.make_ascii_uppercase();
                }
                starts_word = *byte == b'-';
            }
        }
    }
}
