//! Metrics for the age of backups. Every node reports all backups.

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use crate::AdminContext;
use crate::api::operations::backups;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct BackupLabels {
    backup: String,
}

/// The state of one backup.
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct BackupFigures {
    name: String,
    age_s: u64,
    max_age_s: u64,
    has_completed: bool,
}

/// The figures of all backups, or `None` if the records cannot be read.
pub(super) async fn collect_figures(context: &AdminContext) -> Option<Vec<BackupFigures>> {
    let backups = backups::list(context).await.ok()?;
    let figures = backups.into_iter().map(|backup| BackupFigures {
        age_s: backup.age_s(context.now_ms()),
        max_age_s: backup.max_age_s,
        has_completed: backup.complete_as_of_ms.is_some(),
        name: backup.name,
    });
    Some(figures.collect())
}

pub(super) fn register(gauges: &mut Gauges<'_>, backups: &[BackupFigures]) {
    let samples = |value_of: fn(&BackupFigures) -> u64| {
        backups.iter().map(move |figures| {
            let backup = figures.name.clone();
            (BackupLabels { backup }, value_of(figures))
        })
    };
    gauges.gauge("backups", "Number of recorded backups", backups.len() as u64);
    let help = "Time since the start of the last complete run of a backup, or of its first run if none completed";
    gauges.gauge_family("backup_age_seconds", help, samples(|figures| figures.age_s));
    let help = "Age at which a backup is reported as old: the `--max-age` of its last run, or 60 hours";
    gauges.gauge_family("backup_max_age_seconds", help, samples(|figures| figures.max_age_s));
    let help = "1 if a run of the backup has ever completed";
    gauges.gauge_family("backup_completed", help, samples(|figures| figures.has_completed.into()));
}
