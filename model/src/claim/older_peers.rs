//! `older-peers`: a peer cannot delete data that it cannot read.
//!
//! In a script, the upgraded node writes an object (`O`) or a version (`V`), or deletes the object (`D`). The older
//! peer closes the bucket to writes (`c`), lists it (`l`), or checks whether it can collect the object's blocks (`i`).
//! See [`crate::worlds::older_peers`].

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size};

const DELETION: &str = "an older peer deletes a bucket while a version is written";
const COLLECTION: &str = "an older peer collects an object while it is restored as a version and then deleted";

pub(super) fn claim() -> Claim {
    Claim {
        name: "older-peers",
        sentence: "A peer that cannot read an acknowledged row deletes neither its bucket nor its blocks, and no request that \
                   it sends afterwards changes a replica of that row. While no such row exists, the peer is served.",
        source: "own",
        sizes: vec![
            Size::older_peer("V cl", DELETION, 2_832),
            Size::older_peer("VD i", COLLECTION, 5_265),
            Size::older_peer(
                "O cl",
                "an older peer deletes a bucket while an object is written",
                6_320,
            ),
        ],
        mutants: vec![
            Mutant::rule(Flaw::OlderPeerServed, Size::older_peer("V cl", DELETION, None)),
            Mutant::rule(Flaw::OlderPeerGetsLateReply, Size::older_peer("VD i", COLLECTION, None)),
        ],
    }
}
