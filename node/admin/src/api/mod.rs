//! The admin API's routes: what operators ask, answered by the object store and the [`Observer`].

pub(crate) mod actor;
mod bucket_keys;
pub(crate) mod buckets;
pub(crate) mod clock;
mod consistency;
pub(crate) mod discard;
pub(crate) mod documents;
pub(crate) mod exposure;
pub(crate) mod forget;
pub(crate) mod import;
pub(crate) mod key_names;
pub(crate) mod me;
pub(crate) mod openapi;
pub(crate) mod owners;
mod permissions;
pub(crate) mod purge;
pub(crate) mod search;
pub(crate) mod secrets;
pub(crate) mod shards;
pub(crate) mod tokens;
mod traffic;
pub(crate) mod versioning;
mod webhooks;

use std::borrow::Cow;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::{CancellationToken, DropGuard};
use trellis_cluster::{self as cluster, Coordinator};
use trellis_config::membership::Hint;
use trellis_env::{Env, boxed};
use trellis_s3api::portal::BODY_MAX_BYTES;
use trellis_spec::layout::Layout;
use trellis_store::KeyRights;

use crate::layout;
use crate::refusal::{Refused, refused};
use crate::socket::{self, SOCKET_FILE, SocketError};
use crate::status::observer::Observer;
use crate::status::workers::{cluster_workers, workers};
use crate::status::{KeySecret, NewInvitation, NewKeyEnd, NewKeyName, NewKeyRights, NewNode, Printed};
use actor::Actor;
use forget::forget;
use import::{check_import, import, import_secret};
use me::Me;

const KEY_NAME_MAX_BYTES: usize = 256;
/// Who asks, of which there are several kinds.
pub(crate) const ME: &str = "/v1/me";
/// Objects that are told of which some block is lost.
const LOST_OBJECTS_MAX: usize = 100_000;

/// The admin API of a node; it ends when this is dropped.
pub struct AdminServer {
    socket: PathBuf,
    _stop: DropGuard,
}

/// Serves the admin API in a data folder whose lock the caller holds.
pub fn serve(env: &Env, folder: &Path, observer: Observer) -> Result<AdminServer, SocketError> {
    let listener = socket::listen(folder)?;
    let stop = CancellationToken::new();
    let serving = accept(env.clone(), listener, observer);
    let stopped = stop.clone();
    env.spawner.spawn(
        "admin",
        Box::pin(async move {
            stopped.run_until_cancelled(serving).await;
        }),
    );
    Ok(AdminServer {
        socket: folder.join(SOCKET_FILE),
        _stop: stop.drop_guard(),
    })
}

impl Drop for AdminServer {
    fn drop(&mut self) {
        // One that stays behind is replaced at the next start.
        let _ = socket::remove(&self.socket);
    }
}

async fn accept(env: Env, listener: UnixListener, observer: Observer) {
    const RETRY: std::time::Duration = std::time::Duration::from_millis(100);
    loop {
        match listener.accept().await {
            Ok((stream, _)) if socket::is_operator(&stream) => {
                let connection = connection(stream, observer.clone());
                env.spawner.spawn("admin", Box::pin(connection));
            }
            Ok(_) => tracing::warn!("rejected a connection to the admin socket from another user"),
            // The system has no file handles left.
            Err(_) => env.clock.sleep(RETRY).await,
        }
    }
}

async fn connection(stream: UnixStream, observer: Observer) {
    let service = service_fn(move |request| {
        let observer = observer.clone();
        async move { Ok::<_, Infallible>(respond(&observer, request).await) }
    });
    // What goes wrong on a connection concerns its client alone, who knows.
    let _ = http1::Builder::new()
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

/// Answers who came by the socket, and so may do everything.
async fn respond(observer: &Observer, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (parts, body) = request.into_parts();
    let answer = async {
        let body = Limited::new(body, BODY_MAX_BYTES as usize).collect().await;
        let body = body.map_err(|error| refused(StatusCode::BAD_REQUEST, error.to_string()))?;
        match (parts.method.as_str(), parts.uri.path()) {
            ("GET", ME) => Ok(to_json(&Me::of_the_socket())),
            ("GET", openapi::PATH) => Ok(Bytes::from_static(openapi::DOCUMENT.as_bytes())),
            (_, path) => route(observer, &Actor::Socket, &parts.method, path, &body.to_bytes()).await,
        }
    };
    response(answer.await).map(Full::new)
}

/// What becomes of a request, as an answer.
pub(crate) fn response(result: Result<Bytes, Refused>) -> Response<Bytes> {
    let (status, json) = match result {
        Ok(json) => (StatusCode::OK, json),
        Err(refused) => {
            let status = StatusCode::from_u16(refused.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, to_json(&refused))
        }
    };
    let mut response = Response::new(json);
    *response.status_mut() = status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// Answers an operator.
#[boxed]
pub(crate) async fn route(
    observer: &Observer,
    actor: &Actor,
    method: &Method,
    path: &str,
    body: &[u8],
) -> Result<Bytes, Refused> {
    let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let bucket = |name| buckets::named(observer, name);
    match (method.clone(), parts.as_slice()) {
        (Method::GET, ["v1", "status"]) => Ok(to_json(&observer.status().await)),
        (Method::GET, ["v1", "traffic"]) => Ok(to_json(&traffic::show(observer).await)),
        (Method::GET, ["v1", "workers"]) => Ok(to_json(&cluster_workers(observer))),
        (Method::GET, ["v1", "workers", "all"]) => Ok(to_json(&workers(observer))),
        (Method::GET, ["v1", "lost"]) => Ok(to_json(
            &cluster::report_losses(observer.coordinator(), LOST_OBJECTS_MAX).await,
        )),
        (Method::GET, ["v1", "nodes"]) => Ok(to_json(&observer.nodes())),
        (Method::POST, ["v1", "nodes"]) => connect(observer, read(body)?),
        (Method::POST, ["v1", "nodes", "forget"]) => Ok(to_json(&forget(observer, read(body)?).await?)),
        (Method::POST, ["v1", "clock", "confirm"]) => Ok(to_json(&clock::confirm(observer, read(body)?).await?)),
        (Method::POST, ["v1", "invitations"]) => invite(observer, &read(body)?),
        (Method::GET, ["v1", "layout"]) => Ok(to_json(&layout::show(observer).await?)),
        (Method::POST, ["v1", "layout", "staged"]) => Ok(to_json(&layout::stage(observer, read(body)?)?)),
        (Method::DELETE, ["v1", "layout", "staged"]) => Ok(to_json(&layout::revert(observer)?)),
        (Method::GET, ["v1", "layout", "preview"]) => Ok(to_json(&layout::preview(observer).await?)),
        (Method::POST, ["v1", "layout", "check"]) => Ok(to_json(&layout::check(observer, read(body)?).await?)),
        (Method::POST, ["v1", "layout", "apply"]) => Ok(to_json(&layout::apply(observer, read(body)?).await?)),
        (Method::POST, ["v1", "layout", "force", "preview"]) => {
            Ok(to_json(&layout::preview_force(observer, read(body)?).await?))
        }
        (Method::POST, ["v1", "layout", "force"]) => Ok(to_json(&layout::force(observer, read(body)?).await?)),
        (Method::GET, ["v1", "layout", "history"]) => Ok(to_json(&layout::history(observer).await?)),
        (Method::POST, ["v1", "repair", "compare"]) => {
            cluster::compare_now(&copies(observer)?.replica);
            Ok(to_json(&()))
        }
        (Method::POST, ["v1", "repair", "discard"]) => discard::discard(observer, actor, body).await,
        (Method::POST, ["v1", "repair", "reconcile"]) => reconcile(observer),
        (Method::POST, ["v1", "repair", "scrub"]) => {
            copies(observer)?.replica.repairs().scrub_now();
            Ok(to_json(&()))
        }
        (Method::GET, ["v1", "keys"]) => Ok(to_json(&observer.store().list_effective_keys().await?)),
        (Method::POST, ["v1", "keys"]) => create_key(observer, actor, read(body)?).await,
        (Method::POST, ["v1", "keys", "import"]) => import(observer, read(body)?).await,
        (Method::POST, ["v1", "keys", "import", "check"]) => check_import(observer, read(body)?).await,
        (Method::POST, ["v1", "keys", id, "import-secret"]) => {
            import_secret(observer, &known_key(observer, id).await?, read(body)?).await
        }
        (Method::POST, ["v1", "keys", id, "secret"]) => renew_key(observer, &known_key(observer, id).await?).await,
        (Method::POST, ["v1", "keys", id, "rights"]) => {
            let new = read(body)?;
            change_key(observer, &known_key(observer, id).await?, &new).await
        }
        (Method::POST, ["v1", "keys", id, "end"]) => {
            let NewKeyEnd { after_s } = read(body)?;
            let id = known_key(observer, id).await?;
            Ok(to_json(&observer.store().end_key(&id, after_s).await?))
        }
        (Method::POST, ["v1", "keys", id, "rate"]) => {
            let rate = read(body)?;
            let id = known_key(observer, id).await?;
            Ok(to_json(&observer.store().limit_key(&id, rate).await?))
        }
        (Method::POST, ["v1", "keys", id, "detach"]) => {
            let id = known_key(observer, id).await?;
            Ok(to_json(&observer.store().detach_key(&id).await?))
        }
        (Method::DELETE, ["v1", "keys", id]) => {
            let id = known_key(observer, id).await?;
            observer.store().delete_key(&id).await?;
            Ok(to_json(&()))
        }
        (Method::GET, ["v1", "permissions"]) => Ok(to_json(&permissions::list(observer).await?)),
        (Method::GET, ["v1", "tokens"]) => tokens::list(observer).await,
        (Method::POST, ["v1", "tokens"]) => tokens::create(observer, read(body)?).await,
        (Method::DELETE, ["v1", "tokens", name]) => tokens::delete(observer, name).await,
        (Method::GET, ["v1", "secrets"]) => secrets::list(observer).await,
        (Method::POST, ["v1", "secrets"]) => secrets::create(observer, read(body)?).await,
        (Method::POST, ["v1", "secrets", name, "rotate"]) => secrets::rotate(observer, name).await,
        (Method::DELETE, ["v1", "secrets", name]) => secrets::delete(observer, name).await,
        (Method::GET, ["v1", "webhooks"]) => Ok(webhooks::list(observer)),
        (Method::GET, ["v1", "webhooks", name, "buckets", bucket, "events"]) => {
            webhooks::events(observer, name, bucket)
        }
        (Method::DELETE, ["v1", "webhooks", name, "buckets", bucket, "events"]) => {
            webhooks::drop_events(observer, name, bucket, None).await
        }
        (Method::DELETE, ["v1", "webhooks", name, "buckets", bucket, "events", id]) => {
            webhooks::drop_events(observer, name, bucket, Some(id)).await
        }
        (Method::GET, ["v1", "buckets"]) => buckets::list(observer, |_| true).await,
        (Method::GET, ["v1", "buckets", name]) => buckets::show(observer, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets"]) => buckets::create(observer, read(body)?).await,
        (Method::POST, ["v1", "buckets", name, "quota"]) => buckets::set_quota(observer, name, read(body)?).await,
        (Method::DELETE, ["v1", "buckets", name]) => buckets::delete(observer, name).await,
        (Method::POST, ["v1", "buckets", name, "aliases"]) => buckets::add_alias(observer, name, read(body)?).await,
        (Method::DELETE, ["v1", "buckets", name, "aliases", alias]) => {
            buckets::remove_alias(observer, name, alias).await
        }
        (Method::GET, ["v1", "buckets", name, "documents"]) => documents::show(observer, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets", name, "documents"]) => {
            documents::set(observer, &bucket(name).await?, read(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "confirm-lifecycle"]) => {
            documents::confirm_lifecycle(observer, &bucket(name).await?, read(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "consistency"]) => {
            consistency::set(observer, &bucket(name).await?, read(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "purge"]) => {
            purge::purge(observer, actor, &bucket(name).await?, body).await
        }
        (Method::POST, ["v1", "buckets", name, "versioning"]) => {
            versioning::set(observer, &bucket(name).await?, read(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "object-lock"]) => {
            versioning::set_lock(observer, &bucket(name).await?, read(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "restore"]) => {
            versioning::restore(observer, &bucket(name).await?, read(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "search"]) => {
            search::page(observer, &bucket(name).await?, read(body)?).await
        }
        (Method::GET, ["v1", "buckets", name, "shards"]) => shards::show(observer, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets", name, "shards", "split"]) => {
            shards::split(observer, actor, &bucket(name).await?, body).await
        }
        (Method::POST, ["v1", "buckets", name, "shards", "merge"]) => {
            shards::merge(observer, actor, &bucket(name).await?, body).await
        }
        (Method::GET, ["v1", "buckets", name, "exposure"]) => exposure::show(observer, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(observer, &bucket(name).await?, true).await
        }
        (Method::DELETE, ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(observer, &bucket(name).await?, false).await
        }
        (Method::POST, ["v1", "buckets", name, "rights"]) => {
            bucket_keys::change_right(observer, actor, &bucket(name).await?, &read(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "keys"]) => {
            bucket_keys::create(observer, actor, &bucket(name).await?, read(body)?).await
        }
        (Method::DELETE, ["v1", "buckets", name, "keys", key]) => {
            bucket_keys::delete(observer, actor, &bucket(name).await?, &decoded(key)).await
        }
        (method, _) => Err(refused(StatusCode::NOT_FOUND, format!("there is no {method} {path}"))),
    }
}

fn reconcile(observer: &Observer) -> Result<Bytes, Refused> {
    if observer.coordinator().recovery.request() {
        return Ok(to_json(&()));
    }
    let message = "no layout of this cluster was forced, so there is nothing to reconcile; to check this node's data, run \
                   `trellis repair compare`";
    Err(refused(StatusCode::CONFLICT, message.to_owned()))
}

/// Who waits for a run that has nothing to do waits forever.
fn copies(observer: &Observer) -> Result<&Arc<Coordinator>, Refused> {
    let coordinator = observer.coordinator();
    let known = coordinator.layouts().now();
    let newest = known.peer.knowledge.newest();
    let holds = |layout: &Layout| {
        layout
            .partitions()
            .any(|partition| layout.holds(known.peer.me, partition))
    };
    if newest.is_some_and(holds) {
        Ok(coordinator)
    } else {
        let message = "this node stores no replicas in the current layout; run the command on a storage node \
                       (see `trellis node list`)";
        Err(refused(StatusCode::CONFLICT, message.to_owned()))
    }
}

fn connect(observer: &Observer, new: NewNode) -> Result<Bytes, Refused> {
    let NewNode { id, address } = new.clone();
    let introduced = observer.membership().introduce(Hint { name: id, address });
    introduced.map_err(|error| refused(StatusCode::BAD_REQUEST, error.to_string()))?;
    Ok(to_json(&new))
}

fn invite(observer: &Observer, new: &NewInvitation) -> Result<Bytes, Refused> {
    let addresses = observer.membership().mine().addresses;
    let address = addresses.into_iter().next().ok_or_else(|| {
        let message = "this node has no known address for other nodes to connect to; set `advertise` in the [links] \
                       section of its configuration";
        refused(StatusCode::CONFLICT, message.to_owned())
    })?;
    let given = observer.invitations().give(address, new.machines, new.valid_s);
    let invitation = given.map_err(|error| refused(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let invitation = invitation.to_string();
    Ok(to_json(&Printed { invitation }))
}

async fn create_key(observer: &Observer, actor: &Actor, new: NewKeyName) -> Result<Bytes, Refused> {
    check_key_name(&new.name)?;
    let rights = KeyRights {
        creates_buckets: new.creates_buckets,
        operator: new.operator,
    };
    let (store, provenance) = (observer.store(), actor.provenance(None));
    let key = store.create_key_from(&new.name, rights, provenance).await?;
    Ok(to_json(&KeySecret {
        id: key.id.0,
        name: new.name,
        secret: key.secret.0,
    }))
}

/// Validates the name of an access key.
pub fn check_key_name(name: &str) -> Result<(), Refused> {
    if name.len() > KEY_NAME_MAX_BYTES || name.chars().any(char::is_control) {
        let message =
            format!("an access key name must have at most {KEY_NAME_MAX_BYTES} bytes and no control characters");
        return Err(refused(StatusCode::BAD_REQUEST, message));
    }
    Ok(())
}

/// The key that a part of a path means, by its id or by its name, in which percent coding stands for what paths cannot hold.
async fn known_key(observer: &Observer, coded: &str) -> Result<String, Refused> {
    let keys = observer.store().list_keys().await?;
    Ok(key_names::find(&keys, &decoded(coded), None)?.id.clone())
}

/// A part of a path without its percent coding.
pub(crate) fn decoded(part: &str) -> Cow<'_, str> {
    percent_decode_str(part).decode_utf8_lossy()
}

async fn change_key(observer: &Observer, id: &str, new: &NewKeyRights) -> Result<Bytes, Refused> {
    let store = observer.store();
    let mut changed = None;
    if let Some(creates_buckets) = new.creates_buckets {
        changed = Some(store.let_create_buckets(id, creates_buckets).await?);
    }
    if let Some(operator) = new.operator {
        changed = Some(store.let_operate(id, operator).await?);
    }
    let nothing = || {
        refused(
            StatusCode::BAD_REQUEST,
            "specify `creates_buckets`, `operator`, or both".to_owned(),
        )
    };
    Ok(to_json(&changed.ok_or_else(nothing)?))
}

async fn renew_key(observer: &Observer, id: &str) -> Result<Bytes, Refused> {
    let (key, secret) = observer.store().renew_key(id).await?;
    Ok(to_json(&KeySecret {
        id: key.id,
        name: key.name,
        secret: secret.0,
    }))
}

pub(crate) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refused> {
    serde_json::from_slice(body).map_err(|error| refused(StatusCode::BAD_REQUEST, error.to_string()))
}

pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    let json = serde_json::to_vec(value);
    json.expect("admin API responses have only string keys").into()
}
