//! The claim of a request: which key signed what, read from the header or the query but not believed yet.
//!
//! What [`Claim`] holds is Version 4; [`version_2::Claim`] is its elder.

use hyper::header::AUTHORIZATION;
use hyper::http::request::Parts;

use super::signature::Scope;
use super::{MAX_SKEW_SECONDS, PRESIGNED_MAX_SECONDS, version_2};
use crate::http::clock::{self, WallTime};
use crate::http::fault::{Code, Fault};
use crate::http::uri::Query;

pub(super) const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// What a request claims, in one of the two versions that are understood.
pub(super) enum AnyClaim {
    Version2(version_2::Claim),
    Version4(Claim),
}

impl AnyClaim {
    pub(super) fn access_key(&self) -> &str {
        match self {
            AnyClaim::Version2(claim) => &claim.access_key,
            AnyClaim::Version4(claim) => &claim.access_key,
        }
    }
}

/// What a request says about its signature.
pub(super) struct Claim {
    pub(super) access_key: String,
    pub(crate) scope: Scope,
    /// `YYYYMMDD'T'HHMMSS'Z'`.
    pub(crate) date: String,
    /// In lower case, in the order in which they were signed, with `;` between them.
    pub(super) signed_headers: String,
    pub(crate) signature: String,
    pub(crate) place: Place,
}

/// Where the signature stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// In the `Authorization` header.
    Header,
    /// In the query: a presigned URL.
    Query {
        /// How long it is good for.
        expires_seconds: i64,
    },
}

/// Reads the claim; `None` if the request is anonymous.
pub(super) fn claim(parts: &Parts, query: &Query) -> Result<Option<AnyClaim>, Fault> {
    let header = parts.headers.get(AUTHORIZATION);
    let version_4 = query.has("X-Amz-Signature") || query.has("X-Amz-Algorithm") || query.has("X-Amz-Credential");
    let version_2 = query.has("Signature") && query.has("AWSAccessKeyId");
    match (header, version_4) {
        (Some(_), _) if version_4 || version_2 => Err(Fault::with(
            Code::InvalidArgument,
            "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query string parameter \
             or the Authorization header should be specified",
        )),
        (Some(value), _) => {
            let text = value.to_str().map_err(|_| Code::AuthorizationHeaderMalformed)?;
            match text.trim().split_once(char::is_whitespace) {
                Some(("AWS", rest)) => version_2::Claim::in_header(rest, parts)
                    .map(AnyClaim::Version2)
                    .map(Some),
                Some(_) | None => in_header(text, parts).map(AnyClaim::Version4).map(Some),
            }
        }
        (None, true) => in_query(query).map(AnyClaim::Version4).map(Some),
        (None, false) => Ok(version_2::Claim::read(query)?.map(AnyClaim::Version2)),
    }
}

/// The date in a header must be about now.
pub(super) fn check_skew(signed: Option<WallTime>, text: &str, now: WallTime) -> Result<(), Fault> {
    let signed = signed.ok_or_else(|| {
        let text = "AWS authentication requires a valid Date or x-amz-date header";
        Fault::with(Code::AccessDenied, text)
    })?;
    if (now.seconds() - signed.seconds()).abs() <= MAX_SKEW_SECONDS {
        return Ok(());
    }
    Err(Fault::new(Code::RequestTimeTooSkewed)
        .field("RequestTime", text)
        .field("ServerTime", clock::iso(now))
        .field("MaxAllowedSkewMilliseconds", (MAX_SKEW_SECONDS * 1000).to_string()))
}

pub(super) fn unsupported() -> Fault {
    let text = "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256.";
    Fault::with(Code::InvalidRequest, text)
}

fn in_header(text: &str, parts: &Parts) -> Result<Claim, Fault> {
    let (algorithm, fields) = text.trim().split_once(char::is_whitespace).unwrap_or((text, ""));
    if algorithm != ALGORITHM {
        return Err(unsupported());
    }
    let malformed = |text: &'static str| Fault::with(Code::AuthorizationHeaderMalformed, text);
    let field = |name: &str| {
        let mut fields = fields.split(',').filter_map(|field| field.trim().split_once('='));
        fields.find(|(found, _)| *found == name).map(|(_, value)| value)
    };
    let credential = field("Credential").ok_or_else(|| malformed("The authorization header has no Credential"))?;
    let (access_key, scope) = split_credential(credential)
        .ok_or_else(|| malformed("The authorization header is malformed; the Credential is mal-formed"))?;
    let signed = field("SignedHeaders").ok_or_else(|| malformed("The authorization header has no SignedHeaders"))?;
    let signature = field("Signature").ok_or_else(|| malformed("The authorization header has no Signature"))?;
    let date = super::header(parts, "x-amz-date").or_else(|| super::header(parts, "date"));
    let date = date.unwrap_or_default();
    // Either header may have the form of HTTP; what is signed has the other one.
    let date = clock::compact_of_http(date).unwrap_or_else(|| date.to_owned());
    Ok(Claim {
        access_key,
        scope,
        date,
        signed_headers: signed.to_ascii_lowercase(),
        signature: signature.to_owned(),
        place: Place::Header,
    })
}

fn in_query(query: &Query) -> Result<Claim, Fault> {
    let wrong = |text: &'static str| Fault::with(Code::AuthorizationQueryParametersError, text);
    let field = |name: &str| {
        query.text(name).ok_or_else(|| {
            wrong(
                "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, \
                 X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.",
            )
        })
    };
    if field("X-Amz-Algorithm")? != ALGORITHM {
        return Err(wrong("X-Amz-Algorithm only supports \"AWS4-HMAC-SHA256\""));
    }
    let (access_key, scope) = split_credential(field("X-Amz-Credential")?)
        .ok_or_else(|| wrong("Error parsing the X-Amz-Credential parameter; the Credential is mal-formed"))?;
    let expires: i64 = field("X-Amz-Expires")?
        .parse()
        .map_err(|_| wrong("X-Amz-Expires should be a number"))?;
    match expires {
        ..0 => return Err(wrong("X-Amz-Expires must be non-negative")),
        0..=PRESIGNED_MAX_SECONDS => {}
        _ => {
            return Err(wrong(
                "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less \
                 than 604800 seconds",
            ));
        }
    }
    Ok(Claim {
        access_key,
        scope,
        date: field("X-Amz-Date")?.to_owned(),
        signed_headers: field("X-Amz-SignedHeaders")?.to_ascii_lowercase(),
        signature: field("X-Amz-Signature")?.to_owned(),
        place: Place::Query {
            expires_seconds: expires,
        },
    })
}

/// `KEY/DATE/REGION/SERVICE/aws4_request`; the key may itself contain slashes.
pub(super) fn split_credential(text: &str) -> Option<(String, Scope)> {
    let mut fields = text.rsplitn(5, '/');
    let terminator = fields.next()?;
    let (service, region, date) = (fields.next()?, fields.next()?, fields.next()?);
    let access_key = fields.next()?.to_owned();
    let scope = Scope {
        date: date.to_owned(),
        region: region.to_owned(),
        service: service.to_owned(),
    };
    (terminator == "aws4_request" && !access_key.is_empty()).then_some((access_key, scope))
}
