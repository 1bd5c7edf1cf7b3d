//! The JSON schema of a node name in the admin API.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::NodeName;

impl JsonSchema for NodeName {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "NodeId".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        String::json_schema(generator)
    }
}
