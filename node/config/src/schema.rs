//! The JSON schema of the zone redundancy in the admin API.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use crate::Redundancy;

impl JsonSchema for Redundancy {
    fn schema_name() -> Cow<'static, str> {
        "ZoneRedundancy".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "The minimum number of zones for each partition, or `maximum` for as many as possible.",
            "oneOf": [u8::json_schema(generator), {"type": "string", "const": Redundancy::default()}],
        })
    }
}
