//! Epoch fencing of a replica's rows and blocks: the views of both sides are compared, and the one that is behind
//! learns. A node that has just entered a partition serves no rows before it has its gates, fences and floor.

use trellis_env::seeded::{NodeFlaw, NodeRules, lacks};
use trellis_spec::layout::{Admitted, LayoutMark, Partition, Refusal, View, is_open};
use trellis_spec::peer::{Answer, Envelope};
use trellis_spec::shard::{Fence, ShardId};
use trellis_spec::trace::{Record, RefusedStep, Shown, TurnedAway};
use trellis_storage::{Position, RowsError, StorageFault};

use super::Replica;
use crate::blocks::keeper::KeeperError;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::layouts::{Known, LayoutsError};

/// What epoch fencing has to know of a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext {
    pub partition: Partition,
    pub view: View,
    pub newest: LayoutMark,
    purpose: Purpose,
    /// The shard and the version of the fence that the request carries.
    pub(super) fence: Option<(ShardId, u64)>,
}

/// What somebody comes for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// To be served from rows, by a node that knows its floor.
    Service,
    /// For what there is, or with what others have.
    Copies,
}

impl RequestContext {
    pub fn of(envelope: &Envelope) -> Self {
        RequestContext {
            partition: envelope.partition,
            view: envelope.view,
            newest: envelope.newest,
            fence: None,
            purpose: if envelope.call.needs_floor() {
                Purpose::Service
            } else {
                Purpose::Copies
            },
        }
    }

    /// For a reader of what is told of rows.
    pub(crate) fn of_reader(partition: Partition, view: View, newest: LayoutMark) -> Self {
        RequestContext {
            partition,
            view,
            newest,
            purpose: Purpose::Service,
            fence: None,
        }
    }

    /// For a sync of the node itself.
    pub(crate) fn of_sync(partition: Partition, view: View, newest: LayoutMark) -> Self {
        RequestContext {
            partition,
            view,
            newest,
            purpose: Purpose::Copies,
            fence: None,
        }
    }
}

/// Why a request was not served.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("the views differ: {0:?}")]
    StaleView(Refusal),
    #[error("this node has a different layout with the same version")]
    OtherLayouts,
    #[error("the blocks of the partition are already being scanned")]
    ScanRunning,
    #[error("the shard map of the request is out of date")]
    Resharded(Box<Fence>),
    #[error(transparent)]
    Cells(#[from] CellsError),
    #[error(transparent)]
    Layouts(#[from] LayoutsError),
    #[error(transparent)]
    Keeper(#[from] KeeperError),
}

impl Refused {
    /// Is it for want of room?
    pub fn is_full(&self) -> bool {
        match self {
            Refused::Cells(error) => error.is_full(),
            Refused::Layouts(error) => matches!(error, LayoutsError::Rows(RowsError::Full { .. })),
            Refused::Keeper(error) => error.is_full(),
            Refused::StaleView(_) | Refused::OtherLayouts | Refused::ScanRunning | Refused::Resharded(_) => false,
        }
    }

    /// The fault of the block store, if that is the cause.
    pub(super) fn fault(&self) -> Option<StorageFault> {
        let Refused::Keeper(KeeperError::Blocks(error)) = self else {
            return None;
        };
        error.fault()
    }

    /// Is nothing wrong, but that the node stops?
    fn is_stopping(&self) -> bool {
        match self {
            Refused::Cells(error) => error.is_stopping(),
            Refused::Layouts(error) => matches!(error, LayoutsError::Rows(error) if error.is_stopping()),
            Refused::Keeper(error) => error.is_stopping(),
            Refused::StaleView(_) | Refused::OtherLayouts | Refused::ScanRunning | Refused::Resharded(_) => false,
        }
    }
}

impl Replica {
    /// Epoch fencing. What the request brings is adopted: visible now, and durable before anything is answered.
    pub fn enter(&self, at: RequestContext) -> Result<Admitted, Refused> {
        self.admit_shown(at).1
    }

    /// The same for a request about this row, or the rows from this one on, and what fencing was shown. A request that is refused
    /// is recorded, if anybody records.
    pub(super) fn enter_for(&self, at: RequestContext, key: &[u8]) -> Result<(Shown, Admitted), Refused> {
        let (shown, admitted) = self.admit_shown(at);
        let admitted = admitted.inspect_err(|refused| self.record_refused(at.partition, key, shown, refused))?;
        Ok((shown, admitted))
    }

    fn admit_shown(&self, at: RequestContext) -> (Shown, Result<Admitted, Refused>) {
        let known = self.layouts.now();
        let peer = &known.peer;
        let mut shown = Shown {
            known_at: known.written_at.0,
            footing: peer.knowledge.footing(peer.me, at.partition),
            asked: at.view,
            newest: at.newest,
            opened: None,
        };
        let admitted = self.judge(at, &known, &mut shown);
        (shown, admitted)
    }

    fn judge(&self, at: RequestContext, known: &Known, shown: &mut Shown) -> Result<Admitted, Refused> {
        if shown.footing.is_contradicted(known.mark(), at.view, at.newest) {
            return Err(Refused::OtherLayouts);
        }
        let admitted = shown.footing.admit::<NodeRules>(at.partition, at.view);
        let admitted = admitted.map_err(Refused::StaleView)?;
        if admitted.raises_view() {
            self.layouts.hear_view(at.partition, admitted.view())?;
        }
        if at.purpose == Purpose::Service {
            let openness = self.openness(known, PartitionEpoch::of(&admitted))?;
            shown.opened = Some(openness);
            if !is_open::<NodeRules>(admitted.entered(), openness.synced, openness.raised) {
                return Err(Refused::StaleView(Refusal::Entering));
            }
        }
        Ok(admitted)
    }

    fn record_refused(&self, partition: Partition, key: &[u8], shown: Shown, refused: &Refused) {
        let said = match refused {
            Refused::StaleView(refusal) => TurnedAway::Refused(*refusal),
            Refused::OtherLayouts => TurnedAway::OtherLayouts,
            Refused::ScanRunning | Refused::Resharded(_) => return,
            Refused::Cells(_) | Refused::Layouts(_) | Refused::Keeper(_) => return,
        };
        if let Some(recorder) = self.recorder().filter(|recorder| recorder.wants(key)) {
            recorder.record(&Record::Refused(RefusedStep {
                partition,
                key: key.to_vec(),
                shown,
                said,
            }));
        }
    }

    /// Returns when what was found at `position`, and the view under which it was, are on disk.
    pub async fn durable(&self, position: Position) -> Result<(), Refused> {
        if lacks(NodeFlaw::AnswersBeforeDurable) {
            return Ok(());
        }
        let position = position.max(self.layouts.now().written_at);
        Ok(self.cells.durable(position).await?)
    }

    pub async fn refuse(&self, refused: Refused) -> Answer {
        match refused {
            // A refusal tells of a view, which must not be taken back either.
            Refused::StaleView(refusal) => match self.layouts.durable().await {
                Ok(()) => Answer::Refused(refusal),
                Err(_) => Answer::Failed,
            },
            // Who it is, and what to do, is said where layouts are compared.
            Refused::OtherLayouts => Answer::Failed,
            // It is asked again in a while.
            Refused::ScanRunning => Answer::Failed,
            Refused::Resharded(fence) => Answer::Resharded {
                bucket: fence.bucket,
                shard: fence.shard,
                version: fence.version,
            },
            // The replica abstains. The row store has logged the row, and its repair is under way.
            Refused::Cells(error) if error.is_corrupt() => Answer::Failed,
            refused @ (Refused::Cells(_) | Refused::Layouts(_) | Refused::Keeper(_)) if refused.is_full() => {
                Answer::Full
            }
            refused @ (Refused::Cells(_) | Refused::Layouts(_) | Refused::Keeper(_)) if refused.is_stopping() => {
                Answer::Failed
            }
            refused @ (Refused::Cells(_) | Refused::Layouts(_) | Refused::Keeper(_)) => {
                tracing::error!(error = %refused, "this node cannot serve a request");
                Answer::Failed
            }
        }
    }
}
