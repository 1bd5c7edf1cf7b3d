//! Metrics for erasure coding and the witness.

use super::gauges::Gauges;
use crate::SharesStatus;

pub(super) fn register(gauges: &mut Gauges<'_>, shares: &SharesStatus) {
    let help = "Estimated number of blocks in the cluster that wait for conversion, or that the witness holds. \
            Omitted without an erasure code or a witness, and instead of a 0 that not all nodes have confirmed. \
            It lags a change by several seconds";
    gauges.optional_gauge("conversion_waiting_blocks", help, shares.known_backlog());
    let help =
        "Further nodes whose permanent loss converted data survives; omitted without an erasure code or a witness";
    gauges.gauge("conversion_tolerated_losses", help, shares.tolerated_losses.unwrap_or(0));
}
