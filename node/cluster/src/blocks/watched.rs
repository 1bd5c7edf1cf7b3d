//! The record of how a block is stored.

use trellis_env::seeded::NodeRules;
use trellis_spec::block::{Brought, Storing};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;
use trellis_spec::trace::KeepRun;

use crate::common::watched::{Watched, wanting};
use crate::trace::Recorder;

pub(crate) type WatchedStoring<'a> = Watched<'a, Storing<NodeRules>, KeepRun>;

/// The storing of a block at a replica, which must be over under the block's lock.
pub(crate) fn storing<'a>(
    recorder: Option<&'a Recorder>,
    partition: Partition,
    reference: &BlockReference,
    brought: Brought,
) -> WatchedStoring<'a> {
    let recorder = wanting(recorder, &reference.block.0);
    Watched::new(Storing::new(brought), recorder, |_| KeepRun {
        partition,
        block: reference.block,
        version: reference.version,
        brought,
        events: Vec::new(),
    })
}
