//! The grammar of a policy document.

use std::collections::BTreeSet;

use super::{Effect, Needs, POLICY_MAX_BYTES, Policy, Principal, Selection, Statement, VARIABLES_SINCE, VERSIONS};
use crate::access::actions::{self, ResourceKind};
use crate::access::condition::Condition;
use crate::access::facts::Key;
use crate::access::json::Json;
use crate::access::pattern::{Pattern, Wildcards};
use crate::bucket::BucketName;

pub(super) fn read_document(text: &str) -> Result<Json, String> {
    if text.len() > POLICY_MAX_BYTES {
        return Err(format!("The policy is larger than {POLICY_MAX_BYTES} bytes"));
    }
    Json::read(text)
}

/// Earlier language versions treat a variable as literal text, which is never intended.
pub(super) fn check_variables(text: &str) -> Result<(), String> {
    if text.contains("${") && !text.contains(VARIABLES_SINCE) {
        Err(format!("Version: policy variables require \"{VARIABLES_SINCE}\""))
    } else {
        Ok(())
    }
}

pub(super) fn parse_policy(json: &Json, bucket: &BucketName) -> Result<Policy, String> {
    let statements = statements(json)?
        .into_iter()
        .map(|(label, json)| parse_statement(json, &label, bucket).map_err(|reason| format!("{label}: {reason}")));
    Ok(Policy { statements: statements.collect::<Result<_, _>>()? })
}

/// The statements of a policy, each with its label.
pub(super) fn statements(json: &Json) -> Result<Vec<(String, &Json)>, String> {
    let Json::Map(members) = json else {
        return Err("The policy must be a JSON object".to_owned());
    };
    let mut version = None;
    let mut statements = None;
    for (name, value) in members {
        match name.as_str() {
            // MinIO exports a missing version as an empty one, and writes "ID".
            "Version" if value.text() == Some("") => {}
            "Version" => version = Some(value.text().unwrap_or_default()),
            "Id" | "ID" => _ = value.text().ok_or("Id: must be a string")?,
            "Statement" => statements = Some(value),
            other => return Err(format!("The policy has an unknown element \"{other}\"")),
        }
    }
    if let Some(version) = version.filter(|version| !VERSIONS.contains(version)) {
        return Err(format!("Version: \"{version}\" is not supported; use one of {VERSIONS:?}"));
    }
    let statements: Vec<&Json> = match statements {
        Some(Json::List(list)) if !list.is_empty() => list.iter().collect(),
        Some(single @ Json::Map(_)) => vec![single],
        Some(Json::List(_) | Json::Text(_) | Json::Float(_)) | None => {
            return Err("Statement: the policy needs at least one statement".to_owned());
        }
    };
    let labelled = statements.into_iter().enumerate();
    Ok(labelled.map(|(index, json)| (label(json, index + 1), json)).collect())
}

/// The name of a statement in errors and logs.
fn label(json: &Json, position: usize) -> String {
    match sid(json) {
        Some(sid) => format!("Statement {position} (\"{sid}\")"),
        None => format!("Statement {position}"),
    }
}

pub(super) fn sid(statement: &Json) -> Option<&str> {
    let sid = match statement {
        Json::Map(members) => members.iter().find(|(name, _)| name == "Sid"),
        Json::List(_) | Json::Text(_) | Json::Float(_) => None,
    };
    sid.and_then(|(_, sid)| sid.text()).filter(|sid| !sid.is_empty())
}

/// Withholds the actions on the annotations of versions wherever a statement withholds those on current objects.
pub(super) fn with_version_annotations(
    mut actions: BTreeSet<&'static str>,
    effect: Effect,
    negated: bool,
) -> BTreeSet<&'static str> {
    for (current_action, version_action) in actions::VERSIONED_ANNOTATIONS {
        match (effect, actions.contains(current_action)) {
            (Effect::Deny, true) => _ = actions.insert(*version_action),
            (Effect::Allow, false) if negated => _ = actions.remove(version_action),
            (Effect::Deny | Effect::Allow, _) => {}
        }
    }
    actions
}

fn parse_statement(json: &Json, label: &str, bucket: &BucketName) -> Result<Statement, String> {
    let Json::Map(members) = json else {
        return Err("must be a JSON object".to_owned());
    };
    let mut effect = None;
    let mut principal_element = None;
    let mut action_element = None;
    let mut resource_element = None;
    let mut conditions = Vec::new();
    for (name, value) in members {
        let in_element = |reason: String| format!("{name}: {reason}");
        let negated = name.starts_with("Not");
        let is_duplicate = match name.as_str() {
            "Sid" if value.text().is_none() => return Err(in_element("must be a string".to_owned())),
            "Sid" => false,
            "Effect" => effect.replace(parse_effect(value).map_err(in_element)?).is_some(),
            "Principal" | "NotPrincipal" => {
                let items = parse_principals(value).map_err(in_element)?;
                principal_element.replace(Selection { items, negated }).is_some()
            }
            "Action" | "NotAction" => {
                action_element.replace((parse_actions(value).map_err(in_element)?, negated)).is_some()
            }
            "Resource" | "NotResource" => {
                let items = parse_resources(value, bucket, negated).map_err(in_element)?;
                resource_element.replace(Selection { items, negated }).is_some()
            }
            "Condition" => {
                conditions = parse_conditions(value).map_err(in_element)?;
                false
            }
            other => return Err(format!("unknown element \"{other}\"")),
        };
        if is_duplicate {
            return Err(in_element("an element and its \"Not\" form cannot be in the same statement".to_owned()));
        }
    }
    let missing = |name: &str| format!("{name} is missing");
    let effect = effect.ok_or_else(|| missing("Effect"))?;
    let principals = principal_element.ok_or_else(|| missing("Principal"))?;
    let is_session = |principal: &Principal| matches!(principal, Principal::Session { .. });
    if principals.negated && principals.items.iter().any(is_session) {
        return Err(
            "NotPrincipal: cannot name a session, because callers choose the names of their sessions".to_owned()
        );
    }
    if principals.negated && effect == Effect::Allow {
        return Err("NotPrincipal: cannot be used with \"Effect\": \"Allow\"".to_owned());
    }
    let (action_patterns, negated) = action_element.ok_or_else(|| missing("Action"))?;
    let resources = resource_element.ok_or_else(|| missing("Resource"))?;
    let can_match_kind =
        |kind| resources.negated || resources.items.iter().any(|pattern| can_match(pattern, kind, bucket));
    let matches_bucket = can_match_kind(ResourceKind::Bucket);
    let matches_objects = can_match_kind(ResourceKind::Object);
    let mut listed_actions = BTreeSet::new();
    for text in action_patterns.iter().filter(|text| actions::minio_action(text).is_none()) {
        let expanded =
            actions::expand(text).map_err(|reason| format!("{}Action: {reason}", if negated { "Not" } else { "" }))?;
        let has_resource = |(_, kind): &(&str, ResourceKind)| match kind {
            ResourceKind::Bucket => matches_bucket,
            ResourceKind::Object => matches_objects,
        };
        if !negated && !expanded.iter().any(has_resource) {
            return Err(format!(
                "Action: \"{text}\" does not apply to any resource of the statement (buckets are \"arn:aws:s3:::{bucket}\", \
                 objects are \"arn:aws:s3:::{bucket}/*\")"
            ));
        }
        listed_actions.extend(expanded.into_iter().map(|(name, _)| name));
    }
    let minio_actions = action_patterns.iter().filter_map(|text| actions::minio_action(text)).filter(|_| !negated);
    let actions = actions::all().filter(|name| listed_actions.contains(name) != negated);
    let actions = with_version_annotations(actions.chain(minio_actions).collect(), effect, negated);
    let mut actions: Vec<&str> = actions.into_iter().collect();
    actions.shrink_to_fit();
    let in_resources = resources.items.iter().flat_map(Pattern::keys);
    let keys: Vec<&Key> = in_resources.chain(conditions.iter().flat_map(Condition::keys)).collect();
    if let Some(claim) = keys.iter().find(|key| matches!(key, Key::Claim(_))) {
        return Err(format!(
            "\"{claim}\" is not a supported condition key of bucket policies; use it in the policy of a role or a group"
        ));
    }
    let needs = Needs::for_keys(keys.into_iter());
    Ok(Statement { label: label.to_owned(), effect, principals, actions, resources, conditions, needs })
}

pub(super) fn parse_effect(value: &Json) -> Result<Effect, String> {
    match value.text() {
        Some("Allow") => Ok(Effect::Allow),
        Some("Deny") => Ok(Effect::Deny),
        Some(_) | None => Err("must be \"Allow\" or \"Deny\"".to_owned()),
    }
}

pub(super) fn parse_principals(value: &Json) -> Result<Vec<Principal>, String> {
    let expected_form = "must be \"*\" or {\"AWS\": \"ACCESS KEY\"}";
    let members = match value {
        Json::Text(text) if text == "*" => return Ok(vec![Principal::AllUsers]),
        Json::Map(members) if !members.is_empty() => members,
        Json::Text(_) | Json::Float(_) | Json::List(_) | Json::Map(_) => return Err(expected_form.to_owned()),
    };
    let mut principals = Vec::new();
    for (kind, names) in members {
        if kind != "AWS" && kind != "CanonicalUser" {
            return Err(format!("\"{kind}\" is not a supported principal type; the value {expected_form}"));
        }
        let names = names.texts().filter(|names| !names.is_empty()).ok_or(expected_form)?;
        for name in names {
            principals.push(
                parse_principal(name)
                    .ok_or_else(|| format!("\"{name}\" is not an access key; the value {expected_form}"))?,
            );
        }
    }
    Ok(principals)
}

/// Parses a principal: `*`, an access key, `arn:aws:iam::ACCOUNT:user/KEY`, `arn:aws:iam::KEY:root`,
/// `arn:aws:iam::ACCOUNT:role/ROLE` or `arn:aws:sts::ACCOUNT:assumed-role/ROLE/SESSION`.
fn parse_principal(name: &str) -> Option<Principal> {
    if name == "*" {
        return Some(Principal::AllUsers);
    }
    let is_plain = |name: &str| !name.is_empty() && !name.contains(['*', '?', ':', '/', '$']);
    let key = match name.strip_prefix("arn:") {
        None => name,
        Some(arn) => {
            let parts: Vec<&str> = arn.splitn(5, ':').collect();
            match parts.as_slice() {
                [_, "iam", "", account, "root"] => account,
                // Ceph names sessions with the service `iam`.
                [_, "iam" | "sts", "", _, resource] if resource.starts_with("assumed-role/") => {
                    let (role, name) = resource.strip_prefix("assumed-role/")?.split_once('/')?;
                    let role = role.to_owned();
                    let name = name.to_owned();
                    return (is_plain(&role) && is_plain(&name)).then_some(Principal::Session { role, name });
                }
                [_, "iam", "", _, resource] => resource.strip_prefix("user/").or(resource.strip_prefix("role/"))?,
                _ => return None,
            }
        }
    };
    is_plain(key).then(|| Principal::Key(key.to_owned()))
}

fn parse_actions(value: &Json) -> Result<BTreeSet<&str>, String> {
    let names = value.texts().filter(|names| !names.is_empty());
    let names = names.ok_or("must be a string or a non-empty array of strings")?;
    Ok(names.into_iter().collect())
}

/// Parses the resource ARNs into the patterns that follow `arn:aws:s3:::`: `BUCKET` or `BUCKET/KEY`.
fn parse_resources(value: &Json, bucket: &BucketName, negated: bool) -> Result<Vec<Pattern>, String> {
    let names = value.texts().filter(|names| !names.is_empty());
    let names = names.ok_or("must be a string or a non-empty array of strings")?;
    let parse_resource = |name: &str| {
        let parts: Vec<&str> = name.splitn(6, ':').collect();
        let path = match parts.as_slice() {
            ["*"] => "*",
            ["arn", _, "s3", "", "", path] => path,
            _ => return Err(format!("\"{name}\" does not begin with \"arn:aws:s3:::\"")),
        };
        let pattern = Pattern::parse(path, Wildcards::Yes)?;
        let is_in_bucket =
            [ResourceKind::Bucket, ResourceKind::Object].into_iter().any(|kind| can_match(&pattern, kind, bucket));
        // `NotResource` may name resources outside the bucket.
        if is_in_bucket || negated { Ok(pattern) } else { Err(format!("\"{name}\" is not in the bucket {bucket}")) }
    };
    names.into_iter().map(parse_resource).collect()
}

/// Whether a pattern can match the bucket itself, or objects in it.
fn can_match(pattern: &Pattern, kind: ResourceKind, bucket: &BucketName) -> bool {
    match kind {
        ResourceKind::Bucket => pattern.may_match(bucket.as_str()),
        ResourceKind::Object => pattern.may_match_longer(&format!("{bucket}/")),
    }
}

pub(super) fn parse_conditions(value: &Json) -> Result<Vec<Condition>, String> {
    let Json::Map(operators) = value else {
        return Err("must be a JSON object".to_owned());
    };
    let mut conditions = Vec::new();
    for (operator, keys) in operators {
        let Json::Map(keys) = keys else {
            return Err(format!("{operator}: must be a JSON object"));
        };
        for (key, values) in keys {
            let condition = Condition::parse(operator, key, values);
            conditions.push(condition.map_err(|reason| format!("{operator}: {key}: {reason}"))?);
        }
    }
    Ok(conditions)
}
