//! Serialises a coordinator's conditional operations on each key, so that they queue instead of competing for ballots.

use std::hash::{DefaultHasher, Hash, Hasher};

use tokio::sync::{Mutex, MutexGuard};

/// Per-key locks over a fixed number of stripes. Keys that share a stripe only wait longer.
pub struct KeyLocks {
    stripes: Vec<Mutex<()>>,
}

impl Default for KeyLocks {
    fn default() -> Self {
        Self::new()
    }
}

impl KeyLocks {
    pub fn new() -> Self {
        const STRIPES: usize = 1024;
        KeyLocks { stripes: (0..STRIPES).map(|_| Mutex::new(())).collect() }
    }

    /// Locks a key until the guard is dropped.
    pub async fn lock(&self, key: &[u8]) -> MutexGuard<'_, ()> {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let stripes = self.stripes.len() as u64;
        // The remainder is below the number of stripes, so it is an index.
        self.stripes[(hasher.finish() % stripes) as usize].lock().await
    }
}
