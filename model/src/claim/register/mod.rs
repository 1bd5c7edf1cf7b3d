//! Claims about one row, under one layout.

pub(super) mod c1_read_after_write;
pub(super) mod c2_read_after_read;
pub(super) mod c3_unconditional;
pub(super) mod c4_conditional;
pub(super) mod c5_conditional_results;
