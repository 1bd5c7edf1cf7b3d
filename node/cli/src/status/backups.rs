//! The lines of the status for backups.

use trellis_admin::BackupStatus;

use crate::names::Names;
use crate::terminal::output::utc_time;

/// A line for each destination, followed by its errors.
pub(super) fn lines(backups: &[BackupStatus], names: &Names<'_>) -> String {
    let time = |ms: Option<u64>| ms.map_or_else(|| "never".to_owned(), utc_time);
    let mut text = String::new();
    for backup in backups {
        text += &format!("\nbackup   {}", backup.name);
        text.extend(backup.destination.iter().map(|place| format!(" to {place}")));
        text.extend(backup.node.iter().map(|id| format!(" by node {}", names.name(id))));
        text +=
            &format!("; last complete: {}; last check: {}", time(backup.complete_as_of_ms), time(backup.checked_ms));
        for error in &backup.errors {
            text += &format!("\n         {} failed at {}", error.task, utc_time(error.failed_ms));
            text.extend(error.cause.iter().map(|cause| format!(": {cause}")));
        }
        text.extend(backup.old_damage.iter().map(|damage| format!("\n         note: {damage}")));
    }
    text
}
