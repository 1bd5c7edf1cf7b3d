//! The row store of one node: an ordered map from keys to values with group commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use trellis_env::Boxed;
use trellis_env::tags::table::CORRUPT_KEYS;

use crate::engine::Compaction;
use crate::fault::StorageFault;

/// Represents a lost value, in scans and in the log. It is not a valid encoding of any row.
pub const CORRUPT_VALUE: &[u8] = b"\xfftrellis: corrupt row";
/// An upper bound for all keys.
pub(crate) const KEYS_END: [u8; 64] = [u8::MAX; 64];

/// The key under which `key` is listed in the table [`CORRUPT_KEYS`].
pub fn corrupt_key(key: &[u8]) -> Bytes {
    [&[CORRUPT_KEYS], key].concat().into()
}

/// The progress of one pass of [`Rows::verify`]. The default is the start of a pass.
#[derive(Debug, Clone, Default)]
pub struct Verification {
    /// The log segment that is being verified.
    pub segment: u64,
    /// The newest segment at the start of the pass.
    pub(crate) last_segment: Option<u64>,
    /// The offset and first position of the next group (the batches of one group commit).
    pub offset: u64,
    pub next: u64,
    /// Segments with corrupt groups. Their rows are checked one by one at the end, from `key` on.
    pub damaged: BTreeSet<u64>,
    pub key: Bytes,
    /// The bytes of the log that remained before the last step.
    pub remaining_bytes: u64,
}

/// The sequence number of a batch in the commit log. A change is durable once the log is durable up to its position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position(pub u64);

/// The result of a read, with the position that must be durable before the result may be reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Versioned<T> {
    /// The result.
    pub value: T,
    /// The position to wait for, or [`Position::default`] if the result is already durable.
    pub written_at: Position,
}

/// One row's change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets the row's value.
    Put(Bytes),
    /// Removes the row.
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

/// Which space a batch may use on a nearly full disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceClass {
    /// New data may use only the space above `min_free_bytes`.
    New,
    /// Writes that replace or remove existing data may use all of the reserve below `min_free_bytes`.
    Upkeep,
    /// Data that a read writes back, and small new rows, may use a quarter of the reserve.
    WriteBack,
    /// Data that a layout change copies may use half of the reserve.
    Migration,
    /// The deletion of a row that the replica does not have may use three quarters of the reserve.
    Deletion,
}

/// Which writes a store currently accepts, given its free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WriteAdmission {
    /// All writes.
    Everything,
    /// Only deletes and other maintenance, which use the reserve.
    Upkeep,
    /// No writes, because the reserve is used up or the writer is stalled.
    Nothing,
}

/// Why a row operation failed. A failed write closes the store, unless its cause was temporary and nothing had been
/// synced.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RowsError {
    /// The disk is too full for this batch. Nothing was written; reads continue.
    #[error(
        "the disk that holds {directory} has less than {min_free_bytes} bytes free; free some space, or lower min_free_bytes"
    )]
    Full {
        /// The directory of the row store.
        directory: String,
        /// The free space that the batch requires.
        min_free_bytes: u64,
    },
    /// The batch is larger than any message that a node accepts. Nothing was written, and the store stays open.
    #[error("a batch of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The bytes of its keys and values.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The row exists, but its value is corrupt. The row can be overwritten or removed, and other rows are not
    /// affected.
    #[error("the row is corrupt")]
    Corrupt,
    /// A write failed, the index is corrupt, or the node is shutting down. The store rejects all further requests.
    #[error("the row store is closed: {0}")]
    Closed(String),
    /// The data is not in memory. Only code inside an [attempt](crate::cold) sees this error, and the attempt is repeated.
    #[error("the data is not cached")]
    NotCached,
}

/// The reason given for a store that was closed without a failure.
pub(crate) const SHUTTING_DOWN: &str = "the node is shutting down";

impl RowsError {
    /// Whether the only cause is that the node is shutting down.
    pub fn is_stopping(&self) -> bool {
        matches!(self, RowsError::Closed(reason) if reason == SHUTTING_DOWN)
    }
}

/// A batch that has been applied, and may not be durable yet.
#[derive(Clone)]
pub struct Commit {
    /// The store that has the batch.
    pub rows: Arc<dyn Rows>,
    /// The position of the batch.
    pub position: Position,
}

impl Commit {
    /// Returns when the batch is on disk.
    pub async fn durable(&self) -> Result<(), RowsError> {
        self.rows.durable(self.position).await
    }
}

/// An ordered map of rows with group commit.
///
/// [`apply`](Self::apply) makes a batch visible immediately, and [`durable`](Self::durable) waits until it is on disk.
/// Before a caller sends a reply, it must wait for the position of every read and write that the reply depends on.
pub trait Rows: Send + Sync {
    /// The row's current value. An absent row also has a position, because its removal may not be durable yet.
    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError>;
    /// At most `limit` rows with `from <= key < to`, in key order, from one snapshot. `written_at` covers the returned
    /// rows, and also any removal in that range that is not durable yet. A corrupt row is returned with a value that
    /// cannot be decoded.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError>;
    /// The keys of the rows that [`scan`](Self::scan) would return, without reading their values.
    fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<Bytes>>, RowsError> {
        let Versioned { value, written_at } = self.scan(from, to, limit)?;
        let value = value.into_iter().map(|(key, _)| key).collect();
        Ok(Versioned { value, written_at })
    }
    /// Waits until `apply` would not block for lack of memory. Call this before acquiring locks that other tasks need.
    fn ready(&self) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Makes a batch visible, and queues it for the log. `class` decides which space it may use.
    fn apply_within(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError>;
    /// Like [`apply_within`](Self::apply_within), but the store may postpone the write until the next commit, or until
    /// a task waits for the batch to be [`durable`](Self::durable). It can then share a flush with other data.
    fn apply_deferred(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        self.apply_within(batch, class)
    }
    /// [Applies](Self::apply_within) a batch of new data.
    fn apply(&self, batch: Batch) -> Result<Position, RowsError> {
        self.apply_within(batch, SpaceClass::New)
    }
    /// The number of times that the store has been opened, including this time. It is 0 for a store without a disk.
    fn starts(&self) -> u64 {
        0
    }
    /// The current durable position, or the default if the store does not track it.
    fn durable_so_far(&self) -> Position {
        Position::default()
    }
    /// Which writes the store currently accepts. A store without a disk accepts all.
    fn write_admission(&self) -> WriteAdmission {
        WriteAdmission::Everything
    }
    /// The temporary fault because of which the store rejects writes as if its disk were full, if there is one.
    fn fault(&self) -> Option<StorageFault> {
        None
    }
    /// Checks that the store is open, and that its files are still where the next start expects them.
    fn check(&self) -> Result<(), RowsError> {
        self.get(&[]).map(drop)
    }
    /// Verifies the checksums of the next part of the log, and rewrites or lists corrupt rows. Returns the bytes read,
    /// or `None` when the pass is complete.
    fn verify(&self, _pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        Ok(None)
    }
    /// Whether the files may still hold rows with names or content that have been [removed](Change::Remove). That is
    /// assumed after a restart.
    fn is_compaction_due(&self) -> bool {
        false
    }
    /// Performs the next step of a [complete compaction](Compaction), and waits for its commit. Returns the bytes of the
    /// log that it read, or `None` when the pass is complete. The future can be dropped at any time.
    ///
    /// After [`RowsError::Full`] or [`RowsError::Corrupt`], nothing is lost, and the pass can be retried later.
    fn compact<'a>(&'a self, _pass: &'a mut Compaction) -> Boxed<'a, Result<Option<u64>, RowsError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// The data format. A store without a disk supports all formats, because no older version can open it.
    fn format(&self) -> u32 {
        u32::MAX
    }
    /// Durably records that the store will hold data which versions before this format cannot read.
    fn enter_format(&self, _format: u32) -> Result<(), RowsError> {
        Ok(())
    }
    /// Runs a job that reads this store's files, on a thread that may wait for the disk.
    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> Boxed<'_, ()> {
        trellis_env::blocking::run(job);
        Box::pin(std::future::ready(()))
    }
    /// Returns when everything up to `position` is on disk.
    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>>;
}
