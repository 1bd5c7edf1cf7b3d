//! Tracks which nodes run a release that can repeat a write, while a cluster is upgraded.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_locks::Mutex;

use super::Endpoint;

/// The guarantee that a node gives for the writes that it coordinates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Release {
    /// A write takes effect at most once.
    Current,
    /// Version 0.5, in which an unconditional write that loses a race can take effect again.
    Repeating,
}

impl Release {
    /// The release of the binary that printed this for `--version`.
    pub(crate) fn of(version: &[u8]) -> Self {
        match version.starts_with(b"trellis 0.5.") {
            true => Release::Repeating,
            false => Release::Current,
        }
    }
}

/// The release behind each endpoint, which is the current one by default. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Releases(Arc<Mutex<BTreeMap<String, Release>>>);

impl Releases {
    pub(crate) fn set(&self, endpoint: &Endpoint, release: Release) {
        self.0.lock().insert(endpoint.0.clone(), release);
    }

    pub(super) fn get(&self, endpoint: &Endpoint) -> Release {
        self.0.lock().get(&endpoint.0).copied().unwrap_or(Release::Current)
    }
}
