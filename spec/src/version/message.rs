//! The requests that a coordinator sends about one [versioned key](super), and the replicas' responses.
//!
//! The key's *current row* holds a copy of its current version. A *stamped row* holds a version other than the null
//! version.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::row::{RowId, Version, VersionId};
use super::window::Window;
use crate::register::{self, Accepted, Content, OpId, Reply};
use crate::stamp::Stamp;

/// The operation ID under which a [`Snapshot`] reports a null version's row that has an open promise. No scan depends
/// on the real ID.
const PROMISED: OpId = OpId(*b"promised null id");

/// A request about one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request<P> {
    /// A register request for one row.
    Row(RowId, register::Request<Version<P>>),
    /// Requests a snapshot of the current row, the null version's row and the stamped rows in the window.
    Scan(Window),
}

/// A replica's response. Everything that it reports is durable when it is sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Response<P> {
    /// The response to a request for the current row.
    Current {
        /// The register's reply.
        reply: Reply<Version<P>>,
        /// Whether the current row [agrees](super::KeyRows::agrees) with the replica's version rows after the request.
        agrees: bool,
        /// The row of the null version, if the replica has no current row.
        null: Option<Accepted<Version<P>>>,
    },
    /// The response to a request for a version row.
    Version {
        /// The register's reply.
        reply: Reply<Version<P>>,
        /// The replica's wall clock, in milliseconds since the Unix epoch.
        clock_ms: u64,
    },
    /// The response to a scan.
    Scan(Snapshot<P>),
}

/// The rows of a key on one replica at one instant, without inline bodies. The only promise that it
/// [reports](Self::has_null_promise) is that of the null version's row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Snapshot<P> {
    /// The current row.
    pub current: Option<Accepted<Version<P>>>,
    /// The null version's row and the stamped rows that were examined, including tombstones.
    pub versions: BTreeMap<VersionId, Accepted<Version<P>>>,
    /// Whether the current row [agrees](super::KeyRows::agrees) with the version rows.
    pub agrees: bool,
    /// Stamped rows at or below this stamp were not examined. `None` means that the scan reached the oldest row.
    pub bound: Option<Stamp>,
}

impl<P> Snapshot<P> {
    /// Whether the null version's row has promised a ballot above its value.
    pub fn has_null_promise(&self) -> bool {
        self.versions.get(&VersionId::Null).is_some_and(|row| row.op == PROMISED)
    }

    /// Records such a promise. A row without a value appears as a tombstone under the zero ballot, which compares equal
    /// to a missing row.
    pub(super) fn report_null_promise(&mut self) {
        let missing = || Accepted::anonymous(Stamp::ZERO, Content::Tombstone);
        self.versions.entry(VersionId::Null).or_insert_with(missing).op = PROMISED;
    }
}
