//! Replays the records of K2V items: the [exchanges](exchange) of coordinators, and the steps of [replicas](replica).

mod exchange;
mod replica;

use std::fmt::{self, Debug, Display, Formatter};

use trellis_spec::causal::index::{EmptinessCheck, IndexScan};
use trellis_spec::causal::{Operation, RangeWatch, Scan};
use trellis_spec::flaw::Sound;
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::items::ItemRecord;

use self::exchange::Exchanges;
pub(super) use self::replica::Items;
use super::Mismatch;
use super::rules::layouts::Layouts;

/// The longest description of a value in a mismatch. A page of a range can have a thousand items.
const DESCRIPTION_CHARS_MAX: usize = 2_000;

/// The numbers of checked records of K2V items, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ItemCounts {
    /// Requests that replicas served, and clean-ups of items. A clean-up removes an item's record of writes that were
    /// replaced before they arrived, once they have arrived.
    pub steps: u64,
    /// The steps counted in `steps` whose item was known from an earlier step.
    pub linked: u64,
    /// Pages of items that replicas merged while copying a partition for a new layout.
    pub sync_pages: u64,
    /// Batches that were compared with the rule that requested them.
    pub commits: u64,
    /// Operations on one item.
    pub operations: u64,
    /// Pages of ranges.
    pub scans: u64,
    /// Watches of ranges.
    pub watches: u64,
    /// Pages of the index, and emptiness checks.
    pub index_reads: u64,
    /// Records of coordinators that were truncated.
    pub truncated: u64,
}

/// Replays one record of a node.
pub(super) fn replay(
    node: NodeId,
    record: ItemRecord,
    (items, layouts): (&mut Items, &Layouts),
    counts: &mut ItemCounts,
) -> Result<(), Mismatch> {
    let exchanges = Exchanges { node, layouts };
    let (is_truncated, counter) = match record {
        ItemRecord::Replica(step) => return items.step(node, step, counts),
        ItemRecord::Operation(run) => {
            (exchanges.replay("a K2V operation", run, Operation::<_, Sound>::new)?, &mut counts.operations)
        }
        ItemRecord::Scan(run) => {
            (exchanges.replay("a K2V scan", run, |(), sets| Scan::<_, _, Sound>::new(sets))?, &mut counts.scans)
        }
        ItemRecord::Watch(run) => {
            (exchanges.replay("a K2V range watch", run, RangeWatch::<Sound>::new)?, &mut counts.watches)
        }
        ItemRecord::Index(run) => (
            exchanges.replay("a K2V index scan", run, |(), sets| IndexScan::<_, Sound>::new(sets))?,
            &mut counts.index_reads,
        ),
        ItemRecord::Emptiness(run) => {
            (exchanges.replay("a K2V emptiness check", run, EmptinessCheck::<Sound>::new)?, &mut counts.index_reads)
        }
    };
    *counter += 1;
    counts.truncated += u64::from(is_truncated);
    Ok(())
}

fn describe(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    match text.char_indices().nth(DESCRIPTION_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

impl Display for ItemCounts {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ItemCounts { steps, linked, sync_pages, commits, operations, scans, watches, index_reads, truncated } =
            self;
        write!(
            f,
            "K2V: {steps} replica steps ({linked} on previously seen items), {sync_pages} sync pages and {commits} \
             commits; {operations} operations, {scans} range pages, {watches} range watches and {index_reads} index \
             reads; {truncated} truncated records"
        )
    }
}
