//! Metrics for the event notifications that this node has queued for webhooks.

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::events::WebhookStatus;

use super::gauges::Gauges;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WebhookLabels {
    webhook: String,
}

pub(super) fn register(gauges: &mut Gauges<'_>, webhooks: &[WebhookStatus]) {
    let samples = |count: fn(&WebhookStatus) -> u64| {
        webhooks.iter().map(move |status| {
            let webhook = status.name.clone();
            (WebhookLabels { webhook }, count(status))
        })
    };
    let help = "Events that are queued on this node for delivery to a webhook";
    gauges.gauge_family("webhook_events_waiting", help, samples(|status| status.waiting));
    let help = "Events that were discarded since the node started because the queue of a webhook was full";
    gauges.counter_family("webhook_events_lost", help, samples(|status| status.lost));
    let help =
        "Events that were removed since the node started, with `trellis webhook drop` or because they were corrupt";
    gauges.counter_family("webhook_events_dropped", help, samples(|status| status.dropped));
    let help = "Buckets whose events this node currently cannot deliver to a webhook";
    gauges.gauge_family("webhook_failing_buckets", help, samples(|status| status.failing_buckets));
}
