//! The state of their disks that simulated nodes report to their peers. Only automatic re-replication depends on it.

use std::sync::Arc;

use trellis_node::cluster::{DiskProbe, DiskReport, DiskState};

use super::SimulatedCluster;
use crate::simulation::healing::disk;

impl SimulatedCluster {
    /// Makes a node report this disk from now on.
    pub(crate) fn report_disk(&self, index: usize, disk: DiskReport) {
        let reports = &self.slots[index].disk_reports;
        *reports.lock() = vec![disk];
    }

    pub(crate) fn report_empty_disk(&self, index: usize) {
        self.report_disk(index, disk(DiskState::InUse, 100));
    }

    pub(super) fn disk_probe(&self, index: usize) -> DiskProbe {
        let reports = self.slots[index].disk_reports.clone();
        Arc::new(move || {
            let disks = reports.lock().clone();
            Box::pin(std::future::ready(disks))
        })
    }
}
