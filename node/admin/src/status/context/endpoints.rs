//! The addresses at which commands on the node's machine reach its S3 and K2V servers.

use serde::{Deserialize, Serialize};

use super::AdminContext;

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
    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.inner.components.endpoints
    }
}
