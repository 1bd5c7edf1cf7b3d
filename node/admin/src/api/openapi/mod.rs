//! The OpenAPI document of the admin API.
//!
//! The node serves the checked-in `deploy/openapi.json`. A unit test generates that file from the route table and the
//! request and response types, which derive `JsonSchema` only in test builds. This keeps the generator out of the binary.

#[cfg(test)]
mod generate;
#[cfg(test)]
mod routes;
#[cfg(test)]
mod tests;

/// The route of the document. It needs no authentication because it reveals nothing about the cluster.
pub(crate) const PATH: &str = "/v1/openapi.json";
pub(crate) const DOCUMENT: &str = include_str!("../../../../../deploy/openapi.json");
