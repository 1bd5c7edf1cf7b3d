//! `backup`: a prune damages no snapshot. `worlds/decisions/backup.rs` explains the scripts.

use trellis_spec::flaw::Flaw;

use super::Claim;
use super::decisions::{mutant, size};
use crate::worlds::decisions::Topic;

pub(super) fn claim() -> Claim {
    let size = |script, states| size(Topic::Backup, script, states);
    let mutant = |flaw, script| mutant(flaw, Topic::Backup, script);
    Claim {
        name: "backup",
        sentence: "Every snapshot in a backup repository has all its files, and the newest one is never removed, even if \
                   backups and prunes run concurrently, pause or crash.",
        source: "own",
        sizes: vec![
            size("BNP", 3_267),
            size("NCP", 4_384),
            size("CBP", 4_607),
            size("FBP", 2_559),
            size("NBPP", 140_051),
        ],
        mutants: vec![
            mutant(Flaw::CancelledBackupCounts, "BNP"),
            mutant(Flaw::BackupBaseUnconfirmed, "BNP"),
            mutant(Flaw::NewestBackupCancelled, "BP"),
            mutant(Flaw::BackupCancellationDeleted, "BNP"),
            mutant(Flaw::ReusedBackupFilesPruned, "BNP"),
            mutant(Flaw::NewBackupFilesPruned, "BP"),
            mutant(Flaw::RunningBackupAbandoned, "BP"),
        ],
    }
}
