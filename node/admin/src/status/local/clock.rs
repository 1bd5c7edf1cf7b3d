//! The warning about a clock that jumped, or that the other nodes do not confirm (`docs/design/dates.md`).

use time::OffsetDateTime;
use trellis_spec::date::{GRACE_US, Trust};

use crate::status::verdict::problem::{Problem, ProblemCode};

const CORRECT_OR_CONFIRM: &str =
    "if the clock is wrong, correct it; if it is right, run `trellis node confirm-date` with today's date";

/// The date of a time in microseconds since the Unix epoch.
pub(crate) fn utc_date(time_us: u64) -> String {
    match OffsetDateTime::from_unix_timestamp((time_us / 1_000_000).cast_signed()) {
        Ok(time) => time.date().to_string(),
        Err(_) => "a date after the year 9999".to_owned(),
    }
}

/// Describes the problem with a clock that shows `wall_us`. The health check reports a clock that most peers contradict.
pub(crate) fn warning(trust: Trust, wall_us: u64) -> Option<Problem> {
    let problem = |summary: &str, action: &str| Some(Problem::new(ProblemCode::ClockUnconfirmed, summary, action));
    match trust {
        Trust::Confirmed | Trust::Retained | Trust::Unknown | Trust::Outvoted(_) => None,
        Trust::Disputed => problem(
            "the clock of this node differs from that of another node, and no majority confirms it, so it coordinates no \
             writes and deletes nothing by date",
            "correct the wrong clock (`timedatectl` shows whether a clock is synchronised), or start the missing nodes",
        ),
        Trust::StartedBehind { expected_us } => {
            let summary = format!(
                "the clock of this node shows {} (UTC), but the node has already recorded {}, so it rejects writes",
                utc_date(wall_us),
                utc_date(expected_us)
            );
            problem(&summary, CORRECT_OR_CONFIRM)
        }
        Trust::Jumped { expected_us, remaining_us } => {
            let shown = utc_date(wall_us);
            let expected = utc_date(expected_us);
            let (cause, paused, wait_advice) = match remaining_us {
                Some(remaining_us) => (
                    "jumped forward, or the node was off for more than a day",
                    "lifecycle rules and the expiry of uploads and locks",
                    format!(
                        ", or wait: the pause lasts for {} hours of running time, of which {} remain",
                        hours(GRACE_US),
                        hours(remaining_us)
                    ),
                ),
                None => ("jumped back", "expiry and garbage collection", String::new()),
            };
            let summary = format!(
                "the clock of this node has {cause}: it shows {shown} (UTC), but {expected} was expected, so {paused} \
                 are paused"
            );
            problem(&summary, &format!("{CORRECT_OR_CONFIRM}{wait_advice}"))
        }
    }
}

/// Describes why a single node rejects writes, if its clock is the cause. The node still serves reads.
pub(crate) fn write_outage(trust: Trust) -> Option<String> {
    let message = "the clock of this node is behind its recorded date, so writes fail; see `trellis status`";
    matches!(trust, Trust::StartedBehind { .. }).then(|| message.to_owned())
}

fn hours(span_us: u64) -> u64 {
    span_us.div_ceil(3_600_000_000)
}

/// Describes a clock that is too far from those of most other nodes.
pub(crate) fn clock_skew_message(ahead_us: i64) -> String {
    let ms = ahead_us.unsigned_abs() / 1000;
    let direction = if ahead_us > 0 { "behind" } else { "ahead of" };
    format!(
        "the clock of this node is {direction} most other nodes' by {ms} ms or more: it coordinates no writes until the \
         clock is corrected (`timedatectl` shows whether it is synchronised)"
    )
}
