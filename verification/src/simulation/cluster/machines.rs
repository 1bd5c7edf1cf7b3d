//! Snapshots and replaces the machine (the identity and the disks) of a simulated node.

use trellis_cluster::peers::trust::TrustSnapshot;
use trellis_cluster::{DecodeError, LayoutsError};
use trellis_storage::{FIRST_FORMAT, Rows};
use trellis_store::ClusterStore;

use super::SimulatedCluster;
use crate::simulation::backup::LAYOUTS;
use crate::simulation::config::profile::Damage;
use crate::simulation::faults::replacement::VICTIM;
use crate::simulation::slot::Machine;

impl SimulatedCluster {
    /// A snapshot of all disks of a node.
    pub(in crate::simulation) fn snapshot(&self, index: usize) -> Machine {
        self.slots[index].machine().snapshot()
    }

    /// Stops a node, and returns its disks to a snapshot.
    pub(in crate::simulation) fn restore(&self, index: usize, snapshot: Machine) {
        self.node(index).crash();
        self.slots[index].install(snapshot);
    }

    /// The part of a node's memory that decides whether it serves, unless the node is down.
    pub(in crate::simulation) fn memory(&self, index: usize) -> Option<TrustSnapshot> {
        Some(self.slots[index].process().running()?.trust.snapshot())
    }

    /// Starts a node as the continuation of the process whose memory this is. None of its tasks runs in between.
    pub(in crate::simulation) fn resume(&self, index: usize, memory: &TrustSnapshot) {
        let id = self.id(index);
        self.start(index);
        // A start replaces a machine whose files are corrupt.
        let node = self.slots[index].process().running().cloned();
        if let Some(node) = node.filter(|_| self.id(index) == id) {
            node.trust.roll_back(memory);
        }
        (0..self.len()).for_each(|other| self.report_connection(index, other));
    }

    /// Reports a new connection to each of the two nodes that is up. The simulated network has no connections.
    pub(in crate::simulation) fn report_connection(&self, first: usize, second: usize) {
        for (index, other) in [(first, second), (second, first)] {
            let service = self.slots[index].process().service.clone();
            if let Some(service) = service.filter(|_| index != other && self.is_up(index)) {
                service.connected(self.peer(other));
            }
        }
    }

    /// Stops a node, and gives it a new identity and empty disks.
    pub(in crate::simulation) fn replace_machine(&self, index: usize) {
        self.node(index).crash();
        self.install_new_machine(index);
    }

    pub(super) fn install_new_machine(&self, index: usize) {
        self.slots[index].replace_machine();
        self.configure_newest_secret(index);
        *self.slots[index].backup() = None;
        self.row_disk(index).set_format(FIRST_FORMAT);
    }

    /// Whether the files of a node are damaged permanently, so that only a new machine helps if it does not start.
    pub(super) fn has_decaying_files(&self, index: usize) -> bool {
        self.damage == Some(Damage::Decay) && index == VICTIM
    }

    /// Replaces a node that has lost a layout record, as docs/operate/corrupt-files.md instructs. Any other failure to
    /// open the layouts is a bug.
    pub(super) fn replace_after_failed_start(&self, index: usize, error: &LayoutsError) {
        assert!(
            self.has_decaying_files(index) && matches!(error, LayoutsError::Damaged(DecodeError::Corrupt)),
            "node {index} cannot read or write its layouts at a start: {error}"
        );
        self.counters.count("a node did not start on a corrupt layout record");
        self.replace_machine(index);
        self.start(index);
    }

    /// A new node must store its first layout, so it does not start on a full disk. Its operator would free some space.
    /// Every later start must succeed without that help.
    pub(super) fn free_space_for_first_start(&self, index: usize, rows: &dyn Rows) {
        let layouts = rows.scan(&[LAYOUTS], &[LAYOUTS + 1], 1);
        if layouts.is_ok_and(|layouts| layouts.value.is_empty()) {
            self.row_disk(index).set_full(false);
        }
    }

    /// A node's object store, unless it is down.
    pub(crate) fn running_store(&self, index: usize) -> Option<ClusterStore> {
        Some(self.slots[index].process().running()?.store.clone())
    }
}
