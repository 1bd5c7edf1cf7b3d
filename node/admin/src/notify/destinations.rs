//! `/v1/notifications`: the destinations. Their URLs are stored encrypted, and no route returns any part of them.

use std::ops::RangeInclusive;
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use super::bulletin;
use super::message::{self, DestinationKind};
use super::schedule::Update;
use crate::api::arguments::Verbatim;
use crate::api::to_json;
use crate::context::AdminContext;
use crate::error::AdminError;

/// The kind of the entries that store the destinations.
const ENTRY_KIND: &str = "notify";
const NAME_MAX_BYTES: usize = 64;
const DESTINATIONS_MAX: usize = 16;
const DEFAULT_DELAY_S: u64 = 300;
const DELAYS_S: RangeInclusive<u64> = 1..=86_400;

/// A request to add a destination of notifications.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewDestination {
    /// The service.
    pub kind: DestinationKind,
    /// The HTTP or HTTPS URL, which is never returned. A `user:password@` in it is sent as Basic authorization.
    pub url: String,
    /// The time for which a problem must last before it is reported, from 1 second to 1 day. The default is 300. A
    /// heartbeat has none.
    pub after_s: Option<u64>,
}

/// A destination of notifications, without its URL.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DestinationReport {
    /// The name of the destination.
    pub name: String,
    /// The service.
    pub kind: DestinationKind,
    /// The time for which a problem must last before it is reported. Null for a heartbeat.
    pub after_s: Option<u64>,
    /// Null unless the last delivery failed. Tests do not count.
    pub failure: Option<DeliveryFailure>,
}

/// A failed delivery of a notification.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeliveryFailure {
    /// The name and the short ID of the node that made the last attempt.
    pub sender: String,
    /// The cause.
    pub error: String,
    /// The number of consecutive failed attempts.
    pub attempts: u64,
}

/// The stored form of a destination.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Destination {
    pub name: String,
    /// The name, a slash and a random suffix, so that a later destination of the same name has its own schedule.
    pub id: String,
    pub kind: DestinationKind,
    after_s: u64,
    encrypted_url: Vec<u8>,
}

impl Destination {
    pub(super) fn delay(&self) -> Duration {
        Duration::from_secs(self.after_s)
    }

    /// Makes one attempt to deliver a message. An empty update is a test or a heartbeat.
    #[boxed]
    pub(super) async fn send(&self, context: &AdminContext, update: &Update) -> Result<(), String> {
        let url = self.url(context);
        let url = url.ok_or("this node's cluster secret does not decrypt the URL")?;
        let request = message::request(self.kind, &url, &own_label(context), update)?;
        message::deliver(&context.coordinator().env, request).await
    }

    /// Whether the network fails to reach the destination. An unusable URL is left for a delivery to report.
    #[boxed]
    pub(super) async fn is_unroutable(&self, context: &AdminContext) -> bool {
        match self.url(context).and_then(|url| message::parse_url(&url).ok()) {
            Some((uri, _)) => !message::is_routable(&context.coordinator().env, &uri).await,
            None => false,
        }
    }

    fn url(&self, context: &AdminContext) -> Option<String> {
        let store = context.store();
        store.unwrap_secret(&secret_context(&self.id), &self.encrypted_url)
    }

    fn report(self, failure: Option<DeliveryFailure>) -> DestinationReport {
        DestinationReport {
            name: self.name,
            kind: self.kind,
            after_s: (self.kind != DestinationKind::Heartbeat).then_some(self.after_s),
            failure,
        }
    }
}

/// Validates the name of a destination.
pub fn check_destination_name(name: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if (1..=NAME_MAX_BYTES).contains(&name.len()) && name.chars().all(is_allowed) {
        Ok(name.to_owned())
    } else {
        Err(format!("the name of a destination must have 1 to {NAME_MAX_BYTES} letters, digits, `-` and `_`"))
    }
}

/// Reads the destinations from a quorum. Those of an unknown kind are left to the nodes that run a later version.
#[boxed]
pub(super) async fn read(context: &AdminContext) -> Result<Vec<Destination>, StoreError> {
    let entries = context.store().entries(ENTRY_KIND).await?;
    let destinations = entries.iter().filter_map(|(_, text)| serde_json::from_slice(text).ok());
    Ok(destinations.collect())
}

pub(crate) async fn list(context: &AdminContext) -> Result<Vec<DestinationReport>, AdminError> {
    let destinations = read(context).await?;
    let bulletins = bulletin::collect(context, false).await;
    let report = |destination: Destination| {
        let schedules = bulletins.values().filter_map(|node| node.schedules.get(&destination.id));
        let last = schedules.map(|shared| &shared.ledger.last).max().cloned().unwrap_or_default();
        destination.report(last.error.map(|error| DeliveryFailure {
            sender: label(context, &last.node),
            error,
            attempts: last.failures,
        }))
    };
    Ok(destinations.into_iter().map(report).collect())
}

/// Sends a test, and stores the destination only if it accepts the test.
pub(crate) async fn add(
    context: &AdminContext,
    Verbatim(name): Verbatim<'_>,
    request: NewDestination,
) -> Result<DestinationReport, AdminError> {
    validate(name, &request).map_err(AdminError::invalid)?;
    let exists_error = || {
        AdminError::conflict(format!("the destination {name} already exists; choose another name, or remove it first"))
    };
    let store = context.store();
    let existing = read(context).await?;
    if existing.iter().any(|destination| destination.name == name) {
        return Err(exists_error());
    }
    if existing.len() >= DESTINATIONS_MAX {
        let message = format!("{DESTINATIONS_MAX} destinations exist; remove one with `trellis notify remove`");
        return Err(AdminError::conflict(message));
    }
    let id = format!("{name}/{}", context.random_hex::<8>());
    let destination = Destination {
        name: name.to_owned(),
        kind: request.kind,
        after_s: request.after_s.unwrap_or(DEFAULT_DELAY_S),
        encrypted_url: store.wrap_secret(&secret_context(&id), &request.url).to_vec(),
        id,
    };
    send_test(context, &destination, "the test failed, so the destination was not added").await?;
    let text = Blob::from(&to_json(&destination)[..]);
    if !store.change_entry(ENTRY_KIND, name, None, Some(text)).await? {
        return Err(exists_error());
    }
    bulletin::collect(context, true).await;
    Ok(destination.report(None))
}

pub(crate) async fn test(context: &AdminContext, Verbatim(name): Verbatim<'_>) -> Result<(), AdminError> {
    let found = read(context).await?.into_iter().find(|destination| destination.name == name);
    send_test(context, &found.ok_or_else(not_found_error)?, "the test failed").await
}

pub(crate) async fn remove(context: &AdminContext, Verbatim(name): Verbatim<'_>) -> Result<(), AdminError> {
    check_destination_name(name).map_err(|_| not_found_error())?;
    let store = context.store();
    let last_write = store.entry(ENTRY_KIND, name).await?.ok_or_else(not_found_error)?.written_by;
    if !store.change_entry(ENTRY_KIND, name, Some(last_write), None).await? {
        return Err(StoreError::ConditionalConflict.into());
    }
    bulletin::collect(context, true).await;
    Ok(())
}

fn validate(name: &str, request: &NewDestination) -> Result<(), String> {
    check_destination_name(name)?;
    match request.after_s {
        Some(_) if request.kind == DestinationKind::Heartbeat => {
            Err("a heartbeat has no delay; set the grace time in the service that receives it".to_owned())
        }
        Some(after_s) if !DELAYS_S.contains(&after_s) => {
            Err(format!("the delay cannot be {after_s} seconds; specify 1 second to 1 day"))
        }
        Some(_) | None => message::parse_url(&request.url).map(drop),
    }
}

async fn send_test(context: &AdminContext, destination: &Destination, failure: &str) -> Result<(), AdminError> {
    destination.send(context, &Update::default()).await.map_err(|cause| {
        let message = format!("{failure}: {cause}; check the URL, and that this node can reach it");
        AdminError::new(StatusCode::FAILED_DEPENDENCY, message)
    })
}

/// The error does not quote the name, which may be a URL that was passed by mistake.
fn not_found_error() -> AdminError {
    AdminError::not_found("no destination has this name; run `trellis notify list` to see the destinations")
}

fn secret_context(id: &str) -> String {
    format!("{ENTRY_KIND}/{id}")
}

pub(super) fn own_label(context: &AdminContext) -> String {
    label(context, &context.name().to_string())
}

fn label(context: &AdminContext, id: &str) -> String {
    match context.nodes().iter().find(|node| node.id == id && !node.name.is_empty()) {
        Some(node) => format!("{} ({id:.16})", node.name),
        None => format!("{id:.16}"),
    }
}
