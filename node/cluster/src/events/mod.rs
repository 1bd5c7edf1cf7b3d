//! Event notifications to webhooks.
//!
//! A change that matches a notification rule is recorded on this node before it is made ([`Queue::record_intent`]), and
//! becomes an event in the queue of each webhook once it is known to have happened. If the node crashes between the two
//! steps, the outcome is later looked up in the object's row, so every change is delivered at least once. [`Sender`]
//! delivers the events of each bucket independently, and no write waits for it. Nodes query each other first, so that
//! the changes of one key are delivered in order ([`Nodes`]). A bucket that has used up its share of the queue loses
//! its new events, which are counted.

mod backlog;
mod barriers;
pub mod config;
mod faults;
mod http;
mod inspect;
mod pending;
pub mod queue;
mod sender;

pub use barriers::{Nodes, QueryOutcome};
pub use config::{BadWebhook, Webhook, WebhookConfig};
pub use faults::WebhookFault;
pub use inspect::QueueError;
pub use inspect::{BucketQueue, DroppedEvents, QueuedEvent, WebhookQueue, WebhookStatus};
pub use pending::EventQuery;
pub use queue::{Change, ChangeGuard, ChangeIntent, Queue};
pub use sender::{Progress, Sender};

use std::sync::Arc;

use trellis_env::Env;
use trellis_storage::{Rows, RowsError};

/// The reason why the event queues cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum EventsError {
    /// A webhook cannot be used.
    #[error(transparent)]
    Webhook(#[from] BadWebhook),
    /// The row store cannot be read.
    #[error(transparent)]
    Rows(#[from] RowsError),
}

/// Opens the queues of these webhooks in a node's row store.
pub fn open(env: &Env, rows: Arc<dyn Rows>, webhooks: &[WebhookConfig]) -> Result<Arc<Queue>, EventsError> {
    let webhooks = webhooks.iter().map(WebhookConfig::open).collect::<Result<_, _>>()?;
    Ok(Arc::new(Queue::open(env.clone(), rows, webhooks)?))
}
