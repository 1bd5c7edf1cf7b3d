//! Creating a repository, and checking its format and its key.

use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use trellis_env::hex::hex;

use super::format::{FORMAT, Header};
use super::names::{HEADER, RECORDS, parse_record};
use super::{Destination, Key, Repository, split_damage};
use crate::error::{Error, Result};

/// The number of records on which a key is tried if it does not match the header.
const KEY_TRIALS_MAX: usize = 8;

/// What [`Repository::init`] has created.
#[derive(Debug, Serialize)]
pub struct InitReport {
    pub created: bool,
    pub key_created: bool,
    pub notes: Vec<String>,
}

impl Repository {
    /// Creates a repository, and its key unless the file exists. In an existing repository, it only replaces a damaged header.
    pub async fn init(destination: Destination, key_file: &Path) -> Result<InitReport> {
        let address = &destination.address;
        let env = &destination.session.env;
        let key = key_file.exists().then(|| Key::read(key_file)).transpose()?;
        destination.create().await?;
        if destination.contains(key_file) {
            return Err(Error::Other(format!(
                "the key file is inside {address}, so anyone who has the disk could read the backup; choose another place"
            )));
        }
        let records = destination.list(RECORDS).await?;
        let has_records = records.iter().any(|(name, _)| parse_record(name).is_some());
        let exists = has_records || destination.get(HEADER, None).await?.is_some();
        let mut report = InitReport { created: !exists, key_created: key.is_none(), notes: Vec::new() };
        let key = match key {
            Some(key) => key,
            None if exists => {
                return Err(Error::Other(format!(
                    "{address} already has a repository, but {} does not exist; pass the repository's key file",
                    key_file.display()
                )));
            }
            None => Key::create(env, key_file)?,
        };
        if !exists || !Repository::open(destination.clone(), key.clone()).await?.has_header {
            let id = hex(&env.random_id());
            let header = Header { format: FORMAT, key_check: key.check(&id), id };
            let text = serde_json::to_string(&header).expect("a header is valid JSON") + "\n";
            destination.put(HEADER, text.into()).await?;
        }
        report.notes.extend(destination.versioning_note().await);
        Ok(report)
    }

    /// Opens an existing repository.
    pub async fn open(destination: Destination, key: Key) -> Result<Repository> {
        let address = Arc::clone(&destination.address);
        let stored = split_damage(destination.get(HEADER, None).await)?.unwrap_or_default();
        let header: Option<Header> = stored.as_ref().and_then(|stored| serde_json::from_slice(stored).ok());
        if let Some(Header { format, .. }) = header.as_ref().filter(|header| header.format > FORMAT) {
            return Err(Error::Other(format!(
                "{address} has the backup format {format}, but this version reads only format {FORMAT}; upgrade trellis"
            )));
        }
        let has_header = header.as_ref().is_some_and(|header| header.key_check == key.check(&header.id));
        let repository =
            Repository { destination, key, has_header, cache: Arc::default(), unmarked_damage: Arc::default() };
        if !has_header {
            let roots = repository.records().await?.roots();
            let mut is_key_valid = false;
            for root in roots.iter().rev().take(KEY_TRIALS_MAX) {
                is_key_valid = is_key_valid || split_damage(repository.record(*root).await)?.is_ok();
            }
            if !is_key_valid {
                return Err(Error::Other(if header.is_some() || !roots.is_empty() {
                    format!("wrong key for the repository {address}; pass the key file with which it was created")
                } else if stored.is_some() {
                    format!("{address} has no snapshots, and its file `{HEADER}` is not valid; choose another location")
                } else {
                    format!(
                        "there is no repository at {address}; check the name and that its disk is mounted, or create \
                         one with `trellis backup init`"
                    )
                }));
            }
        }
        repository.destination.bind(stored.filter(|_| has_header));
        Ok(repository)
    }

    pub(super) fn require_header(&self) -> Result<()> {
        self.has_header.then_some(()).ok_or_else(|| {
            let path = self.destination.path(HEADER);
            Error::Other(format!(
                "{path} is missing or corrupt; run `trellis backup init` with the same key file to replace it"
            ))
        })
    }
}
