//! The routes that list and drop the event notifications which this node has queued for webhooks.

use hyper::StatusCode;
use trellis_cluster::events::{DroppedEvents, Queue, QueueError, QueuedEvent, WebhookQueue};

use crate::AdminContext;
use crate::error::AdminError;

pub(crate) fn list(context: &AdminContext) -> Result<Vec<WebhookQueue>, AdminError> {
    Ok(context.store().events().map_or_else(Vec::new, |queue| queue.queues()))
}

pub(crate) fn events(context: &AdminContext, webhook: &str, bucket: &str) -> Result<Vec<QueuedEvent>, QueueError> {
    queue(context, webhook)?.events(webhook, bucket)
}

pub(crate) async fn drop_events(
    context: &AdminContext,
    webhook: &str,
    bucket: &str,
) -> Result<DroppedEvents, QueueError> {
    queue(context, webhook)?.drop_events(webhook, bucket, None).await
}

pub(crate) async fn drop_event(
    context: &AdminContext,
    webhook: &str,
    bucket: &str,
    id: &str,
) -> Result<DroppedEvents, QueueError> {
    queue(context, webhook)?.drop_events(webhook, bucket, Some(id)).await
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
        AdminError::new(status, error.to_string())
    }
}
