//! `trellis webhook`.

use clap::{ArgGroup, Args, Subcommand};
use trellis_admin::routes;
use trellis_cluster::events::{BucketQueue, QueuedEvent, WebhookQueue};

use super::CliResult;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{counted, table, utc_time};

/// Inspect and drop event notifications that are queued for webhooks.
///
/// Each node queues the events of the requests that it served, so run these commands on every node.
#[derive(Debug, Subcommand)]
pub(crate) enum Webhook {
    List(List),
    Events(Events),
    Drop(DropEvents),
}

/// List this node's webhooks, with the number of queued events and the last error of each bucket.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis webhook list --data /var/lib/trellis")]
pub(crate) struct List {
    #[command(flatten)]
    admin: AdminArgs,
}

/// List the oldest events of a bucket that are queued on this node, at most 256.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  trellis webhook events thumbnails photos")]
pub(crate) struct Events {
    #[command(flatten)]
    queue: Selection,
    #[command(flatten)]
    admin: AdminArgs,
}

/// Permanently drop events that are queued on this node. The remaining events of the bucket are retried immediately.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true)))]
#[command(after_help = "\
Examples:
  trellis webhook drop thumbnails photos --event 1a2f4c9d2e7-42
  trellis webhook drop thumbnails photos --all")]
pub(crate) struct DropEvents {
    #[command(flatten)]
    queue: Selection,
    /// Drop the event with this ID, as shown by `trellis webhook events`.
    #[arg(long, value_name = "ID", group = "which", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    event: Option<String>,
    /// Drop all events of the bucket that are queued for the webhook.
    #[arg(long, group = "which")]
    all: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Debug, Args)]
struct Selection {
    /// The name of the webhook.
    webhook: String,
    /// The name of the bucket, as shown by `trellis webhook list`.
    bucket: String,
}

impl Webhook {
    pub(crate) fn run(self) -> CliResult {
        match self {
            Webhook::List(List { admin }) => admin.with_node(async |mut node| {
                let queues = node.send(routes::ListWebhooks).await?;
                admin.print(&queues, |queues| queue_table(queues))
            }),
            Webhook::Events(Events { queue, admin }) => admin.with_node(async |mut node| {
                let events = node.send(routes::ListEvents { webhook: &queue.webhook, bucket: &queue.bucket }).await?;
                admin.print(&events, |events| {
                    if events.is_empty() {
                        queue.describe_empty()
                    } else {
                        table(["ID", "TIME", "EVENT", "KEY"], events.iter().map(event_row))
                    }
                })
            }),
            Webhook::Drop(command) => command.run(),
        }
    }
}

impl DropEvents {
    fn run(self) -> CliResult {
        let DropEvents { queue, event, admin, .. } = self;
        let Selection { webhook, bucket } = &queue;
        admin.with_node(async |mut node| {
            let result = match &event {
                Some(id) => node.send(routes::DropEvent { webhook, bucket, id }).await?,
                None => node.send(routes::DropEvents { webhook, bucket }).await?,
            };
            admin.print(&result, |result| match result.dropped {
                0 => queue.describe_empty(),
                count => format!("dropped {} on this node", counted(count, "event", "events")),
            })
        })
    }
}

impl Selection {
    fn describe_empty(&self) -> String {
        let Selection { webhook, bucket } = self;
        format!("no events of bucket {bucket} are queued for webhook {webhook} on this node")
    }
}

fn queue_table(queues: &[WebhookQueue]) -> String {
    if queues.is_empty() {
        return "this node has no webhooks; add a [[webhook]] section to its configuration".to_owned();
    }
    let mut rows = Vec::new();
    for queue in queues {
        if queue.buckets.is_empty() {
            rows.push([queue.name.as_str(), "-", "0", "-", "idle"].map(str::to_owned));
        }
        rows.extend(queue.buckets.iter().map(|bucket| bucket_row(&queue.name, bucket)));
    }
    table(["WEBHOOK", "BUCKET", "QUEUED", "OLDEST", "STATE"], rows)
}

fn bucket_row(webhook: &str, queue: &BucketQueue) -> [String; 5] {
    let state = match &queue.problem {
        Some(problem) => format!("failing: {problem}"),
        None => "delivering".to_owned(),
    };
    let full = if queue.is_full { "FULL, " } else { "" };
    [
        webhook.to_owned(),
        queue.bucket.clone(),
        queue.waiting.to_string(),
        queue.waiting_since_ms.map_or_else(|| "-".to_owned(), utc_time),
        format!("{full}{state}"),
    ]
}

/// Formats an event. Clients choose object keys, so a key is quoted and its control characters are escaped.
fn event_row(event: &QueuedEvent) -> [String; 4] {
    let key = format!("{:?}", event.key);
    [event.id.clone(), utc_time(event.time_ms), event.event.clone(), key]
}
