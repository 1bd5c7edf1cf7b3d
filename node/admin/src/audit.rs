//! Writes admin requests and S3 requests that change a bucket to the [audit trail](trellis_env::audit).
//!
//! Both listeners of the admin API log every request other than a read, so a new route needs no code for this. Text in
//! a request is logged only if its field is in [`PUBLIC_FIELDS`], so a new field cannot leak a secret.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, Response, StatusCode};
use serde_json::{Map, Value, json};
use trellis_env::audit::{Entry, Outcome, Via};
use trellis_locks::Mutex;
use trellis_s3api::front::{BucketChange, ChangeLog};
use trellis_s3api::session;

use crate::api::access::tokens::without_token_secret;
use crate::api::dispatch::{Flag, Row};
use crate::context::AdminContext;

/// The header in which the CLI reports the user who ran it with `sudo`.
pub(crate) const SUDO_USER_HEADER: &str = "x-trellis-sudo-user";

/// The fields of request bodies whose text is logged. Policies and other documents are absent, because their conditions
/// can contain secrets.
#[rustfmt::skip]
const PUBLIC_FIELDS: &[&str] = &[
    "address", "alias", "at", "away", "bucket", "change", "date", "from", "hash", "id", "key", "kind", "lost", "members",
    "mode", "name", "new", "node", "old", "owner", "prefix", "revoke", "scope", "tags", "to", "utc_offset",
    "version_id", "versioning", "zone", "zone_redundancy", "redundancy", "erasure_code", "together_with",
    "action", "attach", "detach", "groups", "inherits_from", "join", "leave", "policies", "resource", "user",
    "audiences", "claims", "client_id", "default_role", "groups_claim", "issuer", "provider", "redirect_uris",
];
/// The fields of a response that identify what the request has created or changed.
const RESULT_FIELDS: [&str; 2] = ["id", "version"];
const HIDDEN: &str = "(hidden)";
/// The fields of a request that refer to an access key.
const KEY_FIELDS: [&str; 3] = ["key", "owner", "user"];
/// The length of a generated secret access key.
const SECRET_DIGITS: usize = 40;
const UNAUTHENTICATED: &str = "unauthenticated";
/// Anyone can send requests without credentials. Without a limit, they could make the log collector drop other entries.
const UNAUTHENTICATED_PER_WINDOW: u64 = 60;
const WINDOW: Duration = Duration::from_secs(60);

/// The audit trail of the ports that clients can reach. Clones share the limit on unauthenticated requests.
#[derive(Clone)]
pub(crate) struct PortAudit {
    context: AdminContext,
    throttle: Arc<Mutex<Throttle>>,
}

/// An admin request in progress. It is logged when it is dropped, so that a client cannot hide it by disconnecting.
pub(crate) struct PendingRequest {
    entry: Entry,
    port: Option<PortAudit>,
}

#[derive(Default)]
struct Throttle {
    window_start: Duration,
    logged: u64,
    omitted: u64,
}

impl PortAudit {
    pub(crate) fn new(context: AdminContext) -> Self {
        let throttle = Arc::default();
        PortAudit { context, throttle }
    }

    /// Starts to track a request on the admin port, unless it is a read. It counts as unauthenticated until
    /// [`PendingRequest::set_actor`] is called.
    pub(crate) fn begin(
        &self,
        address: Option<IpAddr>,
        method: &Method,
        path: &str,
        body: &[u8],
    ) -> Option<PendingRequest> {
        let mut request = PendingRequest::begin(Via::AdminPort, method, path, body)?;
        request.entry.address = address;
        request.port = Some(self.clone());
        Some(request)
    }

    /// The callback for the S3 requests that arrive in this way.
    pub(crate) fn change_log(&self, via: Via) -> ChangeLog {
        let audit = self.clone();
        Arc::new(move |change: &BucketChange| {
            let describe =
                |key| session::actor(key, change.signing_key.as_ref().unwrap_or(key), change.session.as_deref());
            let actor = change.access_key.as_ref().map(describe);
            audit.log(&mut Entry {
                actor: actor.unwrap_or_else(|| UNAUTHENTICATED.to_owned()),
                via,
                address: change.address,
                action: change.operation.to_owned(),
                outcome: Outcome::of_status(change.status),
                status: change.status,
                details: json!({ "bucket": change.bucket.as_str() }),
            });
        })
    }

    fn log(&self, entry: &mut Entry) {
        if entry.actor == UNAUTHENTICATED && entry.outcome != Outcome::Done {
            let mut throttle = self.throttle.lock();
            match throttle.admit(self.context.uptime()) {
                None => return,
                Some(0) => {}
                Some(omitted) => entry.details["omitted_entries"] = omitted.into(),
            }
        }
        entry.log();
    }
}

impl PendingRequest {
    /// Starts to track a request, unless it is a read.
    pub(crate) fn begin(via: Via, method: &Method, path: &str, body: &[u8]) -> Option<Self> {
        if method.is_safe() || Row::find(method, path).is_some_and(|row| row.has(Flag::Query)) {
            return None;
        }
        let segments: Vec<&str> = path.split('/').map(without_token_secret).collect();
        let action = format!("{method} {}", segments.join("/"));
        let mut entry = Entry::new(UNAUTHENTICATED.to_owned(), via, action);
        if let Ok(request @ (Value::Object(_) | Value::Array(_))) = serde_json::from_slice(body) {
            entry.details["request"] = redact(request, false);
        }
        Some(PendingRequest { entry, port: None })
    }

    pub(crate) fn set_actor(&mut self, actor: String) {
        self.entry.actor = actor;
    }

    /// Records a field of the response that is not one of the [`RESULT_FIELDS`].
    pub(crate) fn set_result(&mut self, field: &str, value: &str) {
        self.entry.details["result"][field] = value.into();
    }

    /// Records the access key that a request names, if it was rejected before its signature was verified.
    pub(crate) fn set_claimed_key(&mut self, id: &str) {
        self.entry.details["claimed_key"] = id.into();
    }

    /// Logs the request with its result. An error message is not logged, because it can quote the request.
    pub(crate) fn finish(mut self, response: &Response<Bytes>) {
        self.entry.status = Some(response.status().as_u16());
        let fields: Map<String, Value> = serde_json::from_slice(response.body()).unwrap_or_default();
        for (name, value) in fields {
            if RESULT_FIELDS.contains(&name.as_str()) {
                self.entry.details["result"][name] = value;
            }
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.entry.outcome = Outcome::of_status(self.entry.status);
        hide_mistaken_secrets(&mut self.entry);
        match &self.port {
            Some(port) => port.log(&mut self.entry),
            None => self.entry.log(),
        }
    }
}

impl Throttle {
    /// If an entry may be logged now, returns the number of entries that were omitted since the previous one.
    fn admit(&mut self, now: Duration) -> Option<u64> {
        if now >= self.window_start + WINDOW {
            (self.window_start, self.logged) = (now, 0);
        }
        if self.logged == UNAUTHENTICATED_PER_WINDOW {
            self.omitted += 1;
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.omitted))
    }
}

/// Hides the references to an access key that may be its secret, passed by mistake: those that were not found, and
/// those in other failed requests that look like a generated secret.
fn hide_mistaken_secrets(entry: &mut Entry) {
    if entry.outcome == Outcome::Done {
        return;
    }
    let is_not_found = entry.status == Some(StatusCode::NOT_FOUND.as_u16());
    let may_be_secret =
        |text: &str| is_not_found || (text.len() == SECRET_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let mut segments: Vec<&str> = entry.action.split('/').collect();
    if let [_, "v1", "keys", key, ..] | [_, "v1", "buckets", _, "keys", key, ..] = &mut segments[..]
        && may_be_secret(key)
    {
        *key = HIDDEN;
    }
    entry.action = segments.join("/");
    for field in KEY_FIELDS {
        if let Some(key) = entry.details.pointer_mut(&format!("/request/{field}"))
            && key.as_str().is_some_and(may_be_secret)
        {
            *key = HIDDEN.into();
        }
    }
}

/// Hides all text that is not in one of the [`PUBLIC_FIELDS`]. `is_public` describes the field that contains `value`.
fn redact(value: Value, is_public: bool) -> Value {
    match value {
        Value::String(_) if !is_public => HIDDEN.into(),
        Value::Array(items) => items.into_iter().map(|item| redact(item, is_public)).collect(),
        Value::Object(fields) => {
            let redact_field = |(name, value): (String, Value)| {
                let value = redact(value, PUBLIC_FIELDS.contains(&name.as_str()));
                (name, value)
            };
            Value::Object(fields.into_iter().map(redact_field).collect())
        }
        Value::String(_) | Value::Number(_) | Value::Bool(_) | Value::Null => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_of_public_fields_is_kept() {
        let request = json!({ "id": "A", "secret": "B", "key": { "name": "C", "operator": true, "later": ["D", 1] } });
        let expected =
            json!({ "id": "A", "secret": HIDDEN, "key": { "name": "C", "operator": true, "later": [HIDDEN, 1] } });
        assert_eq!(redact(request, false), expected);
        let code = json!({ "change": "shares", "erasure_code": "2+1" });
        assert_eq!(redact(code.clone(), false), code);
    }

    #[test]
    fn throttle_reports_the_omitted_entries_in_the_next_window() {
        let mut throttle = Throttle::default();
        let admitted = (0..100).filter_map(|_| throttle.admit(Duration::from_secs(1)));
        assert_eq!(admitted.collect::<Vec<_>>(), [0; 60]);
        assert_eq!([throttle.admit(WINDOW), throttle.admit(WINDOW)], [Some(40), Some(0)]);
    }
}
