//! Restores a snapshot. A damaged file affects only the versions that it holds, and each of those is reported.

mod directory;
mod expiry;
mod files;
mod items;
mod key_names;
mod order;
mod owners;
mod plan;
mod policy;
mod selection;
mod settings;
mod statements;
mod store;
mod unfinished;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_s3api::object::unhex;

use super::Backup;
use super::entry::{Configuration, Details, Record, StoredBucket, StoredItem, StoredVersion, ranges_with};
use super::repository::{Label, Repository, RunId, Segment, Summary};
use crate::error::{Error, Result};
use crate::listing::NULL_VERSION;
use crate::report::Finding;
use crate::session::Session;
use crate::xml::format_time;
pub use key_names::ExportedKey;
pub use owners::RecordedBucket;
pub use plan::{RunStep, Stage, run_steps};
pub use selection::Selector;
pub(super) use selection::choose;
pub use unfinished::{Place, Unfinished};

/// The part of a snapshot to restore.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// The only bucket; `None` for all buckets.
    pub bucket: Option<String>,
    /// Selects this key and the keys below it, as in a file system. K2V items are restored only if it is empty.
    pub prefix: String,
    /// Whether buckets that already exist get their settings too.
    pub with_settings: bool,
}

/// A snapshot that is ready to be restored.
pub struct Restore {
    pub summary: Summary,
    /// The current IDs of restored roles, by their IDs in the snapshot.
    pub new_ids: BTreeMap<String, String>,
    /// The policy that the configuration has for each of its buckets.
    pub exported_policies: BTreeMap<String, Option<String>>,
    /// The access keys in the configuration.
    pub exported_keys: Vec<ExportedKey>,
    context: Context,
    scope: Scope,
    details: Details,
    segments: Vec<Segment>,
}

/// The state that the tasks of a restore share.
#[derive(Clone)]
struct Context {
    session: Arc<Session>,
    repository: Repository,
    snapshot: RunId,
    log: fn(&Finding),
}

impl Backup {
    /// Reads a snapshot. `log` receives every missing or renamed object, whereas a report keeps only the first ones.
    pub async fn select(&self, selector: &Selector, scope: Scope, log: fn(&Finding)) -> Result<Restore> {
        let list = self.repository.snapshots().await?;
        let (id, note) = choose(&list, selector, self.session.now_ms()).map_err(Error::Other)?;
        note.inspect(|note| self.note(note));
        let snapshot = self.repository.snapshot(id).await?;
        let mut details = Details::parse(&snapshot)?;
        if let Some(bucket) = &scope.bucket {
            details.buckets.retain(|name, _| name == bucket);
            if details.buckets.is_empty() {
                let advice = match Box::pin(self.repository.last_snapshot_with(bucket, &scope.prefix)).await? {
                    Some(last) => order::recommend(&last),
                    None => "check the name, or choose another snapshot with --at".to_owned(),
                };
                return Err(Error::Other(format!("snapshot {id} has no bucket {bucket}; {advice}")));
            }
        }
        if scope.bucket.is_none() && !details.excluded.is_empty() {
            self.note(&format!("The backup excluded these buckets: {}.", details.excluded.join(", ")));
        }
        if snapshot.summary.failures > 0 {
            self.note("The snapshot is incomplete. An earlier one may have the missing data; choose it with --at.");
        }
        self.session.report().buckets = details.buckets.keys().cloned().collect();
        *self.session.preview.lock() = Some(log);
        let context =
            Context { session: Arc::clone(&self.session), repository: self.repository.clone(), snapshot: id, log };
        Ok(Restore {
            summary: snapshot.summary,
            new_ids: BTreeMap::new(),
            exported_policies: BTreeMap::new(),
            exported_keys: Vec::new(),
            context,
            scope,
            details,
            segments: snapshot.segments,
        })
    }
}

impl Restore {
    /// The exported configuration of the cluster; empty if the snapshot has none.
    pub fn configuration(&self) -> &Configuration {
        &self.details.configuration
    }

    /// Sends the changes that a dry run would make to objects to `preview`, instead of the log.
    pub fn set_preview(&self, preview: fn(&Finding)) {
        *self.context.session.preview.lock() = Some(preview);
    }

    /// The names of the roles in the configuration, by their IDs. Snapshots of 0.3.0 and earlier have none.
    pub fn roles(&self) -> &BTreeMap<String, String> {
        &self.details.roles
    }

    /// Whether the restore of a bucket also covers the setting with this query parameter, or its absence.
    pub fn covers_setting(&self, bucket: &str, setting: &str) -> bool {
        let stored = self.details.buckets.get(bucket).filter(|stored| stored.error.is_none());
        stored.is_some_and(|stored| stored.settings.get(setting).is_none_or(|document| !document.body.is_empty()))
    }

    /// The buckets that can be restored. Reports those that the backup missed, entirely or in part.
    fn buckets(&self) -> Vec<(&String, &StoredBucket)> {
        for (name, bucket) in &self.details.buckets {
            if let Some(error) = &bucket.error {
                self.context.report_missing(name, None, format!("the backup could not read this bucket: {error}"));
            } else if !bucket.omissions.is_empty() && self.scope.prefix.is_empty() {
                self.context.session.fail(
                    name,
                    None,
                    format!("the backup had these losses: {}", bucket.omissions.join(", ")),
                );
            }
        }
        self.details.buckets.iter().filter(|(_, bucket)| bucket.error.is_none()).collect()
    }

    /// Reports the result of a bucket.
    fn conclude(&self, bucket: &str, result: Result<()>) {
        let session = &self.context.session;
        match result {
            _ if session.stop.is_cancelled() => {}
            Ok(()) => session.count(|counts| counts.buckets += 1),
            Err(Error::Unavailable(cause)) => session.halt(cause),
            Err(error) => session.fail(bucket, None, error.to_string()),
        }
    }

    /// The ranges of a bucket that may have records in the scope.
    fn ranges<R: Record>(&self, bucket: &str) -> Vec<&[Segment]> {
        ranges_with::<R>(&self.segments, bucket, &self.scope.prefix)
    }

    /// Reads the records of a range, and reports its damaged segments.
    async fn read<R: Record>(&self, range: &[Segment]) -> Result<Vec<R>> {
        let mut records = Vec::new();
        for segment in range {
            match self.context.repository.entries::<R>(segment).await {
                Ok(entries) => records.extend(entries),
                Err(Error::Corrupt(cause)) => {
                    self.context.require_snapshot().await?;
                    let detail = format!("{}: {cause}", describe_range(&segment.label));
                    self.context.report_missing(&segment.label.bucket, None, detail);
                }
                Err(error) => return Err(self.context.halt(&error)),
            }
        }
        Ok(records)
    }
}

impl Context {
    fn log(&self, bucket: &str, key: Option<&str>, detail: String) {
        (self.log)(&Finding::new(bucket, key, detail));
    }

    /// Reports data that is not restored.
    fn report_missing(&self, bucket: &str, key: Option<&str>, detail: String) {
        self.log(bucket, key, format!("not restored: {detail}"));
        self.session.fail(bucket, key, detail);
    }

    fn report_version(&self, bucket: &str, version: &StoredVersion, cause: &str) {
        let detail = match &*version.version {
            NULL_VERSION => cause.to_owned(),
            _ => format!("the version of {}: {cause}", format_time(version.modified_ms)),
        };
        self.report_missing(bucket, Some(&version.key), detail);
    }

    /// Whether the backup could read a version. Reports it otherwise.
    fn check_stored(&self, bucket: &str, version: &StoredVersion) -> bool {
        if let Some(error) = &version.error {
            self.report_version(bucket, version, &format!("the backup could not read it: {error}"));
        }
        version.error.is_none()
    }

    /// Ends the run if a prune has deleted the snapshot. Its missing files must then not be skipped like damaged ones,
    /// because another snapshot could not fill the gap below a later version. Otherwise, adds the advice for damage.
    async fn require_snapshot(&self) -> Result<()> {
        match self.repository.is_pruned(self.snapshot).await {
            Ok(false) => {
                self.session.note(
                    "The repository is damaged. Run `trellis backup check --read-data 100`, so that the next backup \
                     avoids the damaged files.",
                );
                Ok(())
            }
            Ok(true) => Err(self.halt(&Error::Other(format!(
                "a prune has deleted snapshot {} during the restore; stop the backup's schedule, and restore another snapshot",
                self.snapshot
            )))),
            Err(error) => Err(self.halt(&error)),
        }
    }

    /// Ends the run, and returns an error that is not retried.
    fn halt(&self, error: &Error) -> Error {
        self.session.halt(error.to_string());
        Error::Other(error.to_string())
    }
}

fn describe_range(label: &Label) -> String {
    let Label { objects, first, last, .. } = label;
    if label.kind != StoredItem::KIND {
        return format!("{objects} versions with keys from {first:?} to {last:?}");
    }
    let [first, last] = [first, last].map(|position| {
        let bytes = (0..position.len()).step_by(2).map_while(|index| unhex::<1>(position.get(index..index + 2)?));
        String::from_utf8_lossy(&bytes.flatten().collect::<Vec<u8>>()).into_owned()
    });
    format!("{objects} K2V items with partition keys from {first:?} to {last:?}")
}
