//! Stores bodies in the packs of a run.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};
use trellis_env::hex::hex;
use trellis_locks::Mutex;

use super::key::stored_bytes;
use super::writer::{Age, PACK_MAX_BYTES};
use super::{Extent, Run};
use crate::error::Result;

/// A smaller extent is relocated once for each of its users, which limits the memory of [`Relocations`].
const SHARED_MIN_BYTES: u64 = 16 << 10;

/// The new places of the extents that a run has relocated, so that the copies of an object keep sharing them.
pub(super) type Relocations = Mutex<BTreeMap<Extent, Arc<OnceCell<Extent>>>>;

/// Stores one body. Dropping it leaves at most unreferenced packs.
pub(crate) struct BodyWriter {
    run: Run,
    /// The expected bytes that are not in `extents` yet.
    remaining: u64,
    buffer: Vec<u8>,
    extents: Vec<Extent>,
    hash: digest::Context,
    _permit: Option<OwnedSemaphorePermit>,
}

impl BodyWriter {
    pub(super) fn new(run: Run, size: u64, permit: Option<OwnedSemaphorePermit>) -> BodyWriter {
        BodyWriter {
            run,
            remaining: size,
            buffer: Vec::new(),
            extents: Vec::new(),
            hash: digest::Context::new(&digest::SHA256),
            _permit: permit,
        }
    }

    pub(crate) async fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        self.hash.update(bytes);
        while !bytes.is_empty() {
            if self.buffer.is_empty() {
                self.buffer.reserve_exact(stored_bytes(self.remaining.min(PACK_MAX_BYTES as u64) as usize));
            }
            let (head, rest) = bytes.split_at(bytes.len().min(PACK_MAX_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(head);
            bytes = rest;
            if self.buffer.len() == PACK_MAX_BYTES {
                self.store().await?;
            }
        }
        Ok(())
    }

    /// The hash of the bytes so far, in hexadecimal.
    pub(crate) fn sha256(&self) -> String {
        hex(self.hash.clone().finish().as_ref())
    }

    /// Returns the location of the body, which is durable after the next checkpoint or snapshot.
    pub(crate) async fn finish(mut self) -> Result<Vec<Extent>> {
        if !self.buffer.is_empty() {
            self.store().await?;
        }
        Ok(self.extents)
    }

    async fn store(&mut self) -> Result<()> {
        self.run.wait_for_capacity().await?;
        self.remaining = self.remaining.saturating_sub(self.buffer.len() as u64);
        self.extents.push(self.run.append(std::mem::take(&mut self.buffer), Age::New));
        Ok(())
    }
}

impl Run {
    /// Moves the parts of a body that are in retired packs to new ones, and updates its extents. Fails if they are damaged.
    pub(crate) async fn relocate(&self, extents: &mut [Extent]) -> Result<()> {
        for extent in extents.iter_mut().filter(|extent| !self.can_reuse_body(&[**extent])) {
            let old = *extent;
            let copy = if old.length() >= SHARED_MIN_BYTES {
                Arc::clone(self.relocations().lock().entry(old).or_default())
            } else {
                Arc::default()
            };
            *extent = *copy.get_or_try_init(|| self.copy_extent(old)).await?;
        }
        Ok(())
    }

    /// Stores the data of an extent again, in a pack for old data.
    async fn copy_extent(&self, extent: Extent) -> Result<Extent> {
        let _memory = self.body(extent.length()).await;
        let mut reader = self.repository().body(&[extent], 0..extent.length());
        let mut data = Vec::with_capacity(stored_bytes(extent.length() as usize));
        while let Some(chunk) = reader.chunk().await? {
            data.extend_from_slice(&chunk);
        }
        self.wait_for_capacity().await?;
        Ok(self.append(data, Age::Old))
    }
}
