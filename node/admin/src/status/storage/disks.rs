//! Monitors this node's disks, and converts the disk reports of all nodes for the status.
//!
//! The field `how` is the state of a block directory. One that is `Offline` is missing, and one that is `Emptied` is
//! temporarily out of use, which a disk report calls `Resting`.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{StatVfsMountFlags, statvfs};
use trellis_cluster::{
    ConditionReply, Coordinator, DiskContents, DiskProbe, DiskReport, DiskState, Missing, Reason, Redundancy,
};
use trellis_env::size::format_bytes;
use trellis_env::{CollectTree, Env};
use trellis_spec::quorum::NodeId;
use trellis_storage::{
    BlockDirectoryInfo, BlockFiles, DirectoryState, DiskRows, Inodes, Rows, SpaceClass, StorageFault, WriteAdmission,
};

use super::sampler::Sampler;
use super::stalls::{PendingWrites, Probes, touch};
use crate::status::{DiskReportState, NodeDisks};

/// How long a caller waits for a measurement before it gets the previous one.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often each disk is measured, which needs no disk access. It is also the minimum interval between two probes.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// Disks are probed at multiples of this time since the Unix epoch, when idle nodes also record the date.
const PROBE_PERIOD_US: u64 = 24 * 3_600_000_000;

/// The disks of a running node. Other crates construct it, so its fields must not change.
pub struct Disks {
    /// The row store.
    pub rows: Arc<DiskRows>,
    /// The block store.
    pub blocks: Arc<BlockFiles>,
    /// The data directory.
    pub data: PathBuf,
    /// The free space below which new data is rejected.
    pub min_free_bytes: u64,
}

/// Reports the state of the disks without waiting for a client's write to fail.
pub struct DiskMonitor {
    env: Env,
    disks: Arc<Disks>,
    sampler: Sampler<Vec<DiskReport>>,
    probes: Arc<Probes>,
    pending_writes: PendingWrites,
}

impl DiskMonitor {
    /// A monitor that reliably detects stalls only while [`DiskMonitor::run`] is running.
    pub fn new(env: &Env, disks: Disks) -> Arc<Self> {
        Arc::new(DiskMonitor {
            env: env.clone(),
            disks: Arc::new(disks),
            sampler: Sampler::default(),
            probes: Arc::default(),
            pending_writes: PendingWrites::default(),
        })
    }

    /// The function with which the node reports its disks to peers.
    pub fn reporter(self: &Arc<Self>) -> DiskProbe {
        let monitor = self.clone();
        Arc::new(move || {
            let monitor = monitor.clone();
            Box::pin(async move { monitor.current().await })
        })
    }

    /// Monitors the disks, probes them daily, and logs when one fills up, stalls or recovers.
    pub async fn run(self: Arc<Self>) {
        let mut states = BTreeMap::new();
        let mut probed_period = None;
        loop {
            let period = self.env.clock.wall_us() / PROBE_PERIOD_US;
            let is_due = probed_period.replace(period) != Some(period);
            for disk in self.current().await {
                // Only another probe shows that a disk which rejected one is writable again.
                if is_due || self.probes.is_read_only(&disk.directory) {
                    self.probe(&disk);
                }
                let previous_state = states.insert(disk.directory.clone(), disk.state);
                log_change(&disk, previous_state.unwrap_or(DiskState::InUse));
            }
            self.env.clock.sleep(MEASURE_INTERVAL).await;
        }
    }

    /// Probes the disks whenever an operator requests the status from any node.
    pub async fn probe_on_request(self: Arc<Self>, coordinator: Arc<Coordinator>) {
        loop {
            coordinator.replica.repairs().probe.notified().await;
            self.current().await.iter().for_each(|disk| self.probe(disk));
            self.env.clock.sleep(MEASURE_INTERVAL).await;
        }
    }

    fn probe(&self, disk: &DiskReport) {
        // Nothing may be written to the mount point of a missing disk.
        let is_in_use = !matches!(disk.state, DiskState::Offline | DiskState::Resting | DiskState::ReadOnly);
        if is_in_use || (disk.state == DiskState::ReadOnly && self.probes.is_read_only(&disk.directory)) {
            self.probes.start(&disk.directory, self.env.clock.monotonic(), touch);
        }
    }

    /// How long the node's own writes have been blocked, for each of the reported disks that is stalled.
    fn blocked_writes(&self, disks: &[DiskReport], now: Duration) -> BTreeMap<String, Duration> {
        let mut progress = self.disks.blocks.write_progress();
        progress.push((self.disks.data.clone(), self.disks.rows.write_progress()));
        let blocked = |(path, progress): (PathBuf, _)| {
            let directory = path.display().to_string();
            let waited = self.pending_writes.observe(&directory, progress, now)?;
            // A block directory that is not reported is on the disk of the data directory.
            if disks.iter().any(|disk| disk.directory == directory) {
                Some((directory, waited))
            } else {
                Some((self.disks.data.display().to_string(), waited))
            }
        };
        progress.into_iter().filter_map(blocked).collect_tree()
    }

    async fn current(&self) -> Vec<DiskReport> {
        let disks = self.disks.clone();
        let measurement = self.sampler.measure(&self.env, MEASURE_TIMEOUT, move || disks.measure()).await;
        let mut disks = measurement.unwrap_or_default();
        let now = self.env.clock.monotonic();
        let blocked = self.blocked_writes(&disks, now);
        for disk in &mut disks {
            if let Some(waited) =
                blocked.get(&disk.directory).copied().max(self.probes.stalled_for(&disk.directory, now))
            {
                disk.state = DiskState::Stalled;
                disk.why = Some(format!("a write has been pending for {} s", waited.as_secs()));
            } else if disk.state == DiskState::InUse && self.probes.is_read_only(&disk.directory) {
                disk.state = DiskState::ReadOnly;
                disk.why = Some(StorageFault::ReadOnly.to_string());
            }
        }
        disks
    }
}

fn log_change(disk: &DiskReport, previous_state: DiskState) {
    let directory = &disk.directory;
    match (previous_state, disk.state) {
        _ if previous_state == disk.state => {}
        (_, DiskState::Stalled) => tracing::error!(directory, "disk is stalled: writes do not complete"),
        (DiskState::Stalled, _) => tracing::info!(directory, "disk is no longer stalled"),
        (DiskState::InUse, DiskState::NearlyFull | DiskState::Full) => {
            let cause = disk.why.as_deref();
            tracing::warn!(directory, cause, "disk has no free space for new data");
        }
        _ => {}
    }
}

/// The writes that the row store accepts with this much free space. The store itself notices a full disk only when it
/// writes.
pub(crate) fn write_admission(rows: &DiskRows, free_bytes: Option<u64>) -> WriteAdmission {
    let is_below = |class| free_bytes.is_some_and(|free| free < rows.least_free_bytes(class));
    match rows.write_admission() {
        _ if is_below(SpaceClass::Upkeep) => WriteAdmission::Nothing,
        WriteAdmission::Everything if is_below(SpaceClass::New) => WriteAdmission::Upkeep,
        admission @ (WriteAdmission::Everything | WriteAdmission::Upkeep | WriteAdmission::Nothing) => admission,
    }
}

impl Disks {
    /// Measures the disks. This blocks on the file systems.
    fn measure(&self) -> Vec<DiskReport> {
        let space = space(&self.data);
        let (state, reason) = self.data_state(space.map(|(_, free)| free));
        let data_disk = DiskReport {
            directory: self.data.display().to_string(),
            holds: DiskContents::Data,
            size_bytes: space.map(|(size, _)| size),
            free_bytes: space.map(|(_, free)| free.saturating_sub(self.min_free_bytes)),
            state,
            why: reason,
        };
        // The default block directory is listed only if it has a problem or a file system of its own.
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        let is_reported = |directory: &BlockDirectoryInfo| {
            directory.capacity_bytes.is_some()
                || directory.how != DirectoryState::InUse
                || inodes(&directory.path).is_some_and(Inodes::are_exhausted)
                || device(&directory.path) != device(&self.data)
                || (state == DiskState::InUse && directory.free_bytes == Some(0))
        };
        let block_directories = self.blocks.directories().into_iter().filter(is_reported);
        [data_disk]
            .into_iter()
            .chain(block_directories.map(|directory| block_disk_report(directory, self.min_free_bytes)))
            .collect()
    }

    fn data_state(&self, free_bytes: Option<u64>) -> (DiskState, Option<String>) {
        let is_read_only = statvfs(&self.data).is_ok_and(|stats| stats.f_flag.contains(StatVfsMountFlags::RDONLY));
        if let Some(fault) = is_read_only.then_some(StorageFault::ReadOnly).or(self.rows.fault()) {
            let state = if fault == StorageFault::ReadOnly { DiskState::ReadOnly } else { DiskState::Resting };
            return (state, Some(fault.to_string()));
        }
        // Block writes leave a reserve of inodes for the row store. The row store is therefore in danger only when
        // other files have used up much of that reserve.
        if let Some(inodes) = inodes(&self.data).filter(|inodes| inodes.free < Inodes::RESERVE / 2) {
            return (DiskState::Full, Some(out_of_inodes(inodes)));
        }
        let state = match write_admission(&self.rows, free_bytes) {
            WriteAdmission::Everything => DiskState::InUse,
            WriteAdmission::Upkeep => DiskState::NearlyFull,
            WriteAdmission::Nothing => DiskState::Full,
        };
        (state, None)
    }
}

fn block_disk_report(directory: BlockDirectoryInfo, min_free_bytes: u64) -> DiskReport {
    let space = space(&directory.path);
    let (state, reason) = match directory.how {
        DirectoryState::InUse if directory.free_bytes == Some(0) => {
            let exhausted = inodes(&directory.path).filter(|inodes| inodes.are_exhausted());
            let claimed_bytes = space.map(|(_, free)| free).filter(|free| *free > min_free_bytes);
            let reason = exhausted.map(out_of_inodes);
            (DiskState::Full, reason.or_else(|| claimed_bytes.map(rejects_writes)))
        }
        DirectoryState::InUse => (DiskState::InUse, None),
        DirectoryState::ReadOnly(reason) => (DiskState::ReadOnly, Some(reason)),
        DirectoryState::Offline(reason) => (DiskState::Offline, Some(reason)),
        DirectoryState::Emptied(reason) => (DiskState::Resting, Some(reason)),
    };
    DiskReport {
        // The size is omitted while the directory is unavailable, because an empty mount point would report the size of
        // the parent file system.
        size_bytes: space.map(|(size, _)| size).filter(|_| directory.free_bytes.is_some()),
        directory: directory.path.display().to_string(),
        holds: DiskContents::Blocks,
        free_bytes: directory.free_bytes,
        state,
        why: reason,
    }
}

/// The inodes of a directory's file system, if it limits them. This call blocks.
pub(crate) fn inodes(directory: &Path) -> Option<Inodes> {
    Inodes::of(&statvfs(directory).ok()?)
}

fn out_of_inodes(Inodes { total, free }: Inodes) -> String {
    format!("its file system is out of inodes ({free} of {total} are free)")
}

fn rejects_writes(free_bytes: u64) -> String {
    let free = format_bytes(free_bytes);
    format!("it rejected the last write although it reports {free} free, as a quota or a mergerfs pool can")
}

/// The size of a directory's file system and the space that is available to this user, in bytes.
fn space(directory: &Path) -> Option<(u64, u64)> {
    let stats = statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Some((bytes(stats.f_blocks), bytes(stats.f_bavail)))
}

/// The disks that the nodes of the layout reported.
pub(crate) fn node_disks(redundancy: &Redundancy, name: impl Fn(NodeId) -> String) -> Vec<NodeDisks> {
    let disks_of_node = |(node, reply): (&NodeId, &ConditionReply)| {
        let waiting =
            redundancy.lacks.iter().filter(|missing| missing.node == *node && missing.why == Reason::DiskFull);
        NodeDisks {
            id: name(*node),
            report_state: match reply {
                ConditionReply::Condition(_) => DiskReportState::Reported,
                ConditionReply::Nothing => DiskReportState::NoResponse,
            },
            disks: reply.condition().map_or_else(Vec::new, |condition| condition.disks.clone()),
            waiting_partitions: waiting.clone().map(|missing| missing.partitions).sum(),
            waiting: waiting.fold(Missing::default(), |sum, missing| sum.plus(missing.missing)),
        }
    };
    redundancy.conditions.iter().map(disks_of_node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_has_a_reason_only_if_its_file_system_reports_free_space() {
        let directory = tempfile::tempdir().unwrap();
        let full = BlockDirectoryInfo {
            path: directory.path().to_owned(),
            capacity_bytes: None,
            free_bytes: Some(0),
            how: DirectoryState::InUse,
        };
        let rejecting = block_disk_report(full.clone(), 0);
        assert_eq!(rejecting.state, DiskState::Full);
        assert!(rejecting.why.unwrap().contains("rejected the last write"));
        let below_reserve = block_disk_report(full, u64::MAX);
        assert_eq!(below_reserve.state, DiskState::Full);
        assert_eq!(below_reserve.why, None);
    }
}
