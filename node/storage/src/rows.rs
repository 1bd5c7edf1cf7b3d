//! The row store of one node: an ordered map from keys to values with group commit.

use std::collections::BTreeSet;

use bytes::Bytes;
use trellis_env::Boxed;
use trellis_env::tags::table::CORRUPT_KEYS;

use crate::fault::StorageFault;

/// Stands for a value that is lost, in scans and in the log. It is not a valid encoding of any row.
pub const CORRUPT_VALUE: &[u8] = b"\xfftrellis: corrupt row";
/// Above every key.
pub(crate) const KEYS_END: [u8; 64] = [u8::MAX; 64];

/// The entry of a key in the table [`CORRUPT_KEYS`].
pub fn corrupt_key(key: &[u8]) -> Bytes {
    [&[CORRUPT_KEYS], key].concat().into()
}

/// The progress of one pass of [`Rows::verify`]. The default is the start of a pass.
#[derive(Debug, Clone, Default)]
pub struct Verification {
    pub segment: u64,
    pub(crate) last_segment: Option<u64>,
    /// The offset and first position of the next group.
    pub offset: u64,
    pub next: u64,
    /// Segments with corrupt groups. Their rows are checked one by one at the end, from `key` on.
    pub damaged: BTreeSet<u64>,
    pub key: Bytes,
}

/// A place in the commit log. A change is durable once the log is durable up to its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position(pub u64);

/// What was found, and how far the log must be durable before it may be told to anybody.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned<T> {
    /// What was found.
    pub value: T,
    /// [`Position::default`] when it is durable already.
    pub written_at: Position,
}

/// One row's change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The row has this value from now on.
    Put(Bytes),
    /// There is no such row from now on.
    Remove,
}

impl Change {
    /// The row's value after this change.
    pub fn into_value(self) -> Option<Bytes> {
        match self {
            Self::Put(value) => Some(value),
            Self::Remove => None,
        }
    }
}

/// Changes that become visible, and durable, together or not at all.
pub type Batch = Vec<(Bytes, Change)>;

/// What a batch may take of a disk that is nearly full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// For new data: the space above `min_free_bytes`.
    New,
    /// For what lets a full cluster be read and emptied: the reserve below `min_free_bytes` as well.
    Upkeep,
}

/// What a store takes just now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Taking {
    /// Everything.
    Everything,
    /// Deletes and other upkeep, out of the reserve; no new data.
    Upkeep,
    /// Nothing: the reserve is used up as well.
    Nothing,
}

/// Why the store did not do it. A failed write closes it, unless it failed for a temporary cause before anything was synced.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RowsError {
    /// The disk is too full for this batch; nothing was written, reads go on.
    #[error(
        "the disk that holds {folder} has less than {min_free_bytes} bytes free; free some space, or lower min_free_bytes"
    )]
    Full {
        /// The data folder.
        folder: String,
        /// What must stay free.
        min_free_bytes: u64,
    },
    /// The batch is larger than any message a node accepts; nothing was written, the store goes on.
    #[error("a batch of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// Keys and values together.
        bytes: usize,
        /// The limit it is over.
        limit: usize,
    },
    /// The row exists, but its value is corrupt. The row can be overwritten or removed, and other rows are not affected.
    #[error("the row is corrupt")]
    Corrupt,
    /// A write failed or the index is corrupt; the store answers nothing more.
    #[error("the row store is closed: {0}")]
    Closed(String),
}

/// Why a store is closed that nothing is wrong with.
pub(crate) const NODE_STOPS: &str = "the node is shutting down";

impl RowsError {
    /// Is nothing wrong, but that the node stops?
    pub fn is_stopping(&self) -> bool {
        matches!(self, RowsError::Closed(why) if why == NODE_STOPS)
    }
}

/// Ordered rows with group commit.
///
/// `apply` makes a batch visible at once; it is durable when `durable` of its position returns. A caller that answers
/// somebody must first wait for the position of every row version that the answer depends on (no dirty answers).
pub trait Rows: Send + Sync {
    /// The row's value now; that there is none can be as little durable as a value.
    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError>;
    /// At most `limit` rows with `from <= key < to`, in key order, from one snapshot. `written_at` covers all of them,
    /// and rows removed in that range that are not durably removed yet. A corrupt row is returned with a value that cannot be
    /// decoded.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError>;
    /// The keys of the rows that [`scan`](Self::scan) would return, without reading their values.
    fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<Bytes>>, RowsError> {
        let Versioned { value, written_at } = self.scan(from, to, limit)?;
        let value = value.into_iter().map(|(key, _)| key).collect();
        Ok(Versioned { value, written_at })
    }
    /// Returns when `apply` would not block for want of memory; who waits here holds nothing that others need.
    fn ready(&self) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Makes the changes, which bring new data, visible and hands them to the log.
    fn apply(&self, batch: Batch) -> Result<Position, RowsError>;
    /// The same for changes that may take more of a disk that is nearly full. A store without a disk has no reserve.
    fn apply_within(&self, batch: Batch, room: Room) -> Result<Position, RowsError> {
        match room {
            Room::New | Room::Upkeep => self.apply(batch),
        }
    }
    /// How often it was opened, this time included. A store without a disk is never opened by another program.
    fn starts(&self) -> u64 {
        0
    }
    /// How far the log is on disk now; the beginning if the store cannot tell.
    fn durable_so_far(&self) -> Position {
        Position::default()
    }
    /// What it takes just now. A store without a disk always has room.
    fn taking(&self) -> Taking {
        Taking::Everything
    }
    /// The temporary fault for which it rejects writes as if its disk were full, if there is one.
    fn fault(&self) -> Option<StorageFault> {
        None
    }
    /// Whether it still answers, and what it holds is still where the next start looks for it.
    fn check(&self) -> Result<(), RowsError> {
        self.get(&[]).map(drop)
    }
    /// Verifies the checksums of the next part of the log, and rewrites or lists corrupt rows. Returns the bytes read, or `None`
    /// when the pass is complete.
    fn verify(&self, _pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        Ok(None)
    }
    /// The format of what it holds. A store without a disk is never opened by an older program.
    fn format(&self) -> u32 {
        u32::MAX
    }
    /// Notes, durably, that it will hold what programs before this format cannot read.
    fn enter_format(&self, _format: u32) -> Result<(), RowsError> {
        Ok(())
    }
    /// Returns when everything up to `position` is on disk.
    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>>;
}
