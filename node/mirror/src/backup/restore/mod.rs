//! Restores a snapshot. A damaged file affects only the versions that it holds, and each of those is reported.

mod directory;
mod items;
mod store;
mod view;

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use trellis_env::Boxed;
use trellis_s3api::object::unhex;

use super::entry::{Configuration, Details, Record, StoredBucket, StoredItem, StoredVersion, ranges};
use super::repository::{Label, Repository, RunId, Segment, SnapshotList, Summary};
use super::{Backup, spawn};
use crate::error::{Error, Result};
use crate::listing::NULL_VERSION;
use crate::report::{Finding, Phase};
use crate::session::Session;
use crate::xml::format_time;
pub(crate) use view::{StoredBody, View};

/// Selects a snapshot.
#[derive(Debug, Clone)]
pub enum Selector {
    Newest,
    /// The newest snapshot that started in this second since the Unix epoch, or earlier.
    Time(u64),
    Id(String),
}

/// The part of a snapshot to restore.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// The only bucket; `None` for all buckets.
    pub bucket: Option<String>,
    /// The prefix of the object keys. K2V items are restored only if it is empty.
    pub prefix: String,
    /// Whether buckets that already exist get their settings too.
    pub with_settings: bool,
}

/// A snapshot that is ready to be restored.
pub struct Restore {
    pub summary: Summary,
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
    log: fn(&Finding),
}

impl Backup {
    /// Reads a snapshot. `log` receives every missing or renamed object, whereas a report keeps only the first ones.
    pub async fn select(&self, selector: &Selector, scope: Scope, log: fn(&Finding)) -> Result<Restore> {
        let id = choose(&self.repository.snapshots().await?, selector).map_err(Error::Other)?;
        let snapshot = self.repository.snapshot(id).await?;
        let mut details: Details = serde_json::from_value(snapshot.details).map_err(|error| {
            Error::Other(format!(
                "cannot read snapshot {id}: {error}; use a newer version of Trellis"
            ))
        })?;
        if let Some(bucket) = &scope.bucket {
            details.buckets.retain(|name, _| name == bucket);
            if details.buckets.is_empty() {
                return Err(Error::Other(format!(
                    "snapshot {id} has no bucket {bucket}; check the name, or choose another snapshot with --at"
                )));
            }
        }
        if scope.bucket.is_none() && !details.excluded.is_empty() {
            self.note(&format!(
                "The backup excluded these buckets: {}.",
                details.excluded.join(", ")
            ));
        }
        if snapshot.summary.failures > 0 {
            self.note("The snapshot is incomplete. An earlier one may have the missing data; choose it with --at.");
        }
        self.session.report().buckets = details.buckets.keys().cloned().collect();
        let context = Context {
            session: Arc::clone(&self.session),
            repository: self.repository.clone(),
            log,
        };
        Ok(Restore {
            summary: snapshot.summary,
            context,
            scope,
            details,
            segments: snapshot.segments,
        })
    }
}

/// Never substitutes an older snapshot for one that is unreadable, because that could overwrite newer data.
fn choose(list: &SnapshotList, selector: &Selector) -> std::result::Result<RunId, String> {
    let index = list.snapshots.iter().rposition(|summary| match selector {
        Selector::Newest => true,
        Selector::Time(time_s) => summary.time_ms / 1000 <= *time_s,
        Selector::Id(id) => summary.id.to_string() == *id,
    });
    let chosen = index.map(|index| list.snapshots[index].id);
    let next = list.snapshots.get(index.map_or(0, |index| index + 1));
    let unreadable = list.unreadable.iter().find(|(id, _)| match selector {
        Selector::Id(wanted) => id.to_string() == *wanted,
        Selector::Newest | Selector::Time(_) => Some(*id) > chosen && next.is_none_or(|next| *id < next.id),
    });
    match (unreadable, chosen, next) {
        (Some((id, cause)), ..) => Err(format!(
            "snapshot {id} is unreadable; pass another ID from `trellis backup snapshots` with --at: {cause}"
        )),
        (None, Some(id), _) => Ok(id),
        (None, None, Some(oldest)) => Err(format!(
            "no snapshot matches --at; the oldest is from {}, and `trellis backup snapshots` lists all",
            format_time(oldest.time_ms)
        )),
        (None, None, None) => Err("the repository has no snapshot; `trellis backup create` adds one".to_owned()),
    }
}

impl Restore {
    /// The exported configuration of the cluster; empty if the snapshot has none.
    pub fn configuration(&self) -> &Configuration {
        &self.details.configuration
    }

    /// The buckets that can be restored. Reports those that the backup missed, entirely or in part.
    fn buckets(&self) -> Vec<(&String, &StoredBucket)> {
        for (name, bucket) in &self.details.buckets {
            if let Some(error) = &bucket.error {
                self.context
                    .report_missing(name, None, format!("the backup could not read this bucket: {error}"));
            } else if !bucket.omissions.is_empty() && self.scope.prefix.is_empty() {
                self.context.session.fail(
                    name,
                    None,
                    format!("the backup had these losses: {}", bucket.omissions.join(", ")),
                );
            }
        }
        self.details
            .buckets
            .iter()
            .filter(|(_, bucket)| bucket.error.is_none())
            .collect()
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
        let prefix = &self.scope.prefix;
        let is_selected = |label: &Label| {
            let has_prefix = label.last >= *prefix && (label.first < *prefix || label.first.starts_with(prefix));
            label.bucket == bucket
                && label.kind == R::KIND
                && (prefix.is_empty() || (R::KIND == StoredVersion::KIND && has_prefix))
        };
        ranges(&self.segments)
            .filter(|range| is_selected(&range[0].label))
            .collect()
    }

    /// Reads the records of a range, and reports its damaged segments.
    async fn read<R: Record>(&self, range: &[Segment]) -> Result<Vec<R>> {
        let mut records = Vec::new();
        for segment in range {
            match self.context.repository.entries::<R>(segment).await {
                Ok(entries) => records.extend(entries),
                Err(Error::Corrupt(cause)) => {
                    let detail = format!("{}: {cause}", describe_range(&segment.label));
                    self.context.report_missing(&segment.label.bucket, None, detail);
                }
                Err(error) => return Err(self.context.halt(&error)),
            }
        }
        Ok(records)
    }

    /// Calls `start` in key order with the versions of each key in the scope, and runs the results concurrently.
    async fn for_each_key(
        &self,
        bucket: &str,
        mut start: impl FnMut(Vec<StoredVersion>) -> Boxed<'static, Result<()>>,
    ) -> Result<()> {
        let (session, prefix) = (&self.context.session, &self.scope.prefix);
        let ranges = self.ranges::<StoredVersion>(bucket);
        let total = ranges
            .iter()
            .copied()
            .flatten()
            .map(|segment| segment.label.objects)
            .sum();
        session.start_phase(bucket, Phase::Objects, total);
        let mut has_match = prefix.is_empty();
        for range in ranges {
            let mut versions = self.read::<StoredVersion>(range).await?;
            let count = versions.len();
            versions.retain(|version| version.key.starts_with(prefix));
            session.progress().total -= (count - versions.len()) as u64;
            has_match |= !versions.is_empty();
            let keys = stream::iter(versions.chunk_by(|a, b| a.key == b.key));
            let tasks = keys.map(|versions| spawn(&session.env, start(versions.to_vec())));
            tasks
                .buffer_unordered(session.options.concurrency as usize)
                .try_collect::<()>()
                .await?;
        }
        match has_match {
            true => Ok(()),
            false => Err(Error::Other(format!(
                "no key in the snapshot starts with {prefix:?}; check the prefix, or choose another snapshot with --at"
            ))),
        }
    }
}

impl Context {
    fn log(&self, bucket: &str, key: Option<&str>, detail: String) {
        (self.log)(&Finding {
            bucket: bucket.to_owned(),
            key: key.map(str::to_owned),
            detail,
        });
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

    /// Ends the run, and returns an error that is not retried.
    fn halt(&self, error: &Error) -> Error {
        self.session.halt(error.to_string());
        Error::Other(error.to_string())
    }
}

fn describe_range(label: &Label) -> String {
    let Label {
        objects, first, last, ..
    } = label;
    if label.kind != StoredItem::KIND {
        return format!("{objects} versions with keys from {first:?} to {last:?}");
    }
    let [first, last] = [first, last].map(|position| {
        let bytes = (0..position.len())
            .step_by(2)
            .map_while(|index| unhex::<1>(position.get(index..index + 2)?));
        String::from_utf8_lossy(&bytes.flatten().collect::<Vec<u8>>()).into_owned()
    });
    format!("{objects} K2V items with partition keys from {first:?} to {last:?}")
}
