//! Metrics for automatic re-replication.

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use super::nodes::NODE_DIGITS;
use crate::{HealingChange, HealingReport, PendingHealing};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ChangeLabels {
    node: String,
    change: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct GuardLabels {
    node: String,
    change: &'static str,
    guard: String,
}

pub(super) fn register(gauges: &mut Gauges<'_>, healing: &HealingReport) {
    let help = "Time for which a node must be offline before its data is re-replicated; 0 if that is turned off";
    gauges.gauge("healing_period_seconds", help, healing.after_s.unwrap_or(0));
    let help = "Remaining time of the hold on automatic re-replication; 0 if there is none";
    gauges.gauge("healing_hold_seconds", help, healing.hold_left_s.unwrap_or(0));
    let unblocked = healing.pending.iter().filter(|pending| pending.blocked.is_none());
    gauges.gauge_family(
        "healing_countdown_seconds",
        "Time until a node is left out (`leave-out`) or readmitted (`readmit`) automatically; omitted while a \
            guard blocks that change",
        unblocked.map(|pending| (labels(pending), pending.seconds_left)),
    );
    let blocked = |pending: &PendingHealing| {
        let ChangeLabels { node, change } = labels(pending);
        let guard = pending.blocked.as_ref()?.guard.clone();
        Some((GuardLabels { node, change, guard }, 1))
    };
    gauges.gauge_family(
        "healing_blocked",
        "1 while a guard prevents a node from being left out or readmitted automatically",
        healing.pending.iter().filter_map(blocked),
    );
}

fn labels(pending: &PendingHealing) -> ChangeLabels {
    ChangeLabels {
        node: pending.id.chars().take(NODE_DIGITS).collect(),
        change: match pending.change {
            HealingChange::LeaveOut => "leave-out",
            HealingChange::Readmit => "readmit",
        },
    }
}
