//! May this node be trusted after a restart, and may its peers?

pub mod active_layouts;
pub(crate) mod clock;
pub mod history;
pub mod logs;
pub mod refusal;
pub mod standing;
