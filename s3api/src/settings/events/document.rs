//! Parses and validates a bucket's notification configuration, in the XML format of AWS.
//!
//! Targets are webhooks that the operator defined in the node configuration. They take the place of SQS queues, and
//! have ARNs in MinIO's format: `arn:minio:sqs::NAME:webhook`.

use super::{Notifications, Rule};
use crate::http::error::{Code, S3Error};
use crate::http::xml::schema::{group, opaque, text, token};
use crate::http::xml::{self, Element, Schema};
use crate::settings::rule_ids;

const RULES_MAX: usize = 100;
const ID_MAX_CHARS: usize = 255;
const VALUE_MAX_BYTES: usize = 1024;

const CONFIGURATION: Schema = group(
    "NotificationConfiguration",
    &[
        QUEUE.repeated(),
        opaque("TopicConfiguration").repeated(),
        opaque("CloudFunctionConfiguration").repeated(),
        opaque("EventBridgeConfiguration"),
    ],
);
const QUEUE: Schema = group(
    "QueueConfiguration",
    &[
        token("Event").required().repeated(),
        group("Filter", &[group("S3Key", &[FILTER_RULE.repeated()])]),
        token("Id"),
        token("Queue").required(),
    ],
);
const FILTER_RULE: Schema = group("FilterRule", &[token("Name"), text("Value")]);

/// The event types of S3. Some never occur here, such as those for replication and for restores from an archive.
const EVENTS: [&str; 35] = [
    "s3:IntelligentTiering",
    "s3:LifecycleExpiration:*",
    "s3:LifecycleExpiration:Delete",
    "s3:LifecycleExpiration:DeleteMarkerCreated",
    "s3:LifecycleTransition",
    "s3:MultipartUpload:*",
    "s3:MultipartUpload:Aborted",
    "s3:MultipartUpload:PartCopied",
    "s3:MultipartUpload:PartUploaded",
    "s3:ObjectAcl:Put",
    "s3:ObjectAnnotation:*",
    "s3:ObjectAnnotation:Delete",
    "s3:ObjectAnnotation:Put",
    "s3:ObjectCreated:*",
    "s3:ObjectCreated:CompleteMultipartUpload",
    "s3:ObjectCreated:Copy",
    "s3:ObjectCreated:Post",
    "s3:ObjectCreated:Put",
    "s3:ObjectRemoved:*",
    "s3:ObjectRemoved:Delete",
    "s3:ObjectRemoved:DeleteMarkerCreated",
    "s3:ObjectRestore:*",
    "s3:ObjectRestore:Completed",
    "s3:ObjectRestore:Delete",
    "s3:ObjectRestore:Post",
    "s3:ObjectRetention:Put",
    "s3:ObjectTagging:*",
    "s3:ObjectTagging:Delete",
    "s3:ObjectTagging:Put",
    "s3:ReducedRedundancyLostObject",
    "s3:Replication:*",
    "s3:Replication:OperationFailedReplication",
    "s3:Replication:OperationMissedThreshold",
    "s3:Replication:OperationNotTracked",
    "s3:Replication:OperationReplicatedAfterThreshold",
];

/// Validates the body of a request, and returns the document to store, in which every rule has an ID. Returns `None` if
/// it has no rules. `targets` are the names of the configured webhooks.
pub(crate) fn accept(document: &[u8], targets: &[String]) -> Result<Option<String>, S3Error> {
    let mut configuration = xml::read(document, &CONFIGURATION)?;
    let unsupported = ["TopicConfiguration", "CloudFunctionConfiguration", "EventBridgeConfiguration"];
    if let Some(other) = unsupported.into_iter().find(|other| configuration.has(other)) {
        let text = format!("{other} is not implemented. Use a QueueConfiguration with the ARN of a webhook.");
        return Err(S3Error::with(Code::NotImplemented, text));
    }
    if configuration.children("QueueConfiguration").count() > RULES_MAX {
        let text = format!("A bucket can have at most {RULES_MAX} notification configurations.");
        return Err(S3Error::with(Code::InvalidRequest, text));
    }
    let generated_id = rule_ids(document);
    let mut rules: Vec<Rule> = Vec::new();
    for (position, queue) in configuration.children_mut("QueueConfiguration").enumerate() {
        if queue.text("Id").is_none_or(str::is_empty) {
            queue.set_text("Id", generated_id(position));
        }
        let rule = parse_rule(queue)?;
        if !targets.contains(&rule.target) {
            let text = "No webhook with this name is configured on the server. The ARN must be \
                        arn:minio:sqs::NAME:webhook or arn:trellis:sqs::NAME:webhook";
            return Err(S3Error::argument("Queue", queue.text("Queue").unwrap_or_default(), text));
        }
        if rules.iter().any(|other| other.id == rule.id) {
            return Err(S3Error::argument("Id", &rule.id, "Each configuration must have a unique Id."));
        }
        rules.push(rule);
    }
    Ok((!rules.is_empty()).then(|| configuration.to_document()))
}

/// Parses a stored document, skipping invalid rules.
pub(super) fn parse(document: &[u8]) -> Result<Notifications, S3Error> {
    let configuration = xml::read(document, &CONFIGURATION)?;
    let rules = configuration.children("QueueConfiguration").filter_map(|queue| parse_rule(queue).ok());
    Ok(Notifications { rules: rules.collect() })
}

fn parse_rule(queue: &Element) -> Result<Rule, S3Error> {
    let id = queue.text("Id").unwrap_or_default().to_owned();
    let arn = queue.text("Queue").unwrap_or_default();
    if id.chars().count() > ID_MAX_CHARS {
        return Err(S3Error::argument("Id", &id, "An Id can have at most 255 characters."));
    }
    let target = parse_target(arn).ok_or_else(|| {
        let text = "The ARN must be arn:minio:sqs::NAME:webhook or arn:trellis:sqs::NAME:webhook";
        S3Error::argument("Queue", arn, text)
    })?;
    let events: Vec<String> = queue.texts("Event").map(str::to_owned).collect();
    if let Some(unknown) = events.iter().find(|event| !EVENTS.contains(&event.as_str())) {
        return Err(S3Error::argument("Event", unknown, "The event is not supported for notifications"));
    }
    let mut rule = Rule { id, target: target.to_owned(), events, prefix: String::new(), suffix: String::new() };
    let key = queue.child("Filter").and_then(|filter| filter.child("S3Key"));
    for filter in key.into_iter().flat_map(|key| key.children("FilterRule")) {
        let name = filter.text("Name").unwrap_or_default();
        let value = filter.text("Value").unwrap_or_default().to_owned();
        let part = match name.to_ascii_lowercase().as_str() {
            "prefix" => &mut rule.prefix,
            "suffix" => &mut rule.suffix,
            _ => {
                return Err(S3Error::argument(
                    "FilterRule.Name",
                    name,
                    "filter rule name must be either prefix or suffix",
                ));
            }
        };
        if !part.is_empty() || value.len() > VALUE_MAX_BYTES {
            let text =
                "Cannot specify more than one prefix or suffix rule in a filter, or a value longer than 1024 bytes";
            return Err(S3Error::argument("FilterRule.Value", &value, text));
        }
        *part = value;
    }
    Ok(rule)
}

/// Extracts the webhook name from an ARN. As in MinIO, the region is optional, and it is ignored.
fn parse_target(arn: &str) -> Option<&str> {
    let parts: Vec<&str> = arn.split(':').collect();
    match parts.as_slice() {
        ["arn", "minio" | "trellis", "sqs", _, name, "webhook"] if !name.is_empty() => Some(name),
        _ => None,
    }
}
