//! The last step of `--verify`, which compares what clients see: ListObjectsV2, and reads without a version ID.
//!
//! It does not depend on the listings from which the copies were planned, and so finds the keys that those omit.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use futures_util::future::try_join;
use futures_util::{TryStreamExt, stream};

use crate::bucket::Version;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::listing::{CURRENT_VERSION, Entry, KeyVersions, Merge, Sorter};
use crate::report::Phase;
use crate::settings::is_record_key;

fn digest(key: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key)
}

fn current(entries: &[Entry]) -> Option<Entry> {
    let version = CURRENT_VERSION.into();
    Some(Entry { version, ..entries.last()?.clone() })
}

impl Job {
    /// Excludes a key from the comparison, because the report already states why it differs.
    pub(crate) fn excuse(&self, key: &str) {
        if self.options().verify {
            self.excused_keys.lock().insert(digest(key));
        }
    }

    /// Checks that the destination shows the objects that the source showed before the run.
    pub(crate) async fn compare_visible(&self, originals: Sorter) -> Result<()> {
        self.session.start_phase(&self.source.name, Phase::Listing, 0);
        let mut keys = Merge::new(originals, self.destination.list_current().await?, Vec::new())?;
        let keys = stream::iter(std::iter::from_fn(move || keys.next_key().transpose()));
        keys.try_for_each_concurrent(self.options().concurrency as usize, |listed| self.check_visible(listed)).await
    }

    async fn check_visible(&self, listed: KeyVersions) -> Result<()> {
        if is_record_key(&listed.key) || self.excused_keys.lock().contains(&digest(&listed.key)) {
            return Ok(());
        }
        let mut retry = 0;
        let difference = loop {
            match self.visible_difference(&listed).await {
                Err(error) if error.is_temporary() && retry < self.options().retries => {
                    self.session.back_off(retry).await
                }
                Err(error) if error.is_temporary() => return Err(error),
                Err(error) => break Some(error.to_string()),
                Ok(difference) => {
                    break difference
                        .map(|detail| format!("{detail}; run the command again, or check the key with an S3 client"));
                }
            }
            retry += 1;
        };
        if let Some(detail) = difference {
            self.fail(Some(&listed.key), detail);
        }
        Ok(())
    }

    async fn visible_difference(&self, listed: &KeyVersions) -> Result<Option<&'static str>> {
        let key = listed.key.as_str();
        let Some(original) = current(&listed.source) else {
            let is_deleted = self.destination.is_versioned()
                && self.destination.look_up(key).await?.0.last().is_some_and(Entry::is_marker);
            return Ok(is_deleted.then_some("the destination lists the object despite its delete marker"));
        };
        let difference = match current(&listed.destination) {
            None => "ListObjectsV2 shows the object in the source, but not in the destination",
            Some(copy) => match self.reads_alike(key, [&original, &copy]).await {
                Ok(true) => return Ok(None),
                Ok(false) | Err(Error::Changed) => "the current object differs between the stores",
                Err(error) => return Err(error),
            },
        };
        // An object that has changed since the start of the run is left to the next one.
        let state = |entry: Entry| (entry.etag, entry.modified_ms / 1000);
        let is_unchanged = self.source.hidden_version(key).await?.map(state) == Some(state(original));
        Ok(is_unchanged.then_some(difference))
    }

    /// Whether reads without a version ID return equal content. The versions themselves have been compared already.
    async fn reads_alike(&self, key: &str, entries: [&Entry; 2]) -> Result<bool> {
        let [original, copy] = entries.map(|entry| Version { key, entry });
        if original.entry.size != copy.entry.size {
            return Ok(false);
        } else if !self.source.is_versioned() && !self.destination.is_versioned() {
            return Ok(true);
        }
        match try_join(self.source.head(original), self.destination.head(copy)).await? {
            (Some(expected), Some(actual)) if expected.etag != actual.etag => {
                let _permit = self.session.stream_permit(original.entry.size).await;
                let (expected, actual) = try_join(self.source.hash(original), self.destination.hash(copy)).await?;
                Ok(expected == actual)
            }
            _ => Ok(true),
        }
    }
}
