//! Derives the forms that a bucket policy takes during a restore.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::key_names::KeyNames;
use crate::principals::{self, elements};

/// The `Deny` statements of a policy, without their IDs.
pub(super) fn denials(policy: Option<&Value>) -> Vec<Value> {
    let all = policy.into_iter().flat_map(statements);
    all.filter(is_denial).map(unnamed).collect()
}

pub(super) fn statements(policy: &Value) -> Vec<Value> {
    let mut statements = elements(&policy["Statement"]);
    statements.retain(Value::is_object);
    statements
}

pub(super) fn is_denial(statement: &Value) -> bool {
    statement["Effect"] == "Deny"
}

/// The principals of a policy that another one does not have.
pub(super) fn absent_names(policy: &Value, other: Option<&Value>) -> BTreeSet<String> {
    &principals::names(policy) - &other.map(principals::names).unwrap_or_default()
}

/// The values of a condition key under an operator. Both names are added if they are missing.
fn condition<'a>(statement: &'a mut Value, operator: &str, key: &str) -> &'a mut Value {
    let values = &mut statement["Condition"][operator];
    // The names of keys are not case-sensitive.
    let mut names = values.as_object().into_iter().flat_map(|fields| fields.keys());
    let name = names.find(|name| name.eq_ignore_ascii_case(key)).cloned();
    &mut values[name.as_deref().unwrap_or(key)]
}

/// A copy of a statement without its ID, which must be unique.
fn unnamed(mut statement: Value) -> Value {
    statement.as_object_mut().map(|fields| fields.remove("Sid"));
    statement
}

/// The wanted statements and the denials of a later policy, none of which denies this key.
pub(super) fn interim(wanted: Option<&Value>, later: Option<&Value>, key: &str) -> Option<Value> {
    let exempt = |mut statement: Value| {
        if is_denial(&statement) {
            let ids = condition(&mut statement, "StringNotEquals", "aws:userid");
            let others = elements(ids).into_iter().filter(|id| id != key);
            *ids = others.chain([key.into()]).collect();
        }
        statement
    };
    let mut all: Vec<Value> = wanted.into_iter().flat_map(statements).map(exempt).collect();
    for denial in later.into_iter().flat_map(statements).filter(is_denial) {
        let denial = unnamed(exempt(denial));
        if !all.iter().cloned().map(unnamed).any(|statement| statement == denial) {
            all.push(denial);
        }
    }
    let mut policy = wanted.or(later.filter(|_| !all.is_empty()))?.clone();
    if all.iter().any(is_denial) {
        policy["Statement"] = all.into();
    }
    Some(policy)
}

/// A policy that does not have these keys as principals; `None` if no statement remains. A `Deny` names them in a condition
/// instead, by ID and by name, so that it still applies if they are imported or created again.
pub(super) fn without(policy: Option<Value>, names: &BTreeSet<String>, key_names: &KeyNames) -> Option<Value> {
    let mut policy = policy?;
    if names.is_empty() {
        return Some(policy);
    }
    let mut all = statements(&policy);
    for statement in statements(&policy) {
        let mut denied = &principals::names(&json!({ "Statement": statement })) & names;
        if !is_denial(&statement) || statement["Principal"].is_null() || denied.is_empty() {
            continue;
        }
        let aliases = key_names.by_id().into_iter().filter(|(id, _)| denied.contains(id));
        denied.extend(aliases.map(|(_, name)| name).collect::<Vec<_>>());
        let mut denial = unnamed(statement);
        denial["Principal"] = "*".into();
        // An operator can have each key only once.
        for operator in ["StringEquals", "StringLike", "StringEqualsIgnoreCase"] {
            let values = condition(&mut denial, operator, "aws:username");
            if values.is_null() {
                *values = json!(denied);
                all.push(denial);
                break;
            }
        }
    }
    policy["Statement"] = all.into();
    principals::remove(policy, names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(effect: &str, key: &str) -> Value {
        json!({"Effect": effect, "Principal": {"AWS": key}})
    }

    #[test]
    fn interim_policy_keeps_all_denials_and_is_stable() {
        let wanted = json!({"Statement": [statement("Allow", "anna"), statement("Deny", "ben")]});
        let later = json!({"Statement": [statement("Allow", "eve"), statement("Deny", "anna")]});
        let first = interim(Some(&wanted), Some(&later), "restore").unwrap();
        let exemption = json!({"StringNotEquals": {"aws:userid": ["restore"]}});
        let conditions: Vec<Value> = statements(&first).iter().map(|found| found["Condition"].clone()).collect();
        assert_eq!(conditions, [Value::Null, exemption.clone(), exemption]);
        assert_eq!(interim(Some(&wanted), Some(&first), "restore"), Some(first));
        assert_eq!(interim(None, Some(&json!({"Statement": statement("Allow", "eve")})), "restore"), None);
    }

    #[test]
    fn unknown_key_loses_its_grant_and_keeps_its_denial() {
        let policy = json!({"Statement": [statement("Allow", "old"), statement("Deny", "old")]});
        let expected = json!({"Statement": [
            {"Effect": "Deny", "Principal": "*", "Condition": {"StringEquals": {"aws:username": ["anna", "old"]}}},
        ]});
        let key_names = KeyNames([("anna".to_owned(), "old".to_owned())].into());
        assert_eq!(without(Some(policy), &["old".to_owned()].into(), &key_names), Some(expected));
    }
}
