//! Records the acknowledged values in the ledger, with the ballots under which the disks store them.

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_node::cluster::LayoutSnapshot;
use trellis_spec::register::Cell;
use trellis_spec::row::{Row, VersionId};

use super::disks::{cells, known, stamp, tag_of, version_of};
use super::location::{Location, stored_map};
use super::row_of;
use crate::history::{Action, Outcome};
use crate::simulation::World;
use crate::simulation::config::setup::FaultProfile;
use crate::simulation::records::ledger::Acknowledged;

/// Records a value that a client wrote or read, which the disks must hold from then on. Only storms keep a ledger.
pub(crate) fn acknowledge(world: &World, action: &Action, outcome: &Outcome) {
    let acked = match (action, outcome) {
        (Action::Put { key, value, .. }, Outcome::Done) | (Action::Get { key, .. }, Outcome::Found { value }) => {
            Some((key, value))
        }
        (Action::Put { .. } | Action::Get { .. } | Action::Delete { .. } | Action::List { .. }, _) => None,
    };
    if let Some((key, value)) = acked.filter(|_| world.params.profile == FaultProfile::Storm) {
        record(world, key, value);
    }
}

fn record(world: &World, name: &str, tag: &str) {
    let Some(row) = row_of(world, name) else { return };
    let known: Vec<Arc<LayoutSnapshot>> = (0..world.cluster.len()).filter_map(|at| known(world, at)).collect();
    let Some(newest) = known.iter().max_by_key(|known| known.newest()) else {
        return;
    };
    let (Some(layout), Some(bucket)) = (newest.peer.knowledge.newest(), world.journal.main_bucket()) else {
        return;
    };
    let location = Location::of(&stored_map(world, newest, &bucket), layout, row.clone());
    let cells = cells(world, newest, location.partition, &location.row);
    for cell in &cells {
        if let Some(tag) = tag_of(cell) {
            world.ledger.lowest(&row, tag, stamp(cell));
        }
    }
    let alike: Vec<&Cell<Row>> = cells.iter().filter(|cell| tag_of(cell) == Some(tag)).collect();
    let versions: BTreeSet<VersionId> = alike.iter().filter_map(|cell| version_of(cell)).collect();
    // If no disk holds the value any more, a newer one has replaced it.
    if let Some(stamp) = alike.iter().map(|cell| stamp(cell)).min() {
        let stamp = world.ledger.lowest(&row, tag, stamp);
        let acked = Acknowledged {
            tag: tag.to_owned(),
            version: versions.first().copied().filter(|_| versions.len() == 1),
            stamp,
            under: newest.newest(),
            at_us: world.cluster.correct_time_us(),
        };
        world.ledger.record(row, acked);
    }
}
