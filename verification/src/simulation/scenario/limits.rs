//! The limits of the nodes in a scenario replay. No timer fires unless the scenario requires it.

use std::time::Duration;

use trellis_model::operations::script::Kind;
use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::rows::{ReplayAction, ReplayPlan};
use trellis_node::cluster::Limits;
use trellis_spec::register::WriteMode;

/// The straggler timeout of operations that time out in the scenario. All others use [`FOREVER`].
pub(super) const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(60);
const FOREVER: Duration = Duration::from_secs(24 * 3600);
/// Retries start immediately.
const CONTENTION_PAUSE_MAX_MS: u64 = 1;
/// One unit of the model's clocks. It is longer than anything that nodes do without a step.
pub(super) const CLOCK_UNIT: Duration = Duration::from_secs(10);

/// The limits of node `at`.
pub(crate) fn of(plan: &ReplayPlan, at: usize) -> Limits {
    let limits = Limits {
        patience_ms: ms(straggler_timeout(plan, at)),
        ..of_all(plan)
    };
    let op_spec = at.checked_sub(plan.replicas.into()).and_then(|op| plan.deeds.get(op));
    let (Some(scenario), Some(op_spec)) = (&plan.block, op_spec) else {
        return limits;
    };
    // The deadline for proposing a version matters here. It is computed from the node's clock plus the maximum skew, so
    // the skew is set to zero.
    let valid_s = scenario.valid * CLOCK_UNIT.as_secs();
    Limits {
        clock_skew_max_ms: 0,
        upload_valid_s: valid_s,
        upload_least_s: valid_s,
        unconditional_writes: match op_spec.kind == Kind::Delete {
            true => WriteMode::Strict,
            false => plan.mode,
        },
        ..limits
    }
}

/// The limits that all nodes share.
pub(super) fn of_all(plan: &ReplayPlan) -> Limits {
    let forever = ms(FOREVER);
    Limits {
        unconditional_writes: plan.mode,
        request_deadline_ms: forever,
        patience_ms: forever,
        linger_ms: forever,
        greet_interval_ms: forever,
        block_deadline_ms: forever,
        // All bodies are stored in blocks, so a reader never needs a second request for the rest of a row.
        inline_max_bytes: 0,
        upload_valid_s: FOREVER.as_secs(),
        upload_least_s: FOREVER.as_secs(),
        contention_pause_max_ms: CONTENTION_PAUSE_MAX_MS,
        clock_skew_max_ms: forever,
        scan_max_rows: plan.page_limit.min(Limits::default().scan_max_rows),
        scan_deadline_ms: forever,
        deletion_abandoned_ms: forever,
        collect_grace_ms: 0,
        ..Limits::default()
    }
}

/// The straggler timeout of a node. It is short only if the node times out in the scenario, or pulls from itself after
/// its peers have had time to reply.
fn straggler_timeout(plan: &ReplayPlan, at: usize) -> Duration {
    let is_at = |op: OpIndex| match plan.syncer(op) {
        Some(node) => usize::from(node) == at,
        None => usize::from(plan.replicas) + usize::from(op.0) == at,
    };
    let times_out = |action: &ReplayAction| match action {
        ReplayAction::Patience(op) => is_at(*op),
        ReplayAction::Message { op, node, .. } => is_at(*op) && usize::from(*node) == at,
        ReplayAction::Hear { .. }
        | ReplayAction::Late { .. }
        | ReplayAction::GiveUp(_)
        | ReplayAction::GoOn(_)
        | ReplayAction::Crash { .. }
        | ReplayAction::Other(_) => false,
        ReplayAction::Decide
        | ReplayAction::Learn { .. }
        | ReplayAction::Retire { .. }
        | ReplayAction::Drop { .. }
        | ReplayAction::Inform { .. } => false,
        ReplayAction::Force | ReplayAction::Report { .. } | ReplayAction::Forget { .. } | ReplayAction::Block(_) => {
            false
        }
    };
    match plan.beats.iter().any(|step| times_out(&step.cue)) {
        true => STRAGGLER_TIMEOUT,
        false => FOREVER,
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
