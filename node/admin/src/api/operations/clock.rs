//! `trellis node confirm-date`: an operator confirms the clock of a single node.

use serde::{Deserialize, Serialize};
use time::Date;
use time::macros::format_description;

use crate::context::AdminContext;
use crate::error::AdminError;
use crate::status::local::clock::utc_date;

const HOUR_S: i64 = 3600;

/// Today's date according to an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ConfirmedDate {
    /// The date in any time zone, as `YYYY-MM-DD`.
    pub date: String,
}

/// Accepts the node's clock if it shows the given date.
pub(crate) async fn confirm(context: &AdminContext, request: ConfirmedDate) -> Result<ConfirmedDate, AdminError> {
    let text = &request.date;
    let now_ms = context.now_ms();
    let date = Date::parse(text, format_description!("[year]-[month]-[day]"))
        .map_err(|_| AdminError::invalid(format!("{text:?} is not a date; specify today's date as YYYY-MM-DD")))?;
    if !is_today_somewhere(date, (now_ms / 1000).cast_signed()) {
        let message = format!(
            "the clock of this node shows {} (UTC), not {text}; correct the clock (`timedatectl` shows whether it is \
             synchronised), and check `trellis status` again",
            utc_date(now_ms.saturating_mul(1000))
        );
        return Err(AdminError::conflict(message));
    }
    match context.coordinator().replica.confirm_date().await {
        Ok(true) => {
            tracing::info!(date = text.as_str(), "an operator confirmed the date");
            Ok(request)
        }
        Ok(false) => {
            let message = "this node takes the date from a majority of the storage nodes, so there is nothing to confirm; \
                           if `trellis status` reports a clock, correct that clock or start the missing nodes";
            Err(AdminError::conflict(message))
        }
        Err(error) => {
            Err(AdminError::unavailable(format!("cannot record the date ({error}); check the disk and retry")))
        }
    }
}

/// Whether `date` is the current date in some time zone. Time zones range from UTC-12 to UTC+14.
fn is_today_somewhere(date: Date, now_s: i64) -> bool {
    let midnight_s = date.midnight().assume_utc().unix_timestamp();
    (midnight_s - 14 * HOUR_S..midnight_s + 36 * HOUR_S).contains(&now_s)
}
