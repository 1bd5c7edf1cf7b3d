//! What people see in a terminal, and what the commands have in common that ask a running node.

pub(crate) mod asking;
pub(crate) mod confirm;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod wait;
