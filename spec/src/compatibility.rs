//! Peers that run an older version (model-checked as claim `older-peers`).
//!
//! A node that cannot read a kind of row also ignores that row when it decides something else. For example, it finds a
//! bucket empty that has only versions, and finds blocks unreferenced that a restored version shares. A replica cannot
//! know which rows a peer should have consulted, so it serves only the peers that can read *all* its rows.
//!
//! A replica raises its *data format*, durably, before it stores the first row that needs it. Every acknowledged row is
//! on a majority, so a peer that cannot read the row finds no quorum in that partition.
//!
//! The rule covers reads, because a node deletes its own blocks on the evidence of reads alone. It is applied twice,
//! because the format can rise while a request is being served.

use crate::flaw::{Flaw, Rules};

/// The point at which a replica applies the rule to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Before it serves the request.
    Arrival,
    /// After it has served the request, and before it sends the reply.
    Reply,
}

/// Whether a replica whose rows have the format `stored` serves a peer that reads formats up to `readable`.
pub fn admits<R: Rules>(readable: u32, stored: u32, check: Check) -> bool {
    readable >= stored
        || R::lacks(match check {
            Check::Arrival => Flaw::OlderPeerServed,
            Check::Reply => Flaw::OlderPeerGetsLateReply,
        })
}
