//! Builds the OpenAPI document from the route table.

use std::borrow::Cow;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::Document;
use crate::AdminError;
use crate::api::dispatch::{Flag, Row, parameter_name, segments};
use crate::api::routes::ROWS;
use crate::api::rules::Access;

/// Values at this depth, such as the schema of a field, are written on one line. This keeps the embedded file small and
/// its diffs readable.
const INLINE_DEPTH: usize = 5;

type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The part of a row that only the document needs.
pub(crate) struct Operation {
    pub(crate) tag: &'static str,
    /// The doc comment of the row.
    pub(crate) summary: &'static str,
    /// `None` if the route ignores the request body.
    pub(crate) request: Option<SchemaFn>,
    pub(crate) response: SchemaFn,
}

pub(super) fn document() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = json!({});
    for row in ROWS {
        let item = &mut paths[row.path];
        let method = row.method.as_str().to_lowercase();
        assert!(item.get(&method).is_none(), "{} is listed twice", row.path);
        item[method] = operation(row, &mut schemas);
        let parameters = parameters(row.path);
        if !parameters.is_empty() {
            item["parameters"] = parameters.into();
        }
    }
    let error = content(schemas.responses.subschema_for::<AdminError>());
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Trellis admin API",
            "version": "1",
            "description": "The administrative API of a Trellis node, which the CLI and the console use. \
                See docs/reference/admin-api.md for addresses, authentication and permissions.",
        },
        "servers": [{"url": "http://127.0.0.1:3904"}],
        "security": [{"signature": []}, {"token": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "signature": {
                    "type": "apiKey",
                    "in": "header",
                    "name": "Authorization",
                    "description": "AWS Signature Version 4, for the service `s3` and the region of the cluster.",
                },
                "token": {"type": "http", "scheme": "bearer", "description": "A token from `trellis token create`."},
            },
            "responses": {"Refused": {"description": "The request failed.", "content": error}},
            "schemas": schemas.into_definitions(),
        },
    })
}

fn operation(row: &Row, schemas: &mut Schemas) -> Value {
    let Operation { tag, summary, request, response } = row.operation;
    let response = content(response(&mut schemas.responses));
    let mut operation = json!({
        "summary": summary.trim_start(),
        "tags": [tag],
        "responses": {
            "200": {"description": "Success.", "content": response},
            "default": {"$ref": "#/components/responses/Refused"},
        },
    });
    if let Some(request) = request {
        operation["requestBody"] =
            json!({"required": !row.has(Flag::OptionalBody), "content": content(request(&mut schemas.requests))});
    }
    if row.access == Access::Anyone {
        operation["security"] = json!([]);
    }
    operation
}

fn content(schema: Schema) -> Value {
    json!({"application/json": {"schema": schema}})
}

fn parameters(path: &str) -> Vec<Value> {
    let names = segments(path).filter_map(parameter_name);
    let parameter = |name: &str| {
        let description = parameter_description(name);
        json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}, "description": description})
    };
    names.map(parameter).collect()
}

fn parameter_description(name: &str) -> &'static str {
    match name {
        "alias" => "An alias of the bucket.",
        "backup" => "The name of a backup.",
        "bucket" => "The name of a bucket.",
        "destination" => "The name of a destination of notifications.",
        "group" => "The name of a group.",
        "id" => "The ID of a queued event.",
        "key" => "The ID or unique name of an access key.",
        "policy" => "The name of a policy.",
        "provider" => "The name of an identity provider.",
        "role" => "The name of a role.",
        "secret" => "The name of an encryption key.",
        "token" => "The name of a token.",
        "webhook" => "The name of a webhook.",
        _ => panic!("the path parameter {name} has no description"),
    }
}

impl JsonSchema for Document {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Document".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<Map<String, Value>>()
    }
}

/// One generator for each direction, because a field with a default is optional in a request but always present in a
/// response.
struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    fn new() -> Schemas {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
        });
        // The default of a response field serves to read it back, for example from stored JSON. It means nothing to a client.
        let remove_defaults = RecursiveTransform(|schema: &mut Schema| {
            schema.remove("default");
        });
        Schemas {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().with_transform(remove_defaults).into_generator(),
        }
    }

    /// All named schemas. A type that is used in both directions gets its request schema, which requires fewer fields.
    fn into_definitions(mut self) -> Map<String, Value> {
        let mut definitions = self.responses.take_definitions(true);
        for (name, request) in self.requests.take_definitions(true) {
            if let Some(response) = definitions.get(&name) {
                let is_same_type = response["description"] == request["description"];
                assert!(is_same_type, "a request type and a response type are both named {name}");
            }
            definitions.insert(name, request);
        }
        definitions
    }
}

/// Formats a value that is nested `depth` levels deep in the document.
pub(super) fn render(value: &Value, depth: usize) -> String {
    let child = |value: &Value| render(value, depth + 1);
    let (open, lines, close): (char, Vec<String>, char) = match value {
        Value::Object(fields) if depth < INLINE_DEPTH && !fields.is_empty() => {
            let lines = fields.iter().map(|(name, value)| format!("{}: {}", json!(name), child(value)));
            ('{', lines.collect(), '}')
        }
        Value::Array(items) if depth < INLINE_DEPTH && items.iter().any(Value::is_object) => {
            ('[', items.iter().map(child).collect(), ']')
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) | Value::Object(_) => {
            return value.to_string();
        }
    };
    let indent = "  ".repeat(depth);
    let lines = lines.join(&format!(",\n{indent}  "));
    format!("{open}\n{indent}  {lines}\n{indent}{close}")
}
