//! Replays the decisions to purge tombstones, and tracks a node's purge watermarks (floors).
//!
//! Purging any row raises the watermark, and only some rows are recorded. An observed watermark can therefore be higher
//! than the tracked one, but never lower.

use std::collections::BTreeMap;

use trellis_spec::flaw::Sound;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{PurgeDecision, PurgeDecisionStep, RaisedFloor, RowStep};

use crate::trace::history::{Certainty, History};
use crate::trace::{Mismatch, describe};

/// A partition, and the layout at which the node entered it.
type PartitionEpoch = (Partition, LayoutVersion);

/// The purge watermarks of one node. `None` is a watermark that was never raised.
#[derive(Default)]
pub(super) struct Floors(BTreeMap<PartitionEpoch, History<Option<Stamp>>>);

impl Floors {
    /// Records that the node entered these partitions, in which it has no watermark yet.
    pub(crate) fn entered(&mut self, epochs: Vec<PartitionEpoch>, position: u64) {
        self.0
            .extend(epochs.into_iter().map(|epoch| (epoch, History::of(position, None))));
    }

    /// Records that a watermark is at least `floor` from this log position on.
    pub(crate) fn raise_to(&mut self, epoch: PartitionEpoch, floor: Stamp, position: u64) {
        match self.0.get_mut(&epoch) {
            Some(known) => {
                let floor = known.last().map_or(floor, |last| last.max(floor));
                known.push(position, Some(floor));
            }
            None => _ = self.0.insert(epoch, History::of(position, Some(floor))),
        }
    }

    /// Checks that a sync did not lower a watermark, and records the new value.
    pub(crate) fn raised(&mut self, node: NodeId, step: &RaisedFloor) -> Result<(), Mismatch> {
        let epoch = (step.partition, step.entered);
        let least = self.least(epoch);
        if step.floor < least {
            return Err(Mismatch {
                machine: format!(
                    "the floor of partition {} at {}",
                    step.partition.0,
                    describe::node(node)
                ),
                input: "a sync raises it".to_owned(),
                expected: format!("at least {}", describe::stamp(least)),
                recorded: describe::stamp(step.floor),
            });
        }
        self.raise_to(epoch, step.floor, step.position);
        Ok(())
    }

    /// Returns a lower bound for the current watermark.
    fn least(&self, epoch: PartitionEpoch) -> Stamp {
        let known = self.0.get(&epoch).and_then(|known| *known.last());
        known.unwrap_or_default()
    }

    /// Returns a lower bound for the watermark at the time when all changes up to the position `durable` were durable.
    pub(super) fn least_at(&self, epoch: PartitionEpoch, durable: u64) -> Stamp {
        let states = self.0.get(&epoch).into_iter().flat_map(History::states);
        let seen = states.filter(|(position, _)| *position <= durable);
        seen.filter_map(|(_, floor)| *floor).max().unwrap_or_default()
    }

    /// Checks the watermark that a step saw. If it is impossible, returns descriptions of the expected and recorded
    /// states.
    pub(super) fn find_mismatch(&self, step: &RowStep) -> Option<(String, String)> {
        let epoch = (step.partition, step.entered);
        let (least, seen) = (self.least(epoch), step.floor);
        if step.cell.accepted.is_none() && seen < least {
            let expected = format!("a floor of at least {}", describe::stamp(least));
            return Some((expected, describe::stamp(seen)));
        }
        let known = self.0.get(&epoch)?;
        let is_raised = known.certainty() == Certainty::AtLeast || known.last().is_some();
        let is_open = step.shown.opened.is_some_and(|opened| opened.raised == step.entered);
        (is_open && !is_raised).then(|| {
            let expected = "no reply before a sync raised the floor".to_owned();
            (expected, "the floor was there".to_owned())
        })
    }

    /// Discards the watermark of a partition whose rows the node is deleting. `entered` is the layout at which it
    /// entered.
    pub(crate) fn cleared(&mut self, partition: Partition, entered: Option<LayoutVersion>) {
        self.0
            .retain(|(of, since), _| *of != partition || Some(*since) != entered);
    }

    /// Handles a restart after a clean shutdown.
    pub(crate) fn reopened(&mut self) {
        self.0.values_mut().for_each(History::reopened);
    }

    /// Handles a restart after a crash, at which all changes up to the position `durable` were durable.
    pub(crate) fn crashed(&mut self, durable: u64) {
        self.0.retain(|_, known| known.crashed(durable));
    }
}

/// Replays the collector's decisions about tombstones, which are based on the replicas' reports.
pub(crate) fn check_decisions(node: NodeId, step: &PurgeDecisionStep) -> Result<(), Mismatch> {
    let members = step.sets.members();
    for row in &step.rows {
        let replayed = PurgeDecision::decide::<Sound>(&step.sets, row.key.clone(), row.tombstone, row.reports.clone());
        let is_purgeable = replayed.goes && row.reports.iter().all(|(from, _)| members.contains(from));
        if is_purgeable != row.goes {
            return Err(differs(node, step, row, is_purgeable));
        }
    }
    Ok(())
}

fn differs(node: NodeId, step: &PurgeDecisionStep, row: &PurgeDecision, is_purgeable: bool) -> Mismatch {
    let label = |is_purgeable| if is_purgeable { "it can be purged" } else { "it is kept" };
    let reports = row.reports.iter();
    let reports = reports.map(|(from, held)| format!("{} holds {}", describe::node(*from), describe::stamp(*held)));
    let reports: Vec<String> = reports.collect();
    let (key, partition) = (describe::key(&row.key), step.partition.0);
    Mismatch {
        machine: format!(
            "GC of the tombstone of {key} in partition {partition} at {}",
            describe::node(node)
        ),
        input: format!(
            "can the tombstone under {} be purged? {}",
            describe::stamp(row.tombstone),
            reports.join(", ")
        ),
        expected: label(is_purgeable).to_owned(),
        recorded: label(row.goes).to_owned(),
    }
}
