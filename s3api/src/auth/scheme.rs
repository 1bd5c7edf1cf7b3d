//! Parses the authentication parameters of a request from its header or query, without verifying them.
//!
//! [`AuthParams`] is for Signature Version 4, and [`version_2::AuthParams`] for Version 2.

use std::borrow::Cow;

use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;

use super::signature::Scope;
use super::{MAX_SKEW_SECONDS, PRESIGNED_MAX_SECONDS, version_2};
use crate::http::clock::{self, WallTime};
use crate::http::error::{Code, S3Error};
use crate::http::uri::{Query, lowercase};

pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The unverified authentication parameters of a request, in either supported signature version.
pub(super) enum AnyAuthParams<'r> {
    Version2(version_2::AuthParams),
    Version4(AuthParams<'r>),
}

impl AnyAuthParams<'_> {
    pub(super) fn access_key(&self) -> &str {
        match self {
            AnyAuthParams::Version2(params) => &params.access_key,
            AnyAuthParams::Version4(params) => params.access_key,
        }
    }
}

/// The unverified Signature Version 4 parameters of a request.
pub(super) struct AuthParams<'r> {
    pub(super) access_key: &'r str,
    pub(crate) scope: Scope<'r>,
    /// The signing time, as `YYYYMMDD'T'HHMMSS'Z'`.
    pub(crate) date: Cow<'r, str>,
    /// The names of the signed headers, in lower case and in signing order, separated by `;`.
    pub(super) signed_headers: Cow<'r, str>,
    pub(crate) signature: &'r str,
    pub(crate) location: Location,
}

/// The location of the signature in the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Location {
    /// In the `Authorization` header.
    Header,
    /// In the query: a presigned URL.
    Query {
        /// The lifetime of the URL.
        expires_seconds: i64,
    },
}

/// Parses the authentication parameters; `None` if the request is anonymous.
pub(super) fn parse<'r>(parts: &'r Parts, query: &'r Query) -> Result<Option<AnyAuthParams<'r>>, S3Error> {
    let header = parts.headers.get(AUTHORIZATION);
    let has_version_4 = query.has("X-Amz-Signature") || query.has("X-Amz-Algorithm") || query.has("X-Amz-Credential");
    let has_version_2 = query.has("Signature") && query.has("AWSAccessKeyId");
    match (header, has_version_4) {
        (Some(_), _) if has_version_4 || has_version_2 => Err(S3Error::with(
            Code::InvalidArgument,
            "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query string parameter \
             or the Authorization header should be specified",
        )),
        (Some(value), _) => {
            let text = value.to_str().map_err(|_| Code::AuthorizationHeaderMalformed)?;
            match text.trim_ascii().split_once([' ', '\t']) {
                Some(("AWS", rest)) => {
                    version_2::AuthParams::from_header(rest, parts).map(AnyAuthParams::Version2).map(Some)
                }
                words => from_header(words.unwrap_or((text, "")), parts).map(AnyAuthParams::Version4).map(Some),
            }
        }
        (None, true) => from_query(query).map(AnyAuthParams::Version4).map(Some),
        (None, false) => Ok(version_2::AuthParams::from_query(query)?.map(AnyAuthParams::Version2)),
    }
}

/// Checks that the date of a header-signed request is within the allowed clock skew.
pub(super) fn check_skew(signed_at: Option<WallTime>, text: &str, now: WallTime) -> Result<(), S3Error> {
    let signed_at = signed_at.ok_or_else(|| {
        let text = "AWS authentication requires a valid Date or x-amz-date header";
        S3Error::with(Code::AccessDenied, text)
    })?;
    if (now.seconds() - signed_at.seconds()).abs() <= MAX_SKEW_SECONDS {
        return Ok(());
    }
    Err(S3Error::new(Code::RequestTimeTooSkewed)
        .field("RequestTime", text)
        .field("ServerTime", clock::iso(now))
        .field("MaxAllowedSkewMilliseconds", (MAX_SKEW_SECONDS * 1000).to_string()))
}

pub(super) fn unsupported() -> S3Error {
    let text = "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256.";
    S3Error::with(Code::InvalidRequest, text)
}

fn from_header<'r>((algorithm, fields): (&str, &'r str), parts: &'r Parts) -> Result<AuthParams<'r>, S3Error> {
    if algorithm != ALGORITHM {
        return Err(unsupported());
    }
    let malformed = |text: &'static str| S3Error::with(Code::AuthorizationHeaderMalformed, text);
    let mut credential = None;
    let mut signed_headers = None;
    let mut signature = None;
    for field in fields.split(',').map(str::trim_ascii) {
        credential = credential.or(field.strip_prefix("Credential="));
        signed_headers = signed_headers.or(field.strip_prefix("SignedHeaders="));
        signature = signature.or(field.strip_prefix("Signature="));
    }
    let credential = credential.ok_or_else(|| malformed("The authorization header has no Credential"))?;
    let (access_key, scope) = split_credential(credential)
        .ok_or_else(|| malformed("The authorization header is malformed; the Credential is mal-formed"))?;
    let signed_headers = signed_headers.ok_or_else(|| malformed("The authorization header has no SignedHeaders"))?;
    let signature = signature.ok_or_else(|| malformed("The authorization header has no Signature"))?;
    let date = super::header(parts, "x-amz-date").or_else(|| super::header(parts, "date"));
    let date = date.unwrap_or_default();
    // Either header may hold an HTTP date, but the string to sign uses the compact format.
    let date = if date.ends_with('Z') {
        Cow::Borrowed(date)
    } else {
        clock::http_to_compact(date).map_or(Cow::Borrowed(date), Cow::Owned)
    };
    Ok(AuthParams {
        access_key,
        scope,
        date,
        signed_headers: lowercase(signed_headers),
        signature,
        location: Location::Header,
    })
}

fn from_query(query: &Query) -> Result<AuthParams<'_>, S3Error> {
    let invalid = |text: &'static str| S3Error::with(Code::AuthorizationQueryParametersError, text);
    let field = |name: &str| {
        query.text(name).ok_or_else(|| {
            invalid(
                "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, \
                 X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.",
            )
        })
    };
    if field("X-Amz-Algorithm")? != ALGORITHM {
        return Err(invalid("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\""));
    }
    let (access_key, scope) = split_credential(field("X-Amz-Credential")?)
        .ok_or_else(|| invalid("Error parsing the X-Amz-Credential parameter; the Credential is mal-formed"))?;
    let expires: i64 = field("X-Amz-Expires")?.parse().map_err(|_| invalid("X-Amz-Expires should be a number"))?;
    match expires {
        ..0 => return Err(invalid("X-Amz-Expires must be non-negative")),
        0..=PRESIGNED_MAX_SECONDS => {}
        _ => {
            return Err(invalid(
                "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less \
                 than 604800 seconds",
            ));
        }
    }
    Ok(AuthParams {
        access_key,
        scope,
        date: field("X-Amz-Date")?.into(),
        signed_headers: lowercase(field("X-Amz-SignedHeaders")?),
        signature: field("X-Amz-Signature")?,
        location: Location::Query { expires_seconds: expires },
    })
}

/// Parses `KEY/DATE/REGION/SERVICE/aws4_request`. The key may itself contain slashes.
pub(super) fn split_credential(text: &str) -> Option<(&str, Scope<'_>)> {
    let mut fields = text.rsplitn(5, '/');
    let terminator = fields.next()?;
    let service = fields.next()?;
    let region = fields.next()?;
    let date = fields.next()?;
    let access_key = fields.next()?;
    let scope = Scope { date, region, service };
    (terminator == "aws4_request" && !access_key.is_empty()).then_some((access_key, scope))
}
