//! Runs the [replica's step](trellis_spec::replica) on a replica of a shard.
//!
//! [`shards`](crate::worlds::shards) defines *header*.

use std::borrow::Cow;

use trellis_spec::layout::{self, FencingState, LayoutVersion, Refusal};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Accepted;
use trellis_spec::replica::{
    Adoption, CopyOutcome, Interruption, Openness, Operation, Rejection, Reply, Request, Target,
};
use trellis_spec::row::RowKey;
use trellis_spec::shard::Header;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::RowId;

use super::Partition;
use super::actor::shard_id;
use super::replica::{Replica, Row, Value, View};
use crate::worlds::key_store::{KeyStore, commit, fencing, lenient_clock};
use crate::worlds::rules::PARTITION;
use crate::worlds::versions::script::Object;

/// The partition of a replica, and its node there.
pub(super) type Position<'a> = (&'a Partition, NodeId);

/// A request to the step, in the terms of this world.
#[derive(Clone, Copy)]
pub(super) struct StepRequest<'a> {
    pub(super) view: View,
    /// Whether the replica must have obtained its watermark before it serves the request. The requests of a sync do not
    /// need that.
    pub(super) needs_watermark: bool,
    pub(super) header: Option<&'a Header>,
    /// The row that the request addresses, and that the fence applies to.
    pub(super) row: Option<Row>,
    pub(super) operation: Operation<'a, Value, Object>,
}

impl View {
    fn layouts(self) -> layout::View {
        layout::View {
            lo: LayoutVersion(1 + u64::from(self == View::New)),
            hi: LayoutVersion(1 + u64::from(self != View::Old)),
        }
    }
}

impl StepRequest<'_> {
    /// The input of the step for a replica of `shard` in this fencing state.
    pub(super) fn at(&self, shard: usize, state: FencingState) -> Request<'_, Value, Object> {
        Request {
            fencing: fencing(state, self.view.layouts(), self.needs_watermark),
            header: self.header,
            target: Target { shard: self.row.map(|_| shard_id(shard)), row: self.row.map(|row| row.id) },
            operation: self.operation,
        }
    }
}

impl Replica {
    pub(super) fn fencing_state(&self, (partition, node): Position<'_>) -> FencingState {
        partition.knowledge(self.view).fencing_state(node, PARTITION)
    }

    /// The replica's state for a request about `row`. `row_key` returns the stored keys of the rows of that key.
    pub(super) fn key_store<'a>(&'a self, row: Row, row_key: &'a dyn Fn(RowId) -> RowKey) -> KeyStore<'a, Object> {
        KeyStore {
            openness: Openness { synced: self.synced, raised: self.raised },
            gate: self.gate,
            watermark: self.watermark,
            fence: self.fence.as_ref().map(Cow::Borrowed),
            clock: lenient_clock(self.clock_ms),
            row_key,
            ..KeyStore::new(&self.keys[usize::from(row.key)], row.id)
        }
    }

    /// Calls the step, and stores what it adopts and changes. The replica learns a layout from the request that needs
    /// it. If the replica `crashes_before_fence`, the step's request to store a newer fence is returned instead.
    pub(super) fn step(
        &mut self,
        position: Position<'_>,
        request: StepRequest<'_>,
        crashes_before_fence: bool,
    ) -> Result<Reply<Value, Object>, Interruption> {
        let row = request.row.unwrap_or(Row::object(0));
        let shard = self.shard;
        let row_key = |id| Row { id, ..row }.stored_key(shard);
        loop {
            let mut store = KeyStore { crashes_before_fence, ..self.key_store(row, &row_key) };
            let outcome = store.serve(&request.at(shard, self.fencing_state(position)));
            let KeyStore { gate, watermark, fence, .. } = store;
            if let Some(Cow::Owned(adopted)) = fence {
                self.fence = Some(adopted);
            }
            (self.gate, self.watermark) = (gate, watermark);
            match outcome {
                Err(Interruption::Reject(Rejection::Refused(Refusal::NeedLayout(_)))) => self.view = View::Both,
                Err(Interruption::Adopt(Adoption::View(_))) => self.view = View::New,
                Err(interruption) => return Err(interruption),
                Ok(served) => {
                    if let Some(transaction) = &served.transaction {
                        commit(&mut self.keys[usize::from(row.key)], row.id, transaction);
                    }
                    return Ok(served.reply);
                }
            }
        }
    }

    /// Stores a chosen value that the replica has copied from its peers, or returns the higher promise that prevents
    /// this.
    pub(super) fn copy(&mut self, position: Position<'_>, row: Row, value: &Accepted<Value>) -> Result<(), Stamp> {
        let request = StepRequest {
            view: self.view,
            needs_watermark: false,
            header: None,
            row: Some(row),
            operation: Operation::Copy { value, mover: None },
        };
        match self.step(position, request, false) {
            Ok(Reply::Copied(CopyOutcome::Promised(promised))) => Err(promised),
            Ok(_) => Ok(()),
            Err(interruption) => unreachable!("a replica admits its own sync: {interruption:?}"),
        }
    }
}
