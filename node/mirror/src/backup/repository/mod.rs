//! The encrypted files of a backup repository. `docs/reference/backup-format.md` specifies them.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `names`, `key`, `format` | The names, the encryption and the contents of files. |
//! | `destination`, `directory`, `prefix` | Their storage. |
//! | `open`, `inventory` | The creation and identification of a repository; the listing of its data files. |
//! | `writer`, `endings` | The files of one backup run; the runs that have ended without a snapshot. |
//! | `body`, `reader` | Writing and reading the bodies in packs. |
//! | `check`, `sample`, `prune` | Verification and deletion. [`trellis_spec::backup`] decides what may be deleted. |
//!
//! [`Error::Corrupt`] means that one file is missing or damaged. After any other error, the destination is unusable.

mod body;
mod check;
mod compaction;
mod destination;
mod directory;
mod endings;
mod format;
mod fuzzing;
mod inventory;
mod key;
mod names;
mod open;
mod prefix;
mod prune;
mod reader;
mod sample;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_env::Env;
use trellis_locks::Mutex;
use trellis_spec::backup::Kind;

use crate::error::{Error, Result};
use crate::report::Progress;
pub(crate) use body::BodyWriter;
pub use check::{CheckReport, Damage, Problem};
pub use destination::{Address, Destination};
pub use format::Summary;
pub(crate) use format::{Extent, Label, Segment, Snapshot, is_header};
pub use fuzzing::fuzz;
use inventory::Inventory;
pub use key::Key;
use names::{CATALOGUE, FileId, PACKS, RECORDS, RETIRED, Record, parse_record, record_name};
pub(crate) use names::{HEADER, repository_prefix};
pub use names::{RunId, TOP_NAMES};
pub use open::InitReport;
pub use prune::{PruneReport, Retention};
pub(crate) use reader::{BodyReader, PackOffset, ReadPlan};
pub(crate) use writer::{Bases, Run};

type Records = trellis_spec::backup::Records<RunId>;

/// How often a step is attempted while other commands change the records.
const ATTEMPTS_MAX: usize = 20;

/// An open repository.
#[derive(Clone)]
pub struct Repository {
    destination: Destination,
    key: Key,
    /// Without an intact header, the repository can only be read.
    has_header: bool,
    cache: Arc<Mutex<reader::Cache>>,
    /// The damaged files that a check could not mark. The runs of this process avoid them nevertheless.
    unmarked_damage: Arc<Mutex<BTreeSet<FileId>>>,
}

/// The snapshots of a repository.
#[derive(Debug, Default, Serialize)]
pub struct SnapshotList {
    /// In the order of their runs.
    pub snapshots: Vec<Summary>,
    /// Those among them that use a pack or a segment that is known to be damaged.
    pub damaged: BTreeSet<RunId>,
    /// The snapshots whose own files are damaged, each with the cause.
    pub unreadable: Vec<(RunId, String)>,
    /// The number of runs since the newest snapshot that are in progress or were interrupted.
    pub unfinished: u64,
}

/// Separates the damage of one file, as the inner error, from a failure of the destination.
fn split_damage<T>(result: Result<T>) -> Result<std::result::Result<T, String>> {
    match result {
        Err(Error::Corrupt(detail)) => Ok(Err(detail)),
        result => result.map(Ok),
    }
}

impl Repository {
    /// The files that a check or a prune has processed.
    pub fn progress(&self) -> Progress {
        self.destination.session.progress().clone()
    }

    /// Reads the description of each snapshot, and does not look for damage in the files that it uses.
    pub async fn snapshots(&self) -> Result<SnapshotList> {
        self.snapshots_with(&[]).await
    }

    /// Also finds the snapshots that use a missing or truncated file, or one that has been reported as damaged.
    pub async fn snapshots_with_damage(&self) -> Result<SnapshotList> {
        self.snapshots_with(&[CATALOGUE, PACKS, RETIRED]).await
    }

    /// Finds only the damage that has been reported, which needs no listing of the data.
    pub(crate) async fn snapshots_with_reported_damage(&self) -> Result<SnapshotList> {
        self.snapshots_with(&[RETIRED]).await
    }

    async fn snapshots_with(&self, areas: &[&'static str]) -> Result<SnapshotList> {
        let records = self.records().await?;
        self.summaries(&records, &self.inventory(areas).await?).await
    }

    /// The inventory must have been listed after the records. A snapshot is written after its files and deleted before them,
    /// so one that can still be read had all its files during that listing, unless it is damaged.
    async fn summaries(&self, records: &Records, inventory: &Inventory) -> Result<SnapshotList> {
        let mut list = SnapshotList::default();
        for run in records.snapshots() {
            match self.listed_record((run, Kind::Snapshot)).await? {
                Some(Ok(snapshot)) => {
                    list.damaged.extend(inventory.shows_damage(&snapshot).then_some(run));
                    list.snapshots.push(snapshot.summary);
                }
                Some(Err(detail)) => list.unreadable.push((run, detail)),
                None => {}
            }
        }
        let unfinished = records.select(|run, kind| kind == Kind::Start && records.is_unfinished(run));
        list.unfinished = (unfinished.len() - records.superseded().len()) as u64;
        Ok(list)
    }

    pub(crate) async fn snapshot(&self, run: RunId) -> Result<Snapshot> {
        self.record((run, Kind::Snapshot)).await
    }

    /// The details of the newest readable snapshot.
    pub(crate) async fn newest_details(&self) -> Result<Option<serde_json::Value>> {
        for run in self.records().await?.snapshots().into_iter().rev() {
            if let Ok(snapshot) = split_damage(self.snapshot(run).await)? {
                return Ok(Some(snapshot.details));
            }
        }
        Ok(None)
    }

    /// Whether a snapshot has been deleted. A prune does that before it deletes any of the snapshot's files.
    pub(crate) async fn is_pruned(&self, run: RunId) -> Result<bool> {
        let name = record_name((run, Kind::Snapshot));
        let start = split_damage(self.destination.get(&name, Some(0..1)).await)?;
        Ok(matches!(start, Ok(None)))
    }

    pub(crate) async fn entries<T: DeserializeOwned>(&self, segment: &Segment) -> Result<Vec<T>> {
        self.documents(&segment.file.name(CATALOGUE)).await
    }

    pub(super) fn env(&self) -> &Env {
        &self.destination.session.env
    }

    fn busy(&self) -> Error {
        let address = &self.destination.address;
        Error::Other(format!("another backup or prune is changing {address}; run the command again later"))
    }

    /// Lists the records until two listings agree, because one listing is not atomic.
    async fn records(&self) -> Result<Records> {
        let mut previous = None;
        for _ in 0..ATTEMPTS_MAX {
            let files = self.destination.list(RECORDS).await?;
            let records: Records = files.iter().filter_map(|(name, _)| parse_record(name)).collect();
            if previous.as_ref() == Some(&records) {
                return Ok(records);
            }
            previous = Some(records);
        }
        Err(self.busy())
    }

    async fn record(&self, record: Record) -> Result<Snapshot> {
        let name = record_name(record);
        self.documents(&name).await?.pop().ok_or_else(|| self.destination.damage(&name, "empty"))
    }

    /// A record or its damage; `None` if another command has removed it since it was listed.
    async fn listed_record(&self, record: Record) -> Result<Option<std::result::Result<Snapshot, String>>> {
        let result = split_damage(self.record(record).await)?;
        let exists = result.is_ok() || self.records().await?.confirms(record);
        Ok(exists.then_some(result))
    }

    async fn documents<T: DeserializeOwned>(&self, name: &str) -> Result<Vec<T>> {
        let documents = format::decode(&self.read(name).await?.concat());
        documents.ok_or_else(|| self.destination.damage(name, "not in a format that this version can read"))
    }

    async fn read(&self, name: &str) -> Result<Vec<Bytes>> {
        let stored = self.destination.get(name, None).await?;
        let stored = stored.ok_or_else(|| self.destination.damage(name, "missing"))?;
        self.key.decrypt(name, stored).ok_or_else(|| self.destination.damage(name, "corrupt"))
    }

    async fn write(&self, name: &str, plaintext: Vec<u8>) -> Result<()> {
        self.destination.put(name, self.key.encrypt(self.env(), name, plaintext)).await
    }

    async fn write_record(&self, record: Record, content: &Snapshot) -> Result<()> {
        let plaintext = format::encode(std::slice::from_ref(content))?;
        self.write(&record_name(record), plaintext).await
    }

    fn start_progress(&self, total: usize) {
        let mut progress = self.destination.session.progress();
        (progress.done, progress.total) = (0, total as u64);
    }
}
