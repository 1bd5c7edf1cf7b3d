//! Shares: erasure coding and witnesses (model-checked as claims E1 to E4).
//!
//! A [block](crate::block) is always written as full *copies* on a majority. Later, each owner of its partition
//! replaces its copy with its [`Share`], which the layout determines. With an erasure [`Code`], that is one
//! [`Fragment`]. With a *witness*, it is a copy on the two storage nodes, and nothing on the witness. Rows, hashes and
//! references do not change, and no block data crosses the network.
//!
//! - *Conversion.* Any owner requests all owners to *cut* the block: to persist their shares beside their copies
//!   ([`may_cut`]). Once all have confirmed that ([`Confirmations`]), it requests them to *trim* the block: to delete
//!   everything but their shares ([`trimmed`]).
//! - *Return to copies.* An owner that lacks what it [needs](Share::needed) rebuilds the block. With a verified copy,
//!   it may delete its fragments at any time ([`redundant`]).
//! - *New references.* A share is not a vote for a copy, but the shares of all owners suffice ([`ShareVotes`]).
//! - *Reads.* Every majority has a copy or enough fragments. A read repeats some requests, because replies can come
//!   from before and after a conversion ([`read_rounds`]).
//! - *Layout changes.* A new owner rebuilds its share ([`is_synced_with`]). A layout with shares replaces its
//!   predecessors only when all its owners are synced ([`Certificate`](crate::layout::Certificate)). If the owners and their
//!   data stay, nothing has to be copied ([`may_skip_sync`]). A former owner keeps its pieces of a block that the owners
//!   cannot read ([`may_release`]).

mod access;
mod conversion;
mod pieces;
mod sync;

pub use access::{ShareVotes, read_rounds};
pub use conversion::{
    Confirmations, LocalBlock, REFERENCES_MAX, collected, is_convertible, may_cut, redundant, trimmed,
};
pub use pieces::{Code, Fragment, Pieces, Share, UnknownCode};
pub use sync::{
    Repliers, is_lost, is_remnant, is_source, is_synced_with, may_compare_digests, may_release, may_skip_sync,
    must_wait_for_block,
};
