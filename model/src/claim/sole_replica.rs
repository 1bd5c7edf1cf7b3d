//! `sole-replica`: a corrupt version can be deleted from its only replica, and no intact copy is lost in the attempt.
//!
//! Each letter of a script is a replica that is intact (`I`), has lost the inline body (`B`) or the *head* (the rest of
//! the row, `H`), or missed the write (`-`). See [`crate::worlds::sole_replica`].

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

const INTACT: &str = "one intact replica";
const LOST_BODY: &str = "three replicas, of which one has lost the body and one missed the write";
const LOST_HEAD: &str = "three replicas, of which one has lost the head and one missed the write";

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script, description| Mutant::rule(flaw, size(script, description, None));
    Claim {
        name: "sole-replica",
        sentence: "A corrupt version does not block consensus on its only replica, so it can be deleted. The rules that allow \
                   this never replace an intact copy.",
        source: "own",
        sizes: vec![
            size("B", "one replica that has lost the body", 3),
            size("H", "one replica that has lost the head", 4),
            size("I", INTACT, 3),
            size("B-I", LOST_BODY, 10),
            size("H-I", LOST_HEAD, 10),
        ],
        mutants: vec![
            mutant(Flaw::AnyReplicaPromisesWithoutBody, "B-I", LOST_BODY),
            mutant(Flaw::AnyReplicaDiscardsVersion, "H-I", LOST_HEAD),
            mutant(Flaw::IntactVersionDiscarded, "I", INTACT),
        ],
    }
}

/// A corrupt version, which has one replica for each letter of the script.
fn size(script: &'static str, description: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size { replicas: script.len() as _, ..Size::new(WorldConfig::SoleReplica, script, description, unique) }
}
