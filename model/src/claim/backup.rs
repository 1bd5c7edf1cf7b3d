//! `backup`: a prune damages no snapshot, and keeps those that its rules promise. `backup.rs` and `retention.rs` in
//! `worlds/decisions` explain the scripts.

use trellis_spec::flaw::Flaw;

use super::Claim;
use super::decisions::{mutant, size};
use crate::worlds::decisions::Topic;

pub(super) fn claim() -> Claim {
    let retention = size(Topic::Retention, "TBP", 55_685);
    let retention_mutant = |flaw| mutant(flaw, Topic::Retention, "TBP");
    let size = |script, states| size(Topic::Backup, script, states);
    let mutant = |flaw, script| mutant(flaw, Topic::Backup, script);
    Claim {
        name: "backup",
        sentence: "Every snapshot in a backup repository has all its files, and the newest one is never removed, even if \
                   backups and prunes run concurrently, pause or crash. A retention rule keeps the last snapshot, the \
                   last complete one and the last undamaged complete one of each of its periods, and the first snapshot \
                   until it has its number of periods.",
        source: "own",
        sizes: vec![
            size("BNP", 3_267),
            size("NCP", 4_384),
            size("CBP", 4_607),
            size("FBP", 2_559),
            size("NBPP", 140_051),
            size("FBU", 2_501),
            retention,
        ],
        mutants: vec![
            mutant(Flaw::CancelledBackupCounts, "BNP"),
            mutant(Flaw::BackupBaseUnconfirmed, "BNP"),
            mutant(Flaw::NewestBackupCancelled, "BP"),
            mutant(Flaw::BackupCancellationDeleted, "BNP"),
            mutant(Flaw::ReusedBackupFilesPruned, "BNP"),
            mutant(Flaw::NewBackupFilesPruned, "BP"),
            mutant(Flaw::RunningBackupAbandoned, "BP"),
            mutant(Flaw::UnreadableBackupIgnored, "BU"),
            retention_mutant(Flaw::OldestBackupPruned),
            retention_mutant(Flaw::IncompleteBackupDisplaces),
            retention_mutant(Flaw::DamagedBackupDisplaces),
        ],
    }
}
