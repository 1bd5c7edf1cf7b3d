//! Recognises the files of backup repositories among the objects of a bucket. A snapshot of all buckets omits them, because
//! two clusters that back up to each other would otherwise fill each other.
//!
//! Only keys that have the exact form of such a file are omitted, so a client that plants a header hides nothing else.

use std::collections::HashMap;

use hyper::Method;

use crate::backup::repository::{HEADER, is_header, repository_prefix};
use crate::bucket::Bucket;
use crate::error::{Error, Result};
use crate::loss::Loss;

const HEADER_MAX_BYTES: usize = 4 << 10;
const CACHED_PREFIXES_MAX: usize = 1000;

/// Whether each prefix that was examined has a repository.
#[derive(Default)]
pub(super) struct Repositories(HashMap<String, bool>);

impl Repositories {
    /// Whether a key is a file of a repository. Reports each repository as a loss.
    pub(super) async fn contain(&mut self, bucket: &Bucket, key: &str) -> Result<bool> {
        // In the order of keys, the header follows the packs and the catalogue.
        if let Some(prefix) = key.strip_suffix(HEADER) {
            return Ok(self.0.get(prefix) == Some(&true));
        }
        let Some(prefix) = repository_prefix(key) else {
            return Ok(false);
        };
        if let Some(is_repository) = self.0.get(prefix) {
            return Ok(*is_repository);
        }
        let header_key = format!("{prefix}{HEADER}");
        let call = bucket.call("GetObject", Method::GET).key(&header_key);
        let is_repository = match bucket.client.send(call.response_max_bytes(HEADER_MAX_BYTES)).await {
            Ok(reply) => is_header(&reply.body),
            Err(error) if error.is_final_rejection() || matches!(error, Error::TooLarge(_)) => false,
            Err(error) => {
                // If the store responds, only the header is unreadable, and the files are copied like other objects.
                Box::pin(bucket.look_up(&header_key)).await.map_err(|_| error)?;
                false
            }
        };
        if is_repository {
            let name = &bucket.name;
            let detail = format!(
                "the files of this repository are omitted; pass --exclude {name} or --accept-loss {}, and back up the \
                 bucket separately if you need them",
                Loss::Repositories
            );
            let session = &bucket.client.session;
            session.lose(Loss::Repositories, name, Some(&header_key), detail);
        }
        if self.0.len() == CACHED_PREFIXES_MAX {
            self.0.clear();
        }
        self.0.insert(prefix.to_owned(), is_repository);
        Ok(is_repository)
    }
}
