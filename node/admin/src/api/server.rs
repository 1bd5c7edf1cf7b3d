//! The server on the admin socket.

use std::convert::Infallible;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::{CancellationToken, DropGuard};
use trellis_env::Env;
use trellis_env::audit::{Via, local_user};
use trellis_s3api::portal::BODY_MAX_BYTES;
use trellis_store::Arrival;

use super::actor::Actor;
use super::dispatch::{Call, Flag, Row, dispatch};
use super::operations::import_block::IMPORT_MAX_BYTES;
use super::{percent_decode, response};
use crate::audit::{PendingRequest, SUDO_USER_HEADER};
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::socket::{self, SOCKET_FILE, SocketError};

/// The server on a node's admin socket. Dropping it stops the server.
pub struct AdminServer {
    socket: PathBuf,
    _stop: DropGuard,
}

/// Serves the admin API on the socket in a data directory. The caller must hold the directory's lock.
pub fn serve(env: &Env, data_dir: &Path, context: AdminContext) -> Result<AdminServer, SocketError> {
    let listener = socket::listen(data_dir)?;
    let stop = CancellationToken::new();
    let accept_loop = accept(env.clone(), listener, context);
    let stop_signal = stop.clone();
    env.spawner.spawn(
        "admin",
        Box::pin(async move {
            stop_signal.run_until_cancelled(accept_loop).await;
        }),
    );
    Ok(AdminServer { socket: data_dir.join(SOCKET_FILE), _stop: stop.drop_guard() })
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        // If the removal fails, the node replaces the stale socket when it next starts.
        let _ = socket::remove(&self.socket);
    }
}

async fn accept(env: Env, listener: UnixListener, context: AdminContext) {
    const ACCEPT_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(100);
    loop {
        match listener.accept().await {
            Ok((stream, _)) if socket::is_operator(&stream) => {
                let connection = serve_connection(stream, context.clone());
                env.spawner.spawn("admin", Box::pin(connection));
            }
            Ok(_) => tracing::warn!("rejected a connection to the admin socket from another user"),
            // The process has probably run out of file descriptors.
            Err(_) => env.clock.sleep(ACCEPT_RETRY_DELAY).await,
        }
    }
}

async fn serve_connection(stream: UnixStream, context: AdminContext) {
    let Ok(uid) = stream.peer_cred().map(|peer| peer.uid()) else {
        return;
    };
    let service = service_fn(move |request| {
        let context = context.clone();
        async move { Ok::<_, Infallible>(respond(&context, uid, request).await) }
    });
    // A connection error affects only this client, which sees it too.
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// Handles a request of the user `uid` on the admin socket, whose callers have full access.
async fn respond(context: &AdminContext, uid: u32, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (parts, body) = request.into_parts();
    let is_large = Row::with_flag(Flag::LargeBody).any(|row| row.path == parts.uri.path());
    let max_bytes = if is_large { IMPORT_MAX_BYTES } else { BODY_MAX_BYTES as usize };
    let body = match Limited::new(body, max_bytes).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return response(Err(AdminError::invalid(error.to_string()))).map(Full::new),
    };
    let mut audit = PendingRequest::begin(Via::Socket, &parts.method, parts.uri.path(), &body);
    if let Some(audit) = &mut audit {
        let sudo_user = parts.headers.get(SUDO_USER_HEADER).and_then(|name| name.to_str().ok());
        audit.set_actor(local_user(uid, sudo_user.map(percent_decode).as_deref()));
    }
    let call = Call { context, actor: Actor::Socket, arrival: Arrival::Local, port: None };
    let response = response(dispatch(&call, &parts.method, parts.uri.path(), &body).await);
    if let Some(audit) = audit {
        audit.finish(&response);
    }
    response.map(Full::new)
}
