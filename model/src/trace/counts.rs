//! Counts the records that a replay has checked.
//!
//! [`crate::trace`] defines *attempt* and *elector*.

use std::fmt::{self, Display, Formatter};

use trellis_spec::trace::Record;

/// The numbers of checked records by kind, and of records that could not be checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayCounts {
    /// Trace files.
    pub files: u64,
    /// Starts of node processes.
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
    /// Missing files, and files that end in an incomplete record.
    pub gaps: u64,
}

/// The counts for the replay of one state machine.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MachineCounts {
    pub(super) inputs: u64,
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
    pub(super) fn counter_for(record: &Record) -> Option<Count> {
        let count: Count = match record {
            Record::Attempt(_) => |counts| &mut counts.attempts,
            Record::Listing(_) => |counts| &mut counts.listings,
            Record::Sync(_) => |counts| &mut counts.syncs,
            Record::Election(_) => |counts| &mut counts.elections,
            Record::Elector(_) => |counts| &mut counts.electors,
            Record::Deletion(_) => |counts| &mut counts.deletions,
            Record::Refused(_) => |counts| &mut counts.refused,
            Record::Page(_) => |counts| &mut counts.pages,
            Record::Layouts(_) | Record::Cleared(_) => |counts| &mut counts.layouts,
            Record::Reported(_) | Record::Judged(_) | Record::Forgotten(_) | Record::Raised(_) => {
                |counts| &mut counts.forgetting
            }
            Record::Kept(_)
            | Record::Placed(_)
            | Record::Pulled(_)
            | Record::Released(_)
            | Record::Deleted(_)
            | Record::Fate(_) => |counts| &mut counts.blocks,
            Record::Opened(_) | Record::Closed | Record::Lost(_) | Record::Copied { .. } | Record::Known(_) => {
                return None;
            }
        };
        Some(count)
    }

    /// Adds the counts for one record.
    pub(super) fn add(&mut self, checked: MachineCounts, counter: Option<Count>) {
        if let Some(counter) = counter {
            *counter(self) += 1;
        }
        self.told += checked.inputs;
        self.sent += checked.sent;
        self.cut_off += checked.cut_off;
    }

    /// Returns whether any record was checked.
    pub(super) fn has_checked_any(&self) -> bool {
        let unchecked = ReplayCounts {
            files: self.files,
            lives: self.lives,
            lost: self.lost,
            gaps: self.gaps,
            ..ReplayCounts::default()
        };
        *self != unchecked
    }
}

impl Display for ReplayCounts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ReplayCounts {
            files,
            lives: starts,
            steps,
            linked,
            attempts,
            listings,
            syncs,
            elections,
            electors,
            deletions,
            told: inputs,
            sent,
            cut_off: truncated,
            lost,
            gaps,
            refused: rejected,
            doors: with_layout_state,
            layouts,
            pages,
            forgetting: purge_decisions,
            blocks,
        } = self;
        let unknown = (steps + rejected + pages).saturating_sub(*with_layout_state);
        write!(
            f,
            "{files} files from {starts} node starts: {steps} replica steps ({linked} on previously seen rows), \
             {rejected} rejected requests and {pages} returned pages, {unknown} of all these without the node's layout \
             state; {layouts} layout state changes; {attempts} attempts on rows, {listings} listing pages, {syncs} \
             syncs, {deletions} bucket deletions, {blocks} block decisions, {purge_decisions} tombstone decisions, \
             {elections} candidacies and {electors} elector steps, with {inputs} steps and {sent} requests; {truncated} \
             truncated records, {lost} dropped records, {gaps} gaps"
        )
    }
}
