//! The purge of tombstones.
//!
//! A report stays valid for the view under which it was made. It is therefore stored as a fact on which any node in
//! that view can act at any later time, regardless of which node requested it and when the reply arrived. With a single
//! layout, reporting is not an action: a replica counts as having reported every tombstone that it has ever held, which
//! covers every delay between a report and the purge.

use std::collections::BTreeMap;

use trellis_spec::flaw::Flaw;
use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::register::Cell;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{self, Reports, SyncActivity, tombstone_ballot};

use super::act::newest_stamp;
use super::layouts::can_reply;
use crate::operations::value::Key;
use crate::worlds::rows::{Action, Collection, Column, State, World};

impl World {
    pub(super) fn possible_collection(&self, state: &State, actions: &mut Vec<Action>) {
        if self.collection == Collection::Off {
            return;
        }
        for row in 0..self.script.keys() {
            for (index, at) in state.columns.iter().enumerate() {
                let column = index as u8;
                if !can_reply(at) || self.is_twin(state, index) {
                    continue;
                }
                if self.has_transitions() && self.is_worth_reporting(state, column, Key(row)) {
                    actions.push(Action::Report { column, row });
                }
                if self.floor_after_purge(state, index, Key(row)).is_some() {
                    actions.push(Action::Forget { column, row });
                }
            }
        }
        if self.collection == Collection::OthersToo {
            let raise = |column| Action::ForgetOther { column };
            let columns = (0_u8..).zip(&state.columns).map(|(column, _)| column);
            actions.extend(columns.filter(|column| self.floor_may_rise(state, *column)).map(raise));
        }
    }

    /// Whether this replica could purge a tombstone of another row, and so raise its purge watermark.
    fn floor_may_rise(&self, state: &State, column: u8) -> bool {
        let (index, at) = (usize::from(column), &state.columns[usize::from(column)]);
        let is_replica = self.holds(at.seat.view.hi, index);
        let is_quiet = self.inward(state, index) == SyncActivity::Quiet;
        can_reply(at) && self.is_open(at) && is_replica && is_quiet && at.floor < newest_stamp(state)
    }

    /// Whether a node serves the partition. Without purges, all watermarks are zero, and waiting for them would only
    /// remove behaviours.
    pub(super) fn is_open(&self, at: &Column) -> bool {
        let seat = at.seat;
        self.collection == Collection::Off || self.protocol.is_open(seat.entered, seat.synced, seat.raised)
    }

    /// Whether a report from this replica could allow another purge.
    fn is_worth_reporting(&self, state: &State, column: u8, key: Key) -> bool {
        let at = &state.columns[usize::from(column)];
        let view = at.seat.view;
        let any = |versions: std::ops::RangeInclusive<u64>| {
            versions
                .into_iter()
                .any(|version| self.holds(LayoutVersion(version), column.into()))
        };
        let known = state.reports.get(&(view, key, column)).copied();
        let is_unreported =
            |tombstone: Stamp| tombstone <= self.held(at, key) && known.is_none_or(|known| known < tombstone);
        let mut tombstones = state
            .columns
            .iter()
            .filter_map(|column| tombstone_ballot(&column.rows[usize::from(key.0)]));
        any(view.lo.0..=view.hi.0) && self.is_open(at) && tombstones.any(is_unreported)
    }

    pub(super) fn report(&self, state: &mut State, column: usize, key: Key) {
        let at = &state.columns[column];
        let subject = (at.seat.view, key, column as u8);
        let held = self.held(at, key);
        state.reports.insert(subject, held);
    }

    /// The watermark of a replica after it has purged the row; `None` if it may not purge the row.
    fn floor_after_purge(&self, state: &State, column: usize, key: Key) -> Option<Stamp> {
        let at = &state.columns[column];
        let cell = &at.rows[usize::from(key.0)];
        let tombstone = tombstone_ballot(cell)?;
        let view = at.seat.view;
        let knowledge = self.knowledge(view);
        let mut reports =
            Reports::new(knowledge.replica_sets::<trellis_spec::flaw::Sound>(crate::worlds::rules::PARTITION, view));
        let inward = self.inward(state, column);
        for (of, from, held) in self.reported(state, key, tombstone) {
            if self.protocol.may_forget(knowledge, World::node(column), of, inward) {
                reports.insert(World::node(from), held);
            }
        }
        let allowed = self.protocol.allow(&reports, tombstone);
        self.protocol.forgotten(cell, at.floor, tombstone).filter(|_| allowed)
    }

    /// Whether a sync is running on this node.
    fn inward(&self, state: &State, column: usize) -> SyncActivity {
        let mut syncs = self.script.deeds.len()..state.ops.len();
        if syncs.any(|op| self.sync_column(op) == Some(column) && state.running(op).is_some()) {
            SyncActivity::Pulling
        } else {
            SyncActivity::Quiet
        }
    }

    /// The reports about a row: the view, the replica and the ballot of each.
    fn reported(&self, state: &State, key: Key, tombstone: Stamp) -> Vec<(View, usize, Stamp)> {
        if self.has_transitions() {
            let of_row = state.reports.iter().filter(|((_, of, _), _)| *of == key);
            return of_row
                .map(|((view, _, from), held)| (*view, usize::from(*from), *held))
                .collect();
        }
        let columns = state.columns.iter().enumerate().filter(|(_, at)| can_reply(at));
        let held = |at: &Column| match at.past_tombstones.contains(&(key, tombstone)) {
            true => tombstone,
            false => self.held(at, key),
        };
        columns.map(|(index, at)| (at.seat.view, index, held(at))).collect()
    }

    /// Adds the tombstones that each replica holds now to [`Column::past_tombstones`].
    pub(super) fn record_tombstones(&self, state: &mut State) {
        if self.collection == Collection::Off || self.has_transitions() {
            return;
        }
        for column in 0..state.columns.len() {
            for key in (0..self.script.keys()).map(Key) {
                let at = &state.columns[column];
                if let Some(tombstone) = tombstone_ballot(&at.rows[usize::from(key.0)])
                    && let Err(place) = at.past_tombstones.binary_search(&(key, tombstone))
                {
                    state.column(column).past_tombstones.insert(place, (key, tombstone));
                }
            }
        }
    }

    pub(super) fn purge(&self, state: &mut State, column: usize, key: Key) {
        let Some(floor) = self.floor_after_purge(state, column, key) else {
            return;
        };
        let transitions = self.has_transitions();
        let at = state.column(column);
        let cell = std::mem::take(&mut at.rows[usize::from(key.0)]);
        at.floor = floor;
        if transitions {
            state.ghost.forgotten.insert((key, cell.ballot()));
        }
    }

    /// Raises the purge watermark of a syncing node, which then starts to serve requests.
    pub(super) fn raise_floor(&self, state: &mut State, op: usize, floor: Stamp) {
        let Some(home) = self.sync_column(op) else { return };
        let at = state.column(home);
        at.floor = at.floor.max(floor);
        if self.collection != Collection::Off {
            at.seat.raised = at.seat.entered;
        }
    }

    /// The row and the watermark after a possible purge. A delayed request that could change that state must be kept.
    pub(super) fn after_purge(
        &self,
        at: &Column,
        key: Key,
    ) -> Option<(Cell<crate::operations::value::RowValue>, Stamp)> {
        let cell = &at.rows[usize::from(key.0)];
        let tombstone = tombstone_ballot(cell).filter(|_| self.collection != Collection::Off)?;
        let floor = self.protocol.forgotten(cell, at.floor, tombstone)?;
        Some((Cell::default(), floor))
    }

    /// The ballot that a replica reports for a row.
    fn held(&self, at: &Column, key: Key) -> Stamp {
        let cell = &at.rows[usize::from(key.0)];
        if self.protocol.lacks(Flaw::FloorTakenForReport) {
            cell.reports(at.floor)
        } else {
            tombstone::report(cell)
        }
    }

    /// Drops the reports for views that all live nodes have left.
    pub(super) fn drop_obsolete_reports(&self, state: &mut State) {
        if state.reports.is_empty() || self.protocol.lacks(Flaw::ReportsKeptAcrossViews) {
            return;
        }
        let views: Vec<View> = state
            .columns
            .iter()
            .filter(|at| !at.dead)
            .map(|at| at.seat.view)
            .collect();
        let is_usable = |of: View| views.iter().any(|view| !of.is_behind(*view));
        let kept: BTreeMap<_, _> = state
            .reports
            .iter()
            .filter(|((of, ..), _)| is_usable(*of))
            .map(|(subject, held)| (*subject, *held))
            .collect();
        state.reports = kept;
    }
}
