//! The HTTP server that Prometheus scrapes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use prometheus_client::encoding::prometheus_text;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use trellis_env::Env;
use trellis_s3api::tls::Certificates;

use super::{Metrics, Snapshot};
use crate::AdminContext;

const PATH: &str = "/metrics";
/// The maximum number of concurrent connections. Further clients wait.
const CONNECTIONS_MAX: usize = 8;
/// The maximum duration of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The port that Prometheus scrapes.
#[derive(Debug)]
pub struct MetricsPort {
    /// The listener.
    pub listener: TcpListener,
    /// The certificates, if the port uses TLS.
    pub certificates: Option<Certificates>,
}

/// Serves metrics until the node stops.
pub async fn serve(env: Env, port: MetricsPort, metrics: Metrics, context: AdminContext) {
    let MetricsPort { listener, certificates } = port;
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            // The process has probably run out of file descriptors.
            env.clock.sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let task_env = env.clone();
        let metrics = metrics.clone();
        let context = context.clone();
        let certificates = certificates.clone();
        let task = async move {
            let serving = async {
                match certificates {
                    None => serve_connection(stream, metrics, context).await,
                    Some(certificates) => {
                        if let Some(stream) = certificates.accept_http1(stream).await {
                            serve_connection(stream, metrics, context).await;
                        }
                    }
                }
            };
            // A scraper that times out retries on its next scrape.
            let _ = task_env.timeout(CONNECTION_TIMEOUT, serving).await;
            drop(permit);
        };
        env.spawner.spawn("metrics", Box::pin(task));
    }
}

async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    metrics: Metrics,
    context: AdminContext,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let metrics = metrics.clone();
        let context = context.clone();
        async move { Ok::<_, Infallible>(respond(&metrics, &context, &request).await) }
    });
    // A connection error affects only this client, which sees it too.
    let _ = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
}

async fn respond(metrics: &Metrics, context: &AdminContext, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let is_scrape = request.method() == Method::GET && request.uri().path() == PATH;
    let (status, text) = if is_scrape {
        (StatusCode::OK, metrics.encode(&Snapshot::of(context, metrics).await))
    } else {
        (StatusCode::NOT_FOUND, format!("metrics are served at {PATH}\n"))
    };
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(prometheus_text::CONTENT_TYPE);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
