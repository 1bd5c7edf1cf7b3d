//! The benchmarks of `trellis-bench`.
//!
//! Every cell of a table is measured on each store in turn, so that other load on the machine affects all stores
//! equally. [`Compare`] and [`CompareItems`] start the other stores themselves. [`Join`], [`Restart`] and [`Spread`]
//! measure only Trellis.

mod cell;
mod compare;
mod disk;
mod item_load;
mod items;
mod join;
mod latencies;
mod load;
mod peers;
mod replay;
mod restart;
mod rounds;
mod spread;
mod system;

pub use cell::{Cell, Measurement, Operation};
pub use compare::Compare;
pub use items::CompareItems;
pub use join::{Join, JoinError};
pub use peers::{Peer, PeerError, Store};
pub use restart::Restart;
pub use spread::Spread;
pub use system::{System, SystemError};
