//! The *ledger*: the acknowledged values of each row (the metadata record of an object).
//!
//! A replica set that holds only older values has lost data. [`crate::simulation::inspection`] compares the disks with
//! the ledger.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::row::{RowKey, VersionId};
use trellis_spec::stamp::Stamp;

use crate::history::report::abbreviate_etag;

/// A value that a client wrote successfully or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acknowledged {
    /// Its ETag.
    pub(crate) etag: String,
    /// The version that stores it, if only one is known.
    pub(crate) version: Option<VersionId>,
    /// The lowest ballot under which any disk was seen to hold it. Later Paxos rounds can accept the same value under
    /// higher ballots, but those were not acknowledged.
    pub(crate) ballot: Stamp,
    /// The newest layout that any node knew at the time. The value was acknowledged under this layout or an older one.
    pub(crate) newest_layout: LayoutVersion,
    /// The time of the acknowledgement, by the correct clock.
    pub(crate) at_us: u64,
}

impl Display for Acknowledged {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} (acknowledged under layout {})", abbreviate_etag(&self.etag), self.newest_layout.0)
    }
}

/// The ledger of a run. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Ledger(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    rows: BTreeMap<RowKey, Vec<Acknowledged>>,
    /// The lowest ballot seen for each row and ETag.
    lowest: BTreeMap<(RowKey, String), Stamp>,
    changes: u64,
}

impl Ledger {
    /// Records an acknowledged value of a row, unless a newer one was already acknowledged.
    pub(crate) fn record(&self, row: RowKey, acked: Acknowledged) {
        let mut entries = self.entries();
        let values = entries.rows.entry(row).or_default();
        if values.last().is_none_or(|last| last.ballot < acked.ballot) {
            values.push(acked);
            entries.changes += 1;
        }
    }

    /// Records that the node that acknowledged this value knew no layout newer than `newest`.
    pub(crate) fn limit_layout(&self, etag: &str, newest: LayoutVersion) {
        let mut entries = self.entries();
        let acked = entries.rows.values_mut().flatten().filter(|acked| acked.etag == etag);
        acked.for_each(|acked| acked.newest_layout = newest.min(acked.newest_layout));
    }

    /// Records that a disk holds a value under this ballot, and returns the lowest ballot recorded for the value.
    pub(crate) fn record_ballot(&self, row: &RowKey, etag: &str, ballot: Stamp) -> Stamp {
        let mut entries = self.entries();
        let lowest = entries.lowest.entry((row.clone(), etag.to_owned())).or_insert(ballot);
        *lowest = ballot.min(*lowest);
        *lowest
    }

    /// Every row with its acknowledged values, oldest first.
    pub(crate) fn rows(&self) -> Vec<(RowKey, Vec<Acknowledged>)> {
        let entries = self.entries();
        entries.rows.iter().map(|(row, acked)| (row.clone(), acked.clone())).collect()
    }

    /// The number of values that have been recorded.
    pub(crate) fn changes(&self) -> u64 {
        self.entries().changes
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.lock()
    }
}
