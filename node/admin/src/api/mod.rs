//! The router of the admin API.
//!
//! [`route`] does not authenticate. It is called only for the admin socket, for operator keys, and for tokens whose
//! scope covers the request. All other access keys go through [`owners::route`].

pub(crate) mod access;
pub(crate) mod actor;
pub(crate) mod buckets;
pub(crate) mod openapi;
pub(crate) mod operations;
pub(crate) mod owners;
pub(crate) mod server;

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use hyper::{Method, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_cluster::{self as cluster, Coordinator};
use trellis_config::membership::Hint;
use trellis_env::boxed;
use trellis_identity::RoleChange;
use trellis_s3api::access::PublicAccessBlock;
use trellis_spec::layout::Layout;
use trellis_store::{Arrival, KeyError, KeyRights};

use crate::error::{AdminError, admin_error};
use crate::layout;
use crate::notify::destinations;
use crate::status::context::AdminContext;
use crate::status::local::workers::{all_workers, cluster_workers};
use crate::status::peers::settings::listeners;
use crate::status::{InvitationResponse, KeySecret, NewInvitation, NewKeyEnd, NewKeyName, NewKeyRights, NewNode};
use access::federation::reply;
use access::import::{KeyExpiry, check_import, import, import_for_bucket, import_secret};
use access::key_state::KeyState;
use access::{bucket_keys, export, key_names, key_policies, key_state, permissions, policies, tokens};
use actor::Actor;
use buckets::{
    configuration, consistency, discard, documents, exposure, items, purge, redundancy, search, shards, versioning,
};
use operations::forget::forget;
use operations::{backups, bandwidth, clock, cluster_secret, healing, import_block, secrets, traffic, webhooks};

const KEY_NAME_MAX_BYTES: usize = 256;
/// The route that describes the caller. It is handled before the router, because it depends on the kind of caller.
pub(crate) const ME_PATH: &str = "/v1/me";
/// The maximum number of objects with lost blocks that `/v1/lost` lists.
const LOST_OBJECTS_MAX: usize = 100_000;

/// Converts the result of a route to a JSON response.
pub(crate) fn response(result: Result<Bytes, AdminError>) -> Response<Bytes> {
    let (status, json) = match result {
        Ok(json) => (StatusCode::OK, json),
        Err(error) => {
            let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, to_json(&error))
        }
    };
    let mut response = Response::new(json);
    *response.status_mut() = status;
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// Dispatches a request that has already been authorised.
#[boxed]
pub(crate) async fn route(
    context: &AdminContext,
    actor: &Actor,
    arrival: Arrival,
    method: &Method,
    path: &str,
    body: &[u8],
) -> Result<Bytes, AdminError> {
    let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let bucket = |name| buckets::find(context, name);
    let identity = context.identity();
    match (method.clone(), segments.as_slice()) {
        (Method::GET, ["v1", "status"]) => Ok(to_json(&context.status_report().await)),
        (Method::GET, ["v1", "status", "brief"]) => Ok(to_json(&context.brief_status_report().await)),
        (Method::GET, ["v1", "bandwidth"]) => Ok(to_json(&bandwidth::show(context).await?)),
        (Method::POST, ["v1", "bandwidth"]) => Ok(to_json(&bandwidth::change(context, parse_body(body)?).await?)),
        (Method::GET, ["v1", "backups"]) => Ok(to_json(&backups::list(context).await?)),
        (Method::POST, ["v1", "backups", name, "start"]) => Ok(to_json(&backups::start(context, name, body).await?)),
        (Method::POST, ["v1", "backups", name, "complete"]) => {
            Ok(to_json(&backups::complete(context, name, parse_body(body)?).await?))
        }
        (Method::POST, ["v1", "backups", name, "maintenance"]) => {
            Ok(to_json(&backups::maintain(context, name, parse_body(body)?).await?))
        }
        (Method::DELETE, ["v1", "backups", name]) => Ok(to_json(&backups::forget(context, name).await?)),
        (Method::GET, ["v1", "notifications"]) => Ok(to_json(&destinations::list(context).await?)),
        (Method::POST, ["v1", "notifications", name]) => {
            Ok(to_json(&destinations::add(context, name, parse_body(body)?).await?))
        }
        (Method::POST, ["v1", "notifications", name, "test"]) => Ok(to_json(&destinations::test(context, name).await?)),
        (Method::DELETE, ["v1", "notifications", name]) => Ok(to_json(&destinations::remove(context, name).await?)),
        (Method::GET, ["v1", "export", "keys"]) => Ok(to_json(&context.access_keys().list_key_reports().await?)),
        (Method::POST, ["v1", "export", "secrets"]) => Ok(to_json(&export::secrets(context, actor).await?)),
        (Method::GET, ["v1", "traffic"]) => Ok(to_json(&traffic::show(context).await)),
        (Method::GET, ["v1", "workers"]) => Ok(to_json(&cluster_workers(context))),
        (Method::GET, ["v1", "workers", "all"]) => Ok(to_json(&all_workers(context))),
        (Method::GET, ["v1", "lost"]) => {
            Ok(to_json(&cluster::report_losses(context.coordinator(), LOST_OBJECTS_MAX).await))
        }
        (Method::GET, ["v1", "listeners"]) => Ok(to_json(&listeners(context))),
        (Method::GET, ["v1", "endpoints"]) => Ok(to_json(context.endpoints())),
        (Method::GET, ["v1", "nodes"]) => Ok(to_json(&context.nodes())),
        (Method::POST, ["v1", "nodes"]) => connect(context, parse_body(body)?),
        (Method::POST, ["v1", "nodes", "forget"]) => Ok(to_json(&forget(context, parse_body(body)?).await?)),
        (Method::GET, ["v1", "cluster-secret"]) => Ok(to_json(&cluster_secret::report(context).await?)),
        (Method::POST, ["v1", "cluster-secret", "preview"]) => {
            Ok(to_json(&cluster_secret::preview(context, &parse_body(body)?)?))
        }
        (Method::POST, ["v1", "cluster-secret", "rotate"]) => {
            Ok(to_json(&cluster_secret::rotate(context, parse_body(body)?).await?))
        }
        (Method::POST, ["v1", "cluster-secret", "export"]) => Ok(to_json(&cluster_secret::export(context, actor)?)),
        (Method::POST, ["v1", "clock", "confirm"]) => Ok(to_json(&clock::confirm(context, parse_body(body)?).await?)),
        (Method::POST, ["v1", "invitations"]) => invite(context, &parse_body(body)?),
        (Method::GET, ["v1", "layout"]) => Ok(to_json(&layout::show(context).await?)),
        (Method::POST, ["v1", "layout", "staged"]) => Ok(to_json(&layout::stage(context, parse_body(body)?)?)),
        (Method::DELETE, ["v1", "layout", "staged"]) => Ok(to_json(&layout::revert(context)?)),
        (Method::GET, ["v1", "layout", "preview"]) => Ok(to_json(&layout::preview(context).await?)),
        (Method::POST, ["v1", "layout", "check"]) => Ok(to_json(&layout::check(context, parse_body(body)?).await?)),
        (Method::POST, ["v1", "layout", "apply"]) => Ok(to_json(&layout::apply(context, parse_body(body)?).await?)),
        (Method::POST, ["v1", "layout", "adopt"]) => {
            Ok(to_json(&layout::adopt::adopt(context, parse_body(body)?).await?))
        }
        (Method::POST, ["v1", "layout", "force", "preview"]) => {
            Ok(to_json(&layout::preview_force(context, parse_body(body)?).await?))
        }
        (Method::POST, ["v1", "layout", "force"]) => Ok(to_json(&layout::force(context, parse_body(body)?).await?)),
        (Method::POST, ["v1", "layout", "healing"]) => {
            Ok(to_json(&healing::set_period(context, parse_body(body)?).await?))
        }
        (Method::POST, ["v1", "layout", "hold"]) => Ok(to_json(&healing::hold(context, parse_body(body)?).await?)),
        (Method::GET, ["v1", "layout", "join"]) => Ok(to_json(&layout::join::progress(context).await?)),
        (Method::POST, ["v1", "layout", "join"]) => Ok(to_json(&layout::join::confirm(context).await?)),
        (Method::GET, ["v1", "layout", "history"]) => Ok(to_json(&layout::history(context).await?)),
        (Method::POST, ["v1", "repair", "compare"]) => {
            cluster::compare_now(&storage_coordinator(context)?.replica);
            Ok(to_json(&()))
        }
        (Method::POST, ["v1", "repair", "discard"]) => discard::discard(context, actor, body).await,
        (Method::POST, ["v1", "repair", "free-retained"]) => Ok(to_json(&operations::retained::free(context).await?)),
        (Method::POST, ["v1", "repair", "import-block"]) => import_block::import(context, actor, body).await,
        (Method::POST, ["v1", "repair", "reconcile"]) => reconcile(context),
        (Method::POST, ["v1", "repair", "scrub"]) => {
            storage_coordinator(context)?.replica.repairs().scrub_now();
            Ok(to_json(&()))
        }
        (Method::GET, ["v1", "keys"]) => Ok(to_json(&context.access_keys().list_effective_keys().await?)),
        (Method::POST, ["v1", "keys"]) => create_key(context, actor, parse_body(body)?).await,
        (Method::POST, ["v1", "keys", "import"]) => import(context, arrival, parse_body(body)?).await,
        (Method::POST, ["v1", "keys", "import", "check"]) => check_import(context, arrival, parse_body(body)?).await,
        (Method::POST, ["v1", "keys", "import", "bucket"]) => {
            import_for_bucket(context, arrival, parse_body(body)?).await
        }
        (Method::POST, ["v1", "keys", "import", "role"]) => reply(identity.import_role(parse_body(body)?).await),
        (Method::POST, ["v1", "keys", id, "expiry"]) => {
            let KeyExpiry { expires_ms } = parse_body(body)?;
            let id = resolve_key_id(context, id).await?;
            Ok(to_json(&context.access_keys().set_expiry_time(&id, expires_ms).await?))
        }
        (Method::POST, ["v1", "keys", id, "import-secret"]) => {
            import_secret(context, arrival, &resolve_key_id(context, id).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "keys", id, "secret"]) => renew_key(context, &resolve_key_id(context, id).await?).await,
        (Method::POST, ["v1", "keys", id, "name"]) => Ok(to_json(&key_names::rename(context, actor, id, body).await?)),
        (Method::POST, ["v1", "keys", id, "rights"]) => {
            let request = parse_body(body)?;
            change_key(context, &resolve_key_id(context, id).await?, &request).await
        }
        (Method::POST, ["v1", "keys", id, "end"]) => {
            let NewKeyEnd { after_s } = parse_body(body)?;
            let id = resolve_key_id(context, id).await?;
            Ok(to_json(&context.access_keys().set_expiry(&id, after_s).await?))
        }
        (Method::POST, ["v1", "keys", id, "rate"]) => {
            let rate = parse_body(body)?;
            let id = resolve_key_id(context, id).await?;
            Ok(to_json(&context.access_keys().set_rate_limit(&id, rate).await?))
        }
        (Method::POST, ["v1", "keys", id, "detach"]) => {
            let id = resolve_key_id(context, id).await?;
            Ok(to_json(&context.access_keys().detach_key(&id).await?))
        }
        (Method::GET, ["v1", "keys", id]) => key_state::show(context, &resolve_key_id(context, id).await?).await,
        (Method::POST, ["v1", "keys", id, "disable"]) => {
            key_state::set(context, actor, &resolve_key_id(context, id).await?, KeyState::Disabled).await
        }
        (Method::POST, ["v1", "keys", id, "enable"]) => {
            key_state::set(context, actor, &resolve_key_id(context, id).await?, KeyState::Enabled).await
        }
        (Method::DELETE, ["v1", "keys", id]) => {
            let id = resolve_key_id(context, id).await?;
            context.access_keys().delete_key(&id).await?;
            Ok(to_json(&()))
        }
        (Method::GET, ["v1", "keys", id, "policies"]) => {
            key_policies::show(context, &resolve_key_id(context, id).await?).await
        }
        (Method::POST, ["v1", "keys", id, "policies"]) => {
            key_policies::change(context, &resolve_key_id(context, id).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "keys", id, "check"]) => {
            key_policies::check(context, &resolve_key_id(context, id).await?, parse_body(body)?).await
        }
        (Method::GET, ["v1", "policies"]) => policies::list(context).await,
        (Method::GET, ["v1", "policies", name]) => policies::show(context, name).await,
        (Method::POST, ["v1", "policies", name]) => policies::set(context, name, parse_body(body)?).await,
        (Method::DELETE, ["v1", "policies", name]) => policies::delete(context, name).await,
        (Method::GET, ["v1", "groups"]) => policies::list_groups(context).await,
        (Method::GET, ["v1", "groups", name]) => policies::show_group(context, name).await,
        (Method::POST, ["v1", "groups", name]) => policies::set_group(context, name, parse_body(body)?).await,
        (Method::DELETE, ["v1", "groups", name]) => policies::delete_group(context, name).await,
        (Method::GET, ["v1", "permissions"]) => Ok(to_json(&permissions::list(context).await?)),
        (Method::GET, ["v1", "roles"]) => reply(identity.roles().await),
        (Method::POST, ["v1", "roles"]) => reply(identity.create_role(parse_body(body)?).await),
        (Method::GET, ["v1", "roles", name]) => reply(identity.role(&percent_decode(name)).await),
        (Method::POST, ["v1", "roles", name]) => {
            reply(identity.change_role(&percent_decode(name), parse_body(body)?).await)
        }
        (Method::DELETE, ["v1", "roles", name]) => reply(identity.delete_role(&percent_decode(name)).await),
        (Method::POST, ["v1", "roles", name, "revoke"]) => reply(identity.revoke_role(&percent_decode(name)).await),
        (Method::GET, ["v1", "providers"]) => reply(identity.provider_reports().await),
        (Method::POST, ["v1", "providers"]) => reply(identity.add_provider(parse_body(body)?).await),
        (Method::GET, ["v1", "providers", name]) => reply(identity.provider_report(&percent_decode(name)).await),
        (Method::POST, ["v1", "providers", name]) => {
            reply(identity.change_provider(&percent_decode(name), parse_body(body)?).await)
        }
        (Method::DELETE, ["v1", "providers", name]) => reply(identity.remove_provider(&percent_decode(name)).await),
        (Method::POST, ["v1", "providers", name, "check"]) => {
            reply(identity.provider_matches(&percent_decode(name), &parse_body(body)?).await)
        }
        (Method::POST, ["v1", "providers", name, "test"]) => {
            reply(identity.test_provider(&percent_decode(name), parse_body(body)?).await)
        }
        (Method::GET, ["v1", "tokens"]) => tokens::list(context).await,
        (Method::POST, ["v1", "tokens"]) => tokens::create(context, parse_body(body)?).await,
        (Method::DELETE, ["v1", "tokens", name]) => tokens::delete(context, name).await,
        (Method::GET, ["v1", "secrets"]) => secrets::list(context).await,
        (Method::POST, ["v1", "secrets"]) => secrets::create(context, parse_body(body)?).await,
        (Method::POST, ["v1", "secrets", name, "rotate"]) => secrets::rotate(context, name).await,
        (Method::DELETE, ["v1", "secrets", name]) => secrets::delete(context, name).await,
        (Method::GET, ["v1", "webhooks"]) => Ok(webhooks::list(context)),
        (Method::GET, ["v1", "webhooks", name, "buckets", bucket, "events"]) => webhooks::events(context, name, bucket),
        (Method::DELETE, ["v1", "webhooks", name, "buckets", bucket, "events"]) => {
            webhooks::drop_events(context, name, bucket, None).await
        }
        (Method::DELETE, ["v1", "webhooks", name, "buckets", bucket, "events", id]) => {
            webhooks::drop_events(context, name, bucket, Some(id)).await
        }
        (Method::GET, ["v1", "buckets"]) => buckets::list(context, |_| true).await,
        (Method::GET, ["v1", "buckets", name]) => buckets::show(context, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets"]) => buckets::create(context, parse_body(body)?).await,
        (Method::POST, ["v1", "buckets", name, "quota"]) => buckets::set_quota(context, name, parse_body(body)?).await,
        (Method::DELETE, ["v1", "buckets", name]) => buckets::delete(context, name).await,
        (Method::POST, ["v1", "buckets", name, "aliases"]) => {
            buckets::add_alias(context, name, parse_body(body)?).await
        }
        (Method::DELETE, ["v1", "buckets", name, "aliases", alias]) => {
            buckets::remove_alias(context, name, alias).await
        }
        (Method::GET, ["v1", "buckets", name, "configuration"]) => {
            configuration::show(context, &bucket(name).await?).await
        }
        (Method::POST, ["v1", "buckets", name, "delete-items"]) => {
            items::delete(context, actor, &bucket(name).await?, body).await
        }
        (Method::GET, ["v1", "buckets", name, "documents"]) => documents::show(context, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets", name, "documents"]) => {
            documents::set(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "confirm-lifecycle"]) => {
            documents::confirm_lifecycle(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "consistency"]) => {
            consistency::set(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "redundancy"]) => redundancy::set(context, actor, name, body).await,
        (Method::POST, ["v1", "buckets", name, "redundancy", "preview"]) => {
            Ok(to_json(&redundancy::preview(context, actor, name, body).await?))
        }
        (Method::POST, ["v1", "buckets", name, "purge"]) => {
            purge::purge(context, actor, &bucket(name).await?, body).await
        }
        (Method::POST, ["v1", "buckets", name, "versioning"]) => {
            versioning::set(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "object-lock"]) => {
            versioning::set_lock(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "restore"]) => {
            versioning::restore(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "search"]) => {
            search::page(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::GET, ["v1", "buckets", name, "shards"]) => shards::show(context, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets", name, "shards", "split"]) => {
            shards::split(context, actor, &bucket(name).await?, body).await
        }
        (Method::POST, ["v1", "buckets", name, "shards", "merge"]) => {
            shards::merge(context, actor, &bucket(name).await?, body).await
        }
        (Method::GET, ["v1", "buckets", name, "access"]) => {
            permissions::show(context, &bucket(name).await?, permissions::ObjectAcls::Omitted).await
        }
        (Method::GET, ["v1", "buckets", name, "access", "objects"]) => {
            permissions::show(context, &bucket(name).await?, permissions::ObjectAcls::Included).await
        }
        (Method::GET, ["v1", "buckets", name, "exposure"]) => exposure::show(context, &bucket(name).await?).await,
        (Method::POST, ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(context, &bucket(name).await?, PublicAccessBlock::ALL).await
        }
        (Method::DELETE, ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(context, &bucket(name).await?, PublicAccessBlock::NONE).await
        }
        (Method::POST, ["v1", "buckets", name, "public-access-block", "settings"]) => {
            exposure::set_partial_block(context, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "rights"]) => {
            bucket_keys::change_permission(context, actor, &bucket(name).await?, &parse_body(body)?).await
        }
        (Method::POST, ["v1", "buckets", name, "keys"]) => {
            bucket_keys::create(context, actor, &bucket(name).await?, parse_body(body)?).await
        }
        (Method::DELETE, ["v1", "buckets", name, "keys", key]) => {
            bucket_keys::delete(context, actor, &bucket(name).await?, &percent_decode(key)).await
        }
        (Method::POST, ["v1", "buckets", name, "keys", key, "disable"]) => {
            bucket_keys::set_state(context, actor, &bucket(name).await?, key, KeyState::Disabled).await
        }
        (Method::POST, ["v1", "buckets", name, "keys", key, "enable"]) => {
            bucket_keys::set_state(context, actor, &bucket(name).await?, key, KeyState::Enabled).await
        }
        (method, _) => Err(admin_error(StatusCode::NOT_FOUND, format!("there is no {method} {path}"))),
    }
}

fn reconcile(context: &AdminContext) -> Result<Bytes, AdminError> {
    if context.coordinator().recovery.request() {
        return Ok(to_json(&()));
    }
    let message = "no layout of this cluster was forced, so there is nothing to reconcile; to check this node's data, run \
                   `trellis repair compare`";
    Err(admin_error(StatusCode::CONFLICT, message.to_owned()))
}

/// Returns the coordinator, or fails if this node stores no replicas. A repair would have nothing to do on such a node,
/// and a client that waits for it would wait forever.
fn storage_coordinator(context: &AdminContext) -> Result<&Arc<Coordinator>, AdminError> {
    let coordinator = context.coordinator();
    let snapshot = coordinator.layouts().now();
    let newest = snapshot.newest_layout();
    let stores_replicas =
        |layout: &Layout| layout.partitions().any(|partition| layout.holds(snapshot.peer.me, partition));
    if newest.is_some_and(stores_replicas) {
        Ok(coordinator)
    } else {
        let message = "this node stores no replicas in the current layout; run the command on a storage node \
                       (see `trellis node list`)";
        Err(admin_error(StatusCode::CONFLICT, message.to_owned()))
    }
}

fn connect(context: &AdminContext, request: NewNode) -> Result<Bytes, AdminError> {
    let NewNode { id, address } = request.clone();
    let result = context.membership().introduce(Hint { name: id, address });
    result.map_err(|error| admin_error(StatusCode::BAD_REQUEST, error.to_string()))?;
    Ok(to_json(&request))
}

fn invite(context: &AdminContext, request: &NewInvitation) -> Result<Bytes, AdminError> {
    let addresses = context.membership().own_contact().addresses;
    let address = addresses.into_iter().next().ok_or_else(|| {
        let message = "this node has no known address for other nodes to connect to; set `advertise` in the [links] \
                       section of its configuration";
        admin_error(StatusCode::CONFLICT, message.to_owned())
    })?;
    let result = context.invitations().issue(address, request.machines, request.valid_s);
    let invitation = result.map_err(|error| admin_error(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let invitation = invitation.to_string();
    Ok(to_json(&InvitationResponse { invitation }))
}

async fn create_key(context: &AdminContext, actor: &Actor, request: NewKeyName) -> Result<Bytes, AdminError> {
    check_key_name(&request.name)?;
    let permissions = KeyRights { creates_buckets: request.creates_buckets, operator: request.operator };
    let store = context.store();
    let provenance = actor.provenance(None);
    let key = store.access_keys.create_key(&request.name, permissions, provenance).await?;
    Ok(to_json(&KeySecret { id: key.id.0, name: request.name, secret: key.secret.0 }))
}

/// Validates the name of an access key.
pub fn check_key_name(name: &str) -> Result<(), AdminError> {
    if name.len() > KEY_NAME_MAX_BYTES || name.chars().any(char::is_control) {
        let message =
            format!("an access key name must have at most {KEY_NAME_MAX_BYTES} bytes and no control characters");
        return Err(admin_error(StatusCode::BAD_REQUEST, message));
    }
    Ok(())
}

/// Returns the ID of the access key that a percent-encoded path segment refers to, by ID or by name.
async fn resolve_key_id(context: &AdminContext, encoded: &str) -> Result<String, AdminError> {
    let keys = context.access_keys().list_keys().await?;
    Ok(key_names::find(&keys, &percent_decode(encoded), None)?.id.clone())
}

/// Percent-decodes a path segment.
pub(crate) fn percent_decode(segment: &str) -> Cow<'_, str> {
    percent_decode_str(segment).decode_utf8_lossy()
}

async fn change_key(context: &AdminContext, id: &str, request: &NewKeyRights) -> Result<Bytes, AdminError> {
    let store = context.store();
    let mut updated_key = None;
    if request.operator == Some(true) && store.role_with_id(id).await?.is_some() {
        // Whether a role may become an operator depends on its trust policy.
        let change = RoleChange {
            creates_buckets: request.creates_buckets,
            operator: request.operator,
            ..RoleChange::default()
        };
        context.identity().change_role_with_id(id, change).await?;
        let role = store.role_with_id(id).await?;
        return Ok(to_json(&role.ok_or_else(|| KeyError::NoSuchKey(id.to_owned()))?.key));
    }
    if let Some(creates_buckets) = request.creates_buckets {
        updated_key = Some(store.access_keys.set_creates_buckets(id, creates_buckets).await?);
    }
    if let Some(operator) = request.operator {
        updated_key = Some(store.access_keys.set_operator(id, operator).await?);
    }
    let no_change_error =
        || admin_error(StatusCode::BAD_REQUEST, "specify `creates_buckets`, `operator`, or both".to_owned());
    Ok(to_json(&updated_key.ok_or_else(no_change_error)?))
}

async fn renew_key(context: &AdminContext, id: &str) -> Result<Bytes, AdminError> {
    let (key, secret) = context.access_keys().rotate_key(id).await?;
    Ok(to_json(&KeySecret { id: key.id, name: key.name, secret: secret.0 }))
}

/// Parses the JSON body of a request.
pub(crate) fn parse_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, AdminError> {
    serde_json::from_slice(body).map_err(|error| admin_error(StatusCode::BAD_REQUEST, error.to_string()))
}

pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    let json = serde_json::to_vec(value);
    json.expect("admin API responses have only string keys").into()
}
