//! The steps of an unfinished restore that the target does not show.
//!
//! The journal is a local directory with an empty file for each mark. Without it, a rerun takes the effects of these steps
//! for changes by an operator, and reports them as conflicts.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use trellis_locks::Mutex;
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::object::hex;

use crate::bucket::Version;
use crate::loss::Loss;
use crate::session::Session;

const SNAPSHOT_PREFIX: &str = "snapshot-";

/// A step of a restore. It is recorded before the step is taken.
#[derive(Clone, Copy)]
pub enum Mark<'a> {
    /// The snapshot with this ID is being restored. Such marks have a separate journal, which all snapshots share.
    Snapshot(&'a str),
    /// The keys and buckets of the configuration are being created.
    Configuration,
    /// The restore has created this bucket.
    Created(&'a str),
    /// The versioning of this bucket must be suspended after its objects have been written.
    Suspension(&'a str),
    /// This bucket needs nothing but its final policy, which may deny the restoring key.
    Finished(&'a str),
    /// The run that finished this bucket reported this kind of loss in it, or a failure if there is none.
    Finding(&'a str, Option<Loss>),
    /// In this bucket, a version of the snapshot still lacks this annotation, which S3 cannot send with the content.
    Annotation(&'a str, Version<'a>, &'a str),
    /// In this bucket, a version of the snapshot is being written without its grants, which follow once it is noncurrent.
    Acl(&'a str, Version<'a>),
    /// In this bucket, a copy has been written without its grants, which wait for the bucket's restrictions. The time of
    /// the copy distinguishes it from a client's later upload of the same content.
    WithheldAcl(&'a str, Version<'a>),
}

/// The marks of the restores of one snapshot and scope into one store.
#[derive(Clone)]
pub struct Journal {
    session: Arc<Session>,
    directory: Option<PathBuf>,
    marks: Arc<Mutex<BTreeSet<String>>>,
}

fn digest(text: &str) -> String {
    hex(&Checksum::of(Algorithm::Sha256, text.as_bytes()).to_bytes()[..16])
}

fn finding_kinds() -> impl Iterator<Item = Option<Loss>> {
    Loss::ALL.into_iter().map(Some).chain([None])
}

impl Journal {
    /// Opens the journal of the restore that this text identifies.
    pub(crate) fn open(session: Arc<Session>, identity: &str) -> Journal {
        let name = digest(identity);
        let parent = session.options.ledger_directory.as_ref();
        let directory = parent.map(|parent| parent.join(format!("restore-{name}")));
        let files = directory.iter().flat_map(fs::read_dir).flatten().flatten();
        let marks = files.filter_map(|file| file.file_name().into_string().ok()).collect();
        Journal { session, directory, marks: Arc::new(Mutex::new(marks)) }
    }

    fn name(&self, mark: Mark<'_>) -> String {
        match mark {
            Mark::Snapshot(id) => format!("{SNAPSHOT_PREFIX}{id}"),
            Mark::Configuration => "configuration".to_owned(),
            Mark::Created(bucket) => format!("created-{}", digest(bucket)),
            Mark::Suspension(bucket) => format!("suspension-{}", digest(bucket)),
            // A run that overwrites has more to do than one that has reported conflicts.
            Mark::Finished(bucket) => format!("finished-{}-{}", digest(bucket), self.session.options.overwrite),
            Mark::Finding(bucket, loss) => {
                let finished = self.name(Mark::Finished(bucket));
                format!("{finished}-{}", loss.map_or("failure", Loss::name))
            }
            Mark::Annotation(bucket, Version { key, entry }, name) => {
                let address = format!("{bucket}/{}/{}/{name}", digest(key), digest(&entry.version));
                format!("annotation-{}", digest(&address))
            }
            Mark::Acl(bucket, Version { key, entry }) => {
                let address = format!("{bucket}/{}/{}", digest(key), entry.version);
                format!("acl-{}", digest(&address))
            }
            Mark::WithheldAcl(bucket, Version { key, entry }) => {
                let address = format!("{bucket}/{}/{}/{}", digest(key), entry.modified_ms, entry.version);
                format!("withheld-acl-{}", digest(&address))
            }
        }
    }

    pub fn contains(&self, mark: Mark<'_>) -> bool {
        self.marks.lock().contains(&self.name(mark))
    }

    /// The IDs in the marks of snapshots, in order.
    pub(crate) fn snapshots(&self) -> Vec<String> {
        let marks = self.marks.lock();
        let ids = marks.iter().filter_map(|name| name.strip_prefix(SNAPSHOT_PREFIX));
        ids.map(str::to_owned).collect()
    }

    pub fn insert(&self, mark: Mark<'_>) {
        if let Mark::Created(bucket) = mark {
            // These describe a bucket that has been deleted since.
            self.remove(Mark::Finished(bucket));
            self.remove(Mark::Suspension(bucket));
        }
        self.insert_all([mark]);
    }

    /// Makes marks durable with one sync.
    pub(crate) fn insert_all<'a>(&self, marks: impl IntoIterator<Item = Mark<'a>>) {
        let names: Vec<String> = marks.into_iter().map(|mark| self.name(mark)).collect();
        if let Some(directory) = self.writable_directory().filter(|_| !names.is_empty()) {
            let create = |name: &String| fs::File::create(directory.join(name)).map(drop);
            let result = fs::create_dir_all(directory)
                .and_then(|()| names.iter().try_for_each(create))
                .and_then(|()| fs::File::open(directory)?.sync_all());
            if let Err(error) = result {
                self.session.note(&format!(
                    "Cannot write to {}: {error}. After an interruption, the restore may need --at, --settings and \
                     --overwrite. Set XDG_STATE_HOME to a writable directory.",
                    directory.display()
                ));
            }
        }
        self.marks.lock().extend(names);
    }

    pub fn remove(&self, mark: Mark<'_>) {
        let name = self.name(mark);
        if let Some(directory) = self.writable_directory() {
            let _ = fs::remove_file(directory.join(&name));
        }
        self.marks.lock().remove(&name);
    }

    /// Marks a bucket as finished. A rerun may be denied access to it, so the marks include what this run has reported.
    pub(crate) fn finish(&self, bucket: &str) {
        for loss in finding_kinds() {
            let mark = Mark::Finding(bucket, loss);
            if self.session.has_reported(bucket, loss) {
                self.insert(mark);
            } else if self.contains(mark) {
                self.remove(mark);
            }
        }
        self.insert(Mark::Finished(bucket));
    }

    /// Reports again what the run that finished a bucket has reported, so that the rerun is not taken for complete.
    pub(crate) fn repeat_findings(&self, bucket: &str) {
        for loss in finding_kinds().filter(|loss| self.contains(Mark::Finding(bucket, *loss))) {
            let detail = "see the report of the interrupted run, which restored this bucket";
            match loss {
                Some(loss) => self.session.lose(loss, bucket, None, detail.to_owned()),
                None => self.session.fail(bucket, None, format!("not everything was restored; {detail}")),
            }
        }
    }

    /// Deletes the journal, because the restore has finished.
    pub fn close(self) {
        if let Some(directory) = self.writable_directory() {
            let _ = fs::remove_dir_all(directory);
        }
    }

    fn writable_directory(&self) -> Option<&PathBuf> {
        self.directory.as_ref().filter(|_| !self.session.options.dry_run)
    }
}
