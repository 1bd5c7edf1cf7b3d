//! Authentication of requests to STS and IAM.
//!
//! It differs from S3 in two ways. The region is not checked, because these services are global and clients sign for
//! arbitrary regions, or for none. The signature must cover the body, whose hash clients usually do not send.

use hyper::http::request::Parts;

use super::scheme::{self, AnyAuthParams};
use super::{Service, Verifier, check_scope, check_signed_headers, check_time, find_signed_hash, token, unknown_key};
use crate::bucket::AccessKey;
use crate::checksum::sha256;
use crate::http::clock::WallTime;
use crate::http::error::S3Error;
use crate::http::uri::Query;
use crate::object::hex;

/// The service for which a request is signed.
pub(crate) enum SignedFor {
    Nothing,
    /// STS or IAM.
    Service(Service),
    /// Another service, or the signature is malformed.
    Other,
}

/// Reads the service from the credential scope, without verifying the signature.
pub(crate) fn signed_for(parts: &Parts, query: &Query) -> SignedFor {
    match scheme::parse(parts, query) {
        Ok(None) => SignedFor::Nothing,
        Ok(Some(AnyAuthParams::Version4(params))) => [Service::Sts, Service::Iam]
            .into_iter()
            .find(|service| service.name() == params.scope.service)
            .map_or(SignedFor::Other, SignedFor::Service),
        Ok(Some(AnyAuthParams::Version2(_))) | Err(_) => SignedFor::Other,
    }
}

/// Verifies the signature of a request and its complete body. Returns the access key in the signature with its
/// verifier, or `None` if the request is not signed.
pub(crate) async fn authenticate<'r, F: Future<Output = Result<Option<Verifier>, S3Error>>>(
    parts: &'r Parts,
    query: &'r Query,
    body: &[u8],
    service: Service,
    now: WallTime,
    find_verifier: impl FnOnce(AccessKey, Option<&'r str>) -> F,
) -> Result<Option<(AccessKey, Verifier)>, S3Error> {
    let params = match scheme::parse(parts, query)? {
        None => return Ok(None),
        Some(AnyAuthParams::Version2(_)) => return Err(scheme::unsupported()),
        Some(AnyAuthParams::Version4(params)) => params,
    };
    check_scope(&params, service, params.scope.region)?;
    check_time(&params, now)?;
    let token = token::find(&parts.headers, query, params.access_key)?;
    check_signed_headers(&params, parts)?;
    let key = AccessKey(params.access_key.to_owned());
    let verifier = find_verifier(key.clone(), token).await?;
    let verifier = verifier.ok_or_else(|| unknown_key(&key))?;
    let secret = &verifier.signer.credential.secret;
    let hash = hex(&sha256(body));
    find_signed_hash(&params, parts, service, secret, &[&hash])?;
    Ok(Some((key, verifier)))
}
