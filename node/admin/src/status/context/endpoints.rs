//! The addresses at which commands on the node's machine reach its S3 and K2V servers.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::AdminContext;
use crate::error::{AdminError, admin_error};

/// The settings for a client on the node's machine. Such a client can use plain HTTP even if the node has certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Endpoints {
    /// The URL of the S3 server.
    pub s3: String,
    /// The URL of the K2V server. Null if the node has no K2V port.
    pub k2v: Option<String>,
    /// The region to sign requests for.
    pub region: String,
}

impl AdminContext {
    /// Sets the addresses on which the node listens for clients.
    #[doc(hidden)]
    pub fn set_endpoints(&self, endpoints: Endpoints) {
        *self.inner.endpoints.lock() = Some(endpoints);
    }

    pub(crate) fn endpoints(&self) -> Result<Endpoints, AdminError> {
        let endpoints = self.inner.endpoints.lock().clone();
        let message = "the node does not serve S3 yet; retry the command";
        endpoints.ok_or_else(|| admin_error(StatusCode::SERVICE_UNAVAILABLE, message.to_owned()))
    }
}
