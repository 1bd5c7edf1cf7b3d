//! The problems with the delivery of events. They name no bucket or URL, because notifications send them to other services.

use trellis_cluster::events::WebhookFault;

use super::label;
use super::problem::{Problem, ProblemCode};
use crate::status::Status;

/// The problems with the webhooks of the node `id`.
pub(crate) fn problems(status: &Status, id: &str, faults: &[WebhookFault]) -> Vec<Problem> {
    let label = label(status, id);
    let mut problems = Vec::new();
    for fault in faults {
        let name = &fault.name;
        if fault.has_lost_events {
            let summary =
                format!("{label} has lost events for webhook {name} in the last day, because its queue was full");
            let action = "make the webhook accept events (`trellis webhook list` on that node), and have its application \
                          rescan the buckets; this problem ends a day after the last loss";
            problems.push(Problem::new(ProblemCode::EventsLost, summary, action).on(id).about(name));
        }
        if fault.keeps_failing {
            let summary = format!("{label} cannot deliver events to webhook {name}");
            let action =
                "run `trellis webhook list` on that node for the error, and fix the webhook before the queue is full";
            problems.push(Problem::new(ProblemCode::WebhookFailing, summary, action).on(id).about(name));
        }
    }
    problems
}
