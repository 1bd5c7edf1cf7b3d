//! The syncs of new owners. A sync is a coordinator that runs on the syncing node. It restarts when that node's view
//! changes, and is lost when the node crashes.
//!
//! [`rows`](crate::worlds::rows) defines *new owner*, *column* and *seat*.

use trellis_spec::layout::{GatedRow, Health, View};
use trellis_spec::register::{Accepted, Audience, Content};
use trellis_spec::replica::CopyOutcome;
use trellis_spec::stamp::Stamp;

use super::apply::flush;
use crate::operations::coordinator::{Call, Move, SharedCoordinator, ViewChange};
use crate::operations::operation::bucket_row;
use crate::operations::value::{Bucket, Key, RowValue};
use crate::worlds::rows::state::{Disk, Running};
use crate::worlds::rows::{Column, Comparing, DiskLoss, Progress, Settlers, State, World};

impl World {
    /// The nodes that can sync, in the order of their operations, which follow those of the script.
    pub(crate) fn syncers(&self) -> Vec<u8> {
        let is_in_later_layout = |column: &u8| self.layouts.iter().skip(1).any(|nodes| nodes.contains(column));
        let can_sync = |column: &u8| is_in_later_layout(column) || self.disk_loss == DiskLoss::Noticed;
        (0..self.replicas).filter(can_sync).collect()
    }

    /// The column on which the sync `op` runs; `None` for a client's operation.
    pub(crate) fn sync_column(&self, op: usize) -> Option<usize> {
        let syncer = op.checked_sub(self.script.ops().len())?;
        self.syncers().get(syncer).map(|column| usize::from(*column))
    }

    /// Handles the rejection of an operation's view by a replica that has the newer `view`.
    pub(super) fn on_stale_view(&self, state: &mut State, op: usize, view: View) {
        if let Some(column) = self.sync_column(op) {
            // The syncing node adopts the view, and the sync restarts when the state is normalised.
            self.raise_view(column, state.column(column), view);
            return;
        }
        let mut coordinator = self.replay_round(state, op);
        let Some(running) = state.running(op) else { return };
        let view = running.view.join(view);
        if self.is_deletion_interrupted(op, running.view, view) {
            self.abort(state, op);
            return;
        }
        let step = coordinator.on_view(&self.view_change(view, 0, &state.columns[0]));
        if step != Move::Wait {
            // The requests that were already sent keep the old view.
            self.end_round(state, op);
        }
        if let Some(running) = state.running_mut(op) {
            running.view = view;
        }
        self.drive(state, op, coordinator, step);
    }

    fn view_change(&self, view: View, column: usize, replica: &Column) -> ViewChange {
        let knowledge = self.knowledge(view);
        let health = match replica.layout_state.standing {
            Disk::Whole | Disk::CorruptRow | Disk::Full => Health::Whole,
            Disk::Damaged => Health::Damaged,
        };
        ViewChange {
            sets: self.protocol.sets(knowledge),
            sources: self.protocol.sources(knowledge, World::node(column), health),
            own: (self.comparing == Comparing::First).then(|| self.digest_tree(column, replica)),
        }
    }

    /// Starts the syncs that are due, restarts those whose view has changed, and stops those whose node has left.
    pub(super) fn update_syncs(&self, state: &mut State) {
        for op in self.script.ops().len()..state.ops.len() {
            let Some(column) = self.sync_column(op) else { continue };
            // A sync that finishes immediately can be due again, but views do not change in the meantime.
            self.update_sync(state, op, column);
        }
    }

    fn update_sync(&self, state: &mut State, op: usize, column: usize) {
        let replica = &state.columns[column];
        let layout_state = replica.layout_state;
        let is_behind = layout_state.synced < layout_state.view.hi || layout_state.standing == Disk::Damaged;
        let is_due = !replica.dead && is_behind && self.is_replica_in(layout_state.view.hi, column);
        let view = state.running(op).map(|running| running.view);
        match view {
            None if is_due && state.ops[op].spent <= self.retries => self.start_sync(state, op, column),
            Some(_) if !is_due => self.stop_sync(state, op, 0),
            Some(view) if view != layout_state.view => self.restart_sync(state, op, column),
            None | Some(_) => {}
        }
    }

    fn start_sync(&self, state: &mut State, op: usize, column: usize) {
        let replica = &state.columns[column];
        let layout_state = replica.layout_state;
        let mut coordinator = self.protocol.syncer(self.view_change(layout_state.view, column, replica));
        let stamp = Stamp::new(state.ops[op].clock, op as u64 + 1);
        let step = coordinator.start(stamp);
        state.ops[op].progress = Progress::Running(Running {
            coordinator: SharedCoordinator::from(coordinator.fork()),
            view: layout_state.view,
            round: 0,
            audience: Audience::All,
            call: None,
            stamp,
            retries: state.ops[op].spent,
            after: Some(0),
            watermark: Stamp::ZERO,
            pending: None,
            raised: false,
        });
        self.drive(state, op, coordinator, step);
    }

    fn restart_sync(&self, state: &mut State, op: usize, column: usize) {
        let mut coordinator = self.replay_round(state, op);
        let replica = &state.columns[column];
        let view = replica.layout_state.view;
        let change = self.view_change(view, column, replica);
        let Some(running) = state.running_mut(op) else { return };
        running.view = view;
        (running.pending, running.raised) = (None, false);
        let step = coordinator.on_view(&change);
        self.drive(state, op, coordinator, step);
    }

    /// Stops a sync that has finished, was aborted, or was lost in a crash.
    pub(super) fn stop_sync(&self, state: &mut State, op: usize, stamps_used: u8) {
        self.end_round(state, op);
        let Some(running) = state.running(op) else { return };
        let clock = running.stamp.time;
        let op = &mut state.ops[op];
        (op.clock, op.spent) = (clock, stamps_used);
        op.progress = Progress::Waiting;
    }

    /// Whether a sync must wait because another sync is settling a row.
    pub(super) fn must_wait(&self, state: &State, op: usize) -> bool {
        let syncs = self.script.ops().len()..state.ops.len();
        let is_settling = |other: usize| {
            let call = state.running(other).and_then(|running| running.call.as_ref());
            other != op && matches!(call, Some(Call::Row(..)))
        };
        self.settlers == Settlers::OneAtATime && syncs.contains(&op) && syncs.into_iter().any(is_settling)
    }

    pub(super) fn finish_sync(&self, state: &mut State, op: usize) {
        let Some(column) = self.sync_column(op) else { return };
        let Some(hi) = state.running(op).map(|running| running.view.hi) else {
            return;
        };
        let replica = state.column(column);
        replica.layout_state.synced = replica.layout_state.synced.max(hi);
        if replica.layout_state.standing == Disk::Damaged {
            replica.layout_state.standing = Disk::Whole;
        }
        flush(replica);
        self.stop_sync(state, op, 0);
        if hi.0 == self.layouts.len() as u64 {
            // The sync never runs again, so its clock need not distinguish states.
            state.ops[op].clock = 0;
        }
    }

    /// Copies chosen values to the syncing node, and returns the rows that must be settled instead, each with the stamp to
    /// exceed. Returns `None` if the node rejects a copy, because its own row is corrupt.
    pub(super) fn copy(
        &self,
        state: &mut State,
        op: usize,
        rows: &[(Key, Accepted<RowValue>)],
    ) -> Option<Vec<(Key, Stamp)>> {
        let column = self.sync_column(op)?;
        let mut blocked = Vec::new();
        for (key, value) in rows {
            match self.copy_row(column, state.column(column), *key, value).ok()? {
                CopyOutcome::AlreadyStored | CopyOutcome::Stored => {}
                CopyOutcome::Promised(above) => blocked.push((*key, above)),
                CopyOutcome::NeedsBody => blocked.push((*key, value.ballot)),
            }
        }
        Some(blocked)
    }

    /// Whether the bucket is deleted. It is once a majority holds its deletion, which is irreversible.
    pub(super) fn bucket_state_for_sync(&self, state: &State) -> GatedRow {
        let row = usize::from(bucket_row(self.script.keys()).0);
        let holds_deletion = |column: &Column| {
            let value = column.rows.get(row).and_then(|cell| cell.accepted.as_ref());
            value.is_some_and(|value| value.content == Content::Value(RowValue::Bucket(Bucket::Deleted)))
        };
        if self.fates_are_known && self.on_majority(state, holds_deletion) {
            GatedRow::BucketGone
        } else {
            GatedRow::BucketThere
        }
    }

    /// Stops the sync of a node that has crashed or lost its disk.
    pub(super) fn abort_sync(&self, state: &mut State, column: usize) {
        for op in self.script.ops().len()..state.ops.len() {
            if self.sync_column(op) == Some(column) {
                let stamps_used = state.running(op).map_or(0, |running| running.retries);
                self.stop_sync(state, op, stamps_used);
            }
        }
    }
}
