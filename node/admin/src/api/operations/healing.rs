//! `/v1/layout/healing` and `/v1/layout/hold`: the settings of automatic re-replication.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::context::AdminContext;
use crate::error::AdminError;
use crate::status::redundancy::healing::HealingReport;

const YEAR_S: u64 = 365 * 86_400;
/// Nodes check their connections every two seconds, so a shorter period could not be measured.
const PERIOD_MIN_S: u64 = 5;

/// A request to turn automatic re-replication on or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewHealingPeriod {
    /// The time for which a node must be offline before it is left out, from 5 seconds to 365 days. Null turns automatic
    /// re-replication off.
    #[serde(deserialize_with = "Option::deserialize")]
    pub after_s: Option<u64>,
}

/// A request to suspend automatic re-replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewHold {
    /// The duration from now, at most 365 days. It replaces any earlier hold, and 0 ends it.
    pub duration_s: u64,
}

pub(crate) async fn set_period(context: &AdminContext, request: NewHealingPeriod) -> Result<HealingReport, AdminError> {
    if let Some(after_s) = request.after_s {
        check_range("the period", after_s, PERIOD_MIN_S..=YEAR_S)?;
    }
    context.store().healer.set_period(request.after_s).await?;
    Ok(context.healing(Duration::MAX).await.unwrap_or_default())
}

pub(crate) async fn hold(context: &AdminContext, request: NewHold) -> Result<HealingReport, AdminError> {
    check_range("a hold", request.duration_s, 0..=YEAR_S)?;
    context.store().healer.hold(request.duration_s).await?;
    Ok(context.healing(Duration::MAX).await.unwrap_or_default())
}

fn check_range(subject: &str, seconds: u64, range: RangeInclusive<u64>) -> Result<(), AdminError> {
    if range.contains(&seconds) {
        return Ok(());
    }
    let message = format!("{subject} cannot be {seconds} seconds; specify {} seconds to 365 days", range.start());
    Err(AdminError::invalid(message))
}
