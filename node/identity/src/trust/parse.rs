//! The grammar of a trust policy.

use serde_json::{Map, Value};
use trellis_s3api::access::predicate::{Predicate, read_document};

use super::{Condition, Principal, Statement, Subject};
use crate::arn;

const POLICY_MAX_BYTES: usize = 8 << 10;
const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];
pub(super) const EXTERNAL_ID: &str = "sts:ExternalId";
/// The condition keys other than claims.
const REQUEST_KEYS: [&str; 6] =
    ["aws:CurrentTime", "aws:EpochTime", "aws:SecureTransport", "aws:SourceIp", EXTERNAL_ID, "sts:RoleSessionName"];
/// Actions that trust policies for AWS often list. They allow nothing here, because sessions have no tags.
const IGNORED_ACTIONS: [&str; 3] = ["sts:tagsession", "sts:setsourceidentity", "sts:setcontext"];

pub(super) fn statements(text: &str) -> Result<Vec<Statement>, String> {
    if text.len() > POLICY_MAX_BYTES {
        return Err(format!("The trust policy is larger than {POLICY_MAX_BYTES} bytes"));
    }
    let document = read_document(text)?;
    let members =
        object(&document, &["Version", "Id", "Statement"]).map_err(|problem| format!("The policy {problem}"))?;
    let is_supported = |version: &Value| version.as_str().is_some_and(|version| VERSIONS.contains(&version));
    if !members.get("Version").is_none_or(is_supported) {
        return Err(format!("Version: use one of {VERSIONS:?}"));
    }
    let statements = members.get("Statement").map(items).unwrap_or_default();
    if statements.is_empty() {
        return Err("Statement: the policy needs at least one statement".to_owned());
    }
    let parse = |(json, position): (&Value, usize)| {
        let label = match json["Sid"].as_str().filter(|sid| !sid.is_empty()) {
            Some(sid) => format!("Statement {position} ({sid:?})"),
            None => format!("Statement {position}"),
        };
        statement(json, &label).map_err(|problem| format!("{label}: {problem}"))
    };
    statements.iter().zip(1..).map(parse).collect()
}

fn statement(json: &Value, label: &str) -> Result<Statement, String> {
    let members = object(json, &["Sid", "Effect", "Principal", "Action", "Condition"])?;
    let required = |name: &str| members.get(name).ok_or_else(|| format!("{name} is missing"));
    let allows = match required("Effect")?.as_str() {
        Some("Allow") => true,
        Some("Deny") => false,
        Some(_) | None => return Err("Effect: must be \"Allow\" or \"Deny\"".to_owned()),
    };
    let principals = principals(required("Principal")?).map_err(|problem| format!("Principal: {problem}"))?;
    let (covers_keys, covers_web_identities) =
        actions(required("Action")?).map_err(|problem| format!("Action: {problem}"))?;
    let names_provider = principals.iter().any(|principal| matches!(principal, Principal::Provider(_)));
    let names_key = principals.iter().any(|principal| !matches!(principal, Principal::Provider(_)));
    if allows && covers_web_identities && !covers_keys && !names_provider {
        return Err("sts:AssumeRoleWithWebIdentity needs a \"Federated\" principal".to_owned());
    }
    if covers_keys && !covers_web_identities && !names_key {
        return Err("a \"Federated\" principal needs the action sts:AssumeRoleWithWebIdentity".to_owned());
    }
    let conditions = members.get("Condition").map(|json| conditions(json, &principals));
    let conditions = conditions.transpose().map_err(|problem| format!("Condition: {problem}"))?;
    Ok(Statement {
        label: label.to_owned(),
        allows,
        principals,
        covers_keys,
        covers_web_identities,
        conditions: conditions.unwrap_or_default(),
    })
}

fn principals(json: &Value) -> Result<Vec<Principal>, String> {
    if json == "*" {
        return Ok(vec![Principal::Everyone]);
    }
    let mut principals = Vec::new();
    for (kind, names) in object(json, &["AWS", "Federated"])? {
        for name in texts(names)? {
            let is_plain = |text: &&str| !text.is_empty() && !text.contains(['*', '?']);
            principals.push(match (kind.as_str(), name.as_str()) {
                ("AWS", "*") => Principal::Everyone,
                ("AWS", name) => {
                    let error =
                        || format!("{name:?} is not an access key; use its ID, its name or arn:aws:iam:::user/NAME");
                    Principal::Key(arn::key_reference(name).filter(is_plain).ok_or_else(error)?.to_owned())
                }
                (_, name) => {
                    let error = || format!("{name:?} is not the ARN of a provider; `trellis provider list` shows them");
                    Principal::Provider(arn::provider_issuer(name).filter(is_plain).ok_or_else(error)?.to_owned())
                }
            });
        }
    }
    if principals.is_empty() { Err("must name an access key or a provider".to_owned()) } else { Ok(principals) }
}

/// Whether the actions include `sts:AssumeRole`, and whether they include `sts:AssumeRoleWithWebIdentity`.
fn actions(json: &Value) -> Result<(bool, bool), String> {
    let mut covers_keys = false;
    let mut covers_web_identities = false;
    for action in texts(json)? {
        let pattern = action.to_ascii_lowercase();
        let covers =
            |name: &str| (pattern.strip_suffix('*')).map_or(pattern == name, |prefix| name.starts_with(prefix));
        let for_keys = covers("sts:assumerole");
        let for_web_identities = covers("sts:assumerolewithwebidentity");
        if !for_keys && !for_web_identities && !IGNORED_ACTIONS.contains(&pattern.as_str()) {
            return Err(format!("{action:?} is not supported; use sts:AssumeRole or sts:AssumeRoleWithWebIdentity"));
        }
        covers_keys |= for_keys;
        covers_web_identities |= for_web_identities;
    }
    Ok((covers_keys, covers_web_identities))
}

fn conditions(json: &Value, principals: &[Principal]) -> Result<Vec<Condition>, String> {
    let mut conditions = Vec::new();
    for (operator, keys) in json.as_object().ok_or("must be a JSON object")? {
        let keys = keys.as_object().filter(|keys| !keys.is_empty());
        for (key, values) in keys.ok_or_else(|| format!("{operator}: must be a JSON object with a condition key"))? {
            let condition = condition(operator, key, values, principals);
            conditions.push(condition.map_err(|problem| format!("{operator}: {key}: {problem}"))?);
        }
    }
    Ok(conditions)
}

fn condition(operator: &str, key: &str, values: &Value, principals: &[Principal]) -> Result<Condition, String> {
    let claims = principals.iter().filter_map(|principal| match principal {
        Principal::Provider(issuer) => {
            let rest = key.strip_prefix(issuer.as_str())?.trim_start_matches('/');
            Some((issuer, rest.strip_prefix(':').filter(|name| !name.is_empty())?))
        }
        Principal::Everyone | Principal::Key(_) => None,
    });
    // `localhost:8080:sub` also starts with the issuer `localhost`.
    let subject = match claims.max_by_key(|(issuer, _)| issuer.len()) {
        Some((issuer, name)) => Subject::Claim {
            issuer: issuer.clone(),
            // Ceph's name for the audience.
            name: if name == "app_id" { "aud" } else { name }.to_owned(),
        },
        None if REQUEST_KEYS.iter().any(|known| known.eq_ignore_ascii_case(key)) => Subject::Request,
        None => {
            return Err(format!(
                "the key must be ISSUER:CLAIM, where ISSUER follows \"oidc-provider/\" in a principal of the statement, or one \
                 of {}",
                REQUEST_KEYS.join(", ")
            ));
        }
    };
    let values = texts(values)?;
    let is_typed = subject == Subject::Request && key.to_ascii_lowercase().starts_with("aws:");
    Ok(Condition {
        predicate: Predicate::parse(operator, is_typed.then_some(key), &values)?,
        operator: operator.to_owned(),
        key: key.to_owned(),
        subject,
        values,
    })
}

/// The members of an object that may have only the `allowed` ones.
fn object<'j>(json: &'j Value, allowed: &[&str]) -> Result<&'j Map<String, Value>, String> {
    let members = json.as_object().ok_or("must be a JSON object")?;
    match members.keys().find(|name| !allowed.contains(&name.as_str())) {
        Some(name) => Err(format!("has the element {name:?}, but only these are supported: {}", allowed.join(", "))),
        None => Ok(members),
    }
}

/// The items of a list, or a single value as a list.
fn items(json: &Value) -> &[Value] {
    json.as_array().map_or(std::slice::from_ref(json), Vec::as_slice)
}

fn texts(json: &Value) -> Result<Vec<String>, String> {
    let texts: Option<Vec<String>> = items(json).iter().map(|item| item.as_str().map(str::to_owned)).collect();
    let texts = texts.filter(|texts| !texts.is_empty());
    texts.ok_or_else(|| "must be a string or a non-empty array of strings".to_owned())
}
