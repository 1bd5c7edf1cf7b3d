//! What waits for webhooks on this node.

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use crate::events::WebhookStatus;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Named {
    webhook: String,
}

pub(super) fn tell(gauges: &mut Gauges<'_>, webhooks: &[WebhookStatus]) {
    let each = |count: fn(&WebhookStatus) -> u64| {
        webhooks.iter().map(move |status| {
            let webhook = status.name.clone();
            (Named { webhook }, count(status))
        })
    };
    let waiting = "Events that the node has not told a webhook yet";
    gauges.each("webhook_events_waiting", waiting, each(|status| status.waiting));
    let lost = "Events for which the queue of a webhook had no room";
    gauges.each_total("webhook_events_lost", lost, each(|status| status.lost));
}
