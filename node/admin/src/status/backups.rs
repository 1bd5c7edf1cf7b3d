//! The backups in a status, one for each destination.

use serde::{Deserialize, Serialize};

use super::{NodeRole, NodeStatus};
use crate::BackupReport;

/// The state of the backup to one destination. All times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupStatus {
    /// The name of the backup.
    pub name: String,
    /// The directory or the bucket that the backup writes to. Null if no run has reported it.
    pub destination: Option<String>,
    /// The ID of the node whose machine runs the backup. Null if it is unknown, or if the backup runs elsewhere.
    pub node: Option<String>,
    /// The start of the latest complete run. Null if no run has completed.
    pub complete_as_of_ms: Option<u64>,
    /// The end of the latest check. Null if there has been none.
    pub checked_ms: Option<u64>,
    /// Damage that affects only older snapshots. Null if none is known.
    pub old_damage: Option<String>,
    /// The commands that failed when they last ran.
    pub errors: Vec<BackupError>,
}

/// The failure of a command of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupError {
    /// The command: `create`, `prune` or `check`.
    pub task: String,
    /// The time of the failure, in milliseconds since the Unix epoch.
    pub failed_ms: u64,
    /// The cause. Null if the command has not reported it.
    pub cause: Option<String>,
}

impl BackupStatus {
    /// Combines the record of each backup with those of its failed commands.
    pub(crate) fn of(records: &[BackupReport]) -> Vec<BackupStatus> {
        let error = |backup: &BackupReport, record: &BackupReport| {
            let (_, task) = record.failed_task().filter(|(name, _)| *name == backup.name)?;
            Some(BackupError { task: task.to_owned(), failed_ms: record.last_started_ms, cause: record.detail.clone() })
        };
        let status = |backup: &BackupReport| BackupStatus {
            name: backup.name.clone(),
            destination: backup.destination.clone(),
            node: backup.node.clone(),
            complete_as_of_ms: backup.complete_as_of_ms,
            checked_ms: backup.checked_ms,
            old_damage: backup.detail.clone(),
            errors: records.iter().filter_map(|record| error(backup, record)).collect(),
        };
        let backups = records.iter().filter(|record| record.failed_task().is_none());
        backups.map(status).collect()
    }
}

impl BackupReport {
    /// The ID of the backup's node, if that node has been forgotten, or is offline and has no role.
    pub fn departed_node(&self, nodes: &[NodeStatus]) -> Option<&str> {
        let id = self.node.as_deref()?;
        let is_present = |node: &NodeStatus| node.id == id && (node.role != NodeRole::None || node.is_connected());
        (!nodes.iter().any(is_present)).then_some(id)
    }
}
