//! The invariants of layout changes.
//!
//! A short history may not reveal a missing replica, because no read may happen to reach it. These invariants therefore
//! inspect the rows directly. A value is *acknowledged* once a client has observed it through a write, a read or a
//! failed precondition.
//!
//! The [proof](crate::proof) relies on I7. No history is known in which clients notice that a sync has violated it.
//!
//! [`rows`](crate::worlds::rows) defines *column* and *seat*.

use std::sync::Arc;

use stateright::Property;

use trellis_spec::gate::Gate;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::register::{Accepted, Content, Request};
use trellis_spec::stamp::Stamp;

use crate::operations::coordinator::{Call, Outcome};
use crate::operations::operation::{bucket_row, gate_row};
use crate::operations::value::{Bucket, Key, RowValue};
use crate::worlds::rows::{Column, State, World};

/// The invariants I2 to I6.
pub(crate) fn of_layouts() -> Vec<Property<World>> {
    vec![
        Property::always("I2", synced_nodes_hold_what_was_acknowledged),
        Property::always("I3", a_majority_holds_what_was_acknowledged),
        Property::always("I4", every_new_owner_holds_what_an_old_one_dropped),
        Property::always("I5", one_ballot_one_value),
        Property::always("I6", promises_are_kept),
    ]
}

/// The invariant I7, for syncs that compare digests and can therefore skip rows. It does not hold if a force has lost the
/// promises.
pub(crate) fn of_settling() -> Property<World> {
    Property::always("I7", synced_nodes_have_settled_older_proposals)
}

/// I2: a node that is synced for a layout holds every value that was acknowledged before that layout, or a newer value.
pub fn synced_nodes_hold_what_was_acknowledged(_: &World, state: &State) -> bool {
    let is_complete = |column: &Arc<Column>| {
        let layout_state = column.layout_state;
        let is_exempt = has_dropped(column) || layout_state.entered > layout_state.synced;
        is_exempt
            || acknowledged_before(state, layout_state.synced)
                .all(|(key, stamp)| effective_ballot(state, column, key) >= stamp)
    };
    state.columns.iter().all(is_complete)
}

/// I3: every acknowledged value, or a newer one, is on a majority of the oldest active layout.
pub fn a_majority_holds_what_was_acknowledged(world: &World, state: &State) -> bool {
    let mut acknowledged = acknowledged_before(state, LayoutVersion(u64::MAX));
    acknowledged.all(|(key, stamp)| world.on_majority(state, |column| effective_ballot(state, column, key) >= stamp))
}

/// I4: once a node has dropped its rows for a layout, every replica of that layout holds all values that were
/// acknowledged before it.
pub fn every_new_owner_holds_what_an_old_one_dropped(world: &World, state: &State) -> bool {
    let dropped = state.columns.iter().filter(|column| has_dropped(column));
    let mut layouts = dropped.map(|column| column.layout_state.dropped);
    layouts.all(|layout| {
        let owners = (0..state.columns.len()).filter(|index| world.is_replica_in(layout, *index));
        let mut owners = owners.map(|index| &state.columns[index]);
        owners.all(|owner| {
            let is_exempt = has_dropped(owner) || owner.layout_state.entered > layout;
            is_exempt
                || acknowledged_before(state, layout).all(|(key, stamp)| effective_ballot(state, owner, key) >= stamp)
        })
    })
}

/// I5: replicas that have accepted the same ballot hold the same value.
pub fn one_ballot_one_value(_: &World, state: &State) -> bool {
    let rows = 0..state.columns.first().map_or(0, |column| column.rows.len());
    rows.into_iter().all(|row| {
        let mut values: Vec<_> = state.columns.iter().filter_map(|column| column.rows[row].accepted.as_ref()).collect();
        values.sort_by_key(|value| value.ballot);
        values.windows(2).all(|pair| {
            pair[0].ballot != pair[1].ballot || (pair[0].op, &pair[0].content) == (pair[1].op, &pair[1].content)
        })
    })
}

/// I6: a ballot that a quorum promised, and that was then used, still blocks lower ballots on a majority of the oldest
/// active layout, either by the promise or by a value that was accepted since.
pub fn promises_are_kept(world: &World, state: &State) -> bool {
    state.ghost.prepared.iter().all(|(key, promised)| {
        world.on_majority(state, |column| {
            let cell = &column.rows[usize::from(key.0)];
            cell.promised.max(effective_ballot(state, column, *key)) >= *promised
        })
    })
}

/// I7: a node that is synced for a layout holds a value whose ballot is at least that of every proposal in flight under
/// older layouts. A quorum has promised such a ballot, so the sync has met the promise and settled the row.
fn synced_nodes_have_settled_older_proposals(world: &World, state: &State) -> bool {
    let mut operations = (0..world.script.ops().len()).filter_map(|op| state.running(op));
    operations.all(|running| {
        let Some(Call::Row(key, Request::Accept(proposal))) = &running.call else {
            return true;
        };
        state.columns.iter().all(|column| {
            let is_exempt = has_dropped(column) || column.layout_state.entered > column.layout_state.synced;
            is_exempt
                || column.layout_state.synced <= running.view.hi
                || effective_ballot(state, column, *key) >= proposal.ballot
        })
    })
}

/// Once the only deletion has found objects and reactivated the bucket, the gate is open on a majority.
pub fn an_open_bucket_has_an_open_gate(world: &World, state: &State) -> bool {
    let keys = world.script.keys();
    let newest = |row: Key| {
        let values =
            state.columns.iter().filter_map(move |column| column.rows.get(usize::from(row.0))?.accepted.as_ref());
        values.max_by_key(|value| value.ballot)
    };
    let is_reactivated = |value: &Accepted<RowValue>| value.content == Content::Value(RowValue::Bucket(Bucket::Active));
    let was_not_empty = state.outcomes().any(|outcome| *outcome == Outcome::Nothing);
    if !was_not_empty || !state.has_finished() || !newest(bucket_row(keys)).is_some_and(is_reactivated) {
        return true;
    }
    let closed = Content::Value(RowValue::Gate(Gate::Closed));
    world.on_majority(state, |column| {
        let gate = &column.rows[usize::from(gate_row(keys).0)];
        gate.accepted.as_ref().is_none_or(|value| value.content != closed)
    })
}

/// The stamps that were acknowledged under views whose newest layout is older than `hi`.
fn acknowledged_before(state: &State, hi: LayoutVersion) -> impl Iterator<Item = (Key, Stamp)> + '_ {
    let acknowledged = state.ghost.answered.iter();
    acknowledged.filter(move |((_, layout), _)| *layout < hi).map(|((key, _), stamp)| (*key, *stamp))
}

fn has_dropped(column: &Column) -> bool {
    column.layout_state.dropped > LayoutVersion::default()
}

/// The ballot of a replica's row. For an absent row, this is the newest tombstone of that row that any replica has
/// purged and that is not above this replica's purge watermark.
fn effective_ballot(state: &State, column: &Column, key: Key) -> Stamp {
    let cell = &column.rows[usize::from(key.0)];
    if cell.accepted.is_some() {
        return cell.ballot();
    }
    let purged = state.ghost.forgotten.range((key, Stamp::ZERO)..=(key, column.watermark));
    purged.map(|(_, tombstone)| *tombstone).max().unwrap_or(Stamp::ZERO)
}
