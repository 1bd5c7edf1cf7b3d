//! Logs requests that fail because of how a proxy or a client is configured. The error message is not enough, because a
//! response to HEAD has no body, and many applications show only the error code.

use std::net::IpAddr;

use tracing::warn;
use trellis_locks::Mutex;

use super::connection::now;
use super::error::S3Error;
use super::rejected_tokens::Limiter;

/// Such a mistake usually affects every request, so a few lines are enough.
const LINES_PER_MINUTE: u32 = 10;

static LIMITER: Mutex<Limiter> = Mutex::new(Limiter::new(LINES_PER_MINUTE));

/// Logs `error` if it [names a misconfiguration](S3Error::misconfiguration).
pub(crate) fn log(error: &S3Error, request_id: &str, address: Option<IpAddr>) {
    if !error.is_misconfiguration {
        return;
    }
    let admission = LIMITER.lock().admit(now());
    if let Some(omitted) = admission {
        let address = address.map(tracing::field::display);
        let omitted_lines = (omitted > 0).then_some(omitted);
        let code = error.code.name();
        let reason = &*error.message;
        warn!(%request_id, address, code, reason, omitted_lines, "request rejected");
    }
}

/// Logs a request that is served in path style, although its host name starts with the name of another bucket.
pub(crate) fn log_ambiguous_request(method: &str, bucket: &str, hint: &str) {
    let admission = LIMITER.lock().admit(now());
    if let Some(omitted) = admission {
        let omitted_lines = (omitted > 0).then_some(omitted);
        warn!(method, bucket, hint, omitted_lines, "request for a bucket may be meant for an object");
    }
}
