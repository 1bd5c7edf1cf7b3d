//! Parses and validates the transitions of a rule, and its actions on noncurrent versions and delete markers.

use super::action::{NoncurrentAge, TRANSITION_CLASSES, VersionActions, coldness};
use super::document::{check_midnight, invalid_argument, invalid_request};
use super::{Expiration, Rule};
use crate::http::error::S3Error;
use crate::http::xml::{self, Element};

/// Parses these actions from a `Rule` element. `rule` is the part of `element` that is already parsed, and `path`
/// locates it in error messages.
pub(super) fn parse(element: &Element, rule: &Rule, path: &str) -> Result<VersionActions, S3Error> {
    let markers = element.child("Expiration");
    let markers = markers.and_then(|expiration| expiration.boolean("ExpiredObjectDeleteMarker"));
    let mut actions = VersionActions { removes_expired_markers: markers == Some(true), ..VersionActions::default() };
    if actions.removes_expired_markers && !rule.filter.tags.is_empty() {
        return Err(invalid_request("ExpiredObjectDeleteMarker cannot be specified with Tags"));
    }
    if let Some(expiration) = element.child("NoncurrentVersionExpiration") {
        let path = format!("{path}/NoncurrentVersionExpiration");
        actions.noncurrent_expiration = Some(noncurrent_expiration(expiration, &path)?);
    }
    for transition in element.children("Transition") {
        let path = format!("{path}/Transition");
        let limit = match (days(transition, "Days")?, transition.time("Date")) {
            (Some(days), None) => Expiration::Days(days),
            (None, Some(date)) => Expiration::From(check_midnight(date)?),
            _ => return Err(xml::malformed(&path, "expected exactly one of Days and Date")),
        };
        actions.transitions.push((limit, storage_class(transition, &path)?));
    }
    for transition in element.children("NoncurrentVersionTransition") {
        let path = format!("{path}/NoncurrentVersionTransition");
        let parsed = (noncurrent_age(transition, &path)?, storage_class(transition, &path)?);
        actions.noncurrent_transitions.push(parsed);
    }
    check_current_order(&actions, rule.expiration)?;
    let days = |age: NoncurrentAge| u64::from(age.days.unwrap_or(0));
    let transitions = actions.noncurrent_transitions.iter();
    check_order(
        transitions.map(|(age, class)| (days(*age), *class)).collect(),
        actions.noncurrent_expiration.filter(|age| age.days.is_some()).map(days),
        ["NoncurrentDays", "NoncurrentVersionTransition", "NoncurrentVersionExpiration"],
    )?;
    Ok(actions)
}

fn check_current_order(actions: &VersionActions, expiration: Option<Expiration>) -> Result<(), S3Error> {
    let limits = || actions.transitions.iter().map(|(limit, _)| *limit).chain(expiration);
    let has_days = limits().any(|limit| matches!(limit, Expiration::Days(_)));
    if has_days && limits().any(|limit| matches!(limit, Expiration::From(_))) {
        let text = "Found mixed 'Date' and 'Days' based Expiration and Transition actions in lifecycle rule";
        return Err(invalid_request(text));
    }
    let number = |limit| match limit {
        Expiration::Days(days) => u64::from(days),
        Expiration::From(date) => date.ms(),
    };
    let transitions = actions.transitions.iter();
    check_order(
        transitions.map(|(limit, class)| (number(*limit), *class)).collect(),
        expiration.map(number),
        [if has_days { "Days" } else { "Date" }, "Transition", "Expiration"],
    )
}

/// Checks that each class appears once and later than the warmer ones, and that the expiration is last.
fn check_order(
    mut transitions: Vec<(u64, &str)>,
    expiration: Option<u64>,
    [unit, action, expiration_action]: [&str; 3],
) -> Result<(), S3Error> {
    transitions.sort_by_key(|(_, class)| coldness(class));
    for ((earlier, warmer), (later, colder)) in transitions.iter().zip(transitions.iter().skip(1)) {
        if warmer == colder {
            return Err(invalid_request(format!(
                "'StorageClass' must be different for '{action}' actions in same 'Rule'"
            )));
        }
        if later <= earlier {
            return Err(invalid_argument(format!(
                "'{unit}' in the '{action}' action for StorageClass '{colder}' must be greater than '{unit}' in the \
                 '{action}' action for StorageClass '{warmer}'"
            )));
        }
    }
    match expiration.zip(transitions.last()) {
        Some((expiration, (last, _))) if expiration <= *last => Err(invalid_argument(format!(
            "'{unit}' in the {expiration_action} action must be greater than '{unit}' in the {action} action"
        ))),
        _ => Ok(()),
    }
}

/// As in MinIO, an expiration can have only a number of versions to keep.
fn noncurrent_expiration(action: &Element, path: &str) -> Result<NoncurrentAge, S3Error> {
    match retained_versions(action)? {
        retained if retained > 0 && !action.has("NoncurrentDays") => Ok(NoncurrentAge { days: None, retained }),
        _ => noncurrent_age(action, path),
    }
}

fn noncurrent_age(action: &Element, path: &str) -> Result<NoncurrentAge, S3Error> {
    let days = days(action, "NoncurrentDays")?.ok_or_else(|| xml::malformed(path, "NoncurrentDays is missing"))?;
    let days = Some(days);
    let retained = retained_versions(action)?;
    Ok(NoncurrentAge { days, retained })
}

/// As in MinIO, the number can exceed the limit of AWS, which is 100.
fn retained_versions(action: &Element) -> Result<usize, S3Error> {
    let retained = usize::try_from(action.integer("NewerNoncurrentVersions").unwrap_or(0));
    retained.map_err(|_| invalid_argument("'NewerNoncurrentVersions' must be a positive integer"))
}

fn days(action: &Element, name: &'static str) -> Result<Option<u32>, S3Error> {
    let days = action.integer(name).map(u32::try_from).transpose();
    days.map_err(|_| invalid_argument(format!("'{name}' in a transition action must be nonnegative")))
}

fn storage_class(action: &Element, path: &str) -> Result<&'static str, S3Error> {
    let name = action.text("StorageClass");
    let class = TRANSITION_CLASSES.into_iter().find(|class| Some(*class) == name);
    class.ok_or_else(|| {
        xml::malformed(
            path,
            format!(
                "StorageClass must be one of {}; MinIO's remote tiers are not implemented",
                TRANSITION_CLASSES.join(", ")
            ),
        )
    })
}
