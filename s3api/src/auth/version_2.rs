//! Signature Version 2, in the query of a presigned URL and in the `Authorization` header.
//!
//! By default, boto3, `aws s3 presign` in AWS CLI version 1, and the AWS SDK for JavaScript version 2 generate such
//! URLs in `us-east-1`. The header is sent by applications that were written for other servers before Version 4
//! existed.
//!
//! Version 2 covers less of a request than Version 4: the method, the path and all `x-amz-` headers, but only some
//! parameters, and not the body. An unsigned parameter must therefore not select a different operation from the signed
//! one; see [`AuthParams::check_parameters`].

use std::collections::BTreeMap;

use hmac::{Hmac, KeyInit as _, Mac as _};
use hyper::http::request::Parts;
use sha1::Sha1;

use super::scheme::check_skew;
use super::{UNSIGNED_HEADERS, header};
use crate::bucket::Secret;
use crate::http::clock::{self, WallTime};
use crate::http::error::{Code, S3Error};
use crate::http::uri::{Query, decode_bytes, encode};
use crate::routing::table::TABLE;
use crate::routing::{search, service_model};

/// The parameters that the signature covers. AWS documents the oldest ones, and its SDKs also sign the others.
const COVERED: [&str; 35] = [
    "accelerate",
    "acl",
    "analytics",
    "cors",
    "defaultObjectAcl",
    "delete",
    "inventory",
    "lifecycle",
    "location",
    "logging",
    "metrics",
    "notification",
    "object-lock",
    "partNumber",
    "policy",
    "replication",
    "requestPayment",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "restore",
    "select",
    "select-type",
    "storageClass",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
];
/// Selects between the two versions of ListObjects. It may be unsigned, because both reveal the same information.
const LIST_TYPE: &str = "list-type";

/// The unverified Signature Version 2 parameters of a request.
pub(super) struct AuthParams {
    pub(super) access_key: String,
    /// The signature, which is an HMAC-SHA1 in Base64.
    signature: String,
    validity: Validity,
}

/// When the signature is valid.
enum Validity {
    /// A presigned URL is valid until this time, in seconds since the epoch. The text is kept as it was signed.
    Until(String),
    /// A header-signed request is valid near this date, from `x-amz-date` or `Date`.
    Around(String),
}

impl AuthParams {
    /// Parses the parameters of a presigned URL; `None` if the query has none.
    pub(crate) fn from_query(query: &Query) -> Result<Option<AuthParams>, S3Error> {
        let text = |name: &str| query.text(name).map(str::to_owned);
        match (text("AWSAccessKeyId"), text("Signature"), text("Expires")) {
            (Some(access_key), Some(signature), Some(expires)) => {
                Ok(Some(AuthParams { access_key, signature, validity: Validity::Until(expires) }))
            }
            (None, None, _) => Ok(None),
            (_, _, _) => Err(S3Error::with(
                Code::AccessDenied,
                "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters",
            )),
        }
    }

    /// Parses `KEY:SIGNATURE`, which follows `AWS ` in the `Authorization` header.
    pub(super) fn from_header(text: &str, parts: &Parts) -> Result<AuthParams, S3Error> {
        let malformed = || {
            let message = "AWS authorization header is invalid. Expected AwsAccessKeyId:signature";
            S3Error::argument("Authorization", text, message)
        };
        let (access_key, signature) = text.trim().rsplit_once(':').ok_or_else(malformed)?;
        let date = header(parts, "x-amz-date").or_else(|| header(parts, "date"));
        Ok(AuthParams {
            access_key: access_key.to_owned(),
            signature: signature.to_owned(),
            validity: Validity::Around(date.unwrap_or_default().to_owned()),
        })
    }

    /// Checks that a URL has not expired, or that a header was signed within the allowed clock skew. As on AWS, a URL
    /// has no maximum lifetime.
    pub(super) fn check_time(&self, now: WallTime) -> Result<(), S3Error> {
        let expires = match &self.validity {
            Validity::Until(expires) => expires,
            // Some clients write the time zone as `+0000`.
            Validity::Around(date) => return check_skew(clock::parse_any(&date.replace("+0000", "GMT")), date, now),
        };
        let expires = expires.parse().map(WallTime::from_seconds).map_err(|_| {
            let text = format!("Invalid date (should be seconds since epoch): {expires}");
            S3Error::with(Code::AccessDenied, text)
        })?;
        if now <= expires {
            return Ok(());
        }
        Err(S3Error::with(Code::AccessDenied, "Request has expired")
            .field("Expires", clock::iso(expires))
            .field("ServerTime", clock::iso(now)))
    }

    /// Rejects unsigned parameters that select an operation. Otherwise a client that holds the URL of an upload could
    /// turn it into another operation on the same object.
    pub(super) fn check_parameters(query: &Query) -> Result<(), S3Error> {
        // Only the first of the parameters that select a row of the routing table matters. The others select no
        // operation without the first, and may be the application's own parameters.
        let selects_operation = |name: &str| {
            let mut selectors = TABLE.iter().filter_map(|row| row.selectors.first());
            service_model::is_selector(name) || selectors.any(|selector| selector.split('=').next() == Some(name))
        };
        let is_allowed = |name: &str| name == LIST_TYPE || COVERED.contains(&name) || !selects_operation(name);
        match query.iter().find(|(name, _)| !is_allowed(name)) {
            None => Ok(()),
            Some((name, value)) => Err(S3Error::argument(
                name,
                value,
                format!("Signature Version 2 does not cover the parameter {name}. Please use AWS4-HMAC-SHA256."),
            )),
        }
    }

    /// Rejects a search. The signature does not cover its query, so a client that holds the URL of a listing could add
    /// one and probe tags and metadata.
    pub(super) fn check_search(parts: &Parts, query: &Query) -> Result<(), S3Error> {
        let search_query = query.get(LIST_TYPE).and_then(|_| search::queries(query, &parts.headers).next());
        search_query.map_or(Ok(()), |(name, value)| {
            let message = format!("Signature Version 2 does not cover {name}. Please use AWS4-HMAC-SHA256.");
            Err(S3Error::argument(name, &String::from_utf8_lossy(value), message))
        })
    }

    /// Verifies the signature. `path` starts with the bucket, even in a virtual-hosted request.
    pub(super) fn check_signature(
        &self,
        parts: &Parts,
        query: &Query,
        path: &str,
        secret: &Secret,
    ) -> Result<(), S3Error> {
        let candidates = self.strings_to_sign(parts, query, path);
        if candidates.iter().any(|text| is_valid_signature(&self.signature, text, secret)) {
            return Ok(());
        }
        Err(S3Error::new(Code::SignatureDoesNotMatch)
            .field("AWSAccessKeyId", &self.access_key)
            .field("StringToSign", candidates.into_iter().next().unwrap_or_default())
            .field("SignatureProvided", &self.signature))
    }

    /// The strings that a client may have signed: with the path as sent or re-encoded, with or without a slash after a
    /// bucket name, and with or without the headers that need no signature.
    fn strings_to_sign(&self, parts: &Parts, query: &Query, path: &str) -> Vec<String> {
        let mut paths = vec![path.to_owned()];
        let encoded = encode(&decode_bytes(path), b"/");
        if encoded != path {
            paths.push(encoded);
        }
        if path.rfind('/') == Some(0) && path.len() > 1 {
            paths.push(format!("{path}/"));
        }
        let all_headers = amz_headers(parts, query, &[]);
        let required_headers = amz_headers(parts, query, &UNSIGNED_HEADERS);
        let mut headers = vec![all_headers];
        if !headers.contains(&required_headers) {
            headers.push(required_headers);
        }
        let header_text = |name: &str| header(parts, name).unwrap_or_default();
        let md5 = header_text("content-md5");
        let content_type = header_text("content-type");
        let dates = match &self.validity {
            Validity::Until(expires) => vec![expires.as_str()],
            // `x-amz-date` is signed with the other headers, so this line should be empty. Some clients (boto3) sign
            // `Date` too.
            Validity::Around(_) if parts.headers.contains_key("x-amz-date") => vec!["", header_text("date")],
            Validity::Around(date) => vec![date.as_str()],
        };
        let parameters = covered_parameters(query);
        let mut texts = Vec::new();
        for (date, headers) in dates.iter().flat_map(|date| headers.iter().map(move |headers| (date, headers))) {
            let start = format!("{}\n{md5}\n{content_type}\n{date}\n{headers}", parts.method);
            texts.extend(paths.iter().map(|path| format!("{start}{path}{parameters}")));
        }
        texts
    }
}

/// Whether `signature` is valid for `text`. The comparison takes constant time.
pub(super) fn is_valid_signature(signature: &str, text: &str, secret: &Secret) -> bool {
    // Some clients do not encode plus signs in URLs, which are then decoded as spaces.
    let Ok(signature) = base64_simd::STANDARD.decode_to_vec(signature.replace(' ', "+")) else {
        return false;
    };
    let mac = Hmac::<Sha1>::new_from_slice(secret.0.as_bytes()).map(|mac| mac.chain_update(text));
    mac.is_ok_and(|mac| mac.verify_slice(&signature).is_ok())
}

/// The canonical lines of all `x-amz-` headers, and of `x-amz-` query parameters, which count as headers.
fn amz_headers(parts: &Parts, query: &Query, excluded: &[&str]) -> String {
    let mut lines: BTreeMap<String, String> = BTreeMap::new();
    let names = parts.headers.keys().map(hyper::header::HeaderName::as_str);
    for name in names.filter(|name| name.starts_with("x-amz-") && !excluded.contains(name)) {
        let values = parts.headers.get_all(name).iter();
        let values: Vec<String> =
            values.map(|value| String::from_utf8_lossy(value.as_bytes()).trim().to_owned()).collect();
        lines.insert(name.to_owned(), values.join(","));
    }
    for (name, value) in query.iter() {
        let name = name.to_ascii_lowercase();
        if !name.starts_with("x-amz-") {
            continue;
        }
        let line = lines.entry(name).or_insert_with(|| value.to_owned());
        if line != value {
            *line = format!("{line},{value}");
        }
    }
    lines.iter().map(|(name, value)| format!("{name}:{value}\n")).collect()
}

/// The signed parameters, sorted and not encoded, as they follow the path in the string to sign.
fn covered_parameters(query: &Query) -> String {
    let mut pairs: Vec<(&str, &str)> = query.iter().filter(|(name, _)| COVERED.contains(name)).collect();
    pairs.sort_by_key(|(name, _)| *name);
    let texts = pairs.iter().enumerate().map(|(index, (name, value))| {
        let separator = if index == 0 { '?' } else { '&' };
        let equals = if value.is_empty() { "" } else { "=" };
        format!("{separator}{name}{equals}{value}")
    });
    texts.collect()
}

#[cfg(test)]
mod tests {
    use hyper::Request;

    use super::*;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

    fn check(request: hyper::http::request::Builder, path: &str) -> Result<(), S3Error> {
        let (parts, ()) = request.body(()).unwrap().into_parts();
        let query = Query::parse(parts.uri.query().unwrap()).unwrap();
        let params = AuthParams::from_query(&query)?.unwrap();
        params.check_signature(&parts, &query, path, &Secret(SECRET.to_owned()))
    }

    fn string_to_sign(request: hyper::http::request::Builder, path: &str) -> String {
        let error = check(request, path).unwrap_err();
        assert_eq!(error.code, Code::SignatureDoesNotMatch);
        let (_, text) = error.fields.into_iter().find(|(name, _)| *name == "StringToSign").unwrap();
        text
    }

    // The example of "Query string request authentication" in the S3 documentation, which has since renamed the bucket
    // and kept the signature.
    #[test]
    fn aws_presigned_url_example_verifies() {
        let url = "/photos/puppy.jpg?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Signature=NpgCjnDzrM%2BWFzoENXmpNDUsSn8%3D\
                   &Expires=1175139620";
        let path = "/johnsmith/photos/puppy.jpg";
        assert_eq!(check(Request::get(url), path), Ok(()));
        let unencoded = url.replace("%2B", "+");
        assert_eq!(check(Request::get(unencoded), path), Ok(()));
        let later = url.replace("1175139620", "1175139621");
        assert!(check(Request::get(later), path).is_err());
        assert!(check(Request::get(url), "/johnsmiths/photos/puppy.jpg").is_err());
        assert!(check(Request::head(url), path).is_err());
    }

    // The examples of "REST authentication" in the same documentation, with the old name of the bucket and the new one.
    #[test]
    fn aws_authorization_header_examples_verify() {
        let check = |path: &str, signature: &str, date: &str| {
            let request = Request::get("/photos/puppy.jpg").header("date", date).body(()).unwrap();
            let (parts, ()) = request.into_parts();
            let params = AuthParams::from_header(&format!("AKIAIOSFODNN7EXAMPLE:{signature}"), &parts)?;
            params.check_time(WallTime::from_seconds(1_175_024_202))?;
            params.check_signature(&parts, &Query::default(), path, &Secret(SECRET.to_owned()))
        };
        let date = "Tue, 27 Mar 2007 19:36:42 +0000";
        let signature = "bWq2s1WEIj+Ydj0vQ697zp+IXMU=";
        assert_eq!(check("/johnsmith/photos/puppy.jpg", signature, date), Ok(()));
        let renamed = "/awsexamplebucket1/photos/puppy.jpg";
        assert_eq!(check(renamed, "qgk2+6Sv9/oM7G3qLEjTH1a1l1g=", date), Ok(()));
        let error_code = |path, date| check(path, signature, date).unwrap_err().code;
        assert_eq!(error_code(renamed, date), Code::SignatureDoesNotMatch);
        let late = "Tue, 27 Mar 2007 19:52:42 +0000";
        assert_eq!(error_code("/johnsmith/photos/puppy.jpg", late), Code::RequestTimeTooSkewed);
        assert_eq!(error_code("/johnsmith/photos/puppy.jpg", "soon"), Code::AccessDenied);
    }

    #[test]
    fn headers_and_some_parameters_are_covered() {
        let url = "/b%20c?versionId=1&prefix=x&response-content-type=a%2Fb%20c&acl&x-amz-acl=private&X-Amz-Meta-B=2\
                   &AWSAccessKeyId=key&Signature=AAAA&Expires=7";
        let request = Request::put(url)
            .header("x-amz-meta-c", "3")
            .header("x-amz-meta-c", " 4 ")
            .header("x-amz-acl", "private")
            .header("x-amz-meta-b", "1")
            .header("content-type", "text/x")
            .header("content-md5", "sum");
        let expected = "PUT\nsum\ntext/x\n7\nx-amz-acl:private\nx-amz-meta-b:1,2\nx-amz-meta-c:3,4\n\
                        /bucket/b%20c?acl&response-content-type=a/b c&versionId=1";
        assert_eq!(string_to_sign(request, "/bucket/b%20c"), expected);
    }

    #[test]
    fn covered_parameters_are_in_order() {
        assert!(COVERED.is_sorted());
    }
}
