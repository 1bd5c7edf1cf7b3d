//! The routes that list and drop the event notifications which this node has queued for webhooks.

use bytes::Bytes;
use hyper::StatusCode;
use trellis_cluster::events::{Queue, QueueError};

use crate::AdminContext;
use crate::api::{percent_decode, to_json};
use crate::error::{AdminError, admin_error};

pub(crate) fn list(context: &AdminContext) -> Bytes {
    to_json(&context.store().events().map_or_else(Vec::new, |queue| queue.queues()))
}

pub(crate) fn events(context: &AdminContext, webhook: &str, bucket: &str) -> Result<Bytes, AdminError> {
    let webhook = percent_decode(webhook);
    let bucket = percent_decode(bucket);
    Ok(to_json(&queue(context, &webhook)?.events(&webhook, &bucket)?))
}

/// Drops the event with this ID, or all events of the bucket.
pub(crate) async fn drop_events(
    context: &AdminContext,
    webhook: &str,
    bucket: &str,
    id: Option<&str>,
) -> Result<Bytes, AdminError> {
    let webhook = percent_decode(webhook);
    let bucket = percent_decode(bucket);
    let id = id.map(percent_decode);
    let queue = queue(context, &webhook)?;
    Ok(to_json(&queue.drop_events(&webhook, &bucket, id.as_deref()).await?))
}

fn queue<'a>(context: &'a AdminContext, webhook: &str) -> Result<&'a Queue, QueueError> {
    let queue = context.store().events().map(|queue| &**queue);
    queue.ok_or_else(|| QueueError::NoSuchWebhook(webhook.to_owned()))
}

impl From<QueueError> for AdminError {
    fn from(error: QueueError) -> Self {
        let status = match error {
            QueueError::NoSuchWebhook(_) | QueueError::NoSuchEvent(_) => StatusCode::NOT_FOUND,
            QueueError::Rows(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        admin_error(status, error.to_string())
    }
}
