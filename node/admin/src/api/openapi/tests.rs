//! Checks that the OpenAPI document is up to date and well-formed.
//!
//! The node embeds the checked-in file, so `schemars` is only a development dependency. To change the document:
//!
//! - The doc comment of a row in `routes.rs` is its summary. Describe a new path parameter in `generate.rs`.
//! - Give a new request or response type `#[cfg_attr(test, derive(schemars::JsonSchema))]`. Its doc comments become the
//!   descriptions, so write them for API users.
//! - In `s3api` or another crate of the node, use `#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]`.
//! - For a type in `spec`, or in a file that the loom tests include, add a mirror to `node/admin/src/schemas.rs`, and
//!   select it with `schemars(with = "…")` on the field.
//! - If you rename a type, keep its published name with `schemars(rename = "…")`.

use std::path::Path;

use serde_json::Value;

use super::DOCUMENT;
use super::generate::{document, render};

const UPDATE_COMMAND: &str = "UPDATE_DOCS=1 cargo test --workspace --lib openapi";

#[test]
fn checked_in_document_matches_the_types() {
    let text = render(&document(), 0) + "\n";
    assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), document());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/openapi.json");
        std::fs::write(path, text).unwrap();
    } else {
        assert!(DOCUMENT == text, "deploy/openapi.json is out of date; run\n{UPDATE_COMMAND}");
    }
}

/// All strings that are stored under `key`, at any depth.
fn strings_under<'a>(value: &'a Value, key: &str) -> Vec<&'a str> {
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    let children = fields.chain(value.as_array().into_iter().flatten());
    let nested = children.flat_map(|child| strings_under(child, key));
    value[key].as_str().into_iter().chain(nested).collect()
}

#[test]
fn every_reference_resolves() {
    let document = document();
    let references = strings_under(&document, "$ref");
    assert!(references.contains(&"#/components/schemas/Status"));
    for reference in references {
        let target = reference.strip_prefix('#').and_then(|pointer| document.pointer(pointer));
        assert!(target.is_some_and(Value::is_object), "{reference} does not resolve");
    }
}

#[test]
fn schema_names_do_not_collide() {
    for name in document()["components"]["schemas"].as_object().unwrap().keys() {
        // `schemars` appends a number to the name of the second type.
        let is_unique = name.chars().all(|c| c.is_ascii_alphabetic());
        assert!(is_unique, "{name} shares its name with another type; use `schemars(rename)`");
    }
}

#[test]
fn descriptions_have_no_rustdoc_links() {
    for description in strings_under(&document(), "description") {
        let has_link = description.starts_with("[`") || description.contains(" [`");
        assert!(!has_link, "API users cannot follow the link in {description:?}");
    }
}
