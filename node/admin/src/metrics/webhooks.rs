//! The event queues of this node.

use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::events::WebhookStatus;

use super::gauges::Gauges;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct WebhookLabels {
    webhook: String,
}

pub(super) fn register(gauges: &mut Gauges<'_>, webhooks: &[WebhookStatus]) {
    let each = |count: fn(&WebhookStatus) -> u64| {
        webhooks.iter().map(move |status| {
            let webhook = status.name.clone();
            (WebhookLabels { webhook }, count(status))
        })
    };
    let waiting = "Events that are queued for delivery to a webhook";
    gauges.each("webhook_events_waiting", waiting, each(|status| status.waiting));
    let lost = "Events that were discarded because the queue of a webhook was full";
    gauges.each_total("webhook_events_lost", lost, each(|status| status.lost));
    let dropped = "Events that an operator dropped from the queue of a webhook";
    gauges.each_total("webhook_events_dropped", dropped, each(|status| status.dropped));
    let failing = "Buckets whose events currently cannot be delivered to a webhook";
    gauges.each(
        "webhook_failing_buckets",
        failing,
        each(|status| status.failing_buckets),
    );
}
