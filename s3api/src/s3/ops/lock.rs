//! The retention and the legal hold of a version: their operations, and their headers in writes, reads and deletes.

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName};

use super::read::now;
use crate::bucket::{Action, BucketInfo, Caller};
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::xml::schema::{choice, group, iso_time, opaque};
use crate::http::xml::{self, Schema, Writer};
use crate::http::{clock, headers};
use crate::object::lock::{Bypass, LEGAL_HOLD, Lock, LockChange, MODE, Mode, RETAIN_UNTIL, Retention};
use crate::object::{Metadata, ObjectInfo, ObjectKey, Timestamp};
use crate::routing::headers::BYPASS_GOVERNANCE;
use crate::s3::address::Address;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::gate::Gate;
use crate::store::ObjectStore;
use crate::store::versions::no_object_lock;

const RETENTION: Schema = group(
    "Retention",
    &[
        choice("Mode", &["GOVERNANCE", "COMPLIANCE"]),
        iso_time("RetainUntilDate"),
        choice("EventHold", &["ON", "OFF"]),
        opaque("EventHoldDuration"),
    ],
);
const HOLD: Schema = group("LegalHold", &[choice("Status", &["ON", "OFF"]).required()]);

pub(super) async fn get_retention<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let retention = read(door, &call).await?.retention;
    let Retention { mode, until } = retention.ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut writer = Writer::new("Retention");
    writer
        .text("Mode", mode.name())
        .text("RetainUntilDate", clock::iso_ms(until));
    Ok(Answer::xml(writer.finish()))
}

pub(super) async fn get_legal_hold<S: ObjectStore>(door: &Door<S>, call: Call) -> Result<Answer, Fault> {
    let is_held = read(door, &call).await?.legal_hold;
    let mut writer = Writer::new("LegalHold");
    writer.text("Status", hold_status(is_held));
    Ok(Answer::xml(writer.finish()))
}

async fn read<S: ObjectStore>(door: &Door<S>, call: &Call) -> Result<Lock, Fault> {
    let (gate, key) = (call.gate(door).await?, call.object()?);
    gate.admit(door, Action::Read).await?;
    require_object_lock(&gate)?;
    let found = gate.address(&key).head(&door.store).await;
    Ok(Lock::of(
        &found.map_err(|error| gate.about_subresource(error, &key))?.metadata,
    ))
}

/// PutObjectRetention and PutObjectLegalHold.
pub(super) async fn put<S: ObjectStore>(door: &Door<S>, mut call: Call) -> Result<Answer, Fault> {
    let body = call.take_body();
    let (gate, key) = (call.gate(door).await?, call.object()?);
    let operation = call.scene.operation.name;
    let needs_document = gate.rules().policy_needs(Some(operation), |needs| needs.request_lock);
    if !needs_document {
        gate.admit(door, Action::Write).await?;
    }
    let document = body.document(&call.headers, door.config.xml_max_bytes).await?;
    let mut change = match operation {
        "PutObjectRetention" => LockChange::Retention(parse_retention(&document, now(door))?, Bypass::None),
        _ => LockChange::LegalHold(xml::read(&document, &HOLD)?.text("Status") == Some("ON")),
    };
    call.scene.set_new_lock(as_headers(change));
    if needs_document {
        gate.admit(door, Action::Write).await?;
    }
    require_object_lock(&gate)?;
    if let LockChange::Retention(_, granted) = &mut change {
        *granted = bypass(door, &call, &gate, gate.address(&key)).await?;
    }
    let origin = call.origin()?;
    let changed = door
        .store
        .change_lock(&origin, &gate.bucket, &key, gate.version.as_ref(), change);
    changed.await.map_err(|error| gate.about_subresource(error, &key))?;
    Ok(Answer::empty(StatusCode::OK))
}

/// An empty document removes the retention.
fn parse_retention(document: &[u8], now: Timestamp) -> Result<Option<Retention>, Fault> {
    let retention = xml::read(document, &RETENTION)?;
    if retention.text("EventHold") == Some("ON") || retention.has("EventHoldDuration") {
        return Err(Fault::not_implemented("An event hold"));
    }
    match (
        retention.text("Mode").and_then(Mode::parse),
        retention.time("RetainUntilDate"),
    ) {
        (None, None) => Ok(None),
        (Some(mode), Some(until)) => future_retention(mode, until, now, "RetainUntilDate").map(Some),
        _ => Err(xml::malformed(
            "Retention",
            "expected both Mode and RetainUntilDate, or neither",
        )),
    }
}

fn future_retention(mode: Mode, until: Timestamp, now: Timestamp, argument: &str) -> Result<Retention, Fault> {
    if until <= now {
        return Err(Fault::argument(
            argument,
            &clock::iso_ms(until),
            "The retain until date must be in the future!",
        ));
    }
    Ok(Retention { mode, until })
}

/// The headers that would request the same lock in a write. Policies have the same condition keys for both.
fn as_headers(change: LockChange) -> Vec<(&'static str, String)> {
    match change {
        LockChange::Retention(None, _) => Vec::new(),
        LockChange::Retention(Some(Retention { mode, until }), _) => {
            vec![(MODE, mode.name().to_owned()), (RETAIN_UNTIL, clock::iso_ms(until))]
        }
        LockChange::LegalHold(is_held) => vec![(LEGAL_HOLD, hold_status(is_held).to_owned())],
    }
}

fn hold_status(is_held: bool) -> &'static str {
    if is_held { "ON" } else { "OFF" }
}

fn require_object_lock(gate: &Gate<'_>) -> Result<(), Fault> {
    gate.settings
        .object_lock()
        .map(drop)
        .ok_or_else(|| no_object_lock().into())
}

/// Adds the lock that the headers of a write request to its metadata, if the caller may set that lock.
pub(super) async fn apply_headers<S: ObjectStore>(
    door: &Door<S>,
    call: &Call,
    bucket: &BucketInfo,
    metadata: &mut Metadata,
) -> Result<(), Fault> {
    let lock = parse_headers(&call.headers, now(door))?;
    if lock.is_none() {
        return Ok(());
    }
    let gate = Gate::again(call, bucket);
    for (is_requested, action) in [
        (lock.retention.is_some(), "PutObjectRetention"),
        (lock.legal_hold, "PutObjectLegalHold"),
    ] {
        if is_requested {
            // Boxed so that it does not enlarge the future of every write.
            Box::pin(gate.require(door, action, Action::Write, call.target.key())).await?;
        }
    }
    if call.caller == Caller::Anonymous {
        return Err(Fault::with(
            Code::InvalidArgument,
            "Requests with Object Lock parameters must be signed.",
        ));
    }
    require_object_lock(&gate)?;
    lock.put(metadata);
    Ok(())
}

fn parse_headers(request: &HeaderMap, now: Timestamp) -> Result<Lock, Fault> {
    let legal_hold = match headers::text(request, LEGAL_HOLD)? {
        None | Some("OFF") => false,
        Some("ON") => true,
        Some(other) => {
            return Err(Fault::argument(
                LEGAL_HOLD,
                other,
                "Legal Hold must be either of 'ON' or 'OFF'",
            ));
        }
    };
    let unpaired = |missing| {
        let text = format!("{RETAIN_UNTIL} and {MODE} must both be supplied");
        Fault::with(Code::InvalidArgument, text).field("ArgumentName", missing)
    };
    let retention = match (headers::text(request, MODE)?, headers::text(request, RETAIN_UNTIL)?) {
        (None, None) => None,
        (Some(_), None) => return Err(unpaired(RETAIN_UNTIL)),
        (None, Some(_)) => return Err(unpaired(MODE)),
        (Some(mode), Some(date)) => {
            let unknown = || Fault::argument(MODE, mode, "The mode must be GOVERNANCE or COMPLIANCE.");
            let malformed = || {
                Fault::argument(
                    RETAIN_UNTIL,
                    date,
                    "The retain until date must be provided in ISO 8601 format",
                )
            };
            let mode = Mode::parse(mode).ok_or_else(unknown)?;
            let until = xml::parse_rfc3339(date).ok_or_else(malformed)?;
            Some(future_retention(mode, until, now, RETAIN_UNTIL)?)
        }
    };
    Ok(Lock { retention, legal_hold })
}

/// Adds the parts of a version's lock that the caller may read to a response.
pub(super) fn with_lock(mut answer: Answer, gate: &Gate<'_>, key: &ObjectKey, info: &ObjectInfo) -> Answer {
    let lock = Lock::of(&info.metadata);
    if let Some(Retention { mode, until }) = lock.retention
        && gate.may_read("GetObjectRetention", key, info)
    {
        answer = answer
            .header(HeaderName::from_static(MODE), mode.name())
            .header(HeaderName::from_static(RETAIN_UNTIL), clock::iso_ms(until));
    }
    if lock.legal_hold && gate.may_read("GetObjectLegalHold", key, info) {
        answer = answer.header(HeaderName::from_static(LEGAL_HOLD), hold_status(true));
    }
    answer
}

/// The retention that a request overrides. Without the permission the header has no effect, so the request fails only if a
/// retention is in its way.
pub(super) async fn bypass<S: ObjectStore>(
    door: &Door<S>,
    call: &Call,
    gate: &Gate<'_>,
    object: Address<'_>,
) -> Result<Bypass, Fault> {
    let is_requested =
        headers::text(&call.headers, BYPASS_GOVERNANCE)?.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let is_granted =
        is_requested && gate.settings.object_lock().is_some() && Box::pin(gate.may_bypass(door, object)).await?;
    Ok(if is_granted { Bypass::Governance } else { Bypass::None })
}
