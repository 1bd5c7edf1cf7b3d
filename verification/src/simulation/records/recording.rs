//! Traces of simulated nodes: records of the inputs and outputs of their protocol code.
//!
//! An *incarnation* is one run of a node, from its start until it crashes or stops.

use std::sync::Arc;

use trellis_cluster::trace::Recorder;
use trellis_locks::Mutex;
use trellis_model::trace::TraceFile;
use trellis_spec::quorum::NodeId;

/// The size limit for the trace of one incarnation of a node. Further records are dropped.
const TRACE_MAX_BYTES: usize = 1 << 30;

/// The recorders of all incarnations of all nodes, or `None` if recording is off.
#[derive(Clone)]
pub(crate) struct Recording(Option<Arc<Mutex<Vec<Incarnation>>>>);

struct Incarnation {
    node: NodeId,
    number: u64,
    recorder: Arc<Recorder>,
}

impl Recording {
    /// Records nothing.
    pub(crate) fn off() -> Self {
        Recording(None)
    }

    /// Records everything, up to the last step before a crash.
    pub(crate) fn on() -> Self {
        Recording(Some(Arc::default()))
    }

    /// Creates the recorder for the next incarnation of a node.
    pub(crate) fn begin(&self, node: NodeId) -> Option<Arc<Recorder>> {
        let mut incarnations = self.0.as_ref()?.lock();
        let number = 1 + incarnations.iter().filter(|incarnation| incarnation.node == node).count() as u64;
        let recorder = Recorder::new(node, number, TRACE_MAX_BYTES, 100);
        let incarnation = Incarnation { node, number, recorder: recorder.clone() };
        incarnations.push(incarnation);
        Some(recorder)
    }

    /// Takes the recorded traces, named as the files in a trace directory would be.
    pub(crate) fn take(&self) -> Vec<TraceFile> {
        let Some(incarnations) = &self.0 else { return Vec::new() };
        let incarnations = incarnations.lock();
        let trace_file = |incarnation: &Incarnation| {
            let name = format!("{:016x}-{:010}.trace", incarnation.node.0, incarnation.number);
            TraceFile::new(name, [incarnation.recorder.file_header(0), incarnation.recorder.take()].concat())
        };
        incarnations.iter().map(trace_file).collect()
    }
}
