//! Interim responses, which keep a client waiting while a slow store finishes its upload.
//!
//! Socket buffers accept several megabytes, so a client finishes sending long before a store on a slow link has
//! replicated them. boto3 and the AWS CLI then wait for only 60 seconds. Each `100 Continue` restarts that timeout.
//!
//! HTTP/1.1 allows any number of interim responses, but some proxies and Go's client reject repeated ones. They are
//! therefore sent only to the clients that need them.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::header::{EXPECT, USER_AGENT};
use hyper::{Method, Request, Version};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

const INTERVAL: Duration = Duration::from_secs(20);
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
/// Parts of the `User-Agent` of the clients that get interim responses.
const USER_AGENTS: [&str; 2] = ["Botocore/", "aws-cli/"];

/// A handle that makes one connection send interim responses. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Interim {
    is_due: Arc<AtomicBool>,
}

impl Interim {
    /// The connection's handle, if the request is an upload whose client needs interim responses.
    pub(crate) fn for_request<B>(&self, request: &Request<B>) -> Option<Interim> {
        let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
        let is_needed = request.method() == Method::PUT
            && request.version() == Version::HTTP_11
            && header(EXPECT).is_some_and(|expect| expect.eq_ignore_ascii_case("100-continue"))
            && header(USER_AGENT).is_some_and(|agent| USER_AGENTS.iter().any(|name| agent.contains(name)));
        is_needed.then(|| self.clone())
    }

    /// Sends interim responses until `response` is ready. It must run in the task of the connection, where the HTTP
    /// library flushes the socket after each poll.
    pub(crate) async fn send_until<T>(self, response: impl Future<Output = T>) -> T {
        let mut response = pin!(response);
        loop {
            let result = timeout(INTERVAL, &mut response).await;
            self.is_due.store(result.is_err(), Ordering::Relaxed);
            if let Ok(response) = result {
                return response;
            }
        }
    }

    /// Wraps the socket of the connection.
    pub(crate) fn socket<S>(&self, inner: S) -> InterimSocket<S> {
        InterimSocket { inner, interim: self.clone(), unwritten: &[] }
    }
}

/// A socket that inserts interim responses. It starts one only in a flush, which is when the HTTP library has no partly
/// written message.
pub(crate) struct InterimSocket<S> {
    inner: S,
    interim: Interim,
    unwritten: &'static [u8],
}

impl<S: AsyncWrite + Unpin> InterimSocket<S> {
    fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unwritten.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(cx, self.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unwritten = &self.unwritten[written..],
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for InterimSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for InterimSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_finish(cx))?;
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_finish(cx))?;
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unwritten.is_empty() && self.interim.is_due.swap(false, Ordering::Relaxed) {
            self.unwritten = CONTINUE;
        }
        ready!(self.poll_finish(cx))?;
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use hyper::Response;
    use hyper::body::Incoming;
    use hyper::server::conn::http1::Builder;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// The number of interim responses before the response to an upload that takes 70 seconds.
    async fn interim_responses(headers: &str) -> usize {
        // The buffer is shorter than an interim response, so that each one takes several writes.
        let (mut client, server) = duplex(16);
        let interim = Interim::default();
        let socket = TokioIo::new(interim.socket(server));
        let service = service_fn(|request: Request<Incoming>| {
            let interim = interim.for_request(&request);
            async move {
                let storing = tokio::time::sleep(Duration::from_secs(70));
                match interim {
                    Some(interim) => interim.send_until(storing).await,
                    None => storing.await,
                }
                Ok::<_, Infallible>(Response::new(String::new()))
            }
        });
        let request = format!("PUT /b/k HTTP/1.1\r\nConnection: close\r\n{headers}\r\n\r\n");
        let mut received = String::new();
        let exchange = async {
            client.write_all(request.as_bytes()).await.unwrap();
            client.read_to_string(&mut received).await.unwrap();
        };
        let (served, ()) = tokio::join!(Builder::new().serve_connection(socket, service), exchange);
        served.unwrap();
        let last = received.trim_start_matches("HTTP/1.1 100 Continue\r\n\r\n");
        assert!(last.starts_with("HTTP/1.1 200") && !last.contains("Continue"), "{received}");
        (received.len() - last.len()) / CONTINUE.len()
    }

    #[tokio::test(start_paused = true)]
    async fn only_clients_that_need_them_get_interim_responses() {
        for (headers, expected) in [
            ("Expect: 100-continue\r\nUser-Agent: Boto3/1.40 Botocore/1.40", 3),
            ("Expect: 100-continue\r\nUser-Agent: rclone/v1.60", 0),
            ("User-Agent: aws-cli/2.31", 0),
        ] {
            assert_eq!(interim_responses(headers).await, expected, "{headers}");
        }
    }
}
