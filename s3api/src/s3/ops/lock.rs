//! The retention and the legal hold of a version: their operations, and their headers in writes, reads and deletes.

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName};

use super::read::now;
use crate::bucket::{Action, BucketInfo, Caller};
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::xml::schema::{choice, group, iso_time, opaque};
use crate::http::xml::{self, Schema, Writer};
use crate::http::{clock, headers};
use crate::object::lock::{Bypass, LEGAL_HOLD, Lock, LockChange, MODE, Mode, RETAIN_UNTIL, Retention};
use crate::object::{Metadata, ObjectInfo, ObjectKey, Timestamp};
use crate::routing::headers::BYPASS_GOVERNANCE;
use crate::s3::authorizer::Authorizer;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::store::versions::no_object_lock;
use crate::store::{HeadObject, ObjectAddress};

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

pub(super) async fn get_retention(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let retention = read_lock(server, &request).await?.retention;
    let Retention { mode, until } = retention.ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut writer = Writer::new("Retention");
    writer.text("Mode", mode.name()).text("RetainUntilDate", clock::iso_ms(until));
    Ok(S3Response::xml(writer.finish()))
}

pub(super) async fn get_legal_hold(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    let has_legal_hold = read_lock(server, &request).await?.legal_hold;
    let mut writer = Writer::new("LegalHold");
    writer.text("Status", hold_status(has_legal_hold));
    Ok(S3Response::xml(writer.finish()))
}

async fn read_lock(server: &ServerState, request: &S3Request) -> Result<Lock, S3Error> {
    let authorizer = request.authorizer(server).await?;
    let key = request.object_key()?;
    authorizer.authorize(server, Action::Read).await?;
    require_object_lock(&authorizer)?;
    let result = server.store.head_object(HeadObject::new(authorizer.address(&key))).await.result;
    Ok(Lock::from_metadata(&result.map_err(|error| authorizer.subresource_error(error, &key))?.metadata))
}

/// PutObjectRetention and PutObjectLegalHold.
pub(super) async fn put(server: &ServerState, mut request: S3Request) -> Result<S3Response, S3Error> {
    let body = request.take_body();
    let authorizer = request.authorizer(server).await?;
    let key = request.object_key()?;
    let operation = request.context.operation.name;
    let needs_document = authorizer.policy_needs(Some(operation), |needs| needs.request_lock);
    if !needs_document {
        authorizer.authorize(server, Action::Write).await?;
    }
    let document = body.document(&request.headers, server.config.xml_max_bytes).await?;
    let mut change = match operation {
        "PutObjectRetention" => LockChange::Retention(parse_retention(&document, now(server))?, Bypass::None),
        _ => LockChange::LegalHold(xml::read(&document, &HOLD)?.text("Status") == Some("ON")),
    };
    request.context.set_new_lock(as_headers(change));
    if matches!(change, LockChange::LegalHold(false)) {
        // The write permission includes placing a hold, but not removing one.
        authorizer.authorize(server, Action::Administer).await?;
    } else if needs_document {
        authorizer.authorize(server, Action::Write).await?;
    }
    require_object_lock(&authorizer)?;
    if let LockChange::Retention(_, granted) = &mut change {
        *granted = bypass(server, &request, &authorizer, authorizer.address(&key)).await?;
    }
    let origin = request.origin()?;
    let change_result = server.store.change_lock(&origin, authorizer.address(&key), change);
    change_result.await.map_err(|error| authorizer.subresource_error(error, &key))?;
    Ok(S3Response::empty(StatusCode::OK))
}

/// Parses the body of PutObjectRetention. An empty document removes the retention.
fn parse_retention(document: &[u8], now: Timestamp) -> Result<Option<Retention>, S3Error> {
    let retention = xml::read(document, &RETENTION)?;
    if retention.text("EventHold") == Some("ON") || retention.has("EventHoldDuration") {
        return Err(S3Error::not_implemented("An event hold"));
    }
    match (retention.text("Mode").and_then(Mode::parse), retention.time("RetainUntilDate")) {
        (None, None) => Ok(None),
        (Some(mode), Some(until)) => future_retention(mode, until, now, "RetainUntilDate").map(Some),
        _ => Err(xml::malformed("Retention", "expected both Mode and RetainUntilDate, or neither")),
    }
}

fn future_retention(mode: Mode, until: Timestamp, now: Timestamp, argument: &str) -> Result<Retention, S3Error> {
    if until <= now {
        return Err(S3Error::argument(argument, &clock::iso_ms(until), "The retain until date must be in the future!"));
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
        LockChange::LegalHold(has_legal_hold) => vec![(LEGAL_HOLD, hold_status(has_legal_hold).to_owned())],
    }
}

fn hold_status(has_legal_hold: bool) -> &'static str {
    if has_legal_hold { "ON" } else { "OFF" }
}

fn require_object_lock(authorizer: &Authorizer<'_>) -> Result<(), S3Error> {
    authorizer.settings.object_lock().map(drop).ok_or_else(|| no_object_lock().into())
}

/// Adds the lock that a write's headers specify to its metadata, if the caller may set that lock.
pub(super) async fn apply_headers(
    server: &ServerState,
    request: &S3Request,
    bucket: &BucketInfo,
    metadata: &mut Metadata,
) -> Result<(), S3Error> {
    let lock = parse_headers(&request.headers, now(server))?;
    if lock.is_none() {
        return Ok(());
    }
    let authorizer = Authorizer::for_authorized(request, bucket);
    for (is_requested, action) in
        [(lock.retention.is_some(), "PutObjectRetention"), (lock.legal_hold, "PutObjectLegalHold")]
    {
        if is_requested {
            // The future is boxed, so that it does not enlarge the future of every write.
            Box::pin(authorizer.require(server, action, Action::Write, request.target.key())).await?;
        }
    }
    if request.caller == Caller::Anonymous {
        return Err(S3Error::with(Code::InvalidArgument, "Requests with Object Lock parameters must be signed."));
    }
    require_object_lock(&authorizer)?;
    lock.write_to(metadata);
    Ok(())
}

fn parse_headers(request_headers: &HeaderMap, now: Timestamp) -> Result<Lock, S3Error> {
    let legal_hold = match headers::text(request_headers, LEGAL_HOLD)? {
        None | Some("OFF") => false,
        Some("ON") => true,
        Some(other) => {
            return Err(S3Error::argument(LEGAL_HOLD, other, "Legal Hold must be either of 'ON' or 'OFF'"));
        }
    };
    let unpaired = |missing| {
        let text = format!("{RETAIN_UNTIL} and {MODE} must both be supplied");
        S3Error::with(Code::InvalidArgument, text).field("ArgumentName", missing)
    };
    let retention = match (headers::text(request_headers, MODE)?, headers::text(request_headers, RETAIN_UNTIL)?) {
        (None, None) => None,
        (Some(_), None) => return Err(unpaired(RETAIN_UNTIL)),
        (None, Some(_)) => return Err(unpaired(MODE)),
        (Some(mode), Some(date)) => {
            let invalid_mode = || S3Error::argument(MODE, mode, "The mode must be GOVERNANCE or COMPLIANCE.");
            let malformed =
                || S3Error::argument(RETAIN_UNTIL, date, "The retain until date must be provided in ISO 8601 format");
            let mode = Mode::parse(mode).ok_or_else(invalid_mode)?;
            let until = xml::parse_iso_time(date).ok_or_else(malformed)?;
            Some(future_retention(mode, until, now, RETAIN_UNTIL)?)
        }
    };
    Ok(Lock { retention, legal_hold })
}

/// Adds the parts of a version's lock that the caller may read to a response.
pub(super) fn with_lock(
    mut response: S3Response,
    authorizer: &Authorizer<'_>,
    key: &ObjectKey,
    info: &ObjectInfo,
) -> S3Response {
    let lock = Lock::from_metadata(&info.metadata);
    if let Some(Retention { mode, until }) = lock.retention
        && authorizer.may_read("GetObjectRetention", key, info)
    {
        response = response
            .header(HeaderName::from_static(MODE), mode.name())
            .header(HeaderName::from_static(RETAIN_UNTIL), clock::iso_ms(until));
    }
    if lock.legal_hold && authorizer.may_read("GetObjectLegalHold", key, info) {
        response = response.header(HeaderName::from_static(LEGAL_HOLD), hold_status(true));
    }
    response
}

/// The retention that a request overrides. Without the permission the header has no effect, so the request fails only
/// if a retention forbids it.
pub(super) async fn bypass(
    server: &ServerState,
    request: &S3Request,
    authorizer: &Authorizer<'_>,
    object: ObjectAddress<'_>,
) -> Result<Bypass, S3Error> {
    let is_requested =
        headers::text(&request.headers, BYPASS_GOVERNANCE)?.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let is_granted = is_requested
        && authorizer.settings.object_lock().is_some()
        && Box::pin(authorizer.may_bypass(server, object)).await?;
    Ok(if is_granted { Bypass::Governance } else { Bypass::None })
}
