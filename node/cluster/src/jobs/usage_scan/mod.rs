//! Restores lost block references, and removes the files that no row uses, with a [usage scan](trellis_spec::block::usage).
//!
//! A node does both once after each forced layout. When an operator requests a scrub, it only restores references.

mod scan;

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::Mark;
use trellis_spec::block::usage::may_remove_files;
use trellis_spec::layout::Partition;
use trellis_spec::recovery::Recovery;
use trellis_spec::row::{BlockName, Placement};

use super::handover;
use super::runner::Runner;
use crate::blocks::block_store::BlockStoreError;
use crate::common::amount::Amount;
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::layouts::recovery::UsageScanRecord;
use crate::permit::{Removal, may_run, partitions_awaiting_references};
use scan::Scan;

/// The number of files without references that one scan decides. It limits the memory to 16 MiB.
const FILES_MAX: usize = 1 << 19;
/// The interval between two checks of whether an unfinished scan can continue.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How far an attempt has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Failed,
    /// The references are restored, but files without one remain.
    Restored,
    /// Nothing is left to do.
    Cleaned,
}

/// Runs forever.
#[boxed]
pub(super) async fn run(coordinator: &Coordinator) {
    let recovery = &coordinator.recovery;
    let requests = &coordinator.replica.repairs().workers.usage_scan;
    let mut changes = coordinator.layouts().changes();
    let mut runner = Runner::new(coordinator);
    let mut is_requested = false;
    loop {
        let is_due = is_requested || recovery.usage_scan().cleaned < recovery.now().forced;
        tokio::select! {
            biased;
            () = requests.notified() => (runner, is_requested) = (Runner::new(coordinator), true),
            () = changes.changed(), if !is_due => continue,
            () = runner.after(POLL_INTERVAL), if is_due => {}
        }
        // Once the references are restored, another scan is useful only if it can remove files.
        let is_useful = recovery.usage_scan().restored < recovery.now().forced
            || is_requested && !runner.has_failed()
            || has_clean_audit(coordinator) && have_all_connected(coordinator);
        if is_useful && may_run(coordinator, Job::UsageScan) && runner.try_attempt() {
            let is_finished = restore_and_clean(coordinator).await == Outcome::Cleaned;
            is_requested &= !is_finished;
            runner.record(!is_finished);
        }
    }
}

/// Makes one attempt if deletions are waiting for it.
pub(super) async fn restore_if_due(coordinator: &Coordinator) {
    if may_run(coordinator, Job::UsageScan) && !partitions_awaiting_references(coordinator).is_empty() {
        restore_and_clean(coordinator).await;
    }
}

/// Whether no object is known to have lost a part or a page. The disk of a lost node may still have such a row, which is
/// of no use without its blocks.
fn has_clean_audit(coordinator: &Coordinator) -> bool {
    coordinator.replica.repairs().recovery.audited_everywhere() >= coordinator.recovery.now().forced
}

fn have_all_connected(coordinator: &Coordinator) -> bool {
    scan::row_replicas(coordinator).into_iter().all(|node| coordinator.is_connected(node))
}

/// Makes one attempt, and records its progress.
#[boxed]
async fn restore_and_clean(coordinator: &Coordinator) -> Outcome {
    let started = coordinator.recovery.now();
    let progress = coordinator.progress(Job::UsageScan);
    progress.begin(0);
    let mut damaged = partitions_awaiting_references(coordinator);
    damaged.retain(|partition| coordinator.replica.is_block_partition(*partition));
    let mut outcome = Outcome::Cleaned;
    let mut after = None;
    while outcome != Outcome::Failed {
        // A failing disk must not keep the references of the other blocks from being restored.
        let (files, next) = unreferenced_files(coordinator, after).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot search for block files without references");
            progress.failed(&error);
            outcome = Outcome::Restored;
            (Vec::new(), None)
        });
        outcome = outcome.min(decide_files(coordinator, started, std::mem::take(&mut damaged), &files).await);
        after = next;
        if after.is_none() {
            break;
        }
    }
    let recorded = coordinator.recovery.usage_scan();
    let reached = |needed, recorded| if outcome >= needed { started.forced } else { recorded };
    coordinator.recovery.record_usage_scan(UsageScanRecord {
        restored: reached(Outcome::Restored, recorded.restored),
        cleaned: reached(Outcome::Cleaned, recorded.cleaned),
    });
    handover::wake(&coordinator.replica);
    let reason = "the scan needs replies from all nodes, and no lost objects; it will be retried";
    progress.end((outcome != Outcome::Cleaned).then(|| reason.to_owned()));
    outcome
}

/// About [`FILES_MAX`] files without references, in order, and the position at which to continue.
async fn unreferenced_files(
    coordinator: &Coordinator,
    mut after: Option<BlockName>,
) -> Result<(Vec<BlockName>, Option<BlockName>), BlockStoreError> {
    let mut files = Vec::new();
    loop {
        let permit = coordinator.replica.disk_permit().await;
        let (page, last) = coordinator.replica.block_store().unreferenced_files(after).await?;
        drop(permit);
        files.extend(page);
        after = last;
        if after.is_none() || files.len() >= FILES_MAX {
            return Ok((files, after));
        }
        coordinator.throttle_steps(1).await;
    }
}

/// Restores the references in the `damaged` partitions and those of these files, and removes the files that remain
/// if a forced layout allows that.
async fn decide_files(
    coordinator: &Coordinator,
    started: Recovery,
    damaged: BTreeSet<Partition>,
    files: &[BlockName],
) -> Outcome {
    let partition_of = |file: &BlockName| coordinator.place(&Placement::Block(*file)).partition;
    let mut wanted = damaged;
    wanted.extend(files.iter().map(partition_of));
    if wanted.is_empty() {
        return Outcome::Cleaned;
    }
    let is_audited = has_clean_audit(coordinator);
    let (evidence, has_restored_all) = Scan::new(coordinator, wanted, files).run().await;
    let is_valid = || started.proves_absence::<NodeRules>(coordinator.recovery.now());
    if !evidence.covers_quorums::<NodeRules>() || !is_valid() {
        tracing::info!("the scan for lost block references is incomplete; it will be retried");
        return Outcome::Failed;
    }
    if !may_remove_files::<NodeRules>(started.forced, coordinator.recovery.usage_scan().cleaned) {
        return if has_restored_all { Outcome::Cleaned } else { Outcome::Restored };
    }
    let store = coordinator.replica.block_store();
    let mut removed = 0_u64;
    let is_proven = is_audited && has_restored_all && evidence.proves_unused::<NodeRules>();
    let mut outcome = Outcome::Cleaned;
    // A retained file needs no proof, because only an operator's command frees it.
    let (retained, removable): (Vec<&BlockName>, Vec<&BlockName>) =
        files.iter().partition(|file| store.retains(partition_of(file)));
    for file in retained {
        let _disk = coordinator.replica.disk_permit().await;
        let since_us = coordinator.creation_us();
        // The record would hide a file whose reference has yet to be restored from the next scan.
        if !has_restored_all || store.retain_unreferenced(*file, Mark { since_us }).await.is_err() {
            outcome = Outcome::Restored;
        }
    }
    for file in removable {
        let removal = Removal::UnreferencedFile(partition_of(file));
        let _disk = coordinator.replica.disk_permit().await;
        let is_decided = match coordinator.permit(Job::UsageScan, removal).filter(|_| is_proven && is_valid()) {
            Some(permit) => (store.remove_unreferenced(&permit, *file).await)
                .map(|is_removed| removed += u64::from(is_removed))
                .is_ok(),
            None => store.has_record_of(*file).await.unwrap_or(false),
        };
        if !is_decided {
            outcome = Outcome::Restored;
            break;
        }
    }
    if removed > 0 {
        tracing::info!(removed, "removed block files that no object uses");
        coordinator.progress(Job::UsageScan).add(Amount { blocks: removed, ..Amount::default() });
    }
    outcome
}
