//! State machines that are recorded in a trace while they run.

use trellis_spec::trace;

use crate::trace::Recorder;

/// A state machine, with the record of its inputs and outputs if it is being traced.
pub(crate) type Recorded<'a, M, R> = trace::Recorded<'a, M, R, Recorder>;

/// The recorder, if there is one and its sample includes this row or block.
pub(crate) fn recorder_for<'a>(recorder: Option<&'a Recorder>, key: &[u8]) -> Option<&'a Recorder> {
    recorder.filter(|recorder| recorder.is_traced(key))
}
