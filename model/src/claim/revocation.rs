//! `revocation`: no crash during a rotation loses a cluster secret, and a revoked node is excluded.
//!
//! A script lists the nodes, of which `T` is stolen, and then the coordinator of each rotation. A rotation in lower case
//! revokes `T`. See [`crate::worlds::revocation`].

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

const ONE_RUN: (&str, &str) = ("ABCT:a", "one revocation among four nodes");
const TWO_RUNS: (&str, &str) = ("ABT:ab", "a revocation that another node repeats");
const THIEF_ROTATES: (&str, &str) = ("ABT:aT", "a revocation while the thief rotates the secret");

fn size((script, description): (&'static str, &'static str), unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::Revocation, script, description, unique)
}

pub(super) fn claim() -> Claim {
    let mutant = |(flaw, script)| Mutant::rule(flaw, size(script, None));
    Claim {
        name: "revocation",
        sentence: "However rotations of the cluster secret overlap or are interrupted, each generation has one secret, a \
                   decided secret is on a majority, and every node has the secrets of all data that it can receive. A \
                   revoked node completes no operation once a majority has switched, with its own key or a new one.",
        source: "own",
        sizes: vec![
            size(ONE_RUN, 30),
            size(TWO_RUNS, 322),
            size(THIEF_ROTATES, 704),
            size(("ABT:aB", "a revocation and a rotation"), 740),
            size(("ABT:!ab", "two revocations after a forged decision"), 442),
            size(("ABCT:ab", "a repeated revocation among four nodes"), 1_956),
            size(("ABT:abT", "a repeated revocation while the thief rotates the secret"), 24_546),
        ],
        mutants: [
            (Flaw::SecretSentToRevokedNode, ONE_RUN),
            (Flaw::ProposalDisclosedToAnyNode, THIEF_ROTATES),
            (Flaw::EarlierSecretAdmitsAnyKey, ONE_RUN),
            (Flaw::NodeKeyAdmitsAlone, ONE_RUN),
            (Flaw::LaggingMemberServed, ONE_RUN),
            (Flaw::NewNodeServedWithoutHistory, ONE_RUN),
            (Flaw::UnrelatedHistoryAdopted, ONE_RUN),
            (Flaw::DecidedBeforeStored, ONE_RUN),
            (Flaw::SwitchedWithoutDecision, TWO_RUNS),
            (Flaw::UnreachableProposalReplaced, TWO_RUNS),
            (Flaw::WithheldProposalReplaced, THIEF_ROTATES),
            (Flaw::EarlierRunTakenAsResult, THIEF_ROTATES),
        ]
        .map(mutant)
        .into(),
    }
}
