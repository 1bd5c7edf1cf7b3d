//! Finds and removes the access keys and roles that a bucket policy or a trust policy names.

use std::collections::BTreeSet;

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
pub(crate) fn names(policy: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for statement in elements(&policy["Statement"]) {
        for principals in [&statement["Principal"], &statement["NotPrincipal"]] {
            let listed = [&principals["AWS"], &principals["CanonicalUser"]]
                .map(elements)
                .concat();
            let texts = listed.iter().filter_map(Value::as_str).filter(|text| *text != "*");
            names.extend(texts.map(|text| key_in_arn(text).unwrap_or(text).to_owned()));
        }
    }
    names
}

/// The policy without these principals, or `None` if no statement remains.
pub fn remove(mut policy: Value, names: &BTreeSet<String>) -> Option<Value> {
    let is_stale = |principal: &str| names.contains(key_in_arn(principal).unwrap_or(principal));
    let mut statements = elements(&policy["Statement"]);
    statements.retain_mut(|statement| {
        let field = if statement["NotPrincipal"].is_null() {
            "Principal"
        } else {
            "NotPrincipal"
        };
        // Both kinds name access keys.
        let mut principals = ["AWS", "CanonicalUser"]
            .map(|kind| elements(&statement[field][kind]))
            .concat();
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
        let exemption = statement
            .as_object_mut()
            .and_then(|fields| fields.remove("NotPrincipal"));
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
        assert_eq!(
            remove(json!({ "Statement": { "Principal": { "AWS": "old" } } }), &names),
            None
        );
    }
}
