//! Traces the storing of a block.

use trellis_env::seeded::NodeRules;
use trellis_spec::block::{StorePayload, Storing};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;
use trellis_spec::trace::StoreRun;

use crate::common::recorded::{Recorded, recorder_for};
use crate::trace::Recorder;

pub(crate) type RecordedStoring<'a> = Recorded<'a, Storing<NodeRules>, StoreRun>;

/// Creates the state machine that stores a block on a replica. It must finish under the block's lock.
pub(crate) fn storing<'a>(
    recorder: Option<&'a Recorder>,
    partition: Partition,
    reference: &BlockReference,
    payload: StorePayload,
) -> RecordedStoring<'a> {
    let recorder = recorder_for(recorder, &reference.block.0);
    Recorded::new(Storing::new(payload), recorder, |_| StoreRun {
        partition,
        block: reference.block,
        version: reference.version,
        brought: payload,
        events: Vec::new(),
    })
}
