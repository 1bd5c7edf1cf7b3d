//! [Trace](super) records of [blocks](crate::block): how replicas stored and deleted them, and where coordinators
//! placed them.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Record, RecordsInput, Run};
use crate::block::{
    Data, DropOutcome, InquirySubject, Placing, PlacingStatus, PulledReference, Pulling, ReferenceState, StoreEvent,
    StorePayload, StoreReply, StoreStep, Storing, UploadVerdict,
};
use crate::flaw::Rules;
use crate::layout::{Partition, View};
use crate::quorum::{NodeId, ReplicaSets};
use crate::row::{Block, BlockName, BlockReference, RowKey, Upload, VersionId};

/// The record of a replica serving a request to store a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreRun {
    /// The partition of the block.
    pub partition: Partition,
    /// The block.
    pub block: BlockName,
    /// The version that refers to it.
    pub version: VersionId,
    /// Whether the request included the data.
    pub brought: StorePayload,
    /// The events, in order. They can end at any point.
    pub events: Vec<StoreEvent>,
}

/// The record of a replica deciding whether to drop a reference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseStep {
    /// The partition of the block.
    pub partition: Partition,
    /// The reference.
    pub reference: BlockReference,
    /// The reason for dropping it.
    pub why: Release,
    /// Whether the block had other references.
    pub others: bool,
    /// The replica's clock.
    pub now_us: u64,
    /// The result.
    pub dropped: DropOutcome,
}

/// The reason why a reference is no longer needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Release {
    /// The garbage collector proved that this version can never be current again.
    Dead(InquirySubject),
    /// The node left the partition.
    Left,
}

/// The record of a replica deciding whether to delete a block's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteStep {
    /// The partition of the block.
    pub partition: Partition,
    /// The block.
    pub block: BlockName,
    /// The state of the block's references.
    pub held: ReferenceState,
    /// The replica's clock.
    pub now_us: u64,
    /// The minimum time for which the block must have been unreferenced.
    pub grace_us: u64,
    /// Whether the rule allowed the deletion.
    pub may_go: bool,
}

/// The record of a coordinator storing a block on a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceRun {
    /// The partition of the block.
    pub partition: Partition,
    /// The view of the requests.
    pub view: View,
    /// The block.
    pub block: Block,
    /// The replicas under that view.
    pub sets: ReplicaSets,
    /// Each reply, with its sender and the resulting status. The list can end at any point.
    pub events: Vec<(NodeId, StoreReply, PlacingStatus)>,
}

/// The record of a pull of block references, by a new owner or by a replica that may be missing some.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullRun {
    /// The partition.
    pub partition: Partition,
    /// The view of the requests.
    pub view: View,
    /// The replica sets from which a quorum must reply.
    pub sources: ReplicaSets,
    /// The events, in order. They can end at any point.
    pub events: Vec<PullEvent>,
}

/// One event of a pull of block references.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullEvent {
    /// A source reported these references, and whether it has their data. The flag is whether a quorum has now replied.
    Pulled(NodeId, Vec<(BlockName, VersionId, Data)>, bool),
    /// These blocks could not be fetched. The flag is whether the node is nevertheless synced.
    Judged(Vec<BlockName>, bool),
    /// Later events are omitted, because the record would have too many references.
    LeftOut,
}

/// The record of a garbage collector evaluating an upload's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadVerdictStep {
    /// The row's key.
    pub key: RowKey,
    /// The row.
    pub upload: Upload,
    /// The consequence for the upload's parts.
    pub fate: UploadVerdict,
}

impl<R: Rules> Run<Storing<R>> for StoreRun {
    fn record(self, _: &Storing<R>) -> Record {
        Record::Kept(self)
    }
}

impl<R: Rules> RecordsInput<Storing<R>, StoreEvent> for StoreRun {
    type Heard = StoreEvent;

    fn receive(&mut self, event: &StoreEvent) -> StoreEvent {
        *event
    }

    fn note(&mut self, recorded: StoreEvent, _: &StoreStep) {
        self.events.push(recorded);
    }
}

impl<R: Rules> Run<Placing<R>> for PlaceRun {
    fn record(self, _: &Placing<R>) -> Record {
        Record::Placed(self)
    }
}

impl<R: Rules> RecordsInput<Placing<R>, (NodeId, StoreReply)> for PlaceRun {
    type Heard = (NodeId, StoreReply);

    fn receive(&mut self, reply: &(NodeId, StoreReply)) -> (NodeId, StoreReply) {
        *reply
    }

    fn note(&mut self, (from, reply): (NodeId, StoreReply), output: &PlacingStatus) {
        self.events.push((from, reply, *output));
    }
}

impl<R: Rules> Run<Pulling<R>> for PullRun {
    fn leave_out(&mut self) {
        self.events.push(PullEvent::LeftOut);
    }

    fn record(self, _: &Pulling<R>) -> Record {
        Record::Pulled(self)
    }
}

impl<R: Rules> RecordsInput<Pulling<R>, (NodeId, Vec<PulledReference>)> for PullRun {
    type Heard = (NodeId, Vec<(BlockName, VersionId, Data)>);

    fn rows((_, references): &(NodeId, Vec<PulledReference>)) -> usize {
        references.len()
    }

    fn receive(&mut self, (from, references): &(NodeId, Vec<PulledReference>)) -> Self::Heard {
        let condense =
            |PulledReference { reference, data }: &PulledReference| (reference.block, reference.version, *data);
        (*from, references.iter().map(condense).collect())
    }

    fn note(&mut self, (from, references): Self::Heard, is_complete: &bool) {
        self.events.push(PullEvent::Pulled(from, references, *is_complete));
    }
}

impl<R: Rules> RecordsInput<Pulling<R>, &BTreeSet<BlockName>> for PullRun {
    type Heard = Vec<BlockName>;

    fn rows(missing: &&BTreeSet<BlockName>) -> usize {
        missing.len()
    }

    fn receive(&mut self, missing: &&BTreeSet<BlockName>) -> Vec<BlockName> {
        missing.iter().copied().collect()
    }

    fn note(&mut self, missing: Vec<BlockName>, is_synced: &bool) {
        self.events.push(PullEvent::Judged(missing, *is_synced));
    }
}
