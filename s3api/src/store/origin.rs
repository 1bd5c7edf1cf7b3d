//! The author of a change.

use std::net::IpAddr;
use std::sync::Arc;

use crate::bucket::AccessKey;
use crate::settings::events::Cause;

/// The caller of a modifying request, and the ID by which retries are recognised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The key that signed the request.
    pub caller: AccessKey,
    /// `amz-sdk-invocation-id`, which is the same for all attempts of one SDK call. Because the client chooses it, a
    /// store must combine it with the caller, bucket, key, condition and digests to derive an operation ID.
    pub invocation: Option<String>,
    /// The S3 request; `None` if the change has another source, such as the admin API.
    pub request: Option<OriginRequest>,
}

/// The details of an S3 request that its event notifications report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginRequest {
    pub(crate) operation: &'static str,
    /// Whether the request has a signature, in its headers, its query or its form.
    pub(crate) is_signed: bool,
    pub(crate) address: Option<IpAddr>,
    pub(crate) id: Arc<str>,
}

impl Origin {
    /// The origin of a change that no S3 request causes.
    pub fn new(caller: AccessKey) -> Origin {
        Origin { caller, invocation: None, request: None }
    }

    /// The request as an event notification describes it. Most changes cause no event, so it is built only on demand.
    pub fn cause(&self) -> Cause {
        let Some(request) = &self.request else {
            return Cause::default();
        };
        Cause {
            operation: request.operation.to_owned(),
            caller: if request.is_signed { self.caller.as_str().to_owned() } else { String::new() },
            address: request.address.map(|address| address.to_string()).unwrap_or_default(),
            request_id: request.id.to_string(),
        }
    }
}
