//! Finds the block partitions that lose data in a forced layout although some of their replicas survive, because those
//! keep less than a copy.

use std::collections::BTreeSet;

use trellis_spec::layout::{Forced, Knowledge, Layout, Partition};

/// The block partitions whose survivors cannot rebuild the blocks. Blocks that were not yet converted may survive.
#[derive(Debug, Default)]
pub(crate) struct UnrecoverableBlocks {
    /// The partitions with fewer than k fragments, which affect coded buckets.
    pub(crate) too_few_fragments: BTreeSet<Partition>,
    /// The partitions that only the witness survives, which affect all buckets.
    pub(crate) only_witness: BTreeSet<Partition>,
}

impl UnrecoverableBlocks {
    /// Assesses the oldest active layout of each partition, because newer ones may not have their shares yet.
    pub(crate) fn of(knowledge: &Knowledge, forced: &Forced) -> Self {
        let mut blocks = UnrecoverableBlocks::default();
        for partition in knowledge.newest().into_iter().flat_map(Layout::block_partitions) {
            let Some(oldest) = knowledge.layout(knowledge.view(partition).lo) else {
                continue;
            };
            let mut survivors = oldest.replicas(partition);
            survivors.retain(|node| !forced.lost.contains(node) && !knowledge.lost().contains(node));
            if oldest.code().is_some_and(|code| survivors.len() < code.data().into()) {
                blocks.too_few_fragments.insert(partition);
            } else if oldest.witness().is_some_and(|witness| survivors == [witness]) {
                blocks.only_witness.insert(partition);
            }
        }
        blocks
    }

    /// The warnings for the preview of the forced layout.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let causes = [
            (
                self.too_few_fragments.len(),
                "CODED DATA IS LOST, which can affect any bucket that has ever been coded: too few fragments survive",
            ),
            (self.only_witness.len(), "LARGE OBJECTS ARE LOST: only the witness survives"),
        ];
        let warning = |(partitions, cause)| {
            format!(
                "{cause} in {partitions} of the partitions. Keep the disks of the lost nodes: `trellis repair \
                 import-blocks` can restore blocks from their files."
            )
        };
        causes.into_iter().filter(|(partitions, _)| *partitions > 0).map(warning).collect()
    }
}
