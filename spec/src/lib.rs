//! The Trellis protocols as pure state machines.
//!
//! Trellis stores metadata in *rows*. Each row is a replicated register, on the replicas that a *layout* assigns to the
//! row's partition. This crate specifies those protocols. It reads no clock, draws no random numbers and performs no
//! I/O: time, identifiers and messages are inputs. The model checker and the node run exactly this code.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as view, gate and fence.
//!
//! The crate has three kinds of component:
//!
//! - A *rule* is a pure function that a replica applies to a row ([`register::Cell::serve`]). The *step*
//!   ([`replica::serve`]) applies the rules of all protocols to a request, in order.
//! - An *attempt* is one operation in flight on its coordinator ([`register::Once`], [`register::Read`],
//!   [`register::Conditional`]). It consumes events and returns the next action, which a *driver* in the node or the
//!   model performs.
//! - *Knowledge* is a node's durable information about layouts ([`layout::Knowledge`]). It only grows, and its
//!   [view](layout::View) of a partition accompanies every request.
//!
//! # Protocols
//!
//! | Module | Protocol | Claims in the model |
//! |---|---|---|
//! | [`register`] | Reads, writes and compare-and-swap on one row | C1 to C5, C15, `lost-rows` |
//! | [`layout`] | Reconfiguration and placement | C6 to C8, C13, `full-replicas`, `adoption` |
//! | [`handover`] | Removal of the rows that a node no longer serves | `handover` |
//! | [`healing`] | Layouts that restore redundancy without an operator | `healing` |
//! | [`recovery`] | Reconciling buckets after a forced layout | C13 |
//! | [`tombstone`] | Purging deleted rows | C9 |
//! | [`block`] | Storage and garbage collection of blocks | C10, `grace` |
//! | [`share`] | Erasure coding and witnesses | E1 to E4 |
//! | [`hold`] | Priority for reads of a key that is overwritten continuously | `holds` |
//! | [`reservation`] | Delay of higher ballots while a client's write is in flight | `holds` |
//! | [`listing`] | Range reads | C11 |
//! | [`search`] | Range reads with a filter | Q1 |
//! | [`gate`] | Bucket deletion | C12, `emptiness` |
//! | [`events`] | Ordering of event notifications | C14 |
//! | [`usage`] | Bucket usage | `usage` |
//! | [`version`] | Object versioning and Object Lock | V1 to V7 |
//! | [`lifecycle`] | Expiry of versions | `lifecycle` |
//! | [`upload`] | Completion, abort and expiry of multipart uploads | `uploads` |
//! | [`causal`] | Replication of K2V items | K1 to K5, `lost-values` |
//! | [`shard`] | Range shards and their moves | S1 to S4 |
//! | [`local`] | Reads from one replica | L1 to L4, A2, `read-modes` |
//! | [`replica`] | The order of a replica's checks, and the marks of versioned keys | `replica-step` |
//! | [`incarnation`] | Rejection of a data directory that is an older copy | `stale-copy` |
//! | [`date`] | The date by which deletions are due | `date` |
//! | [`key_deletion`] | Deletion of encryption keys | `key-deletion` |
//! | [`secret`] | Rotation of the cluster secret, and revocation of nodes | `revocation` |
//! | [`derived`] | Replacement of corrupt rows | `derived-rows` |
//! | [`backup`] | Pruning of a backup repository | `backup` |
//! | [`digest`] | Anti-entropy | |
//!
//! # Fault model
//!
//! Messages can be lost, duplicated, delayed and reordered. A node can pause or crash at any point, and restarts with
//! its durable state. Nodes are not malicious. Consistency does not depend on clocks, and expiry tolerates a minority
//! of wrong ones. Progress requires a majority of every active layout.
//!
//! # Reading the code
//!
//! A condition of the form `R::has_flaw(Flaw::...)` is always false in the node. The model uses it to remove one guard,
//! and to show that a claim then fails ([`flaw`]).
//!
//! | Name in the code | Meaning |
//! |---|---|
//! | stamp, ballot | A unique, totally ordered version number ([`stamp`]), which also serves as a Paxos proposal number. |
//! | owner | In layouts, a node that stores a partition. In [`block`], the row that refers to a block. |
//! | ask, answer | A request to replicas, and its reply. |
//! | unreached | No quorum replied before the deadline. |
//! | head | A value without its inline body. A value is *whole* if no inline body is missing. |
//! | `watermark` | The purge watermark of a partition on one replica ([`tombstone`]). To *forget* a tombstone is to purge it. |
//! | `until` | The time of the last stamp under which a value may be proposed, in microseconds ([`block`]). |
//! | dead | Proven never to be current again, so that the data can be collected ([`block::Dead`]). |
//! | patience | The timeout after which a coordinator stops waiting for slow replicas. |
#![no_std]
#![forbid(unsafe_code)]
#![deny(missing_docs)]

extern crate alloc;

pub mod backup;
pub mod block;
pub mod cache;
pub mod causal;
pub mod date;
pub mod derived;
pub mod digest;
pub mod events;
pub mod flaw;
pub mod gate;
pub mod handover;
pub mod healing;
pub mod hold;
pub mod incarnation;
pub mod key_deletion;
pub mod layout;
pub mod lifecycle;
pub mod listing;
pub mod local;
pub mod machine;
pub mod peer;
pub mod quorum;
pub mod recovery;
pub mod register;
pub mod replica;
pub mod reservation;
pub mod row;
pub mod search;
pub mod secret;
pub mod shard;
pub mod share;
pub mod stamp;
pub mod tombstone;
pub mod trace;
pub mod upload;
pub mod usage;
pub mod version;
