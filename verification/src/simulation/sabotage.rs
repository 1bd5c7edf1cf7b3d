//! Bugs that are injected between a node and its disk, or between two nodes, to confirm that a run detects them.
//!
//! *Rows* are metadata records. A node *pulls* them when it becomes a replica of a partition, and purges a tombstone
//! only after every replica has *reported* that it holds it.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use bytes::Bytes;
use clap::ValueEnum;
use trellis_env::{Boxed, Env};
use trellis_link::Message;
use trellis_locks::Mutex;
use trellis_spec::layout::Pulled;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Content, Reply, Request};
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;
use trellis_spec::version;
use trellis_storage::{
    Batch, Compaction, Position, Rows, RowsError, SpaceClass, Verification, Versioned, WriteAdmission,
};

use super::backup::LAYOUTS;

/// The prefix of the message that notifies a replica of the writes that it missed.
const MISSED_WRITES: &[u8] = br#"h{"missed""#;

/// An injected bug.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Sabotage {
    /// None.
    #[default]
    None,
    /// Rows are reported as durable when they are only visible.
    EagerWrites,
    /// Reads report rows as durable when they are only visible; writes wait correctly.
    DirtyReads,
    /// One percent of batches are dropped, but still reported as durable. Batches with layout records are never
    /// dropped.
    LostBatches,
    /// One in fifty row reads returns the state before the last change.
    OldCopies,
    /// A node that pulls the rows of a newly assigned partition receives empty replies.
    EmptyPulls,
    /// A node that tries to purge tombstones receives confirmations from replicas that do not have them.
    FalseReports,
    /// For a third of the stamps, replicas store a write but report a rejection, so its coordinator repeats it.
    FalseRejections,
}

impl Sabotage {
    /// Wraps a node's row store, if this bug affects it. `one_in` replaces the rate of a bug that triggers randomly.
    pub(crate) fn wrap_rows(self, rows: Arc<dyn Rows>, env: &Env, one_in: Option<u64>) -> Arc<dyn Rows> {
        match self {
            Sabotage::None | Sabotage::EmptyPulls | Sabotage::FalseReports | Sabotage::FalseRejections => rows,
            Sabotage::EagerWrites | Sabotage::DirtyReads | Sabotage::LostBatches | Sabotage::OldCopies => {
                Arc::new(SabotagedRows {
                    rows,
                    env: env.clone(),
                    sabotage: self,
                    one_in,
                    previous_values: Mutex::default(),
                })
            }
        }
    }

    fn report_as_durable<T>(self, result: Versioned<T>) -> Versioned<T> {
        match self {
            Sabotage::DirtyReads => Versioned { written_at: Position::default(), ..result },
            Sabotage::None | Sabotage::EagerWrites | Sabotage::LostBatches => result,
            Sabotage::OldCopies | Sabotage::EmptyPulls | Sabotage::FalseReports | Sabotage::FalseRejections => result,
        }
    }
}

/// Applies a sabotage to the messages between the nodes of one run.
#[derive(Clone, Default)]
pub(crate) struct MessageSabotage {
    sabotage: Sabotage,
    /// The ballot of the newest tombstone that any node has received for each row.
    tombstones: Arc<Mutex<BTreeMap<RowKey, Stamp>>>,
}

impl MessageSabotage {
    pub(crate) fn new(sabotage: Sabotage) -> Self {
        MessageSabotage { sabotage, tombstones: Arc::default() }
    }

    /// Whether the request is lost. A replica that is notified of the writes it missed repairs them at once, so these
    /// notifications are dropped. Otherwise almost no stale row would remain for a false report to hide.
    pub(crate) fn drops(&self, request: &Message) -> bool {
        self.sabotage == Sabotage::FalseReports && request.head.starts_with(MISSED_WRITES)
    }

    /// The reply that the caller receives in place of `reply`, if the sabotage changes it.
    pub(crate) fn falsify(&self, call: &Call, reply: &CallReply) -> Option<CallReply> {
        let mut tombstones = self.tombstones.lock();
        match (self.sabotage, call, reply) {
            (Sabotage::EmptyPulls, _, CallReply::Pulled(_)) => {
                Some(CallReply::Pulled(Pulled { rows: Vec::new(), bound: None, watermark: Stamp::ZERO }))
            }
            (Sabotage::FalseReports, Call::Row { key, request, .. }, _) => {
                if let Request::Write(value) | Request::WriteBack(value) | Request::Accept(value) = request
                    && value.content == Content::Tombstone
                {
                    let newest = tombstones.entry(key.clone()).or_insert(value.ballot);
                    *newest = value.ballot.max(*newest);
                }
                None
            }
            // Only a report of exactly the tombstone's ballot permits a purge.
            (Sabotage::FalseReports, Call::Report(keys), CallReply::Reported(ballots)) => {
                let forged = |(key, ballot): (&RowKey, &Stamp)| *tombstones.get(key).unwrap_or(ballot);
                Some(CallReply::Reported(keys.iter().zip(ballots).map(forged).collect()))
            }
            (Sabotage::FalseRejections, ..) => false_rejection(call, reply),
            _ => None,
        }
    }
}

/// The rejection that replaces the acceptance of a write.
fn false_rejection(call: &Call, reply: &CallReply) -> Option<CallReply> {
    let mut falsified = reply.clone();
    match (call, &mut falsified) {
        (Call::Row { request, .. }, CallReply::Row { reply, .. }) => reject(request, reply)?,
        (
            Call::Key { request: version::Request::Row(_, request), .. },
            CallReply::Key { response: version::Response::Current { reply, .. }, .. },
        ) => reject(request, reply)?,
        _ => return None,
    }
    Some(falsified)
}

/// Changes the reply if the stamp of the write is selected, so that all replicas treat a write alike.
fn reject<V>(request: &Request<V>, reply: &mut Reply<V>) -> Option<()> {
    let (Request::Write(value), Reply::Accept) = (request, &*reply) else {
        return None;
    };
    let seen = Stamp { time: value.ballot.time + 1, ..value.ballot };
    seen.time.is_multiple_of(3).then(|| *reply = Reply::Nack { seen })
}

impl Display for Sabotage {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Sabotage::None => "none",
            Sabotage::EagerWrites => "eager-writes",
            Sabotage::DirtyReads => "dirty-reads",
            Sabotage::LostBatches => "lost-batches",
            Sabotage::OldCopies => "old-copies",
            Sabotage::EmptyPulls => "empty-pulls",
            Sabotage::FalseReports => "false-reports",
            Sabotage::FalseRejections => "false-rejections",
        })
    }
}

struct SabotagedRows {
    rows: Arc<dyn Rows>,
    env: Env,
    sabotage: Sabotage,
    one_in: Option<u64>,
    /// The value of each row before its last change.
    previous_values: Mutex<BTreeMap<Bytes, Option<Bytes>>>,
}

impl SabotagedRows {
    /// Whether this bug is selected and triggers now, which it does once in `one_in` on average, unless
    /// the setup forces another rate.
    fn triggers(&self, sabotage: Sabotage, one_in: u64) -> bool {
        self.sabotage == sabotage && self.env.random_u64().is_multiple_of(self.one_in.unwrap_or(one_in))
    }
}

impl Rows for SabotagedRows {
    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        let result = self.sabotage.report_as_durable(self.rows.get(key)?);
        let previous = self.previous_values.lock().get(key).cloned();
        Ok(match previous {
            Some(value) if self.triggers(Sabotage::OldCopies, 50) => Versioned { value, ..result },
            Some(_) | None => result,
        })
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        Ok(self.sabotage.report_as_durable(self.rows.scan(from, to, limit)?))
    }

    fn apply_within(&self, batch: Batch, _: SpaceClass) -> Result<Position, RowsError> {
        // A node that has lost a layout may be unable to start, which would end the run before any check.
        let has_layout = || batch.iter().any(|(key, _)| key.first() == Some(&LAYOUTS));
        if self.triggers(Sabotage::LostBatches, 100) && !has_layout() {
            return self.rows.apply(Batch::new());
        }
        if self.sabotage == Sabotage::OldCopies {
            for (key, _) in &batch {
                let before = self.rows.get(key)?.value;
                self.previous_values.lock().insert(key.clone(), before);
            }
        }
        self.rows.apply(batch)
    }

    fn verify(&self, pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        self.rows.verify(pass)
    }

    fn is_compaction_due(&self) -> bool {
        self.rows.is_compaction_due()
    }

    fn compact<'a>(&'a self, pass: &'a mut Compaction) -> Boxed<'a, Result<Option<u64>, RowsError>> {
        self.rows.compact(pass)
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> Boxed<'_, ()> {
        self.rows.run_blocking(job)
    }

    fn write_admission(&self) -> WriteAdmission {
        self.rows.write_admission()
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        match self.sabotage {
            Sabotage::EagerWrites => Box::pin(std::future::ready(Ok(()))),
            Sabotage::None | Sabotage::DirtyReads | Sabotage::LostBatches => self.rows.durable(position),
            Sabotage::OldCopies | Sabotage::EmptyPulls => self.rows.durable(position),
            Sabotage::FalseReports | Sabotage::FalseRejections => self.rows.durable(position),
        }
    }
}
