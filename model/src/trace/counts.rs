//! Counts the records that a replay has checked.

use std::fmt::{self, Display, Formatter};

use trellis_spec::trace::Record;

/// The numbers of checked records by kind, and of records that could not be checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayCounts {
    /// Trace files.
    pub files: u64,
    /// Node starts.
    pub lives: u64,
    /// Steps of replicas.
    pub steps: u64,
    /// Replica steps whose row was known from an earlier step.
    pub linked: u64,
    /// Attempts on rows.
    pub attempts: u64,
    /// Pages of listings.
    pub listings: u64,
    /// Syncs of rows.
    pub syncs: u64,
    /// Candidacies in layout elections.
    pub elections: u64,
    /// Steps of electors.
    pub electors: u64,
    /// Deletions of buckets.
    pub deletions: u64,
    /// Requests for rows that epoch fencing rejected.
    pub refused: u64,
    /// Pages that replicas returned.
    pub pages: u64,
    /// Replica steps, rejected requests and pages for which the node's layout state is known.
    pub doors: u64,
    /// Changes of a node's layout state, and partitions that a node cleared.
    pub layouts: u64,
    /// Tombstone reports, purge decisions, purges, and raised purge watermarks.
    pub forgetting: u64,
    /// Decisions to store, release, delete, place or pull blocks.
    pub blocks: u64,
    /// Inputs to state machines.
    pub told: u64,
    /// Requests that were sent for state machines.
    pub sent: u64,
    /// Records that were truncated because their pages were too large.
    pub cut_off: u64,
    /// Records that the nodes dropped.
    pub lost: u64,
    /// Missing parts, and parts that end in an incomplete record.
    pub gaps: u64,
}

/// The counts for the replay of one state machine.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MachineCounts {
    pub(super) told: u64,
    pub(super) sent: u64,
    pub(super) cut_off: u64,
}

impl MachineCounts {
    /// Returns the counts for a record that is a single step of a rule, which are all zero.
    pub(super) fn single_step((): ()) -> Self {
        MachineCounts::default()
    }
}

/// Selects one of the counters.
type Count = fn(&mut ReplayCounts) -> &mut u64;

impl ReplayCounts {
    /// Returns the counter for this kind of record, if there is one.
    pub(super) fn kind(record: &Record) -> Option<Count> {
        let count: Count = match record {
            Record::Attempt(_) => |tally| &mut tally.attempts,
            Record::Listing(_) => |tally| &mut tally.listings,
            Record::Sync(_) => |tally| &mut tally.syncs,
            Record::Election(_) => |tally| &mut tally.elections,
            Record::Elector(_) => |tally| &mut tally.electors,
            Record::Deletion(_) => |tally| &mut tally.deletions,
            Record::Refused(_) => |tally| &mut tally.refused,
            Record::Page(_) => |tally| &mut tally.pages,
            Record::Layouts(_) | Record::Cleared(_) => |tally| &mut tally.layouts,
            Record::Reported(_) | Record::Judged(_) | Record::Forgotten(_) | Record::Raised(_) => {
                |tally| &mut tally.forgetting
            }
            Record::Kept(_)
            | Record::Placed(_)
            | Record::Pulled(_)
            | Record::Released(_)
            | Record::Deleted(_)
            | Record::Fate(_) => |tally| &mut tally.blocks,
            Record::Row(_)
            | Record::Opened(_)
            | Record::Closed
            | Record::Lost(_)
            | Record::Copied { .. }
            | Record::Known(_) => return None,
        };
        Some(count)
    }

    /// Adds the counts for one record.
    pub(super) fn add(&mut self, checked: MachineCounts, kind: Option<Count>) {
        if let Some(kind) = kind {
            *kind(self) += 1;
        }
        self.told += checked.told;
        self.sent += checked.sent;
        self.cut_off += checked.cut_off;
    }

    /// Returns whether any record was checked.
    pub(super) fn has_checked_any(&self) -> bool {
        let nothing = ReplayCounts {
            files: self.files,
            lives: self.lives,
            lost: self.lost,
            gaps: self.gaps,
            ..ReplayCounts::default()
        };
        *self != nothing
    }
}

impl Display for ReplayCounts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ReplayCounts {
            files,
            lives,
            steps,
            linked,
            attempts,
            listings,
            syncs,
            elections,
            electors,
            deletions,
            told,
            sent,
            cut_off,
            lost,
            gaps,
            refused,
            doors,
            layouts,
            pages,
            forgetting,
            blocks,
        } = self;
        let unknown = (steps + refused + pages).saturating_sub(*doors);
        write!(
            f,
            "{files} files from {lives} node starts: {steps} replica steps ({linked} on previously seen rows), \
             {refused} rejected requests and {pages} returned pages, {unknown} of all these without the node's layout \
             state; {layouts} layout state changes; {attempts} attempts on rows, {listings} listing pages, {syncs} \
             syncs, {deletions} bucket deletions, {blocks} block decisions, {forgetting} tombstone decisions, \
             {elections} candidacies and {electors} elector steps, with {told} steps and {sent} requests; {cut_off} \
             truncated records, {lost} dropped records, {gaps} gaps"
        )
    }
}
