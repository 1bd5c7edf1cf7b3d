//! System-level checks of Trellis.
//!
//! - [`s3client`] records the requests and responses of clients, and [`history`] checks them.
//! - [`cluster`] runs real processes, and injects faults while a [`workload`] runs.
//! - [`simulation`] does the same with complete nodes in one thread, where a seed determines every random choice.
//! - [`fuzz`] tests the parsers, and [`mod@bench`] measures performance.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as view, gate and fence.

pub mod allowances;
pub mod bench;
pub mod clock;
pub mod cluster;
pub mod defects;
pub mod fuzz;
pub mod history;
pub mod interruption;
mod k2v;
pub mod s3client;
pub mod simulation;
mod stored;
pub mod workload;
