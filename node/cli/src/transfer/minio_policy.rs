//! Converts a policy of MinIO to one that allows at most as much in Trellis.
//!
//! [`from_minio`] translates the text. This module makes a policy stricter where that is impossible, and where Trellis has
//! ways to gain access that MinIO lacks.

use serde_json::{Value, json};
use trellis_s3api::access::identity::{IdentityPolicy, from_minio};
use trellis_s3api::settings::compatibility::Dialect;

use trellis_mirror::principals::elements;

pub(super) const ALLOW_ALL: &str = concat!(
    r#"{"Version":"2012-10-17","Id":"trellis-compatibility=minio","#,
    r#""Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"arn:aws:s3:::*"}]}"#
);
pub(super) const DENY_ALL: &str =
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Action":"s3:*","Resource":"arn:aws:s3:::*"}]}"#;

const CREATE_BUCKET: &str = "s3:CreateBucket";
const NO_BUCKET_CREATION: &str =
    "no longer allows s3:CreateBucket, because a key has full access to the buckets that it creates";
const ACL_ACTIONS: [&str; 2] = ["s3:PutObjectAcl", "s3:PutObjectVersionAcl"];

/// For each action, the actions of Trellis whose operations MinIO also denies if that action is denied.
const ALSO_DENIED: &[(&str, &[&str])] = &[
    ("s3:GetObject", &["s3:GetObjectVersion"]),
    ("s3:GetObjectVersion", &["s3:GetObject"]),
    ("s3:DeleteObject", &["s3:DeleteObjectVersion"]),
    ("s3:GetObjectTagging", &["s3:GetObjectVersionTagging"]),
    ("s3:PutObjectTagging", &["s3:PutObjectVersionTagging"]),
    ("s3:DeleteObjectTagging", &["s3:DeleteObjectVersionTagging"]),
    // In MinIO, only the bucket policy can publish objects.
    ("s3:PutBucketPolicy", &["s3:PutBucketAcl", "s3:PutObjectAcl", "s3:PutObjectVersionAcl"]),
];

#[derive(Default)]
pub(super) struct Conversion {
    /// `None` if no statement remains.
    pub(super) document: Option<String>,
    /// The changes that make the policy stricter than it was.
    pub(super) losses: Vec<String>,
    /// The parts that have no effect in Trellis, such as admin actions.
    pub(super) warnings: Vec<String>,
}

pub(super) fn convert(policy: &Value) -> Conversion {
    let mut conversion = Conversion::default();
    let mut statements = Vec::new();
    for (statement, number) in elements(&policy["Statement"]).into_iter().zip(1..) {
        let mut lose = |loss: String| conversion.losses.push(format!("statement {number} {loss}"));
        statements.extend(convert_statement(statement, &mut lose));
    }
    let denials: Vec<Value> = statements.iter().filter_map(deny_publishing).collect();
    statements.extend(denials);
    if statements.is_empty() {
        return conversion;
    }
    let translation = from_minio(&document(&statements));
    conversion.document = match translation.and_then(|text| Ok((IdentityPolicy::parse(&text)?, text))) {
        Ok((parsed, document)) => {
            conversion.warnings = parsed.warnings().to_vec();
            Some(document)
        }
        Err(problem) => {
            conversion.losses.push(format!("it is replaced by one that denies everything: {problem}"));
            Some(DENY_ALL.to_owned())
        }
    };
    conversion
}

/// The policy of a service account with its user in place of the variables that MinIO resolves to that user.
pub(super) fn for_user(policy: &Value, user: &str) -> Value {
    match policy {
        Value::String(text) => text.replace("${aws:username}", user).replace("${aws:userid}", user).into(),
        Value::Array(items) => items.iter().map(|item| for_user(item, user)).collect(),
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), for_user(value, user))).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => policy.clone(),
    }
}

fn document(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Id": Dialect::Minio.policy_id(), "Statement": statements }).to_string()
}

fn problem(statement: &Value) -> Option<String> {
    let result = from_minio(&document(std::slice::from_ref(statement)));
    result.err().map(|problem| problem.to_string())
}

fn convert_statement(statement: Value, lose: &mut dyn FnMut(String)) -> Option<Value> {
    let is_allow = statement["Effect"] == "Allow";
    let mut fields = statement.as_object().cloned().unwrap_or_default();
    // MinIO accepts duplicate and empty IDs.
    fields.remove("Sid");
    for (field, value) in &mut fields {
        let mut names: Vec<String> = elements(value).iter().filter_map(Value::as_str).map(str::to_owned).collect();
        match (field.as_str(), is_allow) {
            ("Action", true) => withhold_bucket_creation(&mut names, lose),
            ("Action", false) => add_denied_actions(&mut names),
            ("NotAction", true) => {
                add_denied_actions(&mut names);
                if !names.iter().any(|pattern| matches(pattern, CREATE_BUCKET)) {
                    names.push(CREATE_BUCKET.to_owned());
                    lose(NO_BUCKET_CREATION.to_owned());
                }
            }
            ("Resource", false) | ("NotResource", true) => add_keys_with_slash(&mut names),
            ("NotAction" | "Resource" | "NotResource", _) => {}
            _ => continue,
        }
        // MinIO exports its sets in a random order.
        names.sort();
        names.dedup();
        *value = names.into();
    }
    let Some(cause) = problem(&Value::Object(fields.clone())) else {
        return Some(fields.into());
    };
    if is_allow {
        lose(format!("is omitted: {cause}"));
        return None;
    }
    fields.remove("Condition");
    if problem(&Value::Object(fields.clone())).is_none() {
        lose(format!("denies access regardless of its condition: {cause}"));
        return Some(fields.into());
    }
    lose(format!("is replaced by one that denies everything: {cause}"));
    Some(json!({ "Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::*" }))
}

/// The creator of a bucket owns it and has full access, so only a statement that allows everything may allow that.
fn withhold_bucket_creation(actions: &mut Vec<String>, lose: &mut dyn FnMut(String)) {
    let count = actions.len();
    if !actions.iter().any(|action| ["*", "s3:*"].contains(&action.as_str())) {
        actions.retain(|action| !matches(action, CREATE_BUCKET));
    }
    if actions.len() < count {
        lose(NO_BUCKET_CREATION.to_owned());
    }
}

/// The `Deny` for a statement that would let a key publish objects with an ACL, which MinIO ignores. None is needed where
/// the key can publish them with the bucket policy.
fn deny_publishing(statement: &Value) -> Option<Value> {
    let lists = |field: &str, action: &str| {
        let patterns = elements(&statement[field]);
        patterns.iter().filter_map(Value::as_str).any(|pattern| matches(pattern, action))
    };
    let allows = |action: &str| {
        if statement["NotAction"].is_null() { lists("Action", action) } else { !lists("NotAction", action) }
    };
    if statement["Effect"] != "Allow" || !ACL_ACTIONS.into_iter().any(allows) {
        return None;
    }
    let field = if statement["NotResource"].is_null() { "Resource" } else { "NotResource" };
    let mut resources = elements(&statement[field]);
    if allows("s3:PutBucketPolicy") {
        let is_part_of_bucket = |resource: &str| {
            let path = resource.split_once('/');
            path.is_some_and(|(_, key)| key.contains(|character| character != '*'))
        };
        resources.retain(|resource| field == "Resource" && resource.as_str().is_some_and(is_part_of_bucket));
    }
    let denial = json!({ "Effect": "Deny", "Action": ACL_ACTIONS, field: resources });
    (!resources.is_empty()).then_some(denial)
}

/// MinIO stores `/secret/a` as `secret/a`. Without compatibility mode the slash is kept, so that key is protected too.
fn add_keys_with_slash(resources: &mut Vec<String>) {
    let paths = resources.iter().filter_map(|resource| resource.split_once('/'));
    let paths = paths.filter(|(_, key)| !key.is_empty() && !key.starts_with(['*', '/']));
    let additions: Vec<String> = paths.map(|(bucket, key)| format!("{bucket}//{key}")).collect();
    resources.extend(additions);
}

fn add_denied_actions(actions: &mut Vec<String>) {
    for (action, related) in ALSO_DENIED {
        let is_listed = |name: &str| actions.iter().any(|pattern| matches(pattern, name));
        let missing = related.iter().filter(|name| is_listed(action) && !is_listed(name));
        let missing: Vec<String> = missing.map(|name| (*name).to_owned()).collect();
        actions.extend(missing);
    }
}

/// Whether a pattern with `*` and `?` matches an action.
fn matches(pattern: &str, action: &str) -> bool {
    // The lengths of the prefixes of the action that the pattern has matched so far.
    let mut lengths = vec![0];
    for expected in pattern.bytes() {
        let is_next = |actual: &u8| expected == b'?' || expected.eq_ignore_ascii_case(actual);
        lengths = match (expected, lengths.first()) {
            (b'*', Some(&shortest)) => (shortest..=action.len()).collect(),
            _ => {
                let continued = lengths.iter().filter(|length| action.as_bytes().get(**length).is_some_and(is_next));
                continued.map(|length| length + 1).collect()
            }
        };
    }
    lengths.contains(&action.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The converted statement, and the number of losses.
    fn convert_one(effect: &str, action: &str, resource: &str, condition: &Value) -> (Value, usize) {
        let mut statement =
            json!({ "Effect": effect, "Action": [action], "Resource": [format!("arn:aws:s3:::{resource}")] });
        if !condition.is_null() {
            statement["Condition"] = condition.clone();
        }
        let Conversion { document, losses, .. } = convert(&json!({ "Statement": [statement] }));
        let document: Value = document.map(|text| serde_json::from_str(&text).unwrap()).unwrap_or_default();
        (document["Statement"][0].clone(), losses.len())
    }

    #[test]
    fn deny_also_covers_versions_and_the_bucket() {
        let (statement, losses) = convert_one("Deny", "s3:Del*Object", "photos/*", &Value::Null);
        assert_eq!((&statement["Action"], losses), (&json!(["s3:Del*Object", "s3:DeleteObjectVersion"]), 0));
        assert_eq!(statement["Resource"], json!(["arn:aws:s3:::photos/*", "arn:aws:s3:::photos"]));
    }

    #[test]
    fn deny_also_covers_keys_with_a_leading_slash() {
        let (statement, _) = convert_one("Deny", "s3:GetObject", "photos/a*", &Value::Null);
        assert_eq!(statement["Resource"], json!(["arn:aws:s3:::photos//a*", "arn:aws:s3:::photos/a*"]));
    }

    #[test]
    fn allow_never_gains_objects_or_ownership() {
        for resource in ["*-logs/*", "photos/anna/*"] {
            let (statement, _) = convert_one("Allow", "s3:*", resource, &Value::Null);
            assert_eq!(statement["Resource"], json!([format!("arn:aws:s3:::{resource}")]));
        }
        assert!(convert_one("Allow", "s3:Create*", "*", &Value::Null).0.is_null());
    }

    #[test]
    fn allow_with_wildcards_neither_publishes_objects_nor_creates_buckets() {
        let statements = |field: &str, action: &str, resource: &str| {
            let statement = json!({ "Effect": "Allow", field: action, "Resource": format!("arn:aws:s3:::{resource}") });
            let document = convert(&json!({ "Statement": statement })).document.unwrap();
            elements(&serde_json::from_str::<Value>(&document).unwrap()["Statement"])
        };
        for (action, resource, count) in [
            ("s3:*", "photos/anna/*", 2),
            ("s3:PutObject*", "photos/*", 2),
            ("s3:*", "photos/*", 1),
            ("s3:PutObject", "photos/anna/*", 1),
        ] {
            assert_eq!(statements("Action", action, resource).len(), count, "{action} {resource}");
        }
        let exceptions = &statements("NotAction", "s3:DeleteObject", "*")[0]["NotAction"];
        assert!(elements(exceptions).contains(&CREATE_BUCKET.into()));
    }

    #[test]
    fn unsupported_condition_removes_an_allow_and_widens_a_deny() {
        let condition = json!({ "StringEquals": { "svc:DurationSeconds": ["1"] } });
        assert_eq!(convert_one("Allow", "s3:PutObject", "photos/a*", &condition), (Value::Null, 1));
        let (statement, losses) = convert_one("Deny", "s3:PutObject", "photos/a*", &condition);
        assert!(statement["Action"] == json!(["s3:PutObject"]) && statement["Condition"].is_null() && losses == 1);
    }
}
