//! Lifecycle rules as AWS writes them: which documents it takes, and what they say.

use s3s::dto;

use super::{DAY_MS, Expiration, Filter, Lifecycle, RULES_MAX, Rule};
use crate::http::fault::{Code, Fault};
use crate::http::xml;
use crate::object::Timestamp;
use crate::settings::rule_name;
use crate::tags::{Tag, Tags};

const ID_MAX_CHARS: usize = 255;

/// Checks what an owner sends, and makes of it the document to keep: every rule has a name there.
pub(crate) fn accept(document: &[u8]) -> Result<String, Fault> {
    let (configuration, _) = parse(document)?;
    let text = xml::write_as("LifecycleConfiguration", &configuration)?;
    String::from_utf8(text.to_vec()).map_err(|_| Code::InternalError.into())
}

/// The document with names for the rules that have none, and what its rules mean.
pub(super) fn parse(document: &[u8]) -> Result<(dto::BucketLifecycleConfiguration, Lifecycle), Fault> {
    let mut configuration: dto::BucketLifecycleConfiguration = xml::read(document)?;
    if configuration.rules.is_empty() || configuration.rules.len() > RULES_MAX {
        return Err(Code::MalformedXML.into());
    }
    let mut rules: Vec<Rule> = Vec::with_capacity(configuration.rules.len());
    for (place, rule) in configuration.rules.iter_mut().enumerate() {
        let id = rule.id.take().filter(|id| !id.is_empty());
        let id = id.unwrap_or_else(|| rule_name(document, place));
        if id.chars().count() > ID_MAX_CHARS {
            return Err(argument("ID length should not exceed allowed limit of 255"));
        }
        if rules.iter().any(|other| other.id == id) {
            return Err(argument("Rule ID must be unique. Found same ID for more than one rule"));
        }
        let meant = rule_of(id, rule)?;
        rule.id = Some(meant.id.clone());
        // The date may have come with the offset of a time zone, which the writer of documents would lose.
        if let (Some(expiration), Some(Expiration::From(date))) = (&mut rule.expiration, meant.expiration) {
            expiration.date = xml::time(date);
        }
        rules.push(meant);
    }
    Ok((configuration, Lifecycle { rules }))
}

fn rule_of(id: String, rule: &dto::LifecycleRule) -> Result<Rule, Fault> {
    let enabled = match rule.status.as_str() {
        dto::ExpirationStatus::ENABLED => true,
        dto::ExpirationStatus::DISABLED => false,
        _ => return Err(Code::MalformedXML.into()),
    };
    if let Some(transitions) = rule.transitions.as_ref().filter(|list| !list.is_empty()) {
        for date in transitions.iter().filter_map(|transition| transition.date.as_ref()) {
            midnight(date)?;
        }
        let text = "Objects of all storage classes are stored alike, so lifecycle rules cannot move them (Transition).";
        return Err(Fault::with(Code::NotImplemented, text));
    }
    let uploads = rule.abort_incomplete_multipart_upload.as_ref();
    let upload_days = uploads
        .map(|uploads| uploads.days_after_initiation.ok_or(Code::MalformedXML))
        .transpose()?;
    let upload_days = upload_days.map(|days| positive("DaysAfterInitiation' for AbortIncompleteMultipartUpload", days));
    let has_action = rule.expiration.is_some() || upload_days.is_some() || check_versions(rule)?;
    let rule = Rule {
        id,
        enabled,
        filter: filter_of(rule)?,
        expiration: rule.expiration.as_ref().map(expiration_of).transpose()?.flatten(),
        upload_days: upload_days.transpose()?,
    };
    if !has_action {
        return Err(request("At least one action needs to be specified in a rule"));
    }
    if rule.upload_days.is_some() && !rule.filter.tags.is_empty() {
        return Err(request("AbortIncompleteMultipartUpload cannot be specified with Tags"));
    }
    if rule.upload_days.is_some() && (rule.filter.larger_than.is_some() || rule.filter.smaller_than.is_some()) {
        return Err(request(
            "AbortIncompleteMultipartUpload cannot be specified with Object Size",
        ));
    }
    Ok(rule)
}

/// Whether a rule says something of versions that are not current. Objects have none here, so it is carried out already; many
/// programs set such rules for every bucket.
fn check_versions(rule: &dto::LifecycleRule) -> Result<bool, Fault> {
    if let Some(expiration) = &rule.noncurrent_version_expiration {
        let days = expiration.noncurrent_days.ok_or(Code::MalformedXML)?;
        positive("NoncurrentDays' for NoncurrentVersionExpiration", days)?;
    }
    let moves = rule
        .noncurrent_version_transitions
        .as_ref()
        .is_some_and(|list| !list.is_empty());
    Ok(rule.noncurrent_version_expiration.is_some() || moves)
}

/// When objects end; nothing if the rule is about what is left of deleted versions.
fn expiration_of(expiration: &dto::LifecycleExpiration) -> Result<Option<Expiration>, Fault> {
    match (
        expiration.days,
        &expiration.date,
        expiration.expired_object_delete_marker,
    ) {
        (Some(days), None, None) => positive("Days' for Expiration", days).map(Expiration::Days).map(Some),
        (None, None, Some(_)) => Ok(None),
        (None, Some(date), None) => Ok(Some(Expiration::From(midnight(date)?))),
        _ => Err(Code::MalformedXML.into()),
    }
}

fn midnight(date: &dto::Timestamp) -> Result<Timestamp, Fault> {
    let midnight = xml::read_time(date).filter(|time| time.ms() % DAY_MS == 0);
    midnight.ok_or_else(|| argument("'Date' must be at midnight GMT"))
}

/// What the rule is about, in the old form (`Prefix`) or the new one (`Filter`).
fn filter_of(rule: &dto::LifecycleRule) -> Result<Filter, Fault> {
    let (prefix, tags, sizes) = match (&rule.prefix, &rule.filter) {
        (Some(prefix), None) => (Some(prefix), Vec::new(), (None, None)),
        (None, Some(filter)) => match &filter.and {
            Some(and) => {
                let sizes = (and.object_size_greater_than, and.object_size_less_than);
                (and.prefix.as_ref(), and.tags.clone().unwrap_or_default(), sizes)
            }
            None => {
                let sizes = (filter.object_size_greater_than, filter.object_size_less_than);
                (filter.prefix.as_ref(), filter.tag.clone().into_iter().collect(), sizes)
            }
        },
        (Some(_), Some(_)) | (None, None) => return Err(Code::MalformedXML.into()),
    };
    if let Some(filter) = &rule.filter {
        let given = [
            filter.and.is_some(),
            filter.prefix.is_some(),
            filter.tag.is_some(),
            filter.object_size_greater_than.is_some(),
            filter.object_size_less_than.is_some(),
        ];
        if given.into_iter().filter(|given| *given).count() > 1 {
            return Err(Code::MalformedXML.into());
        }
    }
    let size = |bytes: Option<i64>| {
        let bytes = bytes.map(u64::try_from).transpose();
        bytes.map_err(|_| argument("An object size cannot be negative"))
    };
    let (larger_than, smaller_than) = (size(sizes.0)?, size(sizes.1)?);
    if larger_than.zip(smaller_than).is_some_and(|(least, most)| most <= least) {
        let text = "'ObjectSizeLessThan' has to be a value greater than 'ObjectSizeGreaterThan'";
        return Err(request(text));
    }
    Ok(Filter {
        prefix: prefix.cloned().unwrap_or_default(),
        tags: tags_of(tags)?,
        larger_than,
        smaller_than,
    })
}

fn tags_of(tags: Vec<dto::Tag>) -> Result<Vec<Tag>, Fault> {
    let tag = |tag: dto::Tag| {
        let (key, value) = tag.key.zip(tag.value).ok_or(Code::MalformedXML)?;
        Ok(Tag { key, value })
    };
    let tags = tags.into_iter().map(tag).collect::<Result<Tags, Fault>>()?;
    // An object cannot have more, but a rule that asks for more is about no object, and harmless.
    let tags = tags
        .checked(usize::MAX)
        .map_err(|invalid| request(invalid.to_string()))?;
    Ok(tags.iter().cloned().collect())
}

fn positive(what: &str, days: i32) -> Result<u32, Fault> {
    let days = u32::try_from(days).ok().filter(|days| *days > 0);
    days.ok_or_else(|| argument(format!("'{what} action must be a positive integer")))
}

fn argument(text: impl Into<std::borrow::Cow<'static, str>>) -> Fault {
    Fault::with(Code::InvalidArgument, text)
}

fn request(text: impl Into<std::borrow::Cow<'static, str>>) -> Fault {
    Fault::with(Code::InvalidRequest, text)
}
