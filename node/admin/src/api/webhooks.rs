//! The event queues of this node.

use bytes::Bytes;
use hyper::StatusCode;
use trellis_cluster::events::{Queue, QueueError};

use super::{decoded, to_json};
use crate::Observer;
use crate::refusal::{Refused, refused};

pub(super) fn list(observer: &Observer) -> Bytes {
    to_json(&observer.store().events().map_or_else(Vec::new, |queue| queue.queues()))
}

pub(super) fn events(observer: &Observer, webhook: &str, bucket: &str) -> Result<Bytes, Refused> {
    let (webhook, bucket) = (decoded(webhook), decoded(bucket));
    Ok(to_json(&queue(observer, &webhook)?.events(&webhook, &bucket)?))
}

/// Drops the event with this ID, or all events of the bucket.
pub(super) async fn drop_events(
    observer: &Observer,
    webhook: &str,
    bucket: &str,
    id: Option<&str>,
) -> Result<Bytes, Refused> {
    let (webhook, bucket, id) = (decoded(webhook), decoded(bucket), id.map(decoded));
    let queue = queue(observer, &webhook)?;
    Ok(to_json(&queue.drop_events(&webhook, &bucket, id.as_deref()).await?))
}

fn queue<'a>(observer: &'a Observer, webhook: &str) -> Result<&'a Queue, QueueError> {
    let queue = observer.store().events().map(|queue| &**queue);
    queue.ok_or_else(|| QueueError::NoSuchWebhook(webhook.to_owned()))
}

impl From<QueueError> for Refused {
    fn from(error: QueueError) -> Self {
        let status = match error {
            QueueError::NoSuchWebhook(_) | QueueError::NoSuchEvent(_) => StatusCode::NOT_FOUND,
            QueueError::Rows(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        refused(status, error.to_string())
    }
}
