//! The fuzzing entry points of the node. The node itself consists of the crates in the directories below this one, which
//! `ARCHITECTURE.md` describes.

pub mod fuzzing;
