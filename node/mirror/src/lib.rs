//! Copies buckets between any two S3 stores.
//!
//! A run lists both buckets, and derives the work for each key from the two lists of versions. A rerun after a kill, and a
//! retry after a request with an unknown outcome, therefore take the same path as the first run.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `profile` | The AWS configuration files. |
//! | `client`, `xml` | Signed requests, their retries, and the rate limit. |
//! | `bucket`, `listing` | The state of a bucket, and its versions in the byte order of their keys. |
//! | `sorter` | Sorting on disk. |
//! | `plan` | The pure decision which versions of a key to copy and to delete. |
//! | `ledger`, `journal` | The record of which values in the destination are copies, and of the steps of an unfinished restore. |
//! | `object` | The attributes of a version: reading, comparing and updating them. |
//! | `transfer` | The content of a version. |
//! | `key`, `items`, `settings` | The mirror of one key, of a bucket's K2V items, and of its settings. |
//! | `principals` | The keys and roles that a policy names. |
//! | `names` | Aliases, and buckets that the source does not list. |
//! | `job`, `run` | The mirror of one bucket, and of all. |
//! | `backup` | Encrypted snapshots, which are restored by mirroring them. No other module imports it. |
//!
//! This crate is internal: its interface can change in any release.

pub mod backup;
mod bucket;
mod client;
mod error;
mod items;
mod job;
mod journal;
mod key;
mod ledger;
mod listing;
mod loss;
mod names;
mod object;
mod options;
mod plan;
pub mod principals;
mod profile;
mod report;
mod run;
mod session;
mod settings;
mod sorter;
#[cfg(test)]
mod tests;
mod transfer;
mod xml;

pub use client::send_signed;
pub use error::{Error, Rejection};
pub use loss::Loss;
pub use options::{CustomerKey, Location, Options};
pub use profile::Profile;
pub use report::{Counts, Finding, LossReport, Phase, Progress, Report};
pub use run::Mirror;
