//! Sends HTTP requests to the S3 server of a simulated node, without sockets.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper_util::rt::TokioIo;
use tokio::io::{DuplexStream, duplex};
use trellis_s3api::front::{S3Server, S3ServerConfig};
use trellis_store::{ClusterStore, NewKey};

use crate::s3client::{Credentials, Reply, Request};

const BUFFER_BYTES: usize = 1 << 20;

/// The credentials of a key, for [`send`].
pub fn credentials(key: &NewKey) -> Credentials {
    Credentials {
        access_key_id: key.id.as_str().to_owned(),
        secret_access_key: key.secret.0.clone(),
        region: S3ServerConfig::default().region,
    }
}

/// Sends a signed request to the S3 port.
pub async fn send(store: ClusterStore, request: Request, credentials: Credentials) -> Reply {
    let request = request.sign("localhost", &credentials).expect("the request is valid");
    let server = S3Server::new(Arc::new(store), S3ServerConfig::default());
    let (client, socket) = duplex(BUFFER_BYTES);
    Box::pin(exchange(client, request, server.serve_connection(socket, pending()))).await
}

/// Requests the index page of a bucket's website.
pub async fn visit(store: ClusterStore, bucket: String) -> Reply {
    let request = hyper::Request::get("/").header(HOST, format!("{bucket}.localhost"));
    let request = request.body(Full::default()).expect("the request is valid");
    let websites = S3Server::new(Arc::new(store), S3ServerConfig::default()).websites(None);
    let (client, socket) = duplex(BUFFER_BYTES);
    Box::pin(exchange(client, request, websites.serve_connection(socket, pending()))).await
}

async fn exchange(client: DuplexStream, request: hyper::Request<Full<Bytes>>, server: impl Future) -> Reply {
    let handshake = http1::handshake(TokioIo::new(client)).await;
    let (mut sender, connection) = handshake.expect("the handshake sends nothing");
    let receive = async {
        let response = sender.send_request(request).await.expect("the server responds");
        let (head, body) = response.into_parts();
        Reply {
            status: head.status,
            headers: head.headers,
            body: body.collect().await.expect("the body is complete").to_bytes(),
        }
    };
    // Either end may close the connection before the response has been read.
    let serve = async {
        let _ = tokio::join!(biased; connection, server);
        pending().await
    };
    tokio::select! {
        biased;
        reply = receive => reply,
        never = serve => never,
    }
}
