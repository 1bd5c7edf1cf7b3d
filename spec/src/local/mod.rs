//! Local reads: reads that one replica serves without a quorum (model-checked as claims L1 to L4 and A2).
//!
//! A coordinator requests a [`Report`] from the nearest replica, and returns its value if the read's [`Mode`]
//! [accepts](Mode::accepts) it. Otherwise, it runs an ordinary linearizable read. Writes do not change.
//!
//! `docs/design/claims.md` states the claims. A value is *chosen* once a majority has accepted it. A session carries
//! the [`Token`] of the client's previous read or write of the key.
//!
//! A report rests on two facts, which the replica keeps in a [`Ledger`].
//!
//! - A row is *confirmed* if its ballot is known to be on a majority, like a clean version in CRAQ (Terrace and
//!   Freedman 2009). Either a coordinator has confirmed it after an operation, or anti-entropy has found the same row
//!   on a quorum.
//! - The *staleness* of a replica is the time since the start of the last anti-entropy comparison that left it with
//!   everything that a quorum held. It is measured on the replica's own monotonic clock.
//!
//! The ledger is not stored. After a restart, a replica serves no local read until it has been compared.

mod ledger;
mod mode;
mod policy;

use serde::{Deserialize, Serialize};

pub use ledger::{Fences, Ledger};
pub use mode::{Mode, Report, Token};
pub use policy::{Connectivity, Guarantee, Policy};

use crate::register::Fetch;
use crate::row::{Row, RowKey};
use crate::stamp::Stamp;

/// A request to one replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Requests a report about a row.
    Read {
        /// The row.
        key: RowKey,
        /// The [gate](crate::gate) of its bucket.
        gate: Option<RowKey>,
        /// Whether the inline body is needed.
        fetch: Fetch,
        /// The staleness that the reader needs. The replica schedules its comparisons accordingly.
        max_stale_ms: u64,
    },
    /// States that a majority has accepted this ballot for the row. For the current row of a versioned key, it also
    /// states that the version was live on a majority.
    Confirm {
        /// The row.
        key: RowKey,
        /// The ballot.
        ballot: Stamp,
    },
}

/// A replica's response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Response {
    /// The response to a read.
    Report {
        /// The report.
        report: Report<Row>,
        /// Whether a versioned key has no current row, so that the report is about the row of its null version.
        is_legacy: bool,
    },
    /// The response to a confirmation.
    Confirmed,
}

#[cfg(test)]
mod tests;
