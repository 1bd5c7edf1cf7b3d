//! Replays paths through worlds, and presents them as transcripts, sequence diagrams and scenario files.

pub mod elements;
pub(crate) mod explorer;
pub mod mermaid;
pub mod narrated;
pub mod svg;
pub mod walk;
