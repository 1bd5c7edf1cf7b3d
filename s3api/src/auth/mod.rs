//! Authentication of requests with AWS Signature Version 4 or 2, in a header or in the query.
//!
//! The signature is verified before the operation runs. This module provides three guarantees:
//!
//! - Operations receive only a [`Caller`] and a [`Payload`], which specifies how to verify the body while it streams,
//!   in memory that does not grow with the size of a chunk.
//! - Every `x-amz-` header except [`UNSIGNED_HEADERS`] must be signed, so a third party cannot change the meaning of a
//!   request in transit.
//! - Errors are the same as in S3, so they show the user whether the clock, the key or the region is wrong.

pub(crate) mod chunked;
pub(crate) mod form;
mod payload;
mod post_policy;
mod proxied;
pub(crate) mod query_protocol;
pub(crate) mod region;
mod scheme;
mod signature;
pub(crate) mod source;
pub(crate) mod token;
mod version_2;

use std::sync::Arc;

use hyper::http::request::Parts;

use crate::access::identity::{Identity, Signer};
use crate::bucket::{AccessKey, Caller, Credential, Secret};
use crate::http::clock::{self, WallTime};
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::uri::Query;
use crate::routing::search;
use crate::session::Session;
use payload::UNSIGNED;
use scheme::{AnyAuthParams, AuthParams, Location};
use signature::{Scope, SigningKey};

pub(super) use payload::{Payload, Trailer};
pub(super) use signature::ChunkSigner;

const HASH_HEADER: &str = "x-amz-content-sha256";
/// The `x-amz-` headers that need no signature, because no operation reads them. The first can only make the
/// verification of the body stricter, and AWS does not require it to be signed either. The second is the request ID
/// that CloudFront adds in transit.
const UNSIGNED_HEADERS: [&str; 2] = [HASH_HEADER, "x-amz-cf-id"];
/// The maximum clock skew of a client.
const MAX_SKEW_SECONDS: i64 = 15 * 60;
/// The maximum lifetime of a Version 4 presigned URL: one week.
const PRESIGNED_MAX_SECONDS: i64 = 7 * 24 * 3600;

/// The API that a signature is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    S3,
    K2v,
    Sts,
    Iam,
}

impl Service {
    /// The service name in the credential scope.
    fn name(self) -> &'static str {
        match self {
            Service::S3 => "s3",
            Service::K2v => "k2v",
            Service::Sts => "sts",
            Service::Iam => "iam",
        }
    }
}

/// The stored counterpart of the credentials in a request.
pub(crate) struct Verifier {
    pub(crate) signer: Signer,
    /// The session, if the credentials are temporary.
    pub(crate) session: Option<Arc<Session>>,
}

impl Verifier {
    /// The key, user or role whose permissions apply to a request that has `key` in its signature.
    pub(crate) fn principal(&self, key: AccessKey) -> AccessKey {
        match (&self.signer.credential.user_key, &self.session) {
            (Some(user_key), _) => user_key.user.clone(),
            (None, Some(session)) => session.parent.clone(),
            (None, None) => key,
        }
    }
}

/// The result of authenticating a request.
pub(super) struct Authenticated {
    /// The [principal](Verifier::principal).
    pub(super) caller: Caller,
    pub(super) credential: Option<Credential>,
    pub(super) identity: Option<Arc<Identity>>,
    pub(super) session: Option<Arc<Session>>,
    pub(super) payload: Payload,
}

/// Authenticates a request. `path` starts with the bucket, even in a virtual-hosted request. `find_verifier` looks up
/// the access key with its session token.
pub(super) async fn authenticate<'r, F: Future<Output = Result<Option<Verifier>, S3Error>>>(
    parts: &'r Parts,
    query: &'r Query,
    path: &str,
    service: Service,
    region: &str,
    now: WallTime,
    find_verifier: impl FnOnce(AccessKey, Option<&'r str>) -> F,
) -> Result<Authenticated, S3Error> {
    let Some(params) = scheme::parse(parts, query)? else {
        let hash = header(parts, HASH_HEADER).unwrap_or(UNSIGNED);
        return Ok(Authenticated {
            caller: Caller::Anonymous,
            credential: None,
            identity: None,
            session: None,
            payload: Payload::read(hash, &parts.headers, || None)?,
        });
    };
    let token = check_params(&params, parts, query, service, region, now)?;
    let key = AccessKey(params.access_key().to_owned());
    let verifier = find_verifier(key.clone(), token).await?;
    let verifier = verifier.ok_or_else(|| unknown_key(&key))?;
    let secret = &verifier.signer.credential.secret;
    let payload = check_signature(&params, parts, query, path, service, secret)?;
    Ok(Authenticated {
        caller: Caller::Key(verifier.principal(key)),
        credential: Some(verifier.signer.credential),
        identity: verifier.signer.identity,
        session: verifier.session,
        payload,
    })
}

fn unknown_key(key: &AccessKey) -> S3Error {
    S3Error::new(Code::InvalidAccessKeyId).field("AWSAccessKeyId", key.as_str())
}

/// The entry point for fuzzing: runs all checks on an arbitrary request, and panics if its signature is accepted.
pub(super) fn fuzz_signature(parts: &Parts, query: &Query) {
    let Ok(Some(params)) = scheme::parse(parts, query) else {
        return;
    };
    for service in [Service::S3, Service::K2v] {
        let _ = check_params(&params, parts, query, service, "us-east-1", WallTime::from_seconds(0));
        let secret = Secret("secret".to_owned());
        let payload = check_signature(&params, parts, query, parts.uri.path(), service, &secret);
        assert!(payload.is_err(), "an arbitrary signature was accepted");
    }
}

/// Runs the checks that do not need the secret key, and returns the session token.
fn check_params<'r>(
    params: &AnyAuthParams<'_>,
    parts: &'r Parts,
    query: &'r Query,
    service: Service,
    region: &str,
    now: WallTime,
) -> Result<Option<&'r str>, S3Error> {
    match params {
        AnyAuthParams::Version2(_) if service == Service::K2v => return Err(scheme::unsupported()),
        AnyAuthParams::Version2(params) => params.check_time(now)?,
        AnyAuthParams::Version4(params) => {
            check_scope(params, service, region)?;
            check_time(params, now)?;
        }
    }
    let token = token::find(&parts.headers, query, params.access_key())?;
    match params {
        AnyAuthParams::Version2(_) => {
            version_2::AuthParams::check_parameters(query)?;
            version_2::AuthParams::check_search(parts, query)?;
        }
        AnyAuthParams::Version4(params) => check_signed_headers(params, parts)?,
    }
    Ok(token)
}

/// Verifies the signature, and determines how the body is protected.
fn check_signature(
    params: &AnyAuthParams<'_>,
    parts: &Parts,
    query: &Query,
    path: &str,
    service: Service,
    secret: &Secret,
) -> Result<Payload, S3Error> {
    match params {
        AnyAuthParams::Version2(params) => {
            params.check_signature(parts, query, path, secret)?;
            Payload::read(header(parts, HASH_HEADER).unwrap_or(UNSIGNED), &parts.headers, || None)
        }
        AnyAuthParams::Version4(params) => {
            let hashes = payload_hashes(params, parts, query)?;
            let (signed_hash, key) = find_signed_hash(params, parts, service, secret, &hashes)?;
            // The user of a presigned URL may request stricter verification of the body than its signer did, but not
            // weaker.
            let candidates = std::iter::once(signed_hash).chain(hashes.iter().copied());
            let hash = candidates.into_iter().find(|hash| *hash != UNSIGNED).unwrap_or(UNSIGNED);
            let signer = || Some(ChunkSigner::new(key, &params.date, &params.scope, params.signature));
            Payload::read(hash, &parts.headers, signer)
        }
    }
}

fn check_scope(params: &AuthParams<'_>, service: Service, region: &str) -> Result<(), S3Error> {
    let Some(text) = scope_problem(&params.scope, &params.date, service, region) else {
        return Ok(());
    };
    let error = match params.location {
        Location::Header => {
            S3Error::with(Code::AuthorizationHeaderMalformed, format!("The authorization header is malformed; {text}"))
        }
        Location::Query { .. } => S3Error::with(
            Code::AuthorizationQueryParametersError,
            format!("Error parsing the X-Amz-Credential parameter; {text}"),
        ),
    };
    if region::accepts(region, params.scope.region) {
        return Err(error);
    }
    Err(error.field("Region", region).header("x-amz-bucket-region", region))
}

/// Describes why a credential scope is invalid for this request; `None` if it is valid.
fn scope_problem(scope: &Scope<'_>, date: &str, expected: Service, region: &str) -> Option<String> {
    let Scope { service, region: signed_region, date: day } = *scope;
    let expected = expected.name();
    if service != expected {
        Some(format!("incorrect service \"{service}\". This endpoint belongs to \"{expected}\"."))
    } else if !region::accepts(region, signed_region) {
        Some(format!("the region '{signed_region}' is wrong; expecting '{region}'"))
    } else if !date.starts_with(day) {
        Some(format!("Invalid credential date \"{day}\"."))
    } else {
        None
    }
}

fn check_time(params: &AuthParams<'_>, now: WallTime) -> Result<(), S3Error> {
    if params.location == Location::Header {
        return scheme::check_skew(clock::parse_compact(&params.date), &params.date, now);
    }
    let signed_at = clock::parse_compact(&params.date).ok_or_else(|| {
        S3Error::with(Code::AccessDenied, "AWS authentication requires a valid Date or x-amz-date header")
    })?;
    let age = now.seconds() - signed_at.seconds();
    match params.location {
        Location::Query { .. } if -age > MAX_SKEW_SECONDS => {
            Err(S3Error::with(Code::AccessDenied, "Request is not valid yet").field("ServerTime", clock::iso(now)))
        }
        // A URL must be valid for at least one second.
        Location::Query { expires_seconds } if age > expires_seconds || expires_seconds == 0 => {
            Err(S3Error::with(Code::AccessDenied, "Request has expired")
                .field("X-Amz-Expires", expires_seconds.to_string())
                .field("Expires", clock::iso(WallTime::from_seconds(signed_at.seconds() + expires_seconds)))
                .field("ServerTime", clock::iso(now)))
        }
        Location::Header | Location::Query { .. } => Ok(()),
    }
}

/// Checks that every header that can change the meaning of the request is signed.
fn check_signed_headers(params: &AuthParams<'_>, parts: &Parts) -> Result<(), S3Error> {
    let is_signed = |name: &str| {
        let mut names = params.signed_headers.as_bytes().split(|byte| *byte == b';');
        names.any(|signed| signed == name.as_bytes())
    };
    let must_be_signed = parts.headers.keys().map(hyper::header::HeaderName::as_str).filter(|name| {
        (name.starts_with("x-amz-") && !UNSIGNED_HEADERS.contains(name)) || search::HEADERS.contains(name)
    });
    let missing: Vec<&str> = std::iter::once("host").chain(must_be_signed).filter(|name| !is_signed(name)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(unsigned_headers_error(&missing.join(", ")))
}

pub(crate) fn unsigned_headers_error(names: &str) -> S3Error {
    let text = "There were headers present in the request which were not signed";
    S3Error::with(Code::AccessDenied, text).field("HeadersNotSigned", names)
}

/// The payload hashes that the signature may cover. For a presigned URL, the hash in its query comes first.
fn payload_hashes<'r>(params: &AuthParams<'_>, parts: &'r Parts, query: &'r Query) -> Result<Vec<&'r str>, S3Error> {
    let header_hash = header(parts, HASH_HEADER);
    match params.location {
        Location::Header => header_hash.map(|hash| vec![hash]).ok_or_else(|| {
            let text = "Missing required header for this request: x-amz-content-sha256";
            S3Error::with(Code::InvalidRequest, text)
        }),
        Location::Query { .. } => {
            let hashes = [query.text("X-Amz-Content-Sha256"), header_hash, Some(UNSIGNED)];
            Ok(hashes.into_iter().flatten().collect())
        }
    }
}

/// Returns the entry of `hashes` for which the signature is valid, and the signing key.
fn find_signed_hash<'h>(
    params: &AuthParams<'_>,
    parts: &Parts,
    service: Service,
    secret: &Secret,
    hashes: &[&'h str],
) -> Result<(&'h str, SigningKey), S3Error> {
    let key = SigningKey::derive(secret, &params.scope);
    let paths = match service {
        Service::S3 | Service::Sts | Service::Iam => signature::s3_paths(parts.uri.path()),
        // With dot segments removed, a presigned URL would also be valid for other items than the one it names.
        Service::K2v => signature::k2v_paths(parts.uri.path(), params.location == Location::Header),
    };
    let verify = |parts: &Parts| -> Result<&'h str, (String, String)> {
        let mut expected = None;
        for &hash in hashes {
            for request in signature::canonical_requests(parts, &paths, &params.signed_headers, hash) {
                let to_sign = signature::string_to_sign(&params.date, &params.scope, &request);
                if key.matches(to_sign.as_bytes(), params.signature) {
                    return Ok(hash);
                }
                expected.get_or_insert((to_sign, request));
            }
        }
        Err(expected.unwrap_or_default())
    };
    let (to_sign, request) = match verify(parts) {
        Ok(hash) => return Ok((hash, key)),
        Err(expected) => expected,
    };
    let guess = |original: &Parts| (request.len() <= proxied::REQUEST_MAX_BYTES).then(|| verify(original))?.ok();
    let error = match proxied::verify_original(parts, &params.signed_headers, guess) {
        Ok(hash) => return Ok((hash, key)),
        Err(error) => error,
    };
    Err(error
        .field("AWSAccessKeyId", params.access_key)
        .field("StringToSign", to_sign)
        .field("SignatureProvided", params.signature)
        .field("CanonicalRequest", request))
}

fn header<'p>(parts: &'p Parts, name: &str) -> Option<&'p str> {
    headers::find(&parts.headers, name)?.to_str().ok()
}
