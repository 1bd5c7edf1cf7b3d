//! Finds, replaces and removes the access keys and roles that a bucket policy or a trust policy names.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// The elements of a policy's list, which can also be written as its only element.
pub fn elements(value: &Value) -> Vec<Value> {
    match value.as_array() {
        Some(items) => items.clone(),
        None if value.is_null() => Vec::new(),
        None => vec![value.clone()],
    }
}

/// The key or role that an ARN names.
fn key_in_arn(arn: &str) -> Option<&str> {
    let mut fields = arn.strip_prefix("arn:")?.splitn(5, ':').skip(3);
    match (fields.next()?, fields.next()?) {
        (account, "root") => Some(account),
        (_, session) if session.starts_with("assumed-role/") => session.split('/').nth(1),
        (_, path) => path.rsplit('/').next(),
    }
}

/// The names and IDs of the keys and roles in a policy.
pub fn names(policy: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for statement in elements(&policy["Statement"]) {
        for principals in [&statement["Principal"], &statement["NotPrincipal"]] {
            let listed = [&principals["AWS"], &principals["CanonicalUser"]].map(elements).concat();
            let texts = listed.iter().filter_map(Value::as_str).filter(|text| *text != "*");
            names.extend(texts.map(|text| key_in_arn(text).unwrap_or(text).to_owned()));
        }
    }
    names
}

/// Whether a policy can name a key by this ID. An imported ID can have other characters.
pub fn is_valid(id: &str) -> bool {
    !id.contains(['*', '?', ':', '/', '$'])
}

/// Replaces the names or IDs of principals, and keeps the structure of the policy.
pub fn replace(mut policy: Value, replacements: &BTreeMap<String, String>) -> Value {
    fn elements_mut(value: Option<&mut Value>) -> &mut [Value] {
        match value {
            Some(Value::Array(items)) => items,
            Some(value) => std::slice::from_mut(value),
            None => &mut [],
        }
    }
    for statement in elements_mut(policy.get_mut("Statement")) {
        for field in ["Principal", "NotPrincipal"] {
            for kind in ["AWS", "CanonicalUser"] {
                let listed = statement.get_mut(field).and_then(|principals| principals.get_mut(kind));
                for principal in elements_mut(listed) {
                    if let Some(replaced) = principal.as_str().and_then(|text| replace_key(text, replacements)) {
                        *principal = replaced.into();
                    }
                }
            }
        }
    }
    policy
}

fn replace_key(principal: &str, replacements: &BTreeMap<String, String>) -> Option<String> {
    let key = key_in_arn(principal).unwrap_or(principal);
    let replacement = replacements.get(key)?;
    if !is_valid(replacement) {
        // Such an ID could not be found in an ARN again.
        return Some(replacement.clone());
    }
    // The key is a slice of the principal, whose other parts can have the same text.
    let start = key.as_ptr().addr() - principal.as_ptr().addr();
    Some([&principal[..start], replacement, &principal[start + key.len()..]].concat())
}

/// The policy without these principals, or `None` if no statement remains.
pub fn remove(mut policy: Value, names: &BTreeSet<String>) -> Option<Value> {
    let is_stale = |principal: &str| names.contains(key_in_arn(principal).unwrap_or(principal));
    let mut statements = elements(&policy["Statement"]);
    statements.retain_mut(|statement| {
        let field = if statement["NotPrincipal"].is_null() { "Principal" } else { "NotPrincipal" };
        // Both kinds name access keys.
        let mut principals = ["AWS", "CanonicalUser"].map(|kind| elements(&statement[field][kind])).concat();
        let count = principals.len();
        principals.retain(|principal| !principal.as_str().is_some_and(is_stale));
        if principals.len() == count {
            return true;
        }
        if !principals.is_empty() {
            statement[field] = json!({ "AWS": principals });
            return true;
        }
        // A statement that exempts nobody applies to everyone.
        let exemption = statement.as_object_mut().and_then(|fields| fields.remove("NotPrincipal"));
        statement["Principal"] = "*".into();
        exemption.is_some()
    });
    let has_statements = !statements.is_empty();
    policy["Statement"] = statements.into();
    has_statements.then_some(policy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_changes_only_the_key_in_a_principal() {
        let policy = |key: &str| {
            let arns = [
                format!("arn:aws:iam::{key}:root"),
                format!("arn:aws:iam::user:user/{key}"),
                format!("arn:aws:sts:::assumed-role/{key}/user"),
            ];
            json!({ "Statement": [
                { "Sid": "user", "Principal": "*" },
                { "Principal": { "AWS": arns, "CanonicalUser": "users" } },
                { "NotPrincipal": { "CanonicalUser": key } },
            ] })
        };
        let replacements = BTreeMap::from([("user".to_owned(), "GK1".to_owned())]);
        assert_eq!(replace(policy("user"), &replacements), policy("GK1"));
    }

    #[test]
    fn statements_keep_their_meaning_without_a_deleted_key() {
        let names = BTreeSet::from(["old".to_owned()]);
        let policy = json!({ "Statement": [
            { "Principal": "*" },
            { "Principal": { "AWS": ["anna", "arn:aws:iam:::user/old"] } },
            { "Principal": { "AWS": "old" } },
            { "Principal": { "CanonicalUser": "old" } },
            { "Principal": { "AWS": ["arn:aws:iam::old:root", "arn:aws:sts:::assumed-role/old/job"] } },
            { "NotPrincipal": { "AWS": "old" } },
        ] });
        let expected = json!([{ "Principal": "*" }, { "Principal": { "AWS": ["anna"] } }, { "Principal": "*" }]);
        assert_eq!(remove(policy, &names).unwrap()["Statement"], expected);
        assert_eq!(remove(json!({ "Statement": { "Principal": { "AWS": "old" } } }), &names), None);
    }
}
