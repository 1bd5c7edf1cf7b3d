//! Restores the current objects as files named `BUCKET/KEY`. No key leads outside the directory.

use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::object::{hex, unhex};

use super::{Context, Restore, files};
use crate::backup::entry::{StoredItem, StoredVersion};
use crate::error::{Error, Result};
use crate::loss::Loss;

const NAME_MAX_BYTES: usize = 255;
/// The length of the hash that follows a tilde in a substitute name.
const HASH_BYTES: usize = 8;
const SUBSTITUTE_MAX_CHARS: usize = 50;

impl Restore {
    /// Restores into a directory, which must exist unless this is a dry run. The files are not synced.
    pub async fn write_directory(&self, root: &Path) {
        let session = &self.context.session;
        for (bucket, _) in self.buckets() {
            let work = async {
                let mut paths = Paths::default();
                let assign = |versions: &mut Vec<StoredVersion>| {
                    let current = versions.pop().filter(|current| current.etag.is_some());
                    *versions = Vec::from_iter(current);
                    let Some(current) = versions.first_mut() else {
                        return PathBuf::new();
                    };
                    current.annotations.clear();
                    self.assign_path(&mut paths, bucket, current)
                };
                let keys = self.sort_keys(bucket, assign).await?;
                self.run_keys(keys, |mut versions, path| {
                    session.progress().done += 1;
                    let version = versions.remove(0);
                    let file = File {
                        context: self.context.clone(),
                        bucket: bucket.clone(),
                        root: root.to_owned(),
                        path,
                        is_directory: is_directory(&version),
                        version,
                    };
                    Box::pin(file.restore())
                })
                .await
            };
            self.conclude(bucket, session.unless_stopped(work).await);
            if !self.ranges::<StoredItem>(bucket).is_empty() {
                session.note("K2V items can be restored only into a store.");
            }
        }
    }

    /// The relative path of an object. Reports it if it is not `BUCKET/KEY`.
    fn assign_path(&self, paths: &mut Paths, bucket: &str, version: &StoredVersion) -> PathBuf {
        let is_directory = is_directory(version);
        let name = format!("{bucket}/{}", version.key);
        let name = &name[..name.len() - usize::from(is_directory)];
        let path = paths.assign(name, is_directory);
        if path != name {
            let context = &self.context;
            context.log(bucket, Some(&version.key), format!("restored as {path:?}"));
            let note = "Some keys are not valid paths, and were given the names that are printed on standard error.";
            context.session.note(note);
        }
        path.into()
    }
}

fn is_directory(version: &StoredVersion) -> bool {
    version.size == 0 && version.key.ends_with('/')
}

/// Assigns distinct relative paths to names, which must arrive in byte order.
#[derive(Default)]
struct Paths {
    /// The earlier files whose names are prefixes of the last name.
    files: Vec<String>,
}

impl Paths {
    fn assign(&mut self, name: &str, is_directory: bool) -> String {
        self.files.retain(|file| name.starts_with(file.as_str()));
        let mut components = Vec::new();
        let mut start = 0;
        for component in name.split('/') {
            let end = start + component.len();
            let is_taken = self.files.iter().any(|file| file.len() == end);
            components.push(if is_taken || !is_plain(component) {
                substitute(component, end < name.len() || is_directory)
            } else {
                component.to_owned()
            });
            start = end + 1;
        }
        self.files.extend((!is_directory).then(|| name.to_owned()));
        components.join("/")
    }
}

/// Whether a name is a valid file name that cannot be the substitute of another one.
fn is_plain(name: &str) -> bool {
    let has_hash = name.rsplit_once('~').is_some_and(|(_, hash)| unhex::<HASH_BYTES>(hash).is_some());
    !matches!(name, "" | "." | "..") && name.len() <= NAME_MAX_BYTES && !name.contains('\0') && !has_hash
}

fn substitute(name: &str, is_directory: bool) -> String {
    let identity = format!("{name}{}", if is_directory { "/" } else { "" });
    let hash = Checksum::of(Algorithm::Sha256, identity.as_bytes()).to_bytes();
    let start: String = name.chars().filter(|character| *character != '\0').take(SUBSTITUTE_MAX_CHARS).collect();
    format!("{start}~{}", hex(&hash[..HASH_BYTES]))
}

/// The restore of one object.
struct File {
    context: Context,
    bucket: String,
    root: PathBuf,
    /// Relative to the root.
    path: PathBuf,
    is_directory: bool,
    version: StoredVersion,
}

impl File {
    async fn restore(self) -> Result<()> {
        if self.context.check_stored(&self.bucket, &self.version)
            && let Err(error) = self.write().await
            && !self.context.session.stop.is_cancelled()
        {
            self.context.report_version(&self.bucket, &self.version, &error.to_string());
        }
        Ok(())
    }

    async fn write(&self) -> Result<()> {
        let session = &self.context.session;
        let version = &self.version;
        let path = self.root.join(&self.path);
        if !session.options.overwrite
            && let Ok(existing) = path.symlink_metadata()
        {
            let is_copy = if self.is_directory {
                existing.is_dir()
            } else {
                files::is_copy(&path, &existing, version, &self.context.repository)
                    .await
                    .map_err(|cause| Error::Other(format!("cannot compare {path:?} with the snapshot: {cause}")))?
            };
            if is_copy {
                session.count(|counts| counts.unchanged += 1)
            } else {
                session.lose(
                    Loss::Conflicts,
                    &self.bucket,
                    Some(&version.key),
                    "not copied: another file has this name".to_owned(),
                )
            }
            return Ok(());
        }
        if !session.options.dry_run
            && let Some(mut file) = self.create().map_err(|error| self.error(&error))?
        {
            let _permit = session.stream_permit(version.size).await;
            let mut reader = self.context.repository.body(&version.body, 0..version.size);
            loop {
                match reader.chunk().await {
                    Ok(Some(bytes)) => file.as_file_mut().write_all(&bytes).map_err(|error| self.error(&error))?,
                    Ok(None) => break,
                    Err(error @ Error::Corrupt(_)) => return self.context.require_snapshot().await.and(Err(error)),
                    Err(error) => return Err(self.context.halt(&error)),
                }
            }
            file.as_file().set_modified(files::modification_time(version)).map_err(|error| self.error(&error))?;
            let result = if session.options.overwrite {
                file.persist(&path).map(drop).map_err(io::Error::from)
            } else {
                files::persist_new(file, &path)
            };
            result.map_err(|error| self.error(&error))?;
        }
        session.preview(&self.bucket, &version.key, Some(&version.entry()));
        session.count(|counts| (counts.versions, counts.bytes) = (counts.versions + 1, counts.bytes + version.size));
        Ok(())
    }

    /// Creates the directories without following symbolic links, and a temporary file unless the object is a directory.
    fn create(&self) -> io::Result<Option<NamedTempFile>> {
        let mut directory = self.root.clone();
        for name in self.path.parent().filter(|_| !self.is_directory).unwrap_or(&self.path) {
            directory.push(name);
            let exists = || directory.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
            // Another task may create the directory at the same time.
            if !exists()
                && let Err(error) = std::fs::create_dir(&directory)
                && !exists()
            {
                return Err(if error.kind() == ErrorKind::AlreadyExists {
                    io::Error::other(format!("{directory:?} is a file or a symbolic link; move it away"))
                } else {
                    error
                });
            }
        }
        (!self.is_directory).then(|| NamedTempFile::with_prefix_in(".trellis-restore-", &directory)).transpose()
    }

    /// Converts an error, and ends the run if the error concerns the entire disk.
    fn error(&self, cause: &io::Error) -> Error {
        let message = format!("cannot write {:?}: {cause}", self.root.join(&self.path));
        let is_general =
            [ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::ReadOnlyFilesystem].contains(&cause.kind());
        if is_general || !self.root.is_dir() {
            self.context.halt(&Error::Other(format!("{message}; check the disk, and run the command again")))
        } else {
            Error::Other(message)
        }
    }
}
