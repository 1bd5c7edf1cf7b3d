//! `block-deletion` and `retention`: when a node deletes a marked block. `worlds/decisions/marked_block` explains the scripts.

use trellis_spec::flaw::Flaw;

use super::decisions::{self, nearest};
use super::{Claim, Mutant, Size};
use crate::parts::size::large;
use crate::worlds::decisions::Topic;

fn size(script: &'static str, states: usize) -> Size {
    decisions::size(Topic::MarkedBlock, script, states)
}

fn mutant(flaw: Flaw, script: &'static str) -> Mutant {
    decisions::mutant(flaw, Topic::MarkedBlock, script)
}

/// The mutant of a guard that another claim also depends on.
fn named(name: &'static str, guard: &'static str, flaw: Flaw, script: &'static str) -> Mutant {
    Mutant::named(name, guard, flaw, nearest(Topic::MarkedBlock, script))
}

pub(super) fn deletion() -> Claim {
    Claim {
        name: "block-deletion",
        sentence: "A node deletes no block that a live version has used since the node dropped its last reference, even if it \
                   has missed renames or layouts, or has left the partition. A former owner keeps a block that the owners \
                   cannot decode. Unused blocks are deleted with one node down, and a former owner becomes empty.",
        source: "own",
        sizes: vec![
            size("3r:CGP", 5_917),
            size("3:CGKOP", 4_736),
            size("3:CGDORP", 22_308),
            size("3t:CGOP", 8_617),
            size("3:CGOFP", 24_092),
            size("5:CGP", 5_857),
            size("bmk:CGXHP", 8_444),
            size("bm:CGXHP", 8_471),
            size("bmr:CGHP", 11_669),
            size("b:CGLHP", 86_449),
            large(size("3r:CGKOP", 137_076)),
            large(size("3r:CGDP", 44_285)),
            large(size("5:CGOP", 466_620)),
            large(size("bm:CGOXHP", 219_091)),
            large(size("s:CGLP", 472_395)),
        ],
        mutants: vec![
            mutant(Flaw::OwnerTrustsMark, "3:CG"),
            mutant(Flaw::FormerOwnerTrustsMark, "bm:CG"),
            mutant(Flaw::InSyncTrustsMark, "3:CG"),
            mutant(Flaw::SilentOwnerHasNoReference, "3:CG"),
            mutant(Flaw::DeletionQueriesNewestLayout, "s:CGL"),
            mutant(Flaw::LateProofDiscounts, "3r:CG"),
            mutant(Flaw::TruncatedListVotes, "3t:CG"),
            mutant(Flaw::EvidenceOutlivesMark, "3r:CGO"),
            mutant(Flaw::DeletionNeedsAllOwners, "3:CGP"),
            mutant(Flaw::DeadReferencePreventsDeletion, "3:CGP"),
            mutant(Flaw::LiveReferenceNotAdopted, "bm:CGHP"),
            named(
                "corrupt-files-handed-over",
                "a former owner removes a live block only after the owners have verified it",
                Flaw::BlocksDroppedOnAnnouncement,
                "bm:XH",
            ),
            named(
                "references-listed-unfenced",
                "a replica lists its references only under the current view",
                Flaw::NoViewOnRequests,
                "b:CGL",
            ),
            named(
                "quorum-before-usage-scan",
                "after a force, a quorum's evidence counts only when the lost references are restored",
                Flaw::DeletesBeforeReferencesRestored,
                "3:CGF",
            ),
        ],
    }
}

pub(super) fn retention() -> Claim {
    Claim {
        name: "retention",
        sentence: "A former owner keeps every block that it had at a forced layout which lost the block's row, until an operator \
                   frees it. It retains nothing in a partition that it had emptied before the force.",
        source: "own",
        sizes: vec![size("bm:CGHFP", 11_430), size("am:CGHFP", 9_001), large(size("b:CGLHFP", 146_845))],
        mutants: vec![
            mutant(Flaw::ForceRetainsNothing, "bm:GF"),
            mutant(Flaw::MarkedPartitionCleared, "bm:CGHF"),
            mutant(Flaw::EmptiedPartitionRetained, "bm:CGHFP"),
            mutant(Flaw::EvidenceOutlivesView, "am:CGF"),
        ],
    }
}
