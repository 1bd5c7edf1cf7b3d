//! A connection that can be read ahead, and whose input can be put back.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size of one read ahead.
const CHUNK_BYTES: usize = 4 << 10;

pub(crate) struct Rewind<C> {
    connection: C,
    /// Input that is returned before any further input of the connection.
    unread: Bytes,
}

impl<C: AsyncRead + Unpin> Rewind<C> {
    pub(crate) fn new(connection: C) -> Rewind<C> {
        Rewind { connection, unread: Bytes::new() }
    }

    /// Puts a copy of `bytes` in front of the input.
    pub(crate) fn put_back(&mut self, bytes: &[u8]) {
        self.unread = [bytes, &self.unread].concat().into();
    }

    /// Returns at least `length` bytes of input without consuming them, or `None` if the connection ends first.
    pub(crate) async fn peek(&mut self, length: usize) -> Option<&[u8]> {
        while self.unread.len() < length {
            poll_fn(|cx| self.poll_read_ahead(cx)).await?;
        }
        Some(&self.unread)
    }

    fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<Option<()>> {
        let mut chunk = [MaybeUninit::uninit(); CHUNK_BYTES];
        let mut buffer = ReadBuf::uninit(&mut chunk);
        let read = ready!(Pin::new(&mut self.connection).poll_read(cx, &mut buffer));
        self.unread = [&self.unread, buffer.filled()].concat().into();
        Poll::Ready((read.is_ok() && !buffer.filled().is_empty()).then_some(()))
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Rewind<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            return Pin::new(&mut self.connection).poll_read(cx, buffer);
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..length]);
        self.unread.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Rewind<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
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
