//! The port where Prometheus asks.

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

use super::{Metrics, Seen};
use crate::Observer;

/// Where Prometheus looks.
const PATH: &str = "/metrics";
/// Those who ask at a time; others wait.
const CONNECTIONS_MAX: usize = 8;
/// How long one of them may take.
const CONNECTION_MAX: Duration = Duration::from_secs(30);
/// How long after a connection that could not be taken the next one is.
const RETRY: Duration = Duration::from_millis(100);

/// Where Prometheus dials.
#[derive(Debug)]
pub struct MetricsPort {
    /// The listener.
    pub listener: TcpListener,
    /// What is spoken there is TLS, if there are certificates.
    pub certificates: Option<Certificates>,
}

/// Answers Prometheus until the node stops.
pub async fn serve(env: Env, port: MetricsPort, metrics: Metrics, observer: Observer) {
    let MetricsPort { listener, certificates } = port;
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(place) = places.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            // The system has no file handles left.
            env.clock.sleep(RETRY).await;
            continue;
        };
        let (clock, metrics, observer) = (env.clone(), metrics.clone(), observer.clone());
        let certificates = certificates.clone();
        let answering = async move {
            let answering = async {
                match certificates {
                    None => answer(stream, metrics, observer).await,
                    Some(certificates) => {
                        if let Some(stream) = certificates.accept_http1(stream).await {
                            answer(stream, metrics, observer).await;
                        }
                    }
                }
            };
            // Who takes longer asks again.
            let _ = clock.timeout(CONNECTION_MAX, answering).await;
            drop(place);
        };
        env.spawner.spawn("metrics", Box::pin(answering));
    }
}

async fn answer(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, metrics: Metrics, observer: Observer) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (metrics, observer) = (metrics.clone(), observer.clone());
        async move { Ok::<_, Infallible>(respond(&metrics, &observer, &request).await) }
    });
    // What goes wrong on a connection concerns its client alone, who knows.
    let _ = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

async fn respond(metrics: &Metrics, observer: &Observer, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let is_right = request.method() == Method::GET && request.uri().path() == PATH;
    let (status, text) = match is_right {
        true => (StatusCode::OK, metrics.text(&Seen::of(observer, metrics).await)),
        false => (StatusCode::NOT_FOUND, format!("metrics are served at {PATH}\n")),
    };
    let mut response = Response::new(Full::new(text.into()));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static(prometheus_text::CONTENT_TYPE);
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}
