//! Notifies operators of the cluster's problems. S3 event notifications are a separate feature.
//!
//! The *destinations* are entries of the cluster. In each round, every node publishes a *bulletin* with the problems that
//! it sees, and reads those of its peers. The `schedule` decides from the bulletins which message is due, and which node
//! sends it. No step needs a quorum or a disk write, because notifications matter most when those fail.
//!
//! The `history` of a problem determines when it starts and ends. `migrations` separates those that make progress, which
//! need no operator, from those that have stalled.

mod bulletin;
pub(crate) mod destinations;
mod history;
mod message;
mod migrations;
mod schedule;
mod worker;

pub(crate) use bulletin::failures;
pub use destinations::{DeliveryFailure, DestinationReport, NewDestination, check_destination_name};
pub use message::DestinationKind;
pub use worker::run;
