//! The limits of the nodes in a [scenario replay](super). No timer fires unless the scenario requires it.
//!
//! The *straggler timeout* (`straggler_timeout_ms`) is how long a coordinator waits for slow replicas before it
//! continues without them.

use std::time::Duration;

use trellis_cluster::Limits;
use trellis_model::operations::value::OpIndex;
use trellis_model::worlds::rows::{ReplayAction, ReplayPlan};

/// The straggler timeout of operations that time out in the scenario. All others use [`FOREVER`].
pub(super) const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(60);
const FOREVER: Duration = Duration::from_secs(24 * 3600);
/// The longest backoff under contention. It is so short that retries start immediately.
const CONTENTION_PAUSE_MAX_MS: u64 = 1;
/// One unit of the model's clocks. It is longer than anything that nodes do without a step.
pub(super) const CLOCK_UNIT: Duration = Duration::from_secs(10);

/// The limits of the node with this index.
pub(crate) fn node_limits(plan: &ReplayPlan, node_index: usize) -> Limits {
    let limits = Limits { straggler_timeout_ms: ms(straggler_timeout(plan, node_index)), ..shared_limits(plan) };
    let operation = node_index.checked_sub(plan.replicas.into()).and_then(|op| plan.ops.get(op));
    let (Some(scenario), Some(_)) = (&plan.block, operation) else {
        return limits;
    };
    // An upload's deadline for writing its object must match the model's. A node adds the maximum clock skew to that
    // deadline, so the skew is set to zero.
    let valid_s = scenario.valid * CLOCK_UNIT.as_secs();
    Limits { clock_skew_max_ms: 0, upload_timeout_max_s: valid_s, upload_timeout_min_s: valid_s, ..limits }
}

/// The limits that all nodes share.
pub(super) fn shared_limits(plan: &ReplayPlan) -> Limits {
    let forever = ms(FOREVER);
    Limits {
        request_deadline_ms: forever,
        straggler_timeout_ms: forever,
        linger_ms: forever,
        status_interval_ms: forever,
        block_deadline_ms: forever,
        // All bodies are stored in blocks, so a reader never needs a second request for the rest of a row.
        inline_max_bytes: 0,
        upload_timeout_max_s: FOREVER.as_secs(),
        upload_timeout_min_s: FOREVER.as_secs(),
        contention_backoff_max_ms: CONTENTION_PAUSE_MAX_MS,
        clock_skew_max_ms: forever,
        scan_max_rows: plan.page_limit.min(Limits::default().scan_max_rows),
        scan_deadline_ms: forever,
        deletion_abandoned_ms: forever,
        gc_grace_ms: 0,
        ..Limits::default()
    }
}

/// The straggler timeout of a node. It is short only if the node times out in the scenario, or pulls from itself after
/// its peers have had time to reply.
fn straggler_timeout(plan: &ReplayPlan, node_index: usize) -> Duration {
    let runs_on_node = |op: OpIndex| match plan.syncer(op) {
        Some(node) => usize::from(node) == node_index,
        None => usize::from(plan.replicas) + usize::from(op.0) == node_index,
    };
    let times_out = |action: &ReplayAction| match action {
        ReplayAction::StragglerTimeout(op) => runs_on_node(*op),
        ReplayAction::Message { op, node, .. } => runs_on_node(*op) && usize::from(*node) == node_index,
        ReplayAction::Receive { .. }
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
    if plan.beats.iter().any(|step| times_out(&step.cue)) { STRAGGLER_TIMEOUT } else { FOREVER }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
