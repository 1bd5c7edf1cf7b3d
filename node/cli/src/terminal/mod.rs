//! Terminal output, prompts and progress, and the options that are shared by the commands which query a running node.

pub(crate) mod admin;
pub(crate) mod confirm;
pub(crate) mod durations;
pub(crate) mod input;
pub(crate) mod output;
pub(crate) mod progress;
mod suggestions;
pub(crate) mod wait;
pub(crate) mod wrap;
pub(crate) mod zone;
