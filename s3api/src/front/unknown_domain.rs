//! Recognises virtual-hosted-style requests to a domain that is not configured.
//!
//! Such a request is parsed as path-style. A listing would become ListBuckets, whose response SDKs read as an empty bucket.
//! The request is never served from the guessed bucket, because the endpoint `backup.example.org` can also be used in path
//! style while a bucket `backup` exists.

use std::net::Ipv4Addr;

use hyper::Method;
use hyper::http::request::Parts;

use crate::bucket::BucketName;
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::misconfiguration;
use crate::http::uri::{self, Query};
use crate::routing::service_model;
use crate::s3::server::ServerState;

/// The parameters of ListObjects. They prove nothing, because a client can also send them with ListBuckets.
const LISTING_PARAMETERS: [&str; 5] = ["delimiter", "encoding-type", "marker", "max-keys", "prefix"];
/// The values of `x-id` with which the SDKs for Go and JavaScript mark requests that resemble those for a bucket.
const OBJECT_OPERATIONS: [&str; 4] = ["CopyObject", "DeleteObject", "GetObject", "PutObject"];
/// The prefixes of headers that clients send with an upload or a copy, but not with CreateBucket.
const OBJECT_HEADERS: [&str; 3] = ["x-amz-copy-source", "x-amz-meta-", "x-amz-sdk-checksum-algorithm"];
/// The errors that result if the start of an object key is parsed as a bucket.
const SYMPTOMS: [Code; 4] = [Code::InvalidBucketName, Code::MalformedXML, Code::MethodNotAllowed, Code::NoSuchBucket];
/// A bucket name can contain dots, and each possible name costs a lookup.
const LOOKUPS_MAX: usize = 3;

impl ServerState {
    /// Rejects a request for the path `/` that is meant for a bucket.
    pub(super) async fn check_service_request(
        &self,
        method: &Method,
        host: &str,
        query: &Query,
    ) -> Result<(), S3Error> {
        let Some(name) = self.unknown_host(host) else {
            return Ok(());
        };
        let needs_bucket = [Method::PUT, Method::DELETE].contains(method)
            || query.has("list-type")
            || query.iter().any(|(name, _)| service_model::is_selector(name));
        let lists_buckets = query.has("max-buckets") || query.get("x-id") == Some("ListBuckets");
        let may_list_objects = !lists_buckets && LISTING_PARAMETERS.iter().any(|name| query.has(name));
        if !needs_bucket && !may_list_objects {
            return Ok(());
        }
        let domain = match (self.domain_after_bucket(name).await?, name.split_once('.')) {
            (Some(domain), _) => domain,
            (None, Some((_, domain))) if needs_bucket => domain,
            (None, _) => return Ok(()),
        };
        let message = format!("The path of the request names no bucket. {}", advice(domain));
        Err(S3Error::misconfiguration(Code::InvalidRequest, message))
    }

    /// Rejects a request for an object whose key was parsed as `bucket`. Logs a creation or deletion that may be one.
    pub(super) async fn check_bucket_request(
        &self,
        parts: &Parts,
        bucket: &BucketName,
        query: &Query,
    ) -> Result<(), S3Error> {
        let creates_or_deletes = [Method::PUT, Method::DELETE].contains(&parts.method)
            && !query.iter().any(|(name, _)| service_model::is_selector(name));
        let has_header = |prefix: &str| parts.headers.keys().any(|name| name.as_str().starts_with(prefix));
        let is_for_object = query.get("x-id").is_some_and(|id| OBJECT_OPERATIONS.contains(&id))
            || (creates_or_deletes && OBJECT_HEADERS.into_iter().any(has_header));
        if (is_for_object || creates_or_deletes)
            && let Some(name) = self.unknown_host(super::host(parts))
            && let Some(domain) = self.domain_after_bucket(name).await?
        {
            if is_for_object {
                let message = format!("The request is for an object, but its path names no key. {}", advice(domain));
                return Err(S3Error::misconfiguration(Code::InvalidRequest, message));
            }
            // Path-style clients such as rclone create their bucket in every run.
            if name != format!("{bucket}.{domain}") {
                misconfiguration::log_ambiguous_request(parts.method.as_str(), bucket.as_str(), &advice(domain));
            }
        }
        Ok(())
    }

    /// Adds advice to an error that the addressing style may have caused.
    pub(super) async fn explain_addressing(&self, error: &mut S3Error, host: &str) {
        if SYMPTOMS.contains(&error.code)
            && let Some(name) = self.unknown_host(host)
            && let Ok(Some(domain)) = self.domain_after_bucket(name).await
        {
            error.message = format!("{} {}", error.message, advice(domain)).into();
            error.is_misconfiguration = true;
        }
    }

    /// The name in a `Host` header, unless it is an IP address or belongs to a known domain.
    fn unknown_host<'h>(&self, host: &'h str) -> Option<&'h str> {
        let name = uri::host_name(host)?;
        let domain = self.config.domain.as_deref();
        let is_known = self.config.prefix.is_some()
            || name.parse::<Ipv4Addr>().is_ok()
            || domain.is_some_and(|domain| domain.eq_ignore_ascii_case(name))
            || uri::bucket_in_host(host, domain).is_some();
        (!is_known).then_some(name)
    }

    /// The rest of a host name that starts with the name of an existing bucket.
    async fn domain_after_bucket<'h>(&self, name: &'h str) -> Result<Option<&'h str>, StoreError> {
        for (dot, _) in name.match_indices('.').take(LOOKUPS_MAX) {
            let Ok(bucket) = BucketName::parse(&name[..dot]) else {
                continue;
            };
            match self.store.bucket(&bucket).await {
                Ok(_) => return Ok(Some(&name[dot + 1..])),
                Err(StoreError::NoSuchBucket) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

fn advice(domain: &str) -> String {
    format!(
        "If the client puts the bucket in the host name, set s3.domain to {domain:.256} on the server, or configure \
         the client for path-style requests."
    )
}
