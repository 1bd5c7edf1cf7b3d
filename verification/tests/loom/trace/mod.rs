//! The recorder of traces.

#[path = "../../../../node/cluster/src/trace/queue.rs"]
mod queue;
#[path = "../../../../node/cluster/src/trace/recorder.rs"]
mod recorder;

mod records;

pub(crate) use recorder::Recorder;
pub(crate) use records::goes_on_with;
