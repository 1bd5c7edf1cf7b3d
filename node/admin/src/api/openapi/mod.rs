//! The OpenAPI document of the admin API.
//!
//! The node serves the checked-in `deploy/openapi.json`. A unit test generates that file from the route table and the
//! request and response types, which derive `JsonSchema` only in test builds. This keeps the generator out of the binary.

#[cfg(test)]
pub(super) mod generate;
#[cfg(test)]
mod tests;

use bytes::Bytes;

use super::dispatch::ResponseBody;
use crate::context::AdminContext;
use crate::error::AdminError;

const DOCUMENT: &str = include_str!("../../../../../deploy/openapi.json");

/// The checked-in document, which is sent with its formatting.
pub struct Document;

impl ResponseBody for Document {
    fn into_json(self) -> Bytes {
        Bytes::from_static(DOCUMENT.as_bytes())
    }
}

/// The document needs no authentication because it reveals nothing about the cluster.
pub(super) fn show(_: &AdminContext) -> Result<Document, AdminError> {
    Ok(Document)
}
