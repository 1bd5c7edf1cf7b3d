//! Policy files as other servers write them.

use serde_json::Value;

use super::{IdentityPolicy, InvalidPolicy};
use crate::access::actions;
use crate::access::policy::VARIABLES_SINCE;

/// Rewrites a policy from MinIO so that it allows and denies by AWS's rules what it did there. On MinIO, `BUCKET/*` also
/// matches the bucket, an action on objects also covers their versions, and variables need no `Version`.
///
/// Returns the text unchanged if it has the same meaning already.
pub fn from_minio(text: &str) -> Result<String, InvalidPolicy> {
    // This parser rejects duplicate members, of which the next one would keep only the last.
    crate::access::json::Json::read(text).map_err(InvalidPolicy)?;
    let original: Value = serde_json::from_str(text).map_err(|error| InvalidPolicy(error.to_string()))?;
    let mut policy = original.clone();
    if let Some(members) = policy.as_object_mut()
        && members.get("Version").is_none_or(|version| version == "")
    {
        members.insert("Version".to_owned(), VARIABLES_SINCE.into());
    }
    let statements: Vec<&mut Value> = match policy.get_mut("Statement") {
        Some(Value::Array(statements)) => statements.iter_mut().collect(),
        single => Vec::from_iter(single),
    };
    for statement in statements {
        let (resource, not_resource): (Implied, Implied) = if statement["Effect"] == "Allow" {
            (exact_bucket_resource, bucket_resource)
        } else {
            (bucket_resource, exact_bucket_resource)
        };
        for (element, implied) in [
            ("Action", version_action as Implied),
            ("NotAction", version_action),
            ("Resource", resource),
            ("NotResource", not_resource),
        ] {
            if let Some(value) = statement.get_mut(element) {
                add_implied(value, implied);
            }
        }
    }
    let text = if policy == original { text.to_owned() } else { policy.to_string() };
    IdentityPolicy::parse(&text)?;
    Ok(text)
}

/// The action or resource that MinIO matches in addition to this one.
type Implied = fn(&str) -> Option<String>;

fn add_implied(value: &mut Value, implied: Implied) {
    let mut items = value.as_array().cloned().unwrap_or_else(|| vec![value.clone()]);
    let mut additions: Vec<Value> =
        (items.iter().filter_map(|item| implied(item.as_str()?))).map(Value::String).collect();
    additions.retain(|addition| !items.contains(addition));
    if !additions.is_empty() {
        items.extend(additions);
        *value = Value::Array(items);
    }
}

fn version_action(name: &str) -> Option<String> {
    let [(action, _)] = actions::expand(name).ok()?[..] else {
        return None;
    };
    let implied = match action {
        "ListBucket" => "ListBucketVersions",
        action => actions::for_version(action),
    };
    (implied != action).then(|| format!("s3:{implied}"))
}

/// For a list that widens access. With a wildcard before its end, a bucket's pattern also matches objects in other buckets.
fn exact_bucket_resource(resource: &str) -> Option<String> {
    bucket_resource(resource).filter(|bucket| !bucket.trim_end_matches('*').contains(['*', '?']))
}

fn bucket_resource(resource: &str) -> Option<String> {
    let (bucket, key) = resource.split_once('/')?;
    (bucket.starts_with("arn:aws:s3:::") && key.bytes().all(|byte| byte == b'*')).then(|| bucket.to_owned())
}
