//! The layouts that still serve requests.

use trellis_spec::layout::{Knowledge, Layout};

/// The newest layout, and all earlier ones that are still active for some partition.
pub fn in_use(knowledge: &Knowledge) -> impl Iterator<Item = &Layout> {
    let newest = knowledge.newest();
    let partitions = newest.into_iter().flat_map(Layout::partitions);
    let oldest = partitions.map(|partition| knowledge.view(partition).lo).min();
    oldest.into_iter().flat_map(|oldest| knowledge.since(oldest))
}
