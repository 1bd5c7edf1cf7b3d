//! The scrub: periodically reads every block of this node and verifies its hash, to detect silent disk corruption.
//!
//! The metadata of all rows is read more often, and is checked against the digest trees in memory. Anti-entropy repair
//! restores rows that differ from what was written, as if the writes had been missed.
//!
//! Each pass also verifies the checksums of the commit log, which holds the bodies of small objects, and repairs its
//! corrupt rows (`corrupt_rows`).
//!
//! The block store quarantines a corrupt block. It then counts as missing, and anti-entropy repair copies it again. A
//! block that is not on its assigned disk, because that disk was full, unavailable or added later, is moved there.
//!
//! Blocks are read in the order in which they lie on the disk. Under client load, the scrub stays within the [share of
//! disk time](crate::inventory::disk_share) for background work.
//!
//! A pass ends with a `compaction` if anything was deleted, so that deleted objects do not stay in the node's files.
//!
//! See `docs/concepts/glossary.md` for the terms.

mod compaction;
mod corrupt_rows;
mod derived_rows;
mod intact_copies;
mod items;
pub mod log;
mod lost_rows;
mod references;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_env::boxed;
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, Placement};
use trellis_storage::{BlockWalk, BlocksError, Verification};

use super::runner::Runner;
use crate::blocks::block_store::BlockStore;
use crate::common::amount::Amount;
use crate::common::job::Job;
use crate::common::keyspace::CellsError;
use crate::common::running_total::ScanProgress;
use crate::coordinator::Coordinator;
use crate::health::losses::blocks::detect_lost_blocks;
use crate::inventory::disk_share::DiskPermit;
use crate::inventory::repair_state::RepairState;
use crate::inventory::workers::{Estimate, Progress};
use crate::replica::digest::BETWEEN_STEPS;
use compaction::DueCompaction;
use log::{PassProgress, ResumePoint, ScrubLog};

/// The maximum interval between two scrubs of the rows. Up to this limit, rows are scrubbed as often as blocks.
const ROWS_INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// The delay before a retry if the blocks could not be listed, or a compaction has failed.
const RETRY_DELAY: Duration = Duration::from_secs(3600);
/// The number of block hashes that are listed in one page.
const PAGE_BLOCKS: usize = 64;
/// The minimum interval between two records of the progress.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The speed of a scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Speed {
    /// Rate-limited, so that clients are not affected. The limit is higher on an idle node.
    Throttled,
    /// Unlimited, because an operator has requested the scrub.
    Full,
}

/// A pass in progress.
struct Pass {
    speed: Speed,
    log: ScrubLog,
    progress: PassProgress,
    point: ResumePoint,
    /// The monotonic time at which the progress was last stored.
    saved_at: Duration,
    /// The bytes that have been read since the pass started or resumed.
    read_bytes: u64,
}

/// The background worker that verifies stored blocks and rows against their checksums.
pub struct Scrub {
    coordinator: Arc<Coordinator>,
}

impl Scrub {
    /// Creates the scrub of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        Scrub { coordinator }
    }

    fn repairs(&self) -> &RepairState {
        self.coordinator.replica.repairs()
    }

    fn progress(&self) -> Progress<'_> {
        self.coordinator.progress(Job::Scrub)
    }

    /// Runs the scrub forever.
    pub async fn run(self) {
        let corrupt_rows = corrupt_rows::run(&self.coordinator);
        futures_util::future::join3(self.scrub_rows(), self.scrub_blocks(), corrupt_rows).await;
    }

    async fn scrub_rows(&self) {
        let delay = Duration::from_secs(self.coordinator.limits.scrub_interval_s).min(ROWS_INTERVAL_MAX);
        loop {
            self.verify_rows(Speed::Throttled).await;
            Runner::new(&self.coordinator).by_calendar(delay).await;
        }
    }

    /// Runs passes at the scrub interval, which continues across restarts. A pass that an operator requests runs at
    /// full speed, and includes the rows.
    async fn scrub_blocks(&self) {
        let delay = Duration::from_secs(self.coordinator.limits.scrub_interval_s);
        let mut runner = Runner::new(&self.coordinator);
        let mut due_in = self.first_pass_delay(delay);
        let mut compaction = DueCompaction::load(&self.coordinator.replica);
        loop {
            let requested = self.repairs().scrub.notified();
            let mut speed = tokio::select! {
                biased;
                () = requested => Speed::Full,
                () = runner.by_calendar(due_in) => Speed::Throttled,
                // A new pass takes over an unfinished compaction, because the row store still reports it as due.
                never = self.resume_compaction(compaction) => match never {},
            };
            loop {
                let requested = self.repairs().scrub.notified();
                tokio::select! {
                    biased;
                    result = self.run_pass(speed) => {
                        due_in = if result.is_ok() { delay } else { delay.min(RETRY_DELAY) };
                        compaction = result.ok().flatten();
                        break;
                    }
                    () = requested => speed = Speed::Full,
                }
            }
        }
    }

    /// The delay until the first pass after a start. It is zero if a pass was interrupted or none has finished yet.
    fn first_pass_delay(&self, delay: Duration) -> Duration {
        let (log, _) = ScrubLog::load(&self.coordinator.replica);
        let read_since_us = log.all_read_since_us.unwrap_or(0);
        self.repairs().scrubbed_us.store(read_since_us, Ordering::Relaxed);
        match (log.pass, log.last_ended_us) {
            (None, Some(ended_us)) => {
                let elapsed_us = self.coordinator.env.clock.wall_us().saturating_sub(ended_us);
                delay.saturating_sub(Duration::from_micros(elapsed_us))
            }
            (Some(_), _) | (None, None) => Duration::ZERO,
        }
    }

    /// Reads all readable rows, and checks them against the digests of the rows that were written.
    async fn verify_rows(&self, speed: Speed) {
        let replica = &self.coordinator.replica;
        for partition in replica.partitions() {
            if !replica.is_block_partition(partition) {
                match items::audit(&self.coordinator, partition).await {
                    Ok(false) => {}
                    Ok(true) => self.report_row_mismatch(partition),
                    Err(error) => tracing::warn!(?partition, %error, "the scrub skips the K2V items of this partition"),
                }
            }
            match self.verify_partition_rows(partition, speed).await {
                Ok(ScanProgress::More | ScanProgress::Finished) => {}
                Ok(ScanProgress::Mismatch) => self.report_row_mismatch(partition),
                Err(error) => {
                    tracing::error!(?partition, %error, "cannot read rows; the scrub skips this partition");
                    self.progress().failed(&error);
                    match error {
                        // The row store has failed, so the other partitions cannot be read either.
                        CellsError::Rows(_) if !error.is_corrupt() => return,
                        CellsError::Rows(_) | CellsError::Damaged(_) | CellsError::NoBody | CellsError::LostBody => {
                            replica.digests().discard_totals(partition)
                        }
                    }
                }
            }
        }
    }

    async fn verify_partition_rows(&self, partition: Partition, speed: Speed) -> Result<ScanProgress, CellsError> {
        let replica = &self.coordinator.replica;
        loop {
            let permit = self.permit(speed).await;
            let progress = replica.digests().advance_scan(partition).await?;
            drop(permit);
            match progress {
                ScanProgress::More => replica.sleep(BETWEEN_STEPS).await,
                progress @ (ScanProgress::Finished | ScanProgress::Mismatch) => return Ok(progress),
            }
        }
    }

    fn report_row_mismatch(&self, partition: Partition) {
        tracing::error!(
            ?partition,
            "rows on disk differ from what was written; missing rows will be copied from other nodes. Check the \
             system log for disk and memory errors, and replace the node if this happens again"
        );
        let message = if self.coordinator.replica.is_block_partition(partition) { "block references" } else { "rows" };
        let message = format!("{message} of partition {} differed from what was written", partition.0);
        self.progress().failed(&message);
        self.repairs().report_loss(&[partition]);
    }

    /// Runs or resumes one pass over the commit log and all blocks. Returns its compaction if that has failed.
    #[boxed]
    async fn run_pass(&self, speed: Speed) -> Result<Option<DueCompaction>, BlocksError> {
        let replica = &self.coordinator.replica;
        let env = &self.coordinator.env;
        let (log, point) = ScrubLog::load(replica);
        let new_pass = PassProgress { began_us: env.clock.wall_us(), after: None, read_failures: 0 };
        let (progress, point) = match log.pass.filter(|_| speed == Speed::Throttled) {
            Some(progress) => (PassProgress { after: None, ..progress }, point),
            None => (new_pass, ResumePoint::default()),
        };
        let mut pass = Pass { speed, log, progress, point, saved_at: env.clock.monotonic(), read_bytes: 0 };
        self.progress().begin(0);
        self.report_progress(&pass, 0);
        if !pass.point.is_log_finished {
            self.verify_log(&mut pass).await;
        }
        if speed == Speed::Full {
            self.verify_rows(speed).await;
        }
        if let Err(error) = self.verify_blocks(&mut pass).await {
            tracing::warn!(%error, "cannot list blocks; the scrub will resume later");
            self.progress().failed(&error);
            self.progress().end(Some("cannot list blocks".to_owned()));
            return Err(error);
        }
        self.find_missing_blocks(speed).await;
        let Pass { mut log, progress, read_bytes, .. } = pass;
        if progress.read_failures == 0 {
            log.all_read_since_us = Some(progress.began_us);
            self.repairs().scrubbed_us.store(progress.began_us, Ordering::Relaxed);
        }
        log.pass = None;
        log.last_ended_us = Some(env.clock.wall_us());
        let compaction = match DueCompaction::after_pass(log, speed, replica) {
            Some(due) => self.compact(due, speed, read_bytes).await,
            None => None,
        };
        self.progress().end(compaction.as_ref().and_then(DueCompaction::describe_obstacle));
        tracing::info!(unread = progress.read_failures, "scrub finished");
        Ok(compaction)
    }

    /// Verifies the rest of the commit log, and repairs its corrupt rows.
    async fn verify_log(&self, pass: &mut Pass) {
        let replica = &self.coordinator.replica;
        let mut verification = Verification::default();
        let env = &self.coordinator.env;
        verification.segment = pass.point.log_segment;
        let verified = loop {
            let permit = self.permit(pass.speed).await;
            let started = env.clock.monotonic();
            let step = replica.cells().rows.verify(&mut verification);
            drop(permit);
            let Ok(Some(bytes)) = step else { break step };
            pass.read_bytes += bytes;
            // The rows of corrupt segments are checked at the end, so a restart must find those segments again.
            pass.point.log_segment = verification.damaged.first().copied().unwrap_or(verification.segment);
            self.report_progress(pass, verification.remaining_bytes.saturating_sub(bytes));
            self.save_if_due(pass);
            self.throttle(pass.speed, bytes, started).await;
            replica.sleep(BETWEEN_STEPS).await;
        };
        if let Err(error) = &verified {
            self.progress().failed(error);
            pass.progress.read_failures += 1;
        }
        corrupt_rows::repair_all(&self.coordinator).await;
        pass.point.is_log_finished = true;
    }

    /// Verifies the remaining blocks of a pass.
    async fn verify_blocks(&self, pass: &mut Pass) -> Result<(), BlocksError> {
        let env = &self.coordinator.env;
        let block_store = self.coordinator.replica.block_store().clone();
        let mut walk = BlockWalk::after(pass.point.blocks);
        let mut list_error = None;
        while !walk.is_finished() {
            let (permit, page);
            permit = self.permit(pass.speed).await;
            (walk, page) = block_store.walk(walk, PAGE_BLOCKS).await?;
            // The files are adjacent, but a lookup between two of them would move the disk's head away and back.
            if let Some(load) = block_store.load_metadata(page.found.clone()) {
                load.await;
            }
            drop(permit);
            // Counted immediately, so that the failure is persisted with the progress.
            pass.progress.read_failures += u64::from(page.unread.is_some() && list_error.is_none());
            list_error = list_error.or(page.unread);
            for name in page.found {
                let permit = self.permit(pass.speed).await;
                let started = env.clock.monotonic();
                let read_bytes = self.verify_block(&block_store, name).await;
                drop(permit);
                pass.progress.read_failures += u64::from(read_bytes.is_none());
                let bytes = read_bytes.unwrap_or(0) as u64;
                (pass.read_bytes, pass.point.blocks_done) = (pass.read_bytes + bytes, pass.point.blocks_done + 1);
                self.progress().add(Amount::block(bytes));
                self.throttle(pass.speed, bytes, started).await;
            }
            pass.point.blocks = walk.position();
            self.report_progress(pass, 0);
            self.save_if_due(pass);
        }
        if let Some(error) = list_error {
            tracing::error!(%error, "some blocks could not be listed; the others were read");
            self.progress().failed(&error);
        }
        Ok(())
    }

    fn save_if_due(&self, pass: &mut Pass) {
        let now = self.coordinator.env.clock.monotonic();
        if now.saturating_sub(pass.saved_at) >= SAVE_INTERVAL {
            (pass.log.pass, pass.saved_at) = (Some(pass.progress), now);
            pass.log.store(&pass.point, None, &self.coordinator.replica);
        }
    }

    /// Reports the progress, given the bytes of the commit log that remain. The size of the blocks is read again each
    /// time, because after a start it is known only for the partitions that have been compared.
    fn report_progress(&self, pass: &Pass, log_bytes: u64) {
        let sizes = self.repairs().copies.all_sizes();
        let partitions = self.coordinator.replica.partitions_of_blocks();
        let counts = partitions.iter().filter_map(|partition| sizes.get(partition));
        let counted = counts.clone().fold(Amount::default(), |sum, count| sum.plus(count.amount));
        let blocks = counted.blocks.saturating_mul(partitions.len() as u64) / counts.count().max(1) as u64;
        let remaining_blocks = blocks.saturating_sub(pass.point.blocks_done);
        let block_bytes = remaining_blocks.saturating_mul(counted.bytes / counted.blocks.max(1));
        let estimate = Estimate { done_bytes: pass.read_bytes, remaining_bytes: log_bytes.saturating_add(block_bytes) };
        let steps_done = pass.point.blocks_done;
        self.progress().set(steps_done, steps_done + remaining_blocks, estimate);
    }

    /// Detects missing blocks from their references, because a pass over the stored blocks cannot find them.
    async fn find_missing_blocks(&self, speed: Speed) {
        match detect_lost_blocks(&self.coordinator, speed == Speed::Throttled).await {
            Ok(lost) if lost.is_empty() => {}
            Ok(lost) => {
                let message =
                    format!("blocks are missing in {} partitions; they will be copied from other replicas", lost.len());
                tracing::error!("{message}");
                self.progress().failed(&message);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read block references");
                self.progress().failed(&error);
            }
        }
    }

    /// Verifies one block, and schedules its repair if it is corrupt. Returns the bytes read, or `None` on a read
    /// error.
    async fn verify_block(&self, block_store: &BlockStore, name: BlockName) -> Option<usize> {
        let read_bytes = match block_store.scrub(name).await {
            Ok(data) => Some(data.map_or(0, |data| data.len())),
            Err(BlocksError::Damaged { kept: quarantine_path, .. }) => {
                tracing::error!(
                    %name,
                    kept = %quarantine_path.display(),
                    "corrupt block will be copied from another replica"
                );
                self.repairs().damaged.fetch_add(1, Ordering::Relaxed);
                let message = format!("block {name} is corrupt; it will be copied from another replica");
                self.progress().failed(&message);
                let place = self.coordinator.place(&Placement::Block(name));
                self.coordinator.replica.report_block_loss(&[place.partition]);
                Some(0)
            }
            Err(error) => {
                tracing::error!(%name, %error, "cannot read a block");
                self.progress().failed(&error);
                // Another replica can usually supply the block.
                if block_store.suspect(name) {
                    let place = self.coordinator.place(&Placement::Block(name));
                    self.repairs().repair_now([place.partition]);
                    // The name may be that of a fragment, and then only a scan finds its block.
                    if self.coordinator.is_any_active(&place, |layout| layout.code().is_some()) {
                        self.coordinator.replica.report_block_loss(&[place.partition]);
                    }
                }
                None
            }
        };
        if let Err(error) = block_store.rebalance(name).await {
            tracing::warn!(%name, %error, "cannot move a block to its assigned disk");
            self.progress().failed(&error);
        }
        read_bytes
    }

    /// Waits until the next step may use the disk. A scrub at full speed needs no permit.
    async fn permit(&self, speed: Speed) -> Option<DiskPermit<'_>> {
        match speed {
            Speed::Throttled => Some(self.coordinator.replica.disk_permit().await),
            Speed::Full => None,
        }
    }

    /// Sleeps until the rate limit covers a read of `bytes` that began at the monotonic time `started`.
    async fn throttle(&self, speed: Speed, bytes: u64, started: Duration) {
        let clock = &self.coordinator.env.clock;
        let bytes_per_s = self.coordinator.limits.scrub_bytes_per_s.max(1);
        let busy_time = Duration::from_micros(1_000_000_u64.saturating_mul(bytes) / bytes_per_s);
        let delay = (started + busy_time / self.coordinator.throttle.speedup()).saturating_sub(clock.monotonic());
        if speed == Speed::Throttled && !delay.is_zero() {
            clock.sleep(delay).await;
        }
    }
}
