//! Records on their way from the driver to a file.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use trellis_spec::peer::StoredRow;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Request, Served};
use trellis_spec::row::Row;
use trellis_spec::trace::{Aftermath, Circumstances, MAGIC, Opened, Record, Replacement, RowStep, Sink};

use serde::Serialize;
use trellis_storage::Position;

use super::queue::Queue;

/// What a record takes as a rule.
const RECORD_BYTES: usize = 768;

/// Takes the records of one life of a node.
pub struct Recorder {
    node: NodeId,
    life: u64,
    /// How many of a hundred rows are recorded.
    percent: u8,
    pub(super) queue: Queue,
    /// Every change up to this position is durable, by what the log told those who waited.
    durable: AtomicU64,
    /// What a trace goes on with where it has a gap, and at the beginning of each later part: what came before it may be
    /// gone.
    preamble: OnceLock<Preamble>,
}

type Preamble = Box<dyn Fn() -> Option<Record> + Send + Sync>;

impl Recorder {
    /// The recorder of a node in a life of this number, which no other life of it has. Records that nobody has taken yet
    /// may wait up to this length; what comes on top of that is left out. Of a hundred rows, `percent` are recorded.
    pub fn new(node: NodeId, life: u64, waiting_max_bytes: usize, percent: u8) -> Arc<Self> {
        Arc::new(Recorder {
            node,
            life,
            percent,
            queue: Queue::new(waiting_max_bytes),
            durable: AtomicU64::new(0),
            preamble: OnceLock::new(),
        })
    }

    /// Whose records these are.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// How the file of a part begins.
    pub fn opening(&self, part: u32) -> Vec<u8> {
        let opened = Opened {
            node: self.node,
            life: self.life,
            part,
        };
        frame(MAGIC.to_vec(), &Record::Opened(opened))
    }

    /// `frames`, behind which so many records are missing or nothing is known of what came before, with that and with what
    /// a trace goes on with then. It may wait for a change of layouts, so the driver does not call it.
    pub fn going_on(&self, frames: Vec<u8>, lost: u64) -> Vec<u8> {
        let preamble = self.preamble.get().and_then(|preamble| preamble());
        preamble.iter().fold(told_of_loss(frames, lost), frame)
    }

    /// Behind a gap, and in parts but the first, a trace goes on with what this says then.
    pub fn go_on_with(&self, preamble: impl Fn() -> Option<Record> + Send + Sync + 'static) {
        // There is one in a life.
        let _ = self.preamble.set(Box::new(preamble));
    }

    /// What was recorded and not yet taken, in whole frames.
    pub fn take(&self) -> Vec<u8> {
        let handed = self.queue.take();
        told_of_loss(handed.frames, handed.lost)
    }

    /// Is this one of the rows that are recorded? All nodes agree on which those are.
    pub fn wants(&self, key: &[u8]) -> bool {
        self.percent >= 100 || crc32fast::hash(key) % 100 < u32::from(self.percent)
    }

    /// A step of the rule of rows was taken. The caller tells the returned [`SteppedOn`] whether the store has the
    /// change.
    pub fn stepped(
        &self,
        at: Circumstances<'_>,
        stored: &StoredRow<Row>,
        request: &Request<Row>,
        served: &Served<Row>,
    ) -> Option<SteppedOn<'_>> {
        if !self.wants(at.key) || !self.queue.has_room() {
            return None;
        }
        let step = RowStep::taken(at, stored, request, served);
        Some(SteppedOn {
            recorder: self,
            frame: behind_length(Vec::with_capacity(RECORD_BYTES), &Record::Row(step)),
            kept: served
                .changed
                .as_ref()
                .map_or(Replacement::AsItWas, |_| Replacement::NotTaken),
        })
    }

    /// The log is durable up to here.
    pub fn durable(&self, position: Position) {
        self.durable.fetch_max(position.0, Ordering::Relaxed);
    }

    /// How far the log is durable, by what it told.
    pub fn durable_so_far(&self) -> u64 {
        self.durable.load(Ordering::Relaxed)
    }

    /// Nothing is recorded from now on, and nothing is missing: the node stopped in order.
    pub fn close(&self) {
        self.queue.end(Some(&frame(Vec::new(), &Record::Closed)));
    }

    /// Nothing is recorded from now on.
    pub(super) fn end(&self) {
        self.queue.end(None);
    }

    /// Takes a record, or counts it if there is no room.
    pub fn record(&self, record: &Record) {
        if self.queue.has_room() {
            // Not under the lock: those who hold the lock of a partition wait for it, and some records are large.
            self.queue.append(&frame(Vec::with_capacity(RECORD_BYTES), record));
        }
    }
}

impl Sink for Recorder {
    fn take(&self, record: &Record) {
        self.record(record);
    }
}

/// A step that was taken. It is recorded when this is dropped, which must be before the row can be seen by others.
pub struct SteppedOn<'a> {
    recorder: &'a Recorder,
    frame: Vec<u8>,
    kept: Replacement,
}

impl SteppedOn<'_> {
    /// The store has the change.
    pub fn stored(&mut self, at: Position) {
        self.kept = Replacement::Replaced(at.0);
    }
}

impl Drop for SteppedOn<'_> {
    fn drop(&mut self) {
        let aftermath = Aftermath {
            kept: self.kept,
            durable: self.recorder.durable_so_far(),
        };
        let step = with_length(encode(std::mem::take(&mut self.frame), &aftermath), 0);
        self.recorder.queue.append(&step);
    }
}

/// `frames`, and that so many are missing behind them.
fn told_of_loss(frames: Vec<u8>, lost: u64) -> Vec<u8> {
    if lost == 0 {
        return frames;
    }
    frame(frames, &Record::Lost(lost))
}

/// `frames` with a record behind its length.
pub fn frame(frames: Vec<u8>, record: &Record) -> Vec<u8> {
    let at = frames.len();
    with_length(behind_length(frames, record), at)
}

/// `frames` with room for a length, and what it will be the length of.
fn behind_length(mut frames: Vec<u8>, first: &impl Serialize) -> Vec<u8> {
    frames.extend([0; 4]);
    encode(frames, first)
}

/// `frames` with the length of what lies behind `at` written there.
fn with_length(mut frames: Vec<u8>, at: usize) -> Vec<u8> {
    let length = frames.len().saturating_sub(at + 4);
    let length = u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes();
    if let Some(room) = frames.get_mut(at..at + 4) {
        room.copy_from_slice(&length);
    }
    frames
}

fn encode(behind: Vec<u8>, what: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(what, behind).expect("writing to a vector cannot fail")
}

/// How many frames these are.
pub(super) fn count(mut frames: &[u8]) -> u64 {
    let mut count = 0;
    while let Some((length, rest)) = frames.split_first_chunk() {
        frames = rest.get(u32::from_le_bytes(*length) as usize..).unwrap_or_default();
        count += 1;
    }
    count
}
