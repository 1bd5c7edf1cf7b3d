//! Converts a bucket policy of MinIO, which applies it only to anonymous requests.

use serde_json::{Value, json};
use trellis_s3api::access::identity::from_minio;

/// MinIO accepts only this spelling.
const PRINCIPAL_TYPE: &str = "aws:principaltype";
const ANONYMOUS: &str = "Anonymous";

/// The policy that gives no access key more than anonymous users have; `None` if no statement has an effect.
pub(super) fn convert(text: &str) -> Option<String> {
    let mut policy: Value = serde_json::from_str(text).unwrap_or_default();
    // The policies of `mc anonymous` stay as they are, so that it still recognises them.
    let statements = policy.get_mut("Statement").and_then(Value::as_array_mut);
    let Some(statements) = statements.filter(|statements| !statements.iter().all(allows_all_callers_alike)) else {
        return Some(text.to_owned());
    };
    *statements = statements.iter().filter_map(for_anonymous_users).collect();
    let has_effect = !statements.is_empty();
    has_effect.then(|| policy.to_string())
}

fn includes(values: &Value, expected: &str) -> bool {
    *values == expected || values.as_array().is_some_and(|list| list.iter().any(|value| *value == expected))
}

fn names_everyone(statement: &Value) -> bool {
    statement["Principal"] == "*" || includes(&statement["Principal"]["AWS"], "*")
}

fn allows_all_callers_alike(statement: &Value) -> bool {
    let tests = statement["Condition"].as_object().into_iter().flatten();
    let mut keys = tests.filter_map(|(_, test)| test.as_object()).flatten();
    statement["Effect"] == "Allow"
        && names_everyone(statement)
        && keys.all(|(key, _)| key == "s3:prefix")
        && !statement.to_string().contains("${")
}

fn for_anonymous_users(statement: &Value) -> Option<Value> {
    let types = &statement["Condition"]["StringEquals"][PRINCIPAL_TYPE];
    if !names_everyone(statement) || !(types.is_null() || includes(types, ANONYMOUS)) {
        return None;
    }
    let mut statement = statement.clone();
    statement["Principal"] = "*".into();
    // On MinIO, a Deny also covers versions and the bucket itself. The destination reports an invalid statement.
    if statement["Effect"] == "Deny"
        && let Ok(text) = from_minio(&json!({ "Statement": statement }).to_string())
        && let Ok(mut policy) = serde_json::from_str::<Value>(&text)
    {
        statement = policy["Statement"].take();
    }
    let members = |value: &Value| Value::Object(value.as_object().cloned().unwrap_or_default());
    let mut condition = members(&statement["Condition"]);
    condition["StringEquals"] = members(&condition["StringEquals"]);
    condition["StringEquals"][PRINCIPAL_TYPE] = ANONYMOUS.into();
    statement["Condition"] = condition;
    Some(statement)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(effect: &str, principal: &str) -> Value {
        json!({
            "Effect": effect, "Principal": { "AWS": [principal] },
            "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::photos/a*"],
        })
    }

    fn converted(statements: &[&Value]) -> Option<Value> {
        let text = convert(&json!({ "Statement": statements }).to_string())?;
        Some(serde_json::from_str::<Value>(&text).unwrap()["Statement"].take())
    }

    #[test]
    fn statements_for_users_are_omitted() {
        let mut for_users = statement("Allow", "*");
        for_users["Condition"] = json!({ "StringEquals": { "aws:principaltype": ["User"] } });
        assert_eq!(converted(&[&statement("Allow", "anna"), &for_users]), None);
    }

    #[test]
    fn only_a_plain_public_policy_applies_to_signed_requests() {
        let public = statement("Allow", "*");
        assert_eq!(converted(&[&public]), Some(json!([public])));
        let statements = converted(&[&public, &statement("Deny", "*")]).unwrap();
        for statement in statements.as_array().unwrap() {
            assert_eq!(statement["Condition"]["StringEquals"][PRINCIPAL_TYPE], ANONYMOUS);
        }
        assert_eq!(statements[1]["Action"], json!(["s3:GetObject", "s3:GetObjectVersion"]));
    }
}
