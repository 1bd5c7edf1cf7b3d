//! Replays the decisions to purge tombstones, and tracks a node's purge watermarks. A watermark is a stamp
//! above which the replica has purged no tombstone.
//!
//! Purging any row raises the watermark, and only some rows are recorded. An observed watermark can therefore be higher
//! than the tracked one, but never lower.
//!
//! [`trace`](crate::trace) defines *sync* and *entered*.

use std::collections::BTreeMap;

use trellis_spec::flaw::Sound;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{Openness, PurgeDecision, PurgeDecisionStep, RaisedWatermark};

use crate::trace::history::{Certainty, History};
use crate::trace::{Mismatch, describe};

/// A partition, and the layout at which the node entered it.
type PartitionEpoch = (Partition, LayoutVersion);

/// The purge watermarks of one node. `None` is a watermark that was never raised.
#[derive(Default)]
pub(super) struct Watermarks(BTreeMap<PartitionEpoch, History<Option<Stamp>>>);

impl Watermarks {
    /// Records that the node entered these partitions, in which it has no watermark yet.
    pub(crate) fn entered(&mut self, epochs: Vec<PartitionEpoch>, position: u64) {
        self.0.extend(epochs.into_iter().map(|epoch| (epoch, History::new(position, None))));
    }

    /// Records that a watermark is at least `watermark` from this log position on.
    pub(crate) fn raise_to(&mut self, epoch: PartitionEpoch, watermark: Stamp, position: u64) {
        match self.0.get_mut(&epoch) {
            Some(history) => {
                let watermark = history.last().map_or(watermark, |last| last.max(watermark));
                history.push(position, Some(watermark));
            }
            None => _ = self.0.insert(epoch, History::new(position, Some(watermark))),
        }
    }

    /// Checks that a sync did not lower a watermark, and records the new value.
    pub(crate) fn on_raised(&mut self, node: NodeId, step: &RaisedWatermark) -> Result<(), Mismatch> {
        let epoch = (step.partition, step.entered);
        let minimum = self.lower_bound(epoch);
        if step.watermark < minimum {
            return Err(Mismatch {
                machine: format!("the purge watermark of partition {} at {}", step.partition.0, describe::node(node)),
                input: "a sync raises it".to_owned(),
                expected: format!("at least {}", describe::stamp(minimum)),
                recorded: describe::stamp(step.watermark),
            });
        }
        self.raise_to(epoch, step.watermark, step.position);
        Ok(())
    }

    /// Returns a lower bound for the current watermark.
    fn lower_bound(&self, epoch: PartitionEpoch) -> Stamp {
        let watermark = self.0.get(&epoch).and_then(|history| *history.last());
        watermark.unwrap_or_default()
    }

    /// Returns a lower bound for the watermark at the time when all changes up to the position `durable` were durable.
    pub(super) fn lower_bound_at(&self, epoch: PartitionEpoch, durable: u64) -> Stamp {
        let states = self.0.get(&epoch).into_iter().flat_map(History::states);
        let durable_states = states.filter(|(position, _)| *position <= durable);
        durable_states.filter_map(|(_, watermark)| *watermark).max().unwrap_or_default()
    }

    /// Checks the watermark that a step saw. If it is impossible, returns descriptions of the expected and recorded
    /// states.
    pub(super) fn find_mismatch(
        &self,
        epoch: PartitionEpoch,
        observed: Option<Stamp>,
        openness: Option<Openness>,
    ) -> Option<(String, String)> {
        let minimum = self.lower_bound(epoch);
        if let Some(observed) = observed.filter(|observed| *observed < minimum) {
            let expected = format!("a purge watermark of at least {}", describe::stamp(minimum));
            return Some((expected, describe::stamp(observed)));
        }
        let history = self.0.get(&epoch)?;
        let is_raised = history.certainty() == Certainty::AtLeast || history.last().is_some();
        let is_open = openness.is_some_and(|openness| openness.raised == epoch.1);
        (is_open && !is_raised).then(|| {
            let expected = "no reply before a sync raised the purge watermark".to_owned();
            (expected, "the node had a purge watermark".to_owned())
        })
    }

    /// Discards the watermark of a partition whose rows the node is deleting. `entered` is the layout at which it
    /// entered.
    pub(crate) fn on_cleared(&mut self, partition: Partition, entered: Option<LayoutVersion>) {
        self.0.retain(|(tracked, entry), _| *tracked != partition || Some(*entry) != entered);
    }

    /// Handles a restart after a clean shutdown.
    pub(crate) fn on_clean_restart(&mut self) {
        self.0.values_mut().for_each(History::on_clean_restart);
    }

    /// Handles a restart after a crash, at which all changes up to the position `durable` were durable.
    pub(crate) fn on_crash(&mut self, durable: u64) {
        self.0.retain(|_, history| history.on_crash(durable));
    }
}

/// Replays the garbage collector's decisions to purge tombstones, which are based on the replicas' reports of the
/// tombstones that they hold.
pub(crate) fn check_decisions(node: NodeId, step: &PurgeDecisionStep) -> Result<(), Mismatch> {
    let members = step.sets.members();
    for row in &step.rows {
        let replayed = PurgeDecision::decide::<Sound>(&step.sets, row.key.clone(), row.tombstone, row.reports.clone());
        let is_purgeable = replayed.goes && row.reports.iter().all(|(from, _)| members.contains(from));
        if is_purgeable != row.goes {
            return Err(decision_mismatch(node, step, row, is_purgeable));
        }
    }
    Ok(())
}

fn decision_mismatch(node: NodeId, step: &PurgeDecisionStep, row: &PurgeDecision, is_purgeable: bool) -> Mismatch {
    let label = |is_purgeable| if is_purgeable { "it can be purged" } else { "it is kept" };
    let reports = row.reports.iter();
    let reports = reports.map(|(from, ballot)| format!("{} holds {}", describe::node(*from), describe::stamp(*ballot)));
    let reports: Vec<String> = reports.collect();
    let key = describe::key(&row.key);
    let partition = step.partition.0;
    Mismatch {
        machine: format!("GC of the tombstone of {key} in partition {partition} at {}", describe::node(node)),
        input: format!("can the tombstone under {} be purged? {}", describe::stamp(row.tombstone), reports.join(", ")),
        expected: label(is_purgeable).to_owned(),
        recorded: label(row.goes).to_owned(),
    }
}
