//! The purge of tombstones.
//!
//! A replica may purge a tombstone once every replica has *reported* that it holds it (see
//! `docs/design/tombstones.md`). A report stays valid for the view under which it was made. It is therefore stored as a
//! fact on which any node in that view can act at any later time, regardless of which node requested it and when the
//! reply arrived. With a single layout, reporting is not an action: a replica counts as having reported every tombstone
//! that it has ever held, which covers every delay between a report and the purge.
//!
//! [`rows`](crate::worlds::rows) defines *column* and *seat*.

use std::collections::BTreeMap;

use trellis_spec::flaw::{Flaw, Sound};
use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::register::Cell;
use trellis_spec::replica::Openness;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{self, Reports, SyncActivity, tombstone_ballot};

use super::apply::newest_stamp;
use super::layouts::can_reply;
use crate::operations::value::{Key, RowValue};
use crate::worlds::rows::{Action, Collection, Column, State, World};
use crate::worlds::rules::PARTITION;

impl World {
    pub(super) fn purge_actions(&self, state: &State, actions: &mut Vec<Action>) {
        if self.collection == Collection::Off {
            return;
        }
        for row in 0..self.script.keys() {
            for (index, replica) in state.columns.iter().enumerate() {
                let column = index as u8;
                if !can_reply(replica) || self.is_twin(state, index) {
                    continue;
                }
                if self.has_transitions() && self.is_worth_reporting(state, column, Key(row)) {
                    actions.push(Action::Report { column, row });
                }
                if self.watermark_after_purge(state, index, Key(row)).is_some() {
                    actions.push(Action::Forget { column, row });
                }
            }
        }
        if self.collection == Collection::OthersToo {
            let raise = |column| Action::ForgetOther { column };
            let columns = (0_u8..).zip(&state.columns).map(|(column, _)| column);
            actions.extend(columns.filter(|column| self.watermark_may_rise(state, *column)).map(raise));
        }
    }

    /// Whether this replica could purge a tombstone of another row, and so raise its purge watermark.
    fn watermark_may_rise(&self, state: &State, column: u8) -> bool {
        let index = usize::from(column);
        let replica = &state.columns[usize::from(column)];
        let is_replica = self.is_replica_in(replica.layout_state.view.hi, index);
        let is_quiet = self.sync_activity(state, index) == SyncActivity::Quiet;
        can_reply(replica) && self.is_open(replica) && is_replica && is_quiet && replica.watermark < newest_stamp(state)
    }

    /// The state that determines whether a node serves the partition. Without purges, all watermarks are zero, and
    /// waiting for them would only remove behaviours, so a node has its watermark as soon as it enters.
    pub(super) fn openness(&self, replica: &Column) -> Openness {
        let layout_state = replica.layout_state;
        Openness {
            synced: layout_state.synced,
            raised: if self.collection == Collection::Off { layout_state.entered } else { layout_state.raised },
        }
    }

    pub(super) fn is_open(&self, replica: &Column) -> bool {
        let Openness { synced, raised } = self.openness(replica);
        self.protocol.is_open(replica.layout_state.entered, synced, raised)
    }

    /// Whether a report from this replica could allow another purge.
    fn is_worth_reporting(&self, state: &State, column: u8, key: Key) -> bool {
        let replica = &state.columns[usize::from(column)];
        let view = replica.layout_state.view;
        let is_replica_in_any = |versions: std::ops::RangeInclusive<u64>| {
            versions.into_iter().any(|version| self.is_replica_in(LayoutVersion(version), column.into()))
        };
        let last_report = state.reports.get(&(view, key, column)).copied();
        let is_unreported = |tombstone: Stamp| {
            tombstone <= self.reported_ballot(replica, key)
                && last_report.is_none_or(|last_report| last_report < tombstone)
        };
        let mut tombstones =
            state.columns.iter().filter_map(|column| tombstone_ballot(&column.rows[usize::from(key.0)]));
        is_replica_in_any(view.lo.0..=view.hi.0) && self.is_open(replica) && tombstones.any(is_unreported)
    }

    pub(super) fn report(&self, state: &mut State, column: usize, key: Key) {
        let replica = &state.columns[column];
        let report_key = (replica.layout_state.view, key, column as u8);
        let ballot = self.reported_ballot(replica, key);
        state.reports.insert(report_key, ballot);
    }

    /// The watermark of a replica after it has purged the row; `None` if it may not purge the row.
    fn watermark_after_purge(&self, state: &State, column: usize, key: Key) -> Option<Stamp> {
        let replica = &state.columns[column];
        let cell = &replica.rows[usize::from(key.0)];
        let tombstone = tombstone_ballot(cell)?;
        let view = replica.layout_state.view;
        let knowledge = self.knowledge(view);
        let mut reports = Reports::new(knowledge.replica_sets::<Sound>(PARTITION, view));
        let sync_activity = self.sync_activity(state, column);
        for (report_view, from, ballot) in self.reports_about(state, key, tombstone) {
            if self.protocol.may_forget(knowledge, World::node(column), report_view, sync_activity) {
                reports.insert(World::node(from), ballot);
            }
        }
        let is_allowed = self.protocol.allow(&reports, tombstone);
        self.protocol.watermark_after_purge(cell, replica.watermark, tombstone).filter(|_| is_allowed)
    }

    /// Whether a sync is running on this node.
    fn sync_activity(&self, state: &State, column: usize) -> SyncActivity {
        let mut syncs = self.script.ops().len()..state.ops.len();
        if syncs.any(|op| self.sync_column(op) == Some(column) && state.running(op).is_some()) {
            SyncActivity::Pulling
        } else {
            SyncActivity::Quiet
        }
    }

    /// The reports about a row: the view, the replica and the ballot of each.
    fn reports_about(&self, state: &State, key: Key, tombstone: Stamp) -> Vec<(View, usize, Stamp)> {
        if self.has_transitions() {
            let row_reports = state.reports.iter().filter(|((_, row, _), _)| *row == key);
            return row_reports.map(|((view, _, from), ballot)| (*view, usize::from(*from), *ballot)).collect();
        }
        let columns = state.columns.iter().enumerate().filter(|(_, replica)| can_reply(replica));
        let ballot_of = |replica: &Column| {
            if replica.past_tombstones.contains(&(key, tombstone)) {
                tombstone
            } else {
                self.reported_ballot(replica, key)
            }
        };
        columns.map(|(index, replica)| (replica.layout_state.view, index, ballot_of(replica))).collect()
    }

    /// Adds the tombstones that each replica holds now to [`Column::past_tombstones`].
    pub(super) fn record_tombstones(&self, state: &mut State) {
        if self.collection == Collection::Off || self.has_transitions() {
            return;
        }
        for column in 0..state.columns.len() {
            for key in (0..self.script.keys()).map(Key) {
                let replica = &state.columns[column];
                if let Some(tombstone) = tombstone_ballot(&replica.rows[usize::from(key.0)])
                    && is_durable(replica, key)
                    && let Err(position) = replica.past_tombstones.binary_search(&(key, tombstone))
                {
                    state.column(column).past_tombstones.insert(position, (key, tombstone));
                }
            }
        }
    }

    pub(super) fn purge(&self, state: &mut State, column: usize, key: Key) {
        let Some(watermark) = self.watermark_after_purge(state, column, key) else {
            return;
        };
        let has_transitions = self.has_transitions();
        let replica = state.column(column);
        let cell = std::mem::take(&mut replica.rows[usize::from(key.0)]);
        replica.watermark = watermark;
        if has_transitions {
            state.ghost.forgotten.insert((key, cell.ballot()));
        }
    }

    /// Raises the purge watermark of a syncing node, which then starts to serve requests.
    pub(super) fn raise_watermark(&self, state: &mut State, op: usize, watermark: Stamp) {
        let Some(column) = self.sync_column(op) else { return };
        let replica = state.column(column);
        replica.watermark = replica.watermark.max(watermark);
        if self.collection != Collection::Off {
            replica.layout_state.raised = replica.layout_state.entered;
        }
    }

    /// The row and the watermark after a possible purge. A delayed request that could change that state must be kept.
    pub(super) fn after_purge(&self, replica: &Column, key: Key) -> Option<(Cell<RowValue>, Stamp)> {
        let cell = &replica.rows[usize::from(key.0)];
        let tombstone = tombstone_ballot(cell).filter(|_| self.collection != Collection::Off)?;
        let watermark = self.protocol.watermark_after_purge(cell, replica.watermark, tombstone)?;
        Some((Cell::default(), watermark))
    }

    /// The ballot that a replica reports for a row. Like every reply, a report waits until its contents are durable.
    fn reported_ballot(&self, replica: &Column, key: Key) -> Stamp {
        let cell = &replica.rows[usize::from(key.0)];
        if !is_durable(replica, key) {
            Stamp::ZERO
        } else if self.protocol.has_flaw(Flaw::FloorTakenForReport) {
            cell.ballot_or_watermark(replica.watermark)
        } else {
            tombstone::report(cell)
        }
    }

    /// Drops the reports for views that all live nodes have left.
    pub(super) fn drop_obsolete_reports(&self, state: &mut State) {
        if state.reports.is_empty() || self.protocol.has_flaw(Flaw::ReportsKeptAcrossViews) {
            return;
        }
        let views: Vec<View> =
            state.columns.iter().filter(|replica| !replica.dead).map(|replica| replica.layout_state.view).collect();
        let is_usable = |report_view: View| views.iter().any(|view| !report_view.is_behind(*view));
        let usable: BTreeMap<_, _> = state
            .reports
            .iter()
            .filter(|((report_view, ..), _)| is_usable(*report_view))
            .map(|(report_key, ballot)| (*report_key, *ballot))
            .collect();
        state.reports = usable;
    }
}

/// Whether a row and the replica's view would survive a crash.
fn is_durable(replica: &Column, key: Key) -> bool {
    let row = usize::from(key.0);
    replica.durable.get(row).is_none_or(|cell| *cell == replica.rows[row])
        && replica.durable_layout_state.is_none_or(|layout_state| layout_state == replica.layout_state)
}
