//! The replica's side of a [search](super): dividing the scanned rows into chunks.

use alloc::vec::Vec;
use core::marker::PhantomData;

use blake2::digest::consts::U16;
use blake2::{Blake2b, Digest as _};
use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::layout::row_digest;
use crate::register::{Accepted, Content};

/// A range of keys on one replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Chunk<K, M> {
    /// The first key, inclusive.
    pub from: K,
    /// The end, exclusive; `None` at the end of the range.
    pub end: Option<K>,
    /// The hash of the keys, ballots and operation IDs of all rows, or `None` if the chunk needs a repair.
    pub digest: Option<[u8; 16]>,
    /// The live rows that match the filter, in key order.
    pub matches: Vec<(K, M)>,
}

/// Whether a chunk should start at this key, which is true of one key in 256.
///
/// The result depends only on the key, so replicas that differ in one row still have all other chunks in common. Safety
/// does not depend on where chunks start.
pub fn is_boundary(key: &[u8]) -> bool {
    // FNV-1a, followed by a multiplication that carries the last bytes into the top bits.
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let hash = key.iter().fold(0xcbf2_9ce4_8422_2325, step);
    (hash ^ hash >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56 == 0
}

/// Builds the chunks of a range from its rows, in key order.
pub struct Chunker<K, M, R> {
    complete: Vec<Chunk<K, M>>,
    from: K,
    hash: Option<Blake2b<U16>>,
    matches: Vec<(K, M)>,
    rules: PhantomData<R>,
}

impl<K: Ord + Clone, M, R: Rules> Chunker<K, M, R> {
    /// Starts the first chunk at the first key of the range.
    pub fn new(from: K) -> Self {
        Chunker { complete: Vec::new(), from, hash: Some(Blake2b::new()), matches: Vec::new(), rules: PhantomData }
    }

    /// Adds a row or tombstone to the current chunk. `key` is its encoded key, and `matched` is set if it matches.
    pub fn add<V>(&mut self, key: &[u8], accepted: &Accepted<V>, matched: Option<(K, M)>) {
        let is_omitted = match accepted.content {
            Content::Tombstone => R::has_flaw(Flaw::ChunkOmitsTombstones),
            Content::Value(_) => matched.is_none() && R::has_flaw(Flaw::ChunkOmitsMismatches),
        };
        if let Some(hash) = self.hash.as_mut().filter(|_| !is_omitted) {
            hash.update((key.len() as u64).to_le_bytes());
            hash.update(key);
            if !R::has_flaw(Flaw::ChunkOmitsBallots) {
                hash.update(row_digest(accepted));
            }
        }
        self.matches.extend(matched);
    }

    /// Keeps the current chunk from agreeing with any other, because the current row of one of its keys does not
    /// [agree](crate::version::KeyRows::agrees) with that key's version rows.
    pub fn invalidate(&mut self) {
        self.hash = None;
    }

    /// Starts a new chunk at `key`, unless the current one starts there. All rows so far must be below `key`.
    pub fn cut(&mut self, key: K) {
        if key > self.from {
            self.close(Some(key.clone()));
            self.from = key;
        }
    }

    /// Returns the chunks. `bound` is the first key that was not scanned, or `None` at the end of the range.
    pub fn finish(mut self, bound: Option<K>) -> Vec<Chunk<K, M>> {
        match bound {
            Some(bound) => self.cut(bound),
            None => self.close(None),
        }
        self.complete
    }

    fn close(&mut self, end: Option<K>) {
        self.complete.push(Chunk {
            from: self.from.clone(),
            end,
            digest: self.hash.replace(Blake2b::new()).map(|hash| hash.finalize().into()),
            matches: core::mem::take(&mut self.matches),
        });
    }
}
