//! Epoch fencing of a replica's rows and blocks (`docs/design/layouts.md`).
//!
//! The [view](trellis_spec::layout::View) of each request is compared with the replica's, and the side that is behind
//! catches up. A node that has just entered a partition serves no rows until it has copied its purge watermark, its
//! gates and its fences.

use bytes::Bytes;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_spec::layout::{Admitted, LayoutMark, LayoutVersion, Partition, Refusal, View, is_open};
use trellis_spec::peer::{CallReply, Envelope};
use trellis_spec::register::Reply;
use trellis_spec::replica::{Adoption, Fencing, Interruption, Rejection, Unreadable, admit};
use trellis_spec::row::Row;
use trellis_spec::shard::{Fence, ShardId};
use trellis_spec::trace::{FencingInput, FencingRejection, Openness, Record, RefusedStep};
use trellis_storage::{Position, Rows, RowsError, StorageFault};

use super::{Replica, ReplyWithBody};
use crate::blocks::block_store::BlockStoreError;
use crate::common::disk_queue::Overloaded;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::layouts::{LayoutSnapshot, LayoutsError};
use crate::wire::{DecodeError, encode};

/// The body of the reply with which a replica abstains from a corrupt row.
pub(crate) const CORRUPT_ROW: &[u8] = b"corrupt";

/// The parts of a request that epoch fencing checks.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext {
    pub partition: Partition,
    pub view: View,
    pub newest: LayoutMark,
    purpose: Purpose,
    /// The shard and the version of the fence that the request carries.
    pub(super) fence: Option<(ShardId, u64)>,
    /// Whether the request is a write that ends the reservation of its stamp.
    pub(super) is_offer: bool,
}

/// The purpose of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// An operation on rows, which requires the replica to have its purge watermark.
    Service,
    /// A transfer of data to or from the replica, which does not require the watermark.
    Transfer,
}

impl RequestContext {
    pub fn of(envelope: &Envelope) -> Self {
        RequestContext {
            partition: envelope.partition,
            view: envelope.view,
            newest: envelope.newest,
            fence: None,
            is_offer: false,
            purpose: if envelope.call.needs_watermark() { Purpose::Service } else { Purpose::Transfer },
        }
    }

    /// The context of a read of rows, or of data that is derived from them, such as bucket usage.
    pub(crate) fn of_reader(partition: Partition, view: View, newest: LayoutMark) -> Self {
        RequestContext { partition, view, newest, purpose: Purpose::Service, fence: None, is_offer: false }
    }

    /// The context of this node's own sync.
    pub(crate) fn of_sync(partition: Partition, view: View, newest: LayoutMark) -> Self {
        RequestContext { partition, view, newest, purpose: Purpose::Transfer, fence: None, is_offer: false }
    }

    /// The context in which the replica stores a gate or a fence that the request carries.
    pub(super) fn without_fence(self) -> Self {
        RequestContext { fence: None, ..self }
    }

    /// The inputs of epoch fencing, given the node's knowledge of layouts.
    pub(super) fn fencing(&self, snapshot: &LayoutSnapshot) -> Fencing {
        Fencing {
            partition: self.partition,
            state: (snapshot.peer.knowledge).fencing_state(snapshot.peer.me, self.partition),
            local_newest: snapshot.mark(),
            view: self.view,
            sender_newest: self.newest,
            needs_watermark: self.purpose == Purpose::Service,
        }
    }
}

/// The epoch that a request addresses if it is admitted.
pub(super) fn epoch_under(fencing: &Fencing) -> PartitionEpoch {
    PartitionEpoch {
        partition: fencing.partition,
        entered: fencing.state.tenure().map(|tenure| tenure.entered).unwrap_or_default(),
    }
}

/// Classifies the error of a load for the replica's step, and keeps it in `failure`.
pub(super) fn unreadable(error: CellsError, failure: &mut Option<CellsError>) -> Unreadable {
    if failure.insert(error).is_corrupt() { Unreadable::Corrupt } else { Unreadable::Failed }
}

/// Why a request was not served.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error("the views differ: {0:?}")]
    StaleView(Refusal),
    #[error("this node has a different layout with the same version")]
    OtherLayouts,
    #[error("the blocks of the partition are already being scanned")]
    ScanRunning,
    #[error("the shard map of the request is out of date")]
    Resharded(Box<Fence>),
    #[error("this replica is not ready for the request")]
    Declined,
    /// The vote that the replica has no space for, and the log position of the state that it reports.
    #[error("the disk is full")]
    Unstored(Box<Reply<Row>>, Position),
    /// The replica has no space for the write whose stamp it is asked to reserve.
    #[error("the disk is full")]
    NoSpace,
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
    #[error(transparent)]
    Cells(#[from] CellsError),
    #[error(transparent)]
    Layouts(#[from] LayoutsError),
    #[error(transparent)]
    BlockStore(#[from] BlockStoreError),
}

impl ReplicaError {
    /// The error for a rejection by the replica's step. `failure` is the cause of the last load that failed.
    pub(super) fn of(rejection: Rejection, failure: Option<CellsError>) -> Self {
        match rejection {
            Rejection::OtherLayouts => ReplicaError::OtherLayouts,
            Rejection::Refused(refusal) => ReplicaError::StaleView(refusal),
            Rejection::Resharded(fence) => ReplicaError::Resharded(fence),
            Rejection::UnversionedGate | Rejection::NotSynced => ReplicaError::Declined,
            Rejection::NotAVersion => ReplicaError::Cells(DecodeError::NoObject.into()),
            Rejection::Unreadable(_) => failure.map_or(ReplicaError::Declined, ReplicaError::Cells),
        }
    }

    /// Whether no active layout assigns the partition to this node.
    pub(super) fn is_not_owner(&self) -> bool {
        matches!(self, ReplicaError::StaleView(Refusal::NotOwner(_)))
    }

    /// Whether the cause is a full disk.
    pub fn is_full(&self) -> bool {
        match self {
            ReplicaError::Unstored(..) | ReplicaError::NoSpace => true,
            ReplicaError::Cells(error) => error.is_full(),
            ReplicaError::Layouts(error) => matches!(error, LayoutsError::Rows(RowsError::Full { .. })),
            ReplicaError::BlockStore(error) => error.is_full(),
            ReplicaError::StaleView(_)
            | ReplicaError::OtherLayouts
            | ReplicaError::ScanRunning
            | ReplicaError::Declined
            | ReplicaError::Overloaded(_)
            | ReplicaError::Resharded(_) => false,
        }
    }

    /// Whether the cause is a corrupt row.
    pub(crate) fn is_corrupt(&self) -> bool {
        matches!(self, ReplicaError::Cells(error) if error.is_corrupt())
    }

    /// The fault of a disk, if that is the cause. The row store reports its faults as lack of space.
    fn fault(&self, rows: &dyn Rows) -> Option<StorageFault> {
        if let ReplicaError::BlockStore(BlockStoreError::Blocks(error)) = self {
            return error.fault();
        }
        if let ReplicaError::Overloaded(_) = self {
            return Some(StorageFault::Overloaded);
        }
        self.is_full().then(|| rows.fault()).flatten()
    }

    /// Whether the only cause is that the node is shutting down.
    fn is_stopping(&self) -> bool {
        match self {
            ReplicaError::Cells(error) => error.is_stopping(),
            ReplicaError::Layouts(error) => matches!(error, LayoutsError::Rows(error) if error.is_stopping()),
            ReplicaError::BlockStore(error) => error.is_stopping(),
            ReplicaError::StaleView(_)
            | ReplicaError::Unstored(..)
            | ReplicaError::NoSpace
            | ReplicaError::OtherLayouts
            | ReplicaError::ScanRunning
            | ReplicaError::Declined
            | ReplicaError::Overloaded(_)
            | ReplicaError::Resharded(_) => false,
        }
    }
}

impl Replica {
    /// Admits a request by epoch fencing. A newer view in the request is adopted: it is visible at once, and durable
    /// before any reply.
    pub fn admit(&self, context: RequestContext) -> Result<Admitted, ReplicaError> {
        self.admit_with_input(context).1
    }

    /// Like [`Self::admit`], for a request about a range that starts at the row `key`. Also returns the input of the
    /// decision, and traces a rejection.
    pub(super) fn admit_for_row(
        &self,
        context: RequestContext,
        key: &[u8],
    ) -> Result<(FencingInput, Admitted), ReplicaError> {
        let (input, admitted) = self.admit_with_input(context);
        let admitted =
            admitted.inspect_err(|rejection| self.record_rejection(context.partition, key, input, rejection))?;
        Ok((input, admitted))
    }

    fn admit_with_input(&self, context: RequestContext) -> (FencingInput, Result<Admitted, ReplicaError>) {
        let mut has_adopted = false;
        loop {
            let snapshot = self.layouts.now();
            let fencing = context.fencing(&snapshot);
            let mut opened = None;
            let mut failure = None;
            let admitted = admit::<NodeRules>(&fencing, || {
                let openness = self.openness(&snapshot, epoch_under(&fencing));
                opened = openness.as_ref().ok().copied();
                openness.map_err(|error| unreadable(error, &mut failure))
            });
            let admitted = match admitted {
                Ok(admitted) => Ok(admitted),
                Err(Interruption::Reject(rejection)) => Err(ReplicaError::of(rejection, failure)),
                Err(Interruption::Adopt(Adoption::View(view))) if !has_adopted => {
                    has_adopted = true;
                    match self.layouts.adopt_view(context.partition, view) {
                        Ok(()) => continue,
                        Err(error) => Err(error.into()),
                    }
                }
                Err(Interruption::Adopt(_)) => Err(ReplicaError::Declined),
            };
            let input = FencingInput {
                known_at: snapshot.written_at.0,
                footing: fencing.state,
                asked: context.view,
                newest: context.newest,
                opened,
            };
            return (input, admitted);
        }
    }

    fn record_rejection(&self, partition: Partition, key: &[u8], input: FencingInput, rejection: &ReplicaError) {
        let reason = match rejection {
            ReplicaError::StaleView(refusal) => FencingRejection::Refused(*refusal),
            ReplicaError::OtherLayouts => FencingRejection::OtherLayouts,
            ReplicaError::ScanRunning
            | ReplicaError::Declined
            | ReplicaError::Resharded(_)
            | ReplicaError::Unstored(..)
            | ReplicaError::NoSpace
            | ReplicaError::Overloaded(_) => return,
            ReplicaError::Cells(_) | ReplicaError::Layouts(_) | ReplicaError::BlockStore(_) => return,
        };
        if let Some(recorder) = self.recorder().filter(|recorder| recorder.is_traced(key)) {
            recorder.record(&Record::Refused(RefusedStep { partition, key: key.to_vec(), shown: input, said: reason }));
        }
    }

    /// Waits until the log is durable up to `position`, and so is the current view.
    pub async fn durable(&self, position: Position) -> Result<(), ReplicaError> {
        if has_flaw(NodeFlaw::AnswersBeforeDurable) {
            return Ok(());
        }
        let position = position.max(self.layouts.now().written_at);
        Ok(self.cells.durable(position).await?)
    }

    /// The reply to a request that was not served. Its body names the fault of a disk or a corrupt row, or holds an
    /// unstored vote.
    pub(super) async fn reject(&self, rejection: ReplicaError) -> ReplyWithBody {
        let fault = rejection.fault(self.cells.rows.as_ref());
        if rejection.is_corrupt() {
            // The replica abstains. The row store has logged the row, and its repair is in progress.
            return (CallReply::Failed, Bytes::from_static(CORRUPT_ROW));
        }
        if let (ReplicaError::Unstored(vote, written_at), None) = (&rejection, fault)
            && self.durable(*written_at).await.is_ok()
        {
            return (CallReply::Full, encode(vote));
        }
        let reply = if fault.is_some() && rejection.is_full() {
            // The row store has logged the fault.
            CallReply::Failed
        } else {
            self.error_reply(rejection).await
        };
        (reply, StorageFault::encode(fault))
    }

    async fn error_reply(&self, rejection: ReplicaError) -> CallReply {
        match rejection {
            // A rejection reports a view, which a crash must not undo either.
            ReplicaError::StaleView(refusal) => match self.layouts.durable().await {
                Ok(()) => CallReply::Refused(refusal),
                Err(_) => CallReply::Failed,
            },
            // Nothing is logged here, because the gossip about layouts logs the peer and the remedy.
            ReplicaError::OtherLayouts => CallReply::Failed,
            // The peer retries later.
            ReplicaError::ScanRunning | ReplicaError::Declined | ReplicaError::Overloaded(_) => CallReply::Failed,
            ReplicaError::Resharded(fence) => {
                CallReply::Resharded { bucket: fence.bucket, shard: fence.shard, version: fence.version }
            }
            ReplicaError::Unstored(..) | ReplicaError::NoSpace => CallReply::Full,
            rejection @ (ReplicaError::Cells(_) | ReplicaError::Layouts(_) | ReplicaError::BlockStore(_))
                if rejection.is_full() =>
            {
                CallReply::Full
            }
            rejection @ (ReplicaError::Cells(_) | ReplicaError::Layouts(_) | ReplicaError::BlockStore(_))
                if rejection.is_stopping() =>
            {
                CallReply::Failed
            }
            rejection @ (ReplicaError::Cells(_) | ReplicaError::Layouts(_) | ReplicaError::BlockStore(_)) => {
                tracing::error!(error = %rejection, "this node cannot serve a request");
                CallReply::Failed
            }
        }
    }

    /// Whether this node serves the rows of a partition's epoch.
    pub(super) fn is_open(&self, snapshot: &LayoutSnapshot, epoch: PartitionEpoch) -> Result<bool, CellsError> {
        let Openness { synced, raised } = self.openness(snapshot, epoch)?;
        Ok(is_open::<NodeRules>(epoch.entered, synced, raised))
    }

    /// The state that determines whether this node serves an epoch.
    pub(super) fn openness(&self, snapshot: &LayoutSnapshot, epoch: PartitionEpoch) -> Result<Openness, CellsError> {
        let PartitionEpoch { partition, entered } = epoch;
        let synced = snapshot.synced(partition, snapshot.peer.me);
        // Any stored watermark, even zero, was written by a sync after the node entered the partition.
        let is_raised = synced < entered && self.cells().watermark(epoch)?.value.is_some();
        let raised = if is_raised { entered } else { LayoutVersion::default() };
        Ok(Openness { synced, raised })
    }

    /// Whether this node has entered a partition but does not have its purge watermark yet.
    pub fn is_entering(&self, partition: Partition) -> bool {
        let snapshot = self.layouts().now();
        let entered = snapshot.peer.knowledge.entered(snapshot.peer.me, partition);
        let is_closed = |entered| {
            let epoch = PartitionEpoch { partition, entered };
            // If the watermark is unreadable, let the request proceed and report the error.
            self.is_open(&snapshot, epoch).is_ok_and(|is_open| !is_open)
        };
        entered.is_some_and(is_closed)
    }
}
