//! Accepting connections, enforcing their limits, and shutting them down gracefully.

use std::collections::HashMap;
use std::convert::Infallible;
use std::future::{Future, pending, ready};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, DATE, HeaderValue};
use hyper::service::Service;
use hyper::{Request, Response, Version};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::sleep;
use tracing::warn;

use super::S3Server;
use super::closing::{before_first_request, supervise};
use super::k2v::{self, K2v};
use super::protocol::http_builder;
use crate::http::budget::http2;
use crate::http::clock;
use crate::http::connection::activity::{Activity, OpenBody, OpenRequest};
use crate::http::connection::arrivals::Arrivals;
use crate::http::connection::descriptors::move_outside_reserve;
use crate::http::connection::downloads;
use crate::http::connection::footprint::RequestSize;
use crate::http::connection::header_case::HeaderCase;
use crate::http::connection::interim::Interim;
use crate::http::connection::local;
use crate::http::connection::peer::Peer;
use crate::http::connection::port::Port;
use crate::http::connection::socket::{Socket, lengthen_backlog, tune};
use crate::http::connection::tls::Certificates;
use crate::http::connection::unsent::AdaptiveLimit;
use crate::http::response::ResponseBody;
use crate::s3::config::S3ServerConfig;
use crate::s3::server::ServerState;

/// The backoff when the process has no file descriptors left, or no connection can be evicted for a new one.
const ACCEPT_BACKOFF_MS: u64 = 100;
/// Each port accepts this many connections even if that uses the file descriptors reserved for storage and peers, so
/// that a crowded port cannot block the others.
const CONNECTIONS_MIN: usize = 8;

/// The request handler of a port.
pub(super) trait RequestHandler: Send + Sync + 'static {
    /// The configuration with the connection limits.
    fn config(&self) -> &S3ServerConfig;

    /// Handles one request.
    fn respond_to<'a>(&'a self, request: Request<Incoming>, activity: &'a Activity) -> ResponseFuture<'a>;

    /// The K2V API, if the port serves nothing else. While a long poll waits, its connection is taken out of the HTTP
    /// library (*parked*) to save memory.
    fn as_k2v(&self) -> Option<&K2v> {
        None
    }
}

pub(super) type ResponseFuture<'a> = BoxFuture<'a, Response<ResponseBody>>;

/// A plain or encrypted connection. It is boxed, so that the HTTP library is compiled for only one type.
pub(super) type Stream = Box<dyn Transport>;

pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<C: AsyncRead + AsyncWrite + Unpin + Send> Transport for C {}

/// The connections of one port.
struct Connections {
    handler: Arc<dyn RequestHandler>,
    certificates: Option<Certificates>,
    /// Becomes `true` when the shutdown delay starts. The channel closes when the server stops.
    draining: watch::Receiver<bool>,
    arrivals: Arrivals,
    tasks: JoinSet<()>,
    activities: HashMap<Id, Activity>,
    /// The number of connections when the limit was last logged as reached.
    warned_at_count: Option<usize>,
}

impl RequestHandler for Arc<ServerState> {
    fn config(&self) -> &S3ServerConfig {
        &self.config
    }

    fn respond_to<'a>(&'a self, request: Request<Incoming>, activity: &'a Activity) -> ResponseFuture<'a> {
        Box::pin(self.handle(request, activity))
    }
}

impl S3Server {
    /// Serves the listeners until `shutdown` completes, and then for [`S3ServerConfig::shutdown_delay_ms`], during
    /// which responses instruct clients to close their connections. After that, no connections are accepted, idle ones
    /// are closed, and requests in progress have [`S3ServerConfig::shutdown_grace_ms`] to finish. Dropping the future
    /// aborts all connections immediately.
    pub async fn serve(&self, listeners: Vec<TcpListener>, shutdown: impl Future<Output = ()>) {
        let ports = listeners.into_iter().map(Port::from);
        self.serve_ports(ports.collect(), shutdown).await;
    }

    /// Like [`S3Server::serve`], on ports that may use TLS.
    pub async fn serve_ports(&self, mut ports: Vec<Port>, shutdown: impl Future<Output = ()>) {
        // Many clients wait for `100 Continue` before they upload, and the HTTP library sends it only in HTTP/1.1.
        for certificates in ports.iter_mut().filter_map(|port| port.certificates.as_mut()) {
            *certificates = certificates.preferring_http1();
        }
        serve(Arc::new(Arc::clone(&self.state)), ports, shutdown).await;
    }

    /// Serves one connection over any byte stream, until it closes or `shutdown` completes.
    pub async fn serve_connection<C>(&self, connection: C, shutdown: impl Future<Output = ()>)
    where
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        serve_connection(Arc::new(Arc::clone(&self.state)), Box::new(connection), shutdown).await;
    }
}

/// Serves one connection until it closes or `shutdown` completes.
pub(super) async fn serve_connection(
    handler: Arc<dyn RequestHandler>,
    stream: Stream,
    shutdown: impl Future<Output = ()>,
) {
    let (stop, stopped) = oneshot::channel();
    let serving = serve_stream(handler, stream, stopped);
    let signal = pin!(async {
        shutdown.await;
        drop(stop);
        pending::<()>().await;
    });
    select(signal, serving).await;
}

/// Serves one connection until it closes or the sender of `stopped` is dropped.
fn serve_stream(
    handler: Arc<dyn RequestHandler>,
    stream: Stream,
    stopped: oneshot::Receiver<()>,
) -> BoxFuture<'static, ()> {
    let activity = new_activity(handler.config());
    serve_requests(handler, stream, Peer::default(), activity, Box::pin(stopped.map(drop)))
}

/// Serves the ports as [`S3Server::serve`] does.
pub(super) async fn serve(handler: Arc<dyn RequestHandler>, ports: Vec<Port>, shutdown: impl Future<Output = ()>) {
    let (start_draining, draining) = watch::channel(false);
    let mut listeners = spawn_listeners(&handler, ports, draining);
    shutdown.await;
    let delay_ms = handler.config().shutdown_delay_ms;
    if delay_ms > 0 {
        start_draining.send_replace(true);
        sleep(Duration::from_millis(delay_ms)).await;
    }
    drop(start_draining);
    while listeners.join_next().await.is_some() {}
}

fn spawn_listeners(
    handler: &Arc<dyn RequestHandler>,
    ports: Vec<Port>,
    draining: watch::Receiver<bool>,
) -> JoinSet<()> {
    let mut listeners = JoinSet::new();
    for port in ports {
        lengthen_backlog(&port.listener);
        let connections = Connections::new(Arc::clone(handler), port.certificates, draining.clone());
        listeners.spawn(connections.accept(port.listener));
    }
    listeners
}

/// Performs the TLS handshake if the connection needs one, and then serves the connection.
async fn handshake_and_serve(
    handler: Arc<dyn RequestHandler>,
    stream: TcpStream,
    certificates: Option<Certificates>,
    activity: Activity,
    shutdown: BoxFuture<'static, ()>,
) {
    let mut peer = Peer::from_stream(&stream);
    let shutdown = shutdown.shared();
    if certificates.is_some() {
        let first_byte = before_first_request(local::plain_connection_port(&stream), &activity, shutdown.clone());
        let Some(port) = Box::pin(first_byte).await else {
            return;
        };
        peer.bypassed_tls_port = port;
    }
    let stream: Stream = match certificates.filter(|_| peer.bypassed_tls_port.is_none()) {
        None => Box::new(AdaptiveLimit::new(stream, |stream| stream, &activity)),
        Some(certificates) => {
            activity.record_tls();
            // The future is boxed, so that a connection does not keep the state of the handshake.
            let handshake = Box::pin(before_first_request(certificates.accept(stream), &activity, shutdown.clone()));
            let Some(stream) = handshake.await.flatten() else {
                return;
            };
            peer = peer.with_tls(stream.get_ref().1.protocol_version());
            Box::new(AdaptiveLimit::new(stream, |stream| stream.get_ref().0, &activity))
        }
    };
    match handler.as_k2v() {
        Some(k2v) => k2v::connection::serve_requests(k2v, stream, peer, activity, shutdown).await,
        None => serve_requests(handler, stream, peer, activity, Box::pin(shutdown)).await,
    }
}

/// Serves the requests of one connection.
pub(super) fn serve_requests(
    handler: Arc<dyn RequestHandler>,
    connection: Stream,
    peer: Peer,
    activity: Activity,
    shutdown: BoxFuture<'static, ()>,
) -> BoxFuture<'static, ()> {
    Box::pin(drive_connection(handler, connection, peer, activity, shutdown))
}

// The compiler cannot prove that this future is `Send` if it names the trait object in `Stream`.
async fn drive_connection(
    handler: Arc<dyn RequestHandler>,
    connection: impl Transport + 'static,
    peer: Peer,
    activity: Activity,
    shutdown: impl Future<Output = ()>,
) {
    let config = handler.config();
    let builder = http_builder(config);
    let interim = Interim::default();
    let header_case = HeaderCase::default();
    let socket = header_case.socket(interim.socket(Socket::new(connection, activity.clone())));
    let service =
        RequestService { handler: Arc::clone(&handler), peer, activity: activity.clone(), interim, header_case };
    let connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
    supervise(connection, |connection| connection.graceful_shutdown(), config, &activity, shutdown).await;
}

/// The service that handles the requests of one connection.
struct RequestService {
    handler: Arc<dyn RequestHandler>,
    peer: Peer,
    activity: Activity,
    interim: Interim,
    header_case: HeaderCase,
}

impl Service<Request<Incoming>> for RequestService {
    type Response = Response<OpenBody<ResponseBody>>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        let client = self.handler.config().proxies.client(self.peer, request.headers());
        request.extensions_mut().insert(client);
        let requires_tls = local::requires_tls(&self.peer, &request);
        let handler = Arc::clone(&self.handler);
        let activity = self.activity.clone();
        let interim = self.interim.for_request(&request);
        let header_case = self.header_case.clone();
        Box::pin(async move {
            let version = request.version();
            let is_multiplexed = version == Version::HTTP_2 && activity.has_open_request();
            let open = activity.open_request(version, RequestSize::of(&request));
            let slot = match is_multiplexed.then(|| http2::admit(client.address, handler.config().connections_max)) {
                Some(None) => return Ok(prepare_response(http2::rejection(), version, &activity, open)),
                slot => slot.flatten(),
            };
            let responding: ResponseFuture<'_> =
                if requires_tls { Box::pin(ready(local::rejection())) } else { handler.respond_to(request, &activity) };
            let response = match interim {
                Some(interim) => Box::pin(interim.send_until(responding)).await,
                None => responding.await,
            };
            header_case.start_response(version);
            Ok(prepare_response(http2::hold(response, slot), version, &activity, open))
        })
    }
}

/// Prepares a response for the HTTP library. Its request stays open until the body has been sent.
pub(super) fn prepare_response(
    mut response: Response<ResponseBody>,
    version: Version,
    activity: &Activity,
    open: OpenRequest,
) -> Response<OpenBody<ResponseBody>> {
    if activity.must_announce_close(version) {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    // Set `Date` here. The library caches that header until the clock passes it, so it would keep a future date after
    // the clock is set back.
    response.headers_mut().insert(DATE, clock::date_header(clock::system()));
    open.attach_to(response)
}

impl Connections {
    fn new(
        handler: Arc<dyn RequestHandler>,
        certificates: Option<Certificates>,
        draining: watch::Receiver<bool>,
    ) -> Connections {
        Connections {
            handler,
            certificates,
            draining,
            arrivals: Arrivals::default(),
            tasks: JoinSet::new(),
            activities: HashMap::new(),
            warned_at_count: None,
        }
    }

    async fn accept(mut self, listener: TcpListener) {
        // A connection that was accepted while the port was at its limit.
        let mut waiting: Option<TcpStream> = None;
        loop {
            waiting = waiting.and_then(|stream| self.admit(stream).err());
            let accepted = tokio::select! {
                changed = self.draining.changed() => match changed {
                    Ok(()) => {
                        self.activities.values().for_each(Activity::close_gracefully);
                        continue;
                    }
                    Err(_) => break,
                },
                Some(joined) = self.tasks.join_next_with_id() => {
                    self.remove_finished(joined);
                    continue;
                }
                accepted = self.arrivals.accept(&listener), if waiting.is_none() => accepted,
                () = sleep(Duration::from_millis(ACCEPT_BACKOFF_MS)), if waiting.is_some() => {
                    self.evict_connection();
                    continue;
                }
            };
            match accepted {
                Ok((stream, _)) => waiting = self.admit(stream).inspect_err(|_| self.evict_connection()).err(),
                Err(error) if is_connection_error(&error) => {}
                Err(_) => {
                    self.evict_connection();
                    sleep(Duration::from_millis(ACCEPT_BACKOFF_MS)).await;
                }
            }
        }
        self.drain_backlog(listener);
        while self.tasks.join_next().await.is_some() {}
    }

    /// Accepts the connections in the backlog, which would otherwise be reset, and closes the listener.
    fn drain_backlog(&mut self, listener: TcpListener) {
        let Ok(listener) = listener.into_std() else { return };
        while self.has_capacity()
            && let Ok((stream, _)) = listener.accept()
        {
            let stream = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream));
            stream.into_iter().for_each(|stream| self.spawn_connection(stream));
        }
    }

    /// Starts to serve a connection, or returns it if it has to wait.
    fn admit(&mut self, stream: TcpStream) -> Result<(), TcpStream> {
        let stream = match self.tasks.len() {
            _ if !self.has_capacity() => return Err(stream),
            ..CONNECTIONS_MIN => stream,
            _ => move_outside_reserve(stream)?,
        };
        self.spawn_connection(stream);
        Ok(())
    }

    fn has_capacity(&self) -> bool {
        self.tasks.len() < self.handler.config().connections_max
    }

    fn spawn_connection(&mut self, stream: TcpStream) {
        tune(&stream);
        let activity = new_activity(self.handler.config());
        self.arrivals.add(&activity);
        if *self.draining.borrow() {
            activity.close_gracefully();
        }
        let handler = self.handler.clone();
        let certificates = self.certificates.clone();
        let mut stopped = self.draining.clone();
        let task_activity = activity.clone();
        let shutdown = Box::pin(async move { while stopped.changed().await.is_ok() {} });
        let connection = Box::pin(handshake_and_serve(handler, stream, certificates, task_activity, shutdown));
        let downloads = self.handler.config().downloads.clone();
        let task = self.tasks.spawn(downloads::run(connection, activity.clone(), downloads));
        self.activities.insert(task.id(), activity);
    }

    fn remove_finished(&mut self, joined: Result<(Id, ()), JoinError>) {
        let id = joined.map_or_else(|error| error.id(), |(id, ())| id);
        self.activities.remove(&id);
        // Rearm the warning once the connections have halved, so that it is logged per overload and not per client.
        self.warned_at_count = self.warned_at_count.filter(|count| self.tasks.len() > count / 2);
    }

    /// Closes the best candidate for eviction. If there is none, the new connection has to wait.
    fn evict_connection(&mut self) {
        let connections = self.tasks.len();
        if self.warned_at_count.is_none() {
            self.warned_at_count = Some(connections);
            warn!(connections, "connection limit reached; closing the longest-idle connections to accept new ones");
        }
        let candidates =
            self.activities.values().filter_map(|activity| Some((activity.eviction_priority()?, activity)));
        if let Some((_, activity)) = candidates.max_by_key(|(priority, _)| *priority) {
            activity.evict();
        }
    }
}

fn is_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, Interrupted};
    [ConnectionAborted, ConnectionReset, Interrupted].contains(&error.kind())
}

fn new_activity(config: &S3ServerConfig) -> Activity {
    Activity::new(config.header_read_timeout_ms, config.idle_timeout_ms)
}
