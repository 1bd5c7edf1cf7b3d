//! The request that caused a change, for event notifications.

use serde::{Deserialize, Serialize};

/// The request that caused a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cause {
    /// The S3 operation; empty if no request caused the change.
    pub operation: String,
    /// The access key that signed the request.
    pub caller: String,
    /// The IP address of the client.
    pub address: String,
    /// The `x-amz-request-id` of the response.
    pub request_id: String,
}
