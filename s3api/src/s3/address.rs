//! The version that a request addresses.

use crate::http::error::S3Error;
use crate::object::version::VersionId;

/// Parses a version ID from the request argument `name`.
pub(crate) fn parse_version(name: &str, text: &str) -> Result<VersionId, S3Error> {
    VersionId::parse(text).ok_or_else(|| S3Error::argument(name, text, "Invalid version id specified"))
}
