//! The place of a repository, as a set of named, immutable files.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use trellis_env::Env;

use super::directory::Directory;
use super::format::FILE_MAX_BYTES;
use super::names::HEADER;
use super::prefix::Prefix;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::options::Options;
use crate::profile::Profile;
use crate::session::Session;

/// The next step if the destination is full. It must name no retention, because any could delete snapshots that the
/// schedule keeps.
pub(super) const FULL_ADVICE: &str = "earlier snapshots are unaffected; enlarge the destination, or free the space of failed runs \
                                      with `trellis backup prune`, which keeps all snapshots unless you pass --keep-daily";

/// A repository as the user names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    Directory(PathBuf),
    /// The prefix has no slash at its end.
    Bucket {
        profile: String,
        bucket: String,
        prefix: String,
    },
}

impl Address {
    /// Parses a path that starts with `/`, `./` or `../`, or `PROFILE/BUCKET[/PREFIX]`.
    pub fn parse(text: &str) -> std::result::Result<Address, String> {
        let is_special = |part: &str| ["", ".", ".."].contains(&part);
        let parts: Vec<&str> = text.trim_end_matches('/').split('/').collect();
        match parts.as_slice() {
            [first, ..] if is_special(first) && !text.is_empty() => Ok(Address::Directory(text.into())),
            [profile, bucket, prefix @ ..]
                if !profile.contains([':', '~']) && !parts.iter().copied().any(is_special) =>
            {
                Ok(Address::Bucket {
                    profile: (*profile).to_owned(),
                    bucket: (*bucket).to_owned(),
                    prefix: prefix.join("/"),
                })
            }
            _ => Err("expected a directory that starts with / or ./, or PROFILE/BUCKET[/PREFIX]".to_owned()),
        }
    }

    /// The name of the store's profile.
    pub fn profile(&self) -> Option<&str> {
        match self {
            Address::Directory(_) => None,
            Address::Bucket { profile, .. } => Some(profile),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Directory(path) => write!(f, "{}", path.display()),
            Address::Bucket { profile, bucket, prefix } => {
                f.write_str(format!("{profile}/{bucket}/{prefix}").trim_end_matches('/'))
            }
        }
    }
}

/// A directory or a bucket prefix, which need not contain a repository.
#[derive(Clone)]
pub struct Destination {
    pub(super) session: Arc<Session>,
    pub(super) address: Arc<Address>,
    backend: Backend,
}

#[derive(Clone)]
enum Backend {
    Directory(Arc<Directory>),
    Prefix(Arc<Prefix>),
}

async fn on_thread<T: Send + 'static>(
    directory: &Arc<Directory>,
    name: &str,
    work: impl FnOnce(&Directory, &str) -> Result<T> + Send + 'static,
) -> Result<T> {
    let directory = Arc::clone(directory);
    let name = name.to_owned();
    let result = tokio::task::spawn_blocking(move || work(&directory, &name)).await;
    result.map_err(|cause| Error::Other(format!("an access to the repository was interrupted: {cause}")))?
}

impl Destination {
    /// `profile` is the one that the address names.
    pub fn new(env: &Env, address: &Address, profile: Option<&Profile>, options: Options) -> Result<Destination> {
        Destination::in_session(&Arc::new(Session::new(env.clone(), options)), address, profile)
    }

    pub(crate) fn in_session(
        session: &Arc<Session>,
        address: &Address,
        profile: Option<&Profile>,
    ) -> Result<Destination> {
        let backend = match (address, profile) {
            (Address::Directory(path), _) => Backend::Directory(Arc::new(Directory::new(path))),
            (Address::Bucket { .. }, None) => return Err(Error::Other(format!("{address} needs a profile"))),
            (Address::Bucket { bucket, prefix, .. }, Some(profile)) => Backend::Prefix(Arc::new(Prefix {
                client: Client::s3(session, profile)?,
                bucket: bucket.clone(),
                prefix: format!("{prefix}/").trim_start_matches('/').to_owned(),
            })),
        };
        let session = Arc::clone(session);
        let address = Arc::new(address.clone());
        Ok(Destination { session, address, backend })
    }

    pub(super) fn contains(&self, file: &Path) -> bool {
        matches!(&self.backend, Backend::Directory(directory) if directory.contains(file))
    }

    /// Makes later calls fail if the repository with this header is unmounted.
    pub(super) fn bind(&self, header: Option<Bytes>) {
        if let Backend::Directory(directory) = &self.backend {
            let _ = directory.header.set(header);
        }
    }

    /// A file's name in messages.
    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.address.to_string().trim_end_matches('/'))
    }

    pub(super) fn damage(&self, name: &str, state: &str) -> Error {
        Error::Corrupt(format!("{} is {state}", self.path(name)))
    }

    pub(super) async fn create(&self) -> Result<()> {
        match &self.backend {
            Backend::Directory(directory) => on_thread(directory, "", |directory, _| directory.create()).await,
            Backend::Prefix(prefix) => prefix.create().await,
        }
    }

    /// Fails if the destination does not respond, or its disk has been removed.
    pub(super) async fn require_presence(&self) -> Result<()> {
        self.get(HEADER, None).await.map(drop)
    }

    /// A warning if the destination keeps deleted files indefinitely.
    pub(super) async fn versioning_note(&self) -> Option<String> {
        match &self.backend {
            Backend::Directory(_) => None,
            Backend::Prefix(prefix) => Box::pin(prefix.versioning_note()).await,
        }
    }

    /// Writes a file atomically and durably.
    pub(super) async fn put(&self, name: &str, content: Bytes) -> Result<()> {
        match &self.backend {
            Backend::Directory(directory) => {
                on_thread(directory, name, move |directory, name| directory.put(name, &content)).await
            }
            Backend::Prefix(prefix) => Box::pin(prefix.put(name, content)).await,
        }
    }

    /// Removes a file from this machine's cache, so that the next read tests the disk. That read reports any error.
    pub(super) async fn evict(&self, name: &str) {
        if let Backend::Directory(directory) = &self.backend {
            let _ = on_thread(directory, name, Directory::evict).await;
        }
    }

    /// Reads a file, or as much of a range as it has; `None` if it does not exist.
    pub(super) async fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        match &self.backend {
            Backend::Directory(directory) => {
                let range = range.unwrap_or(0..FILE_MAX_BYTES as u64);
                let content = on_thread(directory, name, move |directory, name| directory.get(name, range)).await?;
                self.session.throttle(content.as_ref().map_or(0, Bytes::len)).await;
                Ok(content)
            }
            Backend::Prefix(prefix) => Box::pin(prefix.get(name, range)).await,
        }
    }

    /// The names and sizes of the files below a top-level directory.
    pub(super) async fn list(&self, area: &str) -> Result<Vec<(String, u64)>> {
        match &self.backend {
            Backend::Directory(directory) => on_thread(directory, area, Directory::list).await,
            Backend::Prefix(prefix) => Box::pin(prefix.list(area)).await,
        }
    }

    /// Deletes a file if it exists.
    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        match &self.backend {
            Backend::Directory(directory) => on_thread(directory, name, Directory::delete).await,
            Backend::Prefix(prefix) => Box::pin(prefix.delete(name)).await,
        }
    }
}
