//! The parameters of a run.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use trellis_s3api::checksum::{Algorithm, Checksum};

use crate::error::Error;
use crate::loss::Loss;
use crate::profile::read_text;

/// A store, or one of its buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// The name of the store's profile.
    pub profile: String,
    /// The bucket; `None` for all buckets.
    pub bucket: Option<String>,
}

impl Location {
    /// Parses `PROFILE[/BUCKET]`.
    pub fn parse(text: &str) -> Result<Location, String> {
        let name = text.strip_suffix('/').unwrap_or(text);
        let (profile, bucket) = name.split_once('/').map_or((name, None), |(profile, bucket)| (profile, Some(bucket)));
        if profile.is_empty() || profile.contains(':') || bucket == Some("") {
            return Err("expected PROFILE or PROFILE/BUCKET, with a profile from ~/.aws/config".to_owned());
        }
        if bucket.is_some_and(|bucket| bucket.contains('/')) {
            return Err("only entire buckets can be mirrored; remove the prefix after the bucket".to_owned());
        }
        Ok(Location { profile: profile.to_owned(), bucket: bucket.map(str::to_owned) })
    }
}

/// A key for SSE-C.
#[derive(Clone)]
pub struct CustomerKey([u8; 32]);

impl CustomerKey {
    /// Reads a file that contains the 32 bytes of a key, or their Base64 or hexadecimal encoding.
    pub fn read(path: &Path) -> Result<CustomerKey, Error> {
        let error = |cause: String| Error::Other(format!("cannot read the SSE-C key {}: {cause}", path.display()));
        let bytes = std::fs::read(path).map_err(|cause| error(cause.to_string()))?;
        CustomerKey::decode(&bytes)
            .ok_or_else(|| error("expected 32 bytes, raw or in Base64 or hexadecimal".to_owned()))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<CustomerKey> {
        let text = bytes.trim_ascii();
        let base64 = base64_simd::STANDARD.decode_to_vec(text).unwrap_or_default();
        let raw = [bytes, text, base64.as_slice()].into_iter().find_map(|key| <[u8; 32]>::try_from(key).ok());
        let hex = || trellis_s3api::object::unhex(std::str::from_utf8(text).ok()?);
        raw.or_else(hex).map(CustomerKey)
    }

    pub(crate) fn headers(&self) -> [(&'static str, String); 3] {
        [
            ("x-amz-server-side-encryption-customer-algorithm", "AES256".to_owned()),
            ("x-amz-server-side-encryption-customer-key", base64_simd::STANDARD.encode_to_string(self.0)),
            ("x-amz-server-side-encryption-customer-key-md5", Checksum::of(Algorithm::Md5, &self.0).to_base64()),
        ]
    }
}

impl fmt::Debug for CustomerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CustomerKey")
    }
}

/// How a run treats the destination. The command's help describes each option.
#[derive(Debug, Clone)]
pub struct Options {
    pub dry_run: bool,
    pub verify: bool,
    pub backup: bool,
    pub overwrite: bool,
    pub delete: bool,
    pub allow_empty_source: bool,
    pub quick: bool,
    pub accepted: BTreeSet<Loss>,
    /// The rate limit, in bytes per second.
    pub bytes_per_s: Option<u64>,
    /// The number of keys that are processed concurrently.
    pub concurrency: u32,
    /// The number of retries after a temporary error.
    pub retries: u32,
    pub customer_keys: Vec<CustomerKey>,
    /// Buckets and keys that are looked up although no listing shows them; `None` if the user has not searched for any.
    pub extra_keys: Option<BTreeSet<(String, String)>>,
    /// Where runs record their copies. Without it, a run cannot tell an outdated copy from a conflict.
    pub ledger_directory: Option<PathBuf>,
}

impl Options {
    /// The default of [`Options::concurrency`].
    pub const CONCURRENCY: u32 = 16;
    /// The default of [`Options::retries`]. They take about three minutes, which outlasts the restart of a home router.
    pub const RETRIES: u32 = 10;

    /// Adds the keys in a file whose lines are `BUCKET/KEY`.
    pub fn read_extra_keys(&mut self, path: &Path) -> Result<(), Error> {
        let text = read_text(path)?.ok_or_else(|| Error::Other(format!("{} does not exist", path.display())))?;
        let extra_keys = self.extra_keys.get_or_insert_default();
        for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.is_empty()) {
            let names = line.strip_prefix("./").unwrap_or(line).split_once('/');
            let Some((bucket, key)) = names.filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty()) else {
                let message = format!("{}, line {}: expected BUCKET/KEY, found {line:?}", path.display(), index + 1);
                return Err(Error::Other(message));
            };
            extra_keys.insert((bucket.to_owned(), key.to_owned()));
        }
        Ok(())
    }

    /// Whether values in the destination may be replaced or deleted even if they are not copies.
    pub(crate) fn overwrites(&self) -> bool {
        self.overwrite || self.backup
    }

    pub(crate) fn accepts(&self, loss: Loss) -> bool {
        self.accepted.contains(&loss)
    }
}

impl Default for Options {
    fn default() -> Self {
        Options {
            dry_run: false,
            verify: false,
            backup: false,
            overwrite: false,
            delete: false,
            allow_empty_source: false,
            quick: false,
            accepted: BTreeSet::new(),
            bytes_per_s: None,
            concurrency: Options::CONCURRENCY,
            retries: Options::RETRIES,
            customer_keys: Vec::new(),
            extra_keys: None,
            ledger_directory: None,
        }
    }
}
