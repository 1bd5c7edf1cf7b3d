//! The notification configuration of a bucket as AWS writes it.
//!
//! Targets are webhooks that the operator named in the configuration of the nodes. They stand where AWS has queues, with names
//! as MinIO writes them: `arn:minio:sqs::NAME:webhook`.

use s3s::dto;

use super::{Notifications, Rule};
use crate::http::fault::{Code, Fault};
use crate::http::xml;
use crate::settings::rule_name;

const RULES_MAX: usize = 100;
const ID_MAX_CHARS: usize = 255;
const VALUE_MAX_BYTES: usize = 1024;

/// What S3 can tell of. Some of it never happens here, for there are no versions, replicas, restores and the like.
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

/// Checks what an owner sends, and makes of it the document to keep: every rule has a name there. Nothing if nobody is to be
/// told. `targets` are those that there are.
pub(crate) fn accept(document: &[u8], targets: &[String]) -> Result<Option<String>, Fault> {
    let mut configuration: dto::NotificationConfiguration = xml::read(document)?;
    let others = [
        ("TopicConfiguration", configuration.topic_configurations.is_some()),
        (
            "CloudFunctionConfiguration",
            configuration.lambda_function_configurations.is_some(),
        ),
        (
            "EventBridgeConfiguration",
            configuration.event_bridge_configuration.is_some(),
        ),
    ];
    if let Some((other, _)) = others.iter().find(|(_, is_there)| *is_there) {
        let text = format!("{other} is not implemented: webhooks are named in a QueueConfiguration.");
        return Err(Fault::with(Code::NotImplemented, text));
    }
    let mut rules: Vec<Rule> = Vec::new();
    let queues = configuration.queue_configurations.iter_mut().flatten();
    for (place, queue) in queues.enumerate() {
        let id = queue.id.take().filter(|id| !id.is_empty());
        queue.id = Some(id.unwrap_or_else(|| rule_name(document, place)));
        let rule = rule_of(queue)?;
        if !targets.contains(&rule.target) {
            let text = "There is no such webhook in the configuration of the nodes. An ARN is \
                        arn:minio:sqs::NAME:webhook or arn:trellis:sqs::NAME:webhook";
            return Err(Fault::argument("Queue", &queue.queue_arn, text));
        }
        if rules.iter().any(|other| other.id == rule.id) {
            return Err(Fault::argument(
                "Id",
                &rule.id,
                "Each configuration needs a name of its own",
            ));
        }
        rules.push(rule);
    }
    if rules.len() > RULES_MAX {
        let text = format!("A bucket can have {RULES_MAX} configurations for notifications.");
        return Err(Fault::with(Code::InvalidRequest, text));
    }
    if rules.is_empty() {
        return Ok(None);
    }
    let text = xml::write_as("NotificationConfiguration", &configuration)?;
    String::from_utf8(text.to_vec())
        .map(Some)
        .map_err(|_| Code::InternalError.into())
}

/// What a document that was accepted once says.
pub(super) fn parse(document: &[u8]) -> Result<Notifications, Fault> {
    let configuration: dto::NotificationConfiguration = xml::read(document)?;
    let queues = configuration.queue_configurations.unwrap_or_default();
    let rules = queues.iter().filter_map(|queue| rule_of(queue).ok());
    Ok(Notifications { rules: rules.collect() })
}

fn rule_of(queue: &dto::QueueConfiguration) -> Result<Rule, Fault> {
    let id = queue.id.clone().unwrap_or_default();
    if id.chars().count() > ID_MAX_CHARS {
        return Err(Fault::argument("Id", &id, "A name has at most 255 characters"));
    }
    let target = target_of(&queue.queue_arn).ok_or_else(|| {
        let text = "An ARN is arn:minio:sqs::NAME:webhook or arn:trellis:sqs::NAME:webhook";
        Fault::argument("Queue", &queue.queue_arn, text)
    })?;
    let events: Vec<String> = queue.events.iter().map(|event| event.as_ref().to_owned()).collect();
    if let Some(unknown) = events.iter().find(|event| !EVENTS.contains(&event.as_str())) {
        return Err(Fault::argument(
            "Event",
            unknown,
            "The event is not supported for notifications",
        ));
    }
    if events.is_empty() {
        return Err(Code::MalformedXML.into());
    }
    let mut rule = Rule {
        id,
        target: target.to_owned(),
        events,
        prefix: String::new(),
        suffix: String::new(),
    };
    let filters = queue.filter.as_ref().and_then(|filter| filter.key.as_ref());
    let filters = filters.and_then(|key| key.filter_rules.as_ref());
    for filter in filters.into_iter().flatten() {
        let name = filter.name.as_ref().map(|name| name.as_str().to_ascii_lowercase());
        let value = filter.value.clone().unwrap_or_default();
        let part = match name.as_deref() {
            Some("prefix") => &mut rule.prefix,
            Some("suffix") => &mut rule.suffix,
            _ => {
                return Err(Fault::argument(
                    "FilterRule.Name",
                    &value,
                    "filter rule name must be either prefix or suffix",
                ));
            }
        };
        if !part.is_empty() || value.len() > VALUE_MAX_BYTES {
            let text = "Cannot specify more than one prefix or suffix rule in a filter, or one of more than 1024 bytes";
            return Err(Fault::argument("FilterRule.Value", &value, text));
        }
        *part = value;
    }
    Ok(rule)
}

/// The name of a webhook: MinIO writes a region between the colons, or none.
fn target_of(arn: &str) -> Option<&str> {
    let parts: Vec<&str> = arn.split(':').collect();
    match parts.as_slice() {
        ["arn", "minio" | "trellis", "sqs", _, name, "webhook"] if !name.is_empty() => Some(name),
        _ => None,
    }
}
