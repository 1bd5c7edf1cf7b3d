//! Rewrites a lifecycle configuration as MinIO or Garage export it into the form that AWS defines.
//!
//! That form is what gets stored, so that earlier releases and all SDKs can read it.

use crate::http::error::{Code, S3Error};
use crate::http::xml::Element;

/// MinIO's actions that have no equivalent, with advice.
const UNSUPPORTED_ACTIONS: [(&str, &str); 4] = [
    ("AllVersionsExpiration", ALL_VERSIONS_ADVICE),
    ("DelMarkerExpiration", ALL_VERSIONS_ADVICE),
    ("Compression", COMPRESSION_ADVICE),
    ("NoncurrentVersionCompression", COMPRESSION_ADVICE),
];
const ALL_VERSIONS_ADVICE: &str = "Combine Expiration with NoncurrentVersionExpiration instead.";
const COMPRESSION_ADVICE: &str = "Compression is a setting of the nodes.";

/// Rewrites one rule. `path` locates it in error messages. No change makes a rule apply to more objects than it does in
/// the store that exported it.
pub(super) fn normalize(rule: &mut Element, path: &str) -> Result<(), S3Error> {
    if let Some((name, advice)) = UNSUPPORTED_ACTIONS.into_iter().find(|(name, _)| rule.has(name)) {
        return Err(unsupported(name, path, advice));
    }
    for expiration in rule.children_mut("Expiration") {
        if expiration.boolean("ExpiredObjectAllVersions") == Some(true) {
            return Err(unsupported("ExpiredObjectAllVersions", path, ALL_VERSIONS_ADVICE));
        }
        expiration.remove("ExpiredObjectAllVersions");
    }
    for expiration in rule.children_mut("NoncurrentVersionExpiration") {
        // The name that MinIO used at first. It takes precedence there.
        if expiration.has("MaxNoncurrentVersions") {
            expiration.remove("NewerNoncurrentVersions");
            expiration.rename("MaxNoncurrentVersions", "NewerNoncurrentVersions");
        }
    }
    rule.children_mut("Filter").for_each(normalize_filter);
    let has_no_conditions = |filter: &Element| filter.is_empty() || filter.text("Prefix") == Some("");
    match (rule.text("Prefix").map(str::is_empty), rule.child("Filter").map(has_no_conditions)) {
        // Garage and `mc ilm rule export` omit an empty filter.
        (None, None) => rule.set_empty("Filter"),
        (Some(true), Some(_)) => rule.remove("Prefix"),
        (Some(false), Some(true)) => rule.remove("Filter"),
        (Some(false), Some(false)) | (Some(_), None) | (None, Some(_)) => {}
    }
    Ok(())
}

fn normalize_filter(filter: &mut Element) {
    // MinIO writes an empty prefix next to a size.
    let conditions = ["And", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"];
    if filter.text("Prefix") == Some("") && conditions.into_iter().any(|name| filter.has(name)) {
        filter.remove("Prefix");
    }
    add_empty_tag_values(filter);
    filter.children_mut("And").for_each(add_empty_tag_values);
}

/// MinIO omits an empty tag value.
fn add_empty_tag_values(parent: &mut Element) {
    for tag in parent.children_mut("Tag").filter(|tag| !tag.has("Value")) {
        tag.set_text("Value", String::new());
    }
}

fn unsupported(name: &str, path: &str, advice: &str) -> S3Error {
    let message = format!("MinIO's extension {name} in {path} is not implemented. {advice}");
    S3Error::with(Code::NotImplemented, message)
}
