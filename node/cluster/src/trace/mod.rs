//! Traces: the inputs and actions of this node's state machines, recorded for `trellis-model replay`.
//!
//! A [`Recorder`] buffers records in memory, and never blocks its caller. If the buffer is full, records are dropped,
//! and the trace states how many are missing. [`TraceFiles`] is the thread that writes the buffer to files.

pub mod files;
pub mod queue;
pub mod recorder;

pub use files::{TRACE_MAX_BYTES, TRACE_PERCENT, TraceFiles, TraceSettings};
pub use recorder::Recorder;
