//! Encodes and buffers trace records. Each record is framed with its length, as four little-endian bytes.
//!
//! A trace is written as a series of files, its *parts*.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use serde::Serialize;
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;
use trellis_spec::shard::{object_key_of, shard_of_row};
use trellis_spec::trace::items::{self, ItemRecord};
use trellis_spec::trace::{MAGIC, Opened, Record, Replacement, ReplicaRecord, Sink};
use trellis_storage::Position;

use super::queue::Queue;

/// The initial capacity of a record's buffer, which is enough for most records.
const RECORD_BYTES: usize = 768;

/// Collects the trace records of one incarnation of a node.
pub struct Recorder {
    node: NodeId,
    incarnation: u64,
    /// The percentage of rows that are traced.
    percent: u8,
    pub(super) queue: Queue,
    /// The highest log position that has been reported as durable.
    durable: AtomicU64,
    /// Produces the record with which the trace resumes after a gap. It also starts every part but the first, because
    /// earlier parts may be deleted.
    preamble: OnceLock<Preamble>,
}

type Preamble = Box<dyn Fn() -> Option<Record> + Send + Sync>;

impl Recorder {
    /// Creates a recorder that traces `percent` percent of the rows. `incarnation` must be unique among the node's
    /// incarnations. Records are dropped while more than `waiting_max_bytes` are buffered.
    pub fn new(node: NodeId, incarnation: u64, waiting_max_bytes: usize, percent: u8) -> Arc<Self> {
        Arc::new(Recorder {
            node,
            incarnation,
            percent,
            queue: Queue::new(waiting_max_bytes),
            durable: AtomicU64::new(0),
            preamble: OnceLock::new(),
        })
    }

    /// The node that is traced.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// The header of a part's file.
    pub fn file_header(&self, part: u32) -> Vec<u8> {
        let opened = Opened { node: self.node, life: self.incarnation, part };
        frame(MAGIC.to_vec(), &Record::Opened(opened))
    }

    /// Appends the number of lost records, if any, and the preamble to `frames`, so that a replay can resume after a
    /// gap or in a new part. It can block on a layout change, so it must not be called while recording.
    pub fn append_preamble(&self, frames: Vec<u8>, lost: u64) -> Vec<u8> {
        let preamble = self.preamble.get().and_then(|preamble| preamble());
        preamble.iter().fold(append_loss(frames, lost), frame)
    }

    /// Sets the source of the record that follows each gap, and that starts every part but the first.
    pub fn set_preamble(&self, preamble: impl Fn() -> Option<Record> + Send + Sync + 'static) {
        // It is set only once per incarnation.
        let _ = self.preamble.set(Box::new(preamble));
    }

    /// Drains the buffered records, as complete frames.
    pub fn take(&self) -> Vec<u8> {
        let drained = self.queue.take();
        append_loss(drained.frames, drained.lost)
    }

    /// Whether the row with this key is traced. All nodes select the same rows.
    pub fn is_traced(&self, key: &[u8]) -> bool {
        self.percent >= 100 || sample_hash(key) % 100 < u32::from(self.percent)
    }

    /// Whether a step of the replica on this row is recorded: the row is traced, and the buffer is not full.
    pub fn records_step(&self, key: &[u8]) -> bool {
        self.is_traced(key) && self.queue.has_capacity()
    }

    /// Starts to record a step of the replica. If the row store accepts its transaction, the caller must report that to
    /// the returned guard.
    pub fn start_step(&self, record: ReplicaRecord) -> StepGuard<'_> {
        StepGuard { recorder: self, record }
    }

    /// Records that the log is durable up to `position`.
    pub fn record_durable(&self, position: Position) {
        self.durable.fetch_max(position.0, Ordering::Relaxed);
    }

    /// The highest log position that has been reported as durable.
    pub fn durable_so_far(&self) -> u64 {
        self.durable.load(Ordering::Relaxed)
    }

    /// Records a clean shutdown, and ends the trace.
    pub fn close(&self) {
        self.queue.end(Some(&frame(Vec::new(), &Record::Closed)));
    }

    /// Ends the trace without recording a clean shutdown.
    pub(super) fn end(&self) {
        self.queue.end(None);
    }

    /// Buffers a record, or counts it as lost if the buffer is full.
    pub fn record(&self, record: &Record) {
        if self.queue.has_capacity() {
            // Encoded outside the queue's lock, because some records are large, and holders of partition locks wait for
            // it.
            self.queue.append(&frame(Vec::with_capacity(RECORD_BYTES), record));
        }
    }

    /// Whether the K2V items of this partition are traced. They share state, so they are sampled together.
    pub fn traces_items(&self, partition: Partition) -> bool {
        self.is_traced(&partition.0.to_be_bytes())
    }

    /// Buffers a record about K2V items, or counts it as lost if the buffer is full.
    pub fn record_item(&self, record: impl FnOnce() -> ItemRecord) {
        if self.queue.has_capacity() {
            let frame = start_frame(Vec::with_capacity(RECORD_BYTES), &(items::TAG, record()));
            self.queue.append(&finish_frame(frame, 0));
        }
    }
}

impl Sink for Recorder {
    fn take(&self, record: &Record) {
        self.record(record);
    }
}

/// A guard that records a step when it is dropped. It must be dropped before other tasks can see the row.
pub struct StepGuard<'a> {
    recorder: &'a Recorder,
    record: ReplicaRecord,
}

impl StepGuard<'_> {
    /// Records whether the row store has accepted the transaction.
    pub fn set(&mut self, replacement: Replacement) {
        self.record.commit.kept = replacement;
    }
}

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        self.record.commit.durable = self.recorder.durable_so_far();
        let frame = start_frame(Vec::with_capacity(RECORD_BYTES), &(ReplicaRecord::TAG, &self.record));
        self.recorder.queue.append(&finish_frame(frame, 0));
    }
}

/// The hash by which a row is sampled. One step can change several rows of a versioned key, so its current row and its
/// versions have the hash of its object row.
fn sample_hash(key: &[u8]) -> u32 {
    match (key.first(), shard_of_row(key)) {
        (Some(b'c' | b'v'), Some(shard)) => crc32fast::hash(&shard.objects_from(&object_key_of(key))),
        _ => crc32fast::hash(key),
    }
}

/// Appends a record of the number of lost records to `frames`, unless that number is zero.
fn append_loss(frames: Vec<u8>, lost: u64) -> Vec<u8> {
    if lost == 0 {
        return frames;
    }
    frame(frames, &Record::Lost(lost))
}

/// Appends a record's frame to `frames`.
pub fn frame(frames: Vec<u8>, record: &Record) -> Vec<u8> {
    let offset = frames.len();
    finish_frame(start_frame(frames, record), offset)
}

/// Appends a placeholder for a frame's length, followed by the start of its contents.
fn start_frame(mut frames: Vec<u8>, first: &impl Serialize) -> Vec<u8> {
    frames.extend([0; 4]);
    encode(frames, first)
}

/// Fills in the length of the last frame, which starts at offset `offset`.
fn finish_frame(mut frames: Vec<u8>, offset: usize) -> Vec<u8> {
    let length = frames.len().saturating_sub(offset + 4);
    let length = u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
    if let Some(length_field) = frames.get_mut(offset..offset + 4) {
        length_field.copy_from_slice(&length);
    }
    frames
}

fn encode(mut buffer: Vec<u8>, value: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(value, &mut buffer).expect("writing to a vector cannot fail");
    buffer
}

/// Counts the frames.
pub(super) fn count(mut frames: &[u8]) -> u64 {
    let mut count = 0;
    while let Some((length, rest)) = frames.split_first_chunk() {
        frames = rest.get(u32::from_le_bytes(*length) as usize..).unwrap_or_default();
        count += 1;
    }
    count
}
