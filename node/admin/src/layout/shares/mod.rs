//! The operator's view of the erasure code and the witness, with which some replicas keep less than a full copy
//! ([`trellis_spec::share`]).

pub(super) mod adoption;
mod changes;
pub(super) mod full_nodes;
mod report;
pub(super) mod rules;

pub use changes::{ChangeRequest, CodeChoice, ShareChanges};
pub use report::CodingReport;
