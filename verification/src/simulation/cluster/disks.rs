//! The state of their disks that simulated nodes report to their peers.

use std::sync::Arc;

use trellis_cluster::{DiskContents, DiskProbe, DiskReport, DiskState, recheck_blocks};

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

    /// Mounts or unmounts the block disk, and notifies the node as its monitor of the block directories would.
    pub(crate) fn set_mounted(&self, index: usize, is_mounted: bool) {
        self.block_disk(index).set_offline(!is_mounted);
        let report = DiskReport {
            directory: "blocks".to_owned(),
            holds: DiskContents::Blocks,
            size_bytes: None,
            free_bytes: None,
            state: if is_mounted { DiskState::InUse } else { DiskState::Offline },
            why: None,
        };
        self.report_disk(index, report);
        if let Some((_, coordinator)) = self.coordinator(index) {
            recheck_blocks(&coordinator.replica);
        }
    }

    /// Gives a node unlimited space for rows and blocks.
    pub(crate) fn add_disk(&self, index: usize) {
        self.row_disk(index).set_free(u64::MAX);
        self.block_disk(index).set_capacity(u64::MAX);
    }

    pub(super) fn disk_probe(&self, index: usize) -> DiskProbe {
        let reports = self.slots[index].disk_reports.clone();
        Arc::new(move || {
            let disks = reports.lock().clone();
            Box::pin(std::future::ready(disks))
        })
    }
}
