//! The keys that MinIO hides.
//!
//! MinIO stores an object as a directory, and its listings do not descend into one. If `a/b` is a key, no prefix lists
//! `a/b/c`, although GET finds it. Only its current version can be discovered, and only by its name.

use hyper::Method;

use super::{CURRENT_VERSION, Entry, read_page};
use crate::bucket::Bucket;
use crate::error::{Error, Result};

impl Bucket {
    /// Whether a listing omits this key even if the key is its prefix.
    pub(super) async fn hides(&self, key: &str) -> Result<bool> {
        match key.rsplit_once('/') {
            Some((parent, name)) if self.is_minio() && !parent.is_empty() && !name.is_empty() => {
                Ok(self.newest_listed(parent).await?.is_some() || self.hidden_version(parent).await?.is_some())
            }
            Some(_) | None => Ok(false),
        }
    }

    /// The current version of a hidden key, unless that is a delete marker.
    pub(crate) async fn hidden_version(&self, key: &str) -> Result<Option<Entry>> {
        // MinIO answers a request for one entry by reading the object that the prefix names.
        let call = self.call("ListObjectsV2", Method::GET).query("list-type", "2");
        let call = call.query("encoding-type", "url").query("max-keys", "1");
        let page = read_page(&self.client.send(call.query("prefix", key)).await?, false)?;
        if let Some((_, entry, _)) = page.entries.into_iter().find(|(listed, ..)| listed == key) {
            let version = CURRENT_VERSION.into();
            return Ok(Some(Entry { version, ..entry }));
        }
        // The copy of an absent key may be deleted, so its absence must be certain.
        match self.client.send(self.call("HeadObject", Method::HEAD).key(key)).await {
            Ok(_) => Err(Error::Changed),
            Err(error) if error.has_status(&[404, 405]) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
