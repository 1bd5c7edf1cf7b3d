//! The request that caused a change, for event notifications. It is stored in a task-local variable, so the layers
//! between the S3 server and the store do not have to pass it on.

use std::future::Future;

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

tokio::task_local! {
    static CAUSE: Cause;
}

/// Runs `work`, and attributes its changes to `cause`.
pub(crate) fn caused_by<F: Future>(cause: Cause, work: F) -> impl Future<Output = F::Output> {
    CAUSE.scope(cause, work)
}

/// The request that the current task is serving, if any.
pub fn cause() -> Option<Cause> {
    CAUSE.try_with(Clone::clone).ok()
}
