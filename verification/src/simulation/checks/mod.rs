//! What must be true while a run lasts, and when it is over.

pub(super) mod healing;
pub(super) mod wholeness;
