//! The recorder of traces, which log the inputs and outputs of a node's protocol code.

#[path = "../../../../node/cluster/src/trace/queue.rs"]
mod queue;
#[path = "../../../../node/cluster/src/trace/recorder.rs"]
mod recorder;

mod records;

pub(crate) use recorder::Recorder;
pub(crate) use records::resumption_record;
