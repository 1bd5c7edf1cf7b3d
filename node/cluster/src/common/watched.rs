//! Machines that are written down while they run, and which of them are.

use trellis_spec::trace;

use crate::trace::Recorder;

/// A machine, and its record if there is one.
pub(crate) type Watched<'a, M, R> = trace::Watched<'a, M, R, Recorder>;

/// Who records what is about this row, or block, if anybody does.
pub(crate) fn wanting<'a>(recorder: Option<&'a Recorder>, key: &[u8]) -> Option<&'a Recorder> {
    recorder.filter(|recorder| recorder.wants(key))
}
