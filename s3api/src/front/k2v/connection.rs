//! Connections of the K2V port, which are parked while a poll waits.
//!
//! The HTTP library keeps more than 16 KiB of buffers for each HTTP/1 connection, and they cannot be made smaller.
//! While a poll waits, the connection is therefore taken out of the library, and only its socket is kept. When the
//! response is ready, the socket is handed back with a placeholder request in front of its input, and the library sends
//! the response to that request. Polls over HTTP/2 share their connection and are not parked.

use std::convert::Infallible;
use std::future::{pending, poll_fn, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use hyper::body::Incoming;
use hyper::header::CONNECTION;
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper::{Request, Response, Version};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use trellis_locks::Mutex;

use super::{K2v, Progress};
use crate::front::closing::{before_first_request, supervise};
use crate::front::protocol::HEADERS_MAX;
use crate::front::serve::{self, RequestHandler as _, Stream, prepare_response};
use crate::http::connection::activity::{Activity, OpenBody};
use crate::http::connection::footprint::RequestSize;
use crate::http::connection::local;
use crate::http::connection::peer::Peer;
use crate::http::connection::rewind::Rewind;
use crate::http::connection::socket::Socket;
use crate::http::response::ResponseBody;

/// How the preface of HTTP/2 starts. No request of HTTP/1 has this method.
const HTTP_2_PREFACE: &[u8] = b"PRI";
/// How much pipelined input is read from a parked connection in order to notice that the client has disconnected.
const READ_AHEAD_MAX_BYTES: usize = 8 << 10;

type OpenResponse = Response<OpenBody<ResponseBody>>;

/// A poll that is waiting.
struct Parked {
    response: BoxFuture<'static, OpenResponse>,
    /// A request with the same version and keep-alive behaviour as the poll.
    placeholder: &'static str,
}

/// The service of one connection from when it is handed to the HTTP library until it is parked or closed.
struct Session {
    handler: K2v,
    peer: Peer,
    activity: Activity,
    /// The response to the placeholder request, if the connection was parked.
    resumed: Mutex<Option<Box<OpenResponse>>>,
    parked: Arc<Mutex<Option<Parked>>>,
}

/// Serves the requests of one connection.
pub(in crate::front) async fn serve_requests(
    handler: &K2v,
    connection: Stream,
    peer: Peer,
    activity: Activity,
    shutdown: Shared<BoxFuture<'static, ()>>,
) {
    // The futures of all states but the parked one are boxed, so that they take no memory in that state.
    let mut connection = Rewind::new(connection);
    let start = connection.peek(HTTP_2_PREFACE.len());
    let start = Box::pin(before_first_request(start, &activity, shutdown.clone())).await;
    match start.flatten().map(|start| start.starts_with(HTTP_2_PREFACE)) {
        None => return,
        Some(true) => {
            let handler = Arc::new(handler.clone());
            return serve::serve_requests(handler, Box::new(connection), peer, activity, Box::pin(shutdown)).await;
        }
        Some(false) => {}
    }
    let mut resumed = None;
    loop {
        let session = Session {
            handler: handler.clone(),
            peer,
            activity: activity.clone(),
            resumed: Mutex::new(resumed),
            parked: Arc::default(),
        };
        let Some((socket, parked)) = Box::pin(session.run(connection, shutdown.clone())).await else {
            return;
        };
        connection = socket;
        activity.record_parked();
        resumed = tokio::select! {
            response = parked.response => Some(Box::new(response)),
            () = disconnected(&mut connection) => return,
            () = activity.evicted() => return,
        };
        connection.put_back(parked.placeholder.as_bytes());
    }
}

/// Returns when the client of a parked connection has disconnected.
async fn disconnected(connection: &mut Rewind<impl AsyncRead + AsyncWrite + Unpin>) {
    // Flush first, because the TLS layer can still buffer the end of the previous response.
    if connection.flush().await.is_ok() && connection.peek(READ_AHEAD_MAX_BYTES).await.is_some() {
        pending().await
    }
}

impl Session {
    /// Serves requests until one of them must wait. Returns `None` if the connection has ended.
    async fn run(
        self,
        connection: Rewind<Stream>,
        shutdown: impl Future<Output = ()>,
    ) -> Option<(Rewind<Stream>, Parked)> {
        let handler = self.handler.clone();
        let activity = self.activity.clone();
        let parked = Arc::clone(&self.parked);
        let socket = TokioIo::new(Socket::new(connection, activity.clone()));
        let mut http = http1::Builder::new()
            .header_read_timeout(None)
            .max_buf_size(handler.config().header_max_bytes)
            .max_headers(HEADERS_MAX)
            .serve_connection(socket, self);
        let parked = {
            let close = http1::Connection::graceful_shutdown;
            let mut serving = pin!(supervise(Pin::new(&mut http), close, handler.config(), &activity, shutdown));
            poll_fn(|cx| match serving.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(None),
                // The library's buffer must not hold a part of the previous response.
                Poll::Pending => match parked.lock().take_if(|_| !activity.is_blocked()) {
                    Some(parked) => Poll::Ready(Some(parked)),
                    None => Poll::Pending,
                },
            })
            .await?
        };
        let parts = http.into_parts();
        let mut connection = parts.io.into_inner().into_inner();
        connection.put_back(&parts.read_buf);
        Some((connection, parked))
    }
}

impl Service<Request<Incoming>> for Session {
    type Response = OpenResponse;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<OpenResponse, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        if let Some(response) = self.resumed.lock().take() {
            return Box::pin(ready(Ok(*response)));
        }
        let client = self.handler.config().proxies.client(self.peer, request.headers());
        request.extensions_mut().insert(client);
        let requires_tls = local::requires_tls(&self.peer, &request);
        let handler = self.handler.clone();
        let activity = self.activity.clone();
        let parked = Arc::clone(&self.parked);
        let version = request.version();
        let placeholder = placeholder(&request);
        Box::pin(async move {
            let open = activity.open_request(version, RequestSize::of(&request));
            if requires_tls {
                return Ok(prepare_response(local::rejection(), version, &activity, open));
            }
            match handler.start(request, &activity).await {
                Progress::Done(response) => Ok(prepare_response(response, version, &activity, open)),
                Progress::Waiting(response) => {
                    let response =
                        Box::pin(response.map(move |response| prepare_response(response, version, &activity, open)));
                    *parked.lock() = Some(Parked { response, placeholder });
                    pending().await
                }
            }
        })
    }
}

fn placeholder(request: &Request<Incoming>) -> &'static str {
    let values = request.headers().get_all(CONNECTION).into_iter();
    let mut options = values.flat_map(|value| value.to_str().unwrap_or_default().split(','));
    if request.version() < Version::HTTP_11 {
        "GET / HTTP/1.0\r\n\r\n"
    } else if options.any(|option| option.trim().eq_ignore_ascii_case("close")) {
        "GET / HTTP/1.1\r\nconnection: close\r\n\r\n"
    } else {
        "GET / HTTP/1.1\r\n\r\n"
    }
}
