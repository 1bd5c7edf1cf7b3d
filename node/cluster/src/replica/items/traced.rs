//! Records a replica's steps on K2V items in the node's trace.

use trellis_spec::causal::{Batch, Replica};
use trellis_spec::row::{Blob, RowKey};
use trellis_spec::trace::items::{ItemRecord, Redact, ReplicaEvent, ReplicaStep, Rule};

use super::ItemReplica;
use super::writer::ItemWriter;
use crate::common::keyspace::PartitionEpoch;
use crate::trace::Recorder;

/// Records the steps of one partition, if it is traced. The caller holds the partition's lock.
#[derive(Clone, Copy)]
pub(super) struct Tracer<'a> {
    recorder: Option<&'a Recorder>,
    epoch: PartitionEpoch,
}

impl Tracer<'_> {
    pub(super) fn is_enabled(self) -> bool {
        self.recorder.is_some()
    }

    pub(super) fn record(self, event: impl FnOnce() -> ReplicaEvent) {
        let Some(recorder) = self.recorder else { return };
        recorder.record_item(|| {
            ItemRecord::Replica(ReplicaStep {
                partition: self.epoch.partition,
                entered: self.epoch.entered,
                durable: recorder.durable_so_far(),
                event: event(),
            })
        });
    }
}

impl ItemReplica<'_> {
    pub(super) fn tracer(&self, epoch: PartitionEpoch) -> Tracer<'_> {
        let recorder = (self.replica.recorder()).filter(|recorder| recorder.traces_items(epoch.partition));
        Tracer { recorder, epoch }
    }
}

impl ItemWriter<'_> {
    /// Records a rule that was applied to the state `replica`, before its batch is committed.
    pub(super) fn record_rule(
        &self,
        replica: &Replica<RowKey>,
        batch: &Batch<RowKey, Blob>,
        rule: impl FnOnce() -> Rule,
    ) {
        self.tracer.record(|| ReplicaEvent::Applied {
            replica: replica.clone(),
            written_at: self.state.written_at.0,
            rule: rule(),
            batch: batch.redact(),
        });
    }
}
