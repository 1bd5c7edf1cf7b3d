//! Records the acknowledged values in the [ledger](crate::simulation::records::ledger), with the Paxos ballots under
//! which the disks store them.

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_cluster::LayoutSnapshot;
use trellis_spec::register::Cell;
use trellis_spec::row::{Row, VersionId};

use super::disks::{ballot_of, cells, etag_of, layout_state, version_of};
use super::location::{Location, stored_map};
use super::row_of;
use crate::history::{Action, Outcome};
use crate::simulation::World;
use crate::simulation::records::ledger::Acknowledged;

/// Records a value that a client wrote or read, which the disks must hold from then on. Only a run that inspects the
/// disks keeps a ledger.
pub(crate) fn acknowledge(world: &World, action: &Action, outcome: &Outcome) {
    let acknowledged = match (action, outcome) {
        (Action::Put { key, value, .. }, Outcome::Done) | (Action::Get { key, .. }, Outcome::Found { value }) => {
            Some((key, value))
        }
        (Action::Put { .. } | Action::Get { .. } | Action::Delete { .. } | Action::List { .. }, _) => None,
    };
    if let Some((key, value)) = acknowledged.filter(|_| world.params.inspects_disks) {
        record(world, key, value);
    }
}

fn record(world: &World, name: &str, etag: &str) {
    let Some(row) = row_of(world, name) else { return };
    let states: Vec<Arc<LayoutSnapshot>> =
        (0..world.cluster.len()).filter_map(|node| layout_state(world, node)).collect();
    let Some(newest) = states.iter().max_by_key(|state| state.newest()) else {
        return;
    };
    let (Some(layout), Some(bucket)) = (newest.peer.knowledge.newest(), world.journal.main_bucket()) else {
        return;
    };
    let location = Location::of(&stored_map(world, newest, &bucket), layout, row.clone());
    let cells = cells(world, newest, location.partition, &location.row);
    for cell in &cells {
        if let Some(etag) = etag_of(cell) {
            world.ledger.record_ballot(&row, etag, ballot_of(cell));
        }
    }
    let matching: Vec<&Cell<Row>> = cells.iter().filter(|cell| etag_of(cell) == Some(etag)).collect();
    let versions: BTreeSet<VersionId> = matching.iter().filter_map(|cell| version_of(cell)).collect();
    // If no disk holds the value any more, a newer one has replaced it.
    if let Some(ballot) = matching.iter().map(|cell| ballot_of(cell)).min() {
        let ballot = world.ledger.record_ballot(&row, etag, ballot);
        let acknowledged = Acknowledged {
            etag: etag.to_owned(),
            version: versions.first().copied().filter(|_| versions.len() == 1),
            ballot,
            newest_layout: newest.newest(),
            at_us: world.cluster.correct_time_us(),
        };
        world.ledger.record(row, acknowledged);
    }
}
