//! Storing a block on one replica, and on a quorum.
//!
//! A replica stores the block's data together with a [reference](crate::row::BlockReference) to the object version that
//! uses it.

use alloc::collections::BTreeMap;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::row::Block;

/// The state of a block's data on one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Data {
    /// The data is missing, or does not match the block's hash.
    #[default]
    Absent,
    /// The data is on disk, and was verified against the block's hash.
    Verified,
}

/// The payload of a request to store a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StorePayload {
    /// The request includes the block's data.
    Data,
    /// The request has only a reference, because the replica is expected to have the data.
    Nothing,
}

/// A replica's reply to a request to store a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StoreReply {
    /// The reference and verified data are on disk.
    Both,
    /// The reference is on disk, but the data is not.
    NeedData,
    /// The replica does not count: its disk is full, or it sent no usable reply.
    Neither,
}

/// A replica's next action while it stores a block. Each step is durable before the next one has any effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StoreStep {
    /// Write the reference, and remove the mark that schedules the block for deletion, if there is one.
    Refer,
    /// Write the data.
    Fill,
    /// Read the stored data, verify its hash, and pass the result to [`Storing::on_data_checked`].
    Look,
    /// Send this reply to the coordinator.
    Reply(StoreReply),
}

/// A replica's state machine for one request to store a block. The block's lock is held from the first step to the
/// last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Storing<R> {
    payload: StorePayload,
    next: StoreStep,
    rules: PhantomData<R>,
}

impl<R: Rules> Storing<R> {
    /// Creates the machine for a newly received request.
    pub fn new(payload: StorePayload) -> Self {
        let next = match payload {
            StorePayload::Data if R::has_flaw(Flaw::DataBeforeReference) => StoreStep::Fill,
            StorePayload::Data | StorePayload::Nothing => StoreStep::Refer,
        };
        Storing { payload, next, rules: PhantomData }
    }

    /// The next action.
    pub fn step(&self) -> StoreStep {
        self.next
    }

    /// Advances after the current step [is done](StoreEvent::Done).
    pub fn on_done(self) -> Self {
        let first = Self::new(self.payload).next;
        let next = match (self.next, self.payload) {
            (StoreStep::Refer, StorePayload::Data) if first == StoreStep::Refer => StoreStep::Fill,
            (StoreStep::Fill, _) if first == StoreStep::Fill => StoreStep::Refer,
            (StoreStep::Refer, StorePayload::Nothing) if R::has_flaw(Flaw::ReferenceWithoutData) => {
                StoreStep::Reply(StoreReply::Both)
            }
            (StoreStep::Refer, StorePayload::Nothing) => StoreStep::Look,
            (StoreStep::Refer | StoreStep::Fill, _) => StoreStep::Reply(StoreReply::Both),
            (StoreStep::Look | StoreStep::Reply(_), _) => self.next,
        };
        Storing { next, ..self }
    }

    /// Advances after the stored data has been checked against the block's hash.
    pub fn on_data_checked(self, data: Data) -> Self {
        let reply = match data {
            Data::Verified => StoreReply::Both,
            Data::Absent => StoreReply::NeedData,
        };
        Storing { next: StoreStep::Reply(reply), ..self }
    }
}

/// An input to [`Storing`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreEvent {
    /// This step has become durable, or will be before the next one has any effect.
    Done(StoreStep),
    /// The stored data was checked, with this result.
    Looked(Data),
    /// This reply was sent.
    Replied(StoreReply),
}

impl<R: Rules> Machine<StoreEvent> for Storing<R> {
    type Step = StoreStep;

    fn on(&mut self, event: StoreEvent) -> StoreStep {
        *self = match event {
            StoreEvent::Done(_) => self.on_done(),
            StoreEvent::Looked(data) => self.on_data_checked(data),
            StoreEvent::Replied(_) => return self.next,
        };
        self.next
    }
}

/// Proof that a block and its reference are durable on a majority of every active replica set, or as
/// [shares](crate::share::ShareVotes) on all owners. A row may refer to a block only with this proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored(Block);

impl Stored {
    pub(crate) fn new(block: Block) -> Self {
        Stored(block)
    }

    /// The block.
    pub fn block(self) -> Block {
        self.0
    }
}

/// The coordinator's state machine for storing a block on a quorum. All replies must be to requests under the same
/// view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Placing<R> {
    block: Block,
    sets: ReplicaSets,
    replies: BTreeMap<NodeId, StoreReply>,
    rules: PhantomData<R>,
}

impl<R: Rules> Placing<R> {
    /// Creates the machine for a block that is sent to all members of `sets`.
    pub fn new(block: Block, sets: ReplicaSets) -> Self {
        let sets = if R::has_flaw(Flaw::BlockNewestSetOnly) { sets.newest_only() } else { sets };
        Placing { block, sets, replies: BTreeMap::new(), rules: PhantomData }
    }

    /// Records a replica's reply. Only its first reply counts.
    pub fn on_reply(&mut self, from: NodeId, reply: StoreReply) {
        self.replies.entry(from).or_insert(reply);
    }

    /// Records that `target` was sent a request to fetch the block from `source`. Returns whether `source` is known to
    /// have it.
    ///
    /// `target` does not count before it has replied itself, because the fetch may fail or never happen.
    pub fn on_relay(&mut self, source: NodeId, target: NodeId) -> bool {
        let has_block = self.replies.get(&source) == Some(&StoreReply::Both);
        if has_block && R::has_flaw(Flaw::RelayCountedAsVote) {
            self.on_reply(target, StoreReply::Both);
        }
        has_block
    }

    /// Tests whether a quorum has stored the block.
    pub fn verdict(&self) -> Verdict {
        self.sets.verdict(|node| match self.replies.get(&node) {
            Some(StoreReply::Both) => Vote::Yes,
            Some(StoreReply::NeedData | StoreReply::Neither) => Vote::No,
            None => Vote::Open,
        })
    }

    /// The proof that a quorum has stored the block, if it has.
    pub fn stored(&self) -> Option<Stored> {
        (self.verdict() == Verdict::Reached).then_some(Stored(self.block))
    }

    /// Whether some replica has the reference but not the data.
    pub fn needs_data(&self) -> bool {
        self.replies.values().any(|reply| *reply == StoreReply::NeedData)
    }
}

/// The status of a [`Placing`] after a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacingStatus {
    /// Whether a quorum has stored the block.
    pub verdict: Verdict,
    /// Whether some replica is missing the data.
    pub needs_data: bool,
}

/// The input is a replica's reply.
impl<R: Rules> Machine<(NodeId, StoreReply)> for Placing<R> {
    type Step = PlacingStatus;

    fn on(&mut self, (from, reply): (NodeId, StoreReply)) -> PlacingStatus {
        self.on_reply(from, reply);
        PlacingStatus { verdict: self.verdict(), needs_data: self.needs_data() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use alloc::vec;

    fn steps(mut storing: Storing<Sound>, data: Data) -> vec::Vec<StoreStep> {
        let mut steps = vec![];
        loop {
            steps.push(storing.step());
            storing = match storing.step() {
                StoreStep::Refer | StoreStep::Fill => storing.on_done(),
                StoreStep::Look => storing.on_data_checked(data),
                StoreStep::Reply(_) => return steps,
            };
        }
    }

    #[test]
    fn replica_writes_the_reference_first_and_replies_last() {
        let all = [StoreStep::Refer, StoreStep::Fill, StoreStep::Reply(StoreReply::Both)];
        assert_eq!(steps(Storing::new(StorePayload::Data), Data::Absent), all);
        let steps_without_payload = |data| steps(Storing::new(StorePayload::Nothing), data);
        let expected_steps = |reply| vec![StoreStep::Refer, StoreStep::Look, StoreStep::Reply(reply)];
        assert_eq!(steps_without_payload(Data::Verified), expected_steps(StoreReply::Both));
        assert_eq!(steps_without_payload(Data::Absent), expected_steps(StoreReply::NeedData));
    }

    #[test]
    fn every_active_set_needs_a_majority() {
        let set = |ids: [u64; 3]| ids.map(NodeId).to_vec();
        let sets = ReplicaSets::new(vec![set([1, 2, 3]), set([3, 4, 5])]);
        let mut placing: Placing<Sound> = Placing::new(Block::default(), sets);
        for node in [3, 4, 5] {
            assert_eq!(placing.stored(), None);
            placing.on_reply(NodeId(node), StoreReply::Both);
        }
        placing.on_reply(NodeId(1), StoreReply::NeedData);
        assert_eq!((placing.verdict(), placing.needs_data()), (Verdict::Pending, true));
        placing.on_reply(NodeId(2), StoreReply::Both);
        assert_eq!(placing.stored(), Some(Stored(Block::default())));
    }
}
