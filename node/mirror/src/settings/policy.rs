//! The properties of a bucket policy on which its copy depends.

use serde_json::{Value, json};
use trellis_s3api::settings::exposure::is_public_policy;

use crate::principals::elements;

/// Replaces the name of a bucket in the resources of a policy.
pub(super) fn rename_bucket(policy: &str, from: &str, to: &str) -> String {
    ["\"", "/", "\\/"].iter().fold(policy.to_owned(), |policy, end| {
        policy.replace(&format!("arn:aws:s3:::{from}{end}"), &format!("arn:aws:s3:::{to}{end}"))
    })
}

/// Removes the differences in form that stores introduce when they save a policy.
pub(super) fn normalise(value: Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.into_iter().map(normalise).collect();
            items.sort_by_cached_key(Value::to_string);
            <[Value; 1]>::try_from(items).map_or_else(Value::Array, |[item]| item)
        }
        Value::Object(fields) => {
            let fields = Value::from_iter(fields.into_iter().map(|(name, field)| (name, normalise(field))));
            if fields == json!({ "AWS": "*" }) { "*".into() } else { fields }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
    }
}

/// Whether a policy allows anything to principals that it does not name, under any condition.
pub(super) fn allows_everyone(policy: &Value) -> bool {
    elements(&policy["Statement"]).iter().any(|statement| {
        let principal = &statement["Principal"];
        let is_everyone = *principal == "*" || elements(&principal["AWS"]).iter().any(|name| *name == "*");
        statement["Effect"] == "Allow" && (is_everyone || !statement["NotPrincipal"].is_null())
    })
}

/// Whether `RestrictPublicBuckets` overrides a policy. If Trellis cannot parse it, its conditions count as no restriction.
pub(super) fn is_public(policy: &Value, bucket: &str) -> bool {
    is_public_policy(&policy.to_string(), bucket).unwrap_or_else(|| allows_everyone(policy))
}

/// The `Deny` statements of a policy.
pub(super) fn denials(policy: &Value) -> Vec<Value> {
    let mut statements = elements(&policy["Statement"]);
    statements.retain(|statement| statement["Effect"] == "Deny");
    statements
}

/// The policy without its `Allow` statements; `None` if it has no others.
pub(crate) fn only_denials(mut policy: Value) -> Option<Value> {
    let denials = denials(&policy);
    if denials.is_empty() {
        return None;
    }
    policy["Statement"] = denials.into();
    Some(policy)
}
