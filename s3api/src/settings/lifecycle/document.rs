//! Parses and validates a lifecycle configuration, in the XML format of AWS or one of its [`dialects`].

use super::action::VersionActions;
use super::{DAY_MS, Expiration, Filter, Lifecycle, RULES_MAX, Rule, dialects, version_actions};
use crate::http::error::{Code, S3Error};
use crate::http::xml::schema::{boolean, choice, group, int, iso_time, long, opaque, text, token};
use crate::http::xml::{self, Element, Schema};
use crate::object::Timestamp;
use crate::settings::rule_ids;
use crate::tags::Tags;

const ID_MAX_CHARS: usize = 255;

const CONFIGURATION: Schema =
    group("LifecycleConfiguration", &[RULE.required().at_most(RULES_MAX), opaque("ExpiryUpdatedAt")]);
const TAG: Schema = group("Tag", &[text("Key").required(), text("Value")]);
const RULE: Schema = group(
    "Rule",
    &[
        group("AbortIncompleteMultipartUpload", &[int("DaysAfterInitiation").required()]),
        group(
            "Expiration",
            &[iso_time("Date"), int("Days"), boolean("ExpiredObjectDeleteMarker"), boolean("ExpiredObjectAllVersions")],
        ),
        group("Filter", &[AND, long("ObjectSizeGreaterThan"), long("ObjectSizeLessThan"), text("Prefix"), TAG]),
        text("ID"),
        group(
            "NoncurrentVersionExpiration",
            &[int("NewerNoncurrentVersions"), int("NoncurrentDays"), int("MaxNoncurrentVersions")],
        ),
        group(
            "NoncurrentVersionTransition",
            &[int("NewerNoncurrentVersions"), int("NoncurrentDays"), token("StorageClass")],
        )
        .repeated(),
        text("Prefix"),
        choice("Status", &["Enabled", "Disabled"]).required(),
        group("Transition", &[iso_time("Date"), int("Days"), token("StorageClass")]).repeated(),
        opaque("AllVersionsExpiration"),
        opaque("Compression"),
        opaque("DelMarkerExpiration"),
        opaque("NoncurrentVersionCompression"),
    ],
);
const AND: Schema =
    group("And", &[long("ObjectSizeGreaterThan"), long("ObjectSizeLessThan"), text("Prefix"), TAG.repeated()]);

/// The origin of a document, which determines how strictly it is validated.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Request,
    /// The document was stored. Earlier releases stored actions on versions without validating them. If a rule has
    /// invalid actions on versions, those actions are skipped, and the rest of the rule still applies.
    Stored,
}

/// Validates the body of a request, and returns the document to store, in which every rule has an ID.
pub(crate) fn accept(document: &[u8]) -> Result<String, S3Error> {
    parse(document, Source::Request).map(|(configuration, _)| configuration.to_document())
}

/// Returns the document, with generated IDs for rules that have none, and its rules.
pub(super) fn parse(document: &[u8], source: Source) -> Result<(Element, Lifecycle), S3Error> {
    let mut configuration = xml::read(document, &CONFIGURATION)?;
    // MinIO records the time of the last change in the document.
    configuration.remove("ExpiryUpdatedAt");
    let generated_id = rule_ids(document);
    let mut rules: Vec<Rule> = Vec::new();
    let mut actions = Vec::new();
    for (position, rule) in configuration.children_mut("Rule").enumerate() {
        let path = format!("LifecycleConfiguration/Rule[{}]", position + 1);
        dialects::normalize(rule, &path)?;
        if rule.text("ID").is_none_or(str::is_empty) {
            rule.set_text("ID", generated_id(position));
        }
        let id = rule.text("ID").unwrap_or_default();
        if id.chars().count() > ID_MAX_CHARS {
            return Err(invalid_argument("ID length should not exceed allowed limit of 255"));
        }
        if rules.iter().any(|other| other.id == id) {
            return Err(invalid_argument("Rule ID must be unique. Found same ID for more than one rule"));
        }
        let parsed = parse_rule(id, rule, &path)?;
        actions.push(match (version_actions::parse(rule, &parsed, &path), source) {
            (Err(_), Source::Stored) => VersionActions::default(),
            (result, _) => result?,
        });
        rules.push(parsed);
    }
    let lifecycle = Lifecycle { rules, actions, ..Lifecycle::default() };
    Ok((configuration, lifecycle))
}

/// Parses one rule. `path` locates it in error messages.
fn parse_rule(id: &str, rule: &Element, path: &str) -> Result<Rule, S3Error> {
    let expiration = rule.child("Expiration");
    days(rule, "NoncurrentVersionExpiration", "NoncurrentDays")?;
    let has_other_action = expiration.is_some()
        || rule.has("NoncurrentVersionExpiration")
        || rule.has("Transition")
        || rule.has("NoncurrentVersionTransition");
    let rule = Rule {
        id: id.to_owned(),
        enabled: rule.text("Status") == Some("Enabled"),
        filter: parse_filter(rule, path)?,
        expiration: parse_expiration(rule, path)?,
        upload_days: days(rule, "AbortIncompleteMultipartUpload", "DaysAfterInitiation")?,
    };
    if !has_other_action && rule.upload_days.is_none() {
        return Err(invalid_request("At least one action needs to be specified in a rule"));
    }
    if rule.upload_days.is_some() && !rule.filter.tags.is_empty() {
        return Err(invalid_request("AbortIncompleteMultipartUpload cannot be specified with Tags"));
    }
    if rule.upload_days.is_some() && (rule.filter.larger_than.is_some() || rule.filter.smaller_than.is_some()) {
        return Err(invalid_request("AbortIncompleteMultipartUpload cannot be specified with Object Size"));
    }
    Ok(rule)
}

/// When objects expire. `None` if the rule has no expiration, or only removes delete markers.
fn parse_expiration(rule: &Element, path: &str) -> Result<Option<Expiration>, S3Error> {
    let Some(expiration) = rule.child("Expiration") else {
        return Ok(None);
    };
    let names = present_children(expiration, &["Days", "Date", "ExpiredObjectDeleteMarker"]);
    if names.len() != 1 {
        let found = if names.is_empty() { "none".to_owned() } else { names.join(" and ") };
        let cause = format!("expected exactly one of Days, Date and ExpiredObjectDeleteMarker, found {found}");
        return Err(xml::malformed(&format!("{path}/Expiration"), cause));
    }
    match expiration.time("Date") {
        Some(date) => Ok(Some(Expiration::From(check_midnight(date)?))),
        None => Ok(days(rule, "Expiration", "Days")?.map(Expiration::Days)),
    }
}

pub(super) fn check_midnight(date: Timestamp) -> Result<Timestamp, S3Error> {
    match date.ms() % DAY_MS {
        0 => Ok(date),
        _ => Err(invalid_argument("'Date' must be at midnight GMT")),
    }
}

/// The objects that a rule applies to, in the deprecated form (`Prefix`) or the current one (`Filter`).
fn parse_filter(rule: &Element, path: &str) -> Result<Filter, S3Error> {
    let filter = match (rule.text("Prefix"), rule.child("Filter")) {
        (None, Some(filter)) => filter,
        (Some(prefix), None) => {
            let prefix = prefix.to_owned();
            return Ok(Filter { prefix, ..Filter::default() });
        }
        (Some(_), Some(_)) => {
            return Err(xml::malformed(
                path,
                "a rule cannot have both a Filter and a Prefix; move the Prefix into the Filter",
            ));
        }
        (None, None) => return Ok(Filter::default()),
    };
    let names = present_children(filter, &["And", "Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"]);
    if names.len() > 1 {
        let cause = format!("found {}; put multiple conditions inside a single And element", names.join(" and "));
        return Err(xml::malformed(&format!("{path}/Filter"), cause));
    }
    let conditions = filter.child("And").unwrap_or(filter);
    let size = |name| {
        let bytes = conditions.integer(name).map(u64::try_from).transpose();
        bytes.map_err(|_| invalid_argument(format!("'{name}' cannot be negative")))
    };
    let larger_than = size("ObjectSizeGreaterThan")?;
    let smaller_than = size("ObjectSizeLessThan")?;
    if larger_than.zip(smaller_than).is_some_and(|(min, max)| max <= min) {
        let text = "'ObjectSizeLessThan' has to be a value greater than 'ObjectSizeGreaterThan'";
        return Err(invalid_request(text));
    }
    // A rule that requires more tags than an object can have matches nothing, which is harmless.
    let tags = Tags::from_xml(conditions).checked(usize::MAX);
    let tags = tags.map_err(|invalid| invalid_request(invalid.to_string()))?;
    Ok(Filter {
        prefix: conditions.text("Prefix").unwrap_or_default().to_owned(),
        tags: tags.iter().cloned().collect(),
        larger_than,
        smaller_than,
    })
}

fn present_children(parent: &Element, names: &[&'static str]) -> Vec<&'static str> {
    names.iter().copied().filter(|name| parent.has(name)).collect()
}

/// The number of days in the element `name` of an action, if the rule has both.
fn days(rule: &Element, action: &'static str, name: &'static str) -> Result<Option<u32>, S3Error> {
    let positive = |days: i64| {
        let days = u32::try_from(days).ok().filter(|days| *days > 0);
        days.ok_or_else(|| invalid_argument(format!("'{name}' for {action} action must be a positive integer")))
    };
    rule.child(action).and_then(|action| action.integer(name)).map(positive).transpose()
}

pub(super) fn invalid_argument(text: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    S3Error::with(Code::InvalidArgument, text)
}

pub(super) fn invalid_request(text: impl Into<std::borrow::Cow<'static, str>>) -> S3Error {
    S3Error::with(Code::InvalidRequest, text)
}
