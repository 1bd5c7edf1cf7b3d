//! Reads every block of this node again and again, and compares it with its name: a disk rots where nobody looks.
//!
//! It reads the heads of all rows more often, and compares them with the trees that are kept of them. Rows that are not what was
//! written are made good by the repairer, as if they had been missed.
//!
//! Each pass also verifies the checksums of the commit log, which holds the bodies of small objects, and has its
//! [corrupt rows](super::corrupt_rows) repaired.
//!
//! What is damaged is put aside by the block store; it is missing from then on, and the repairer copies it again. What lies
//! on another disk than it belongs on, because that one was full, away or not there yet, is moved to where it belongs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_env::boxed;
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, Placement};
use trellis_storage::{BlockNames, BlocksError, Verification};

use super::scrub_log::{PassSoFar, ScrubLog};
use super::{corrupt_rows, items};
use crate::blocks::keeper::Keeper;
use crate::common::amount::Amount;
use crate::common::kept::Read;
use crate::common::keyspace::CellsError;
use crate::coordinator::Coordinator;
use crate::health::lacking::detect_lost_blocks;
use crate::inventory::evidence::Repairs;
use crate::inventory::workers::Worker;
use crate::replica::digest::BETWEEN_STEPS;

/// All rows are read as often as all blocks, and once in this time at least.
const ROWS_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long after blocks could not be listed that is tried again.
const RETRY: Duration = Duration::from_secs(3600);
/// Names looked up at a time.
const STEP_BLOCKS: usize = 256;

/// How fast blocks are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// So that clients do not notice; faster while there are none.
    Gentle,
    /// Because somebody waits for it.
    Full,
}

/// See the module.
pub struct Scrubber {
    coordinator: Arc<Coordinator>,
}

impl Scrubber {
    /// The scrubber of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        Scrubber { coordinator }
    }

    fn repairs(&self) -> &Repairs {
        self.coordinator.replica.repairs()
    }

    /// Works forever.
    pub async fn run(self) {
        let corrupt_rows = corrupt_rows::run(&self.coordinator);
        futures_util::future::join3(self.go_over_rows(), self.go_over_blocks(), corrupt_rows).await;
    }

    async fn go_over_rows(&self) {
        let pause = Duration::from_secs(self.coordinator.limits.scrub_pause_s).min(ROWS_PAUSE_MAX);
        loop {
            self.read_rows().await;
            self.coordinator.env.clock.sleep(pause).await;
        }
    }

    /// One pass after the other, with a pause in between, also where the node was restarted meanwhile. At full pace when
    /// asked to, and then over rows as well.
    async fn go_over_blocks(&self) {
        let pause = Duration::from_secs(self.coordinator.limits.scrub_pause_s);
        let mut due_in = self.due_in(pause);
        loop {
            let asked = self.repairs().scrub.notified();
            let mut pace = match self.coordinator.env.timeout(due_in, asked).await {
                Ok(()) => Pace::Full,
                Err(_) => Pace::Gentle,
            };
            loop {
                let asked = self.repairs().scrub.notified();
                tokio::select! {
                    biased;
                    passed = self.pass(pace) => {
                        due_in = passed.map_or(pause.min(RETRY), |()| pause);
                        break;
                    }
                    () = asked => pace = Pace::Full,
                }
            }
        }
    }

    /// How long the next pass, or the rest of the one before the start, has time.
    fn due_in(&self, pause: Duration) -> Duration {
        let log = self.coordinator.replica.scrub_log();
        let read_since_us = log.all_read_since_us.unwrap_or(0);
        self.repairs().scrubbed_us.store(read_since_us, Ordering::Relaxed);
        match (log.pass, log.last_ended_us) {
            (None, Some(ended_us)) => {
                let ago_us = self.coordinator.env.clock.wall_us().saturating_sub(ended_us);
                pause.saturating_sub(Duration::from_micros(ago_us))
            }
            (Some(_), _) | (None, None) => Duration::ZERO,
        }
    }

    /// Reads all rows again, as far as they can be read. Are they what was written?
    async fn read_rows(&self) {
        let replica = &self.coordinator.replica;
        for partition in replica.partitions() {
            if !replica.is_of_blocks(partition) {
                match items::audit(&self.coordinator, partition).await {
                    Ok(false) => {}
                    Ok(true) => self.rows_differ(partition),
                    Err(error) => tracing::warn!(?partition, %error, "the scrub skips the K2V items of this partition"),
                }
            }
            match self.read_rows_of(partition).await {
                Ok(Read::Some | Read::All) => {}
                Ok(Read::Differing) => self.rows_differ(partition),
                Err(error) => {
                    tracing::error!(?partition, %error, "cannot read rows; the scrub skips this partition");
                    let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
                    workers.failed(env, Worker::Scrub, &error);
                    match error {
                        // The others are in the same store.
                        CellsError::Rows(_) if !error.is_corrupt() => return,
                        CellsError::Rows(_) | CellsError::Damaged(_) | CellsError::NoBody => {
                            replica.distrust(partition)
                        }
                    }
                }
            }
        }
    }

    async fn read_rows_of(&self, partition: Partition) -> Result<Read, CellsError> {
        let replica = &self.coordinator.replica;
        loop {
            match replica.read_on(partition)? {
                Read::Some => replica.rest(BETWEEN_STEPS).await,
                read @ (Read::All | Read::Differing) => return Ok(read),
            }
        }
    }

    fn rows_differ(&self, partition: Partition) {
        tracing::error!(
            ?partition,
            "rows on disk differ from what was written; missing rows will be copied from other nodes. Check the \
             system log for disk and memory errors, and replace the node if this happens again"
        );
        let what = match self.coordinator.replica.is_of_blocks(partition) {
            true => "block references",
            false => "rows",
        };
        let what = format!("{what} of partition {} differed from what was written", partition.0);
        let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
        workers.failed(env, Worker::Scrub, &what);
        self.repairs().doubt(&[partition]);
    }

    #[boxed]
    async fn pass(&self, pace: Pace) -> Result<(), BlocksError> {
        let replica = &self.coordinator.replica;
        let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
        let held = self.repairs().copies.all_held();
        workers.begin(env, Worker::Scrub, held.values().map(|held| held.amount.blocks).sum());
        let is_log_verified = self.verify_log(pace).await;
        if pace == Pace::Full {
            self.read_rows().await;
        }
        let mut log = replica.scrub_log();
        let mut so_far = log.pass.filter(|_| pace == Pace::Gentle).unwrap_or(PassSoFar {
            began_us: env.clock.wall_us(),
            after: None,
            unread: 0,
        });
        if let Err(error) = self.read_on(&mut so_far, &mut log, pace).await {
            tracing::warn!(%error, "cannot list blocks; the scrub will resume later");
            workers.failed(env, Worker::Scrub, &error);
            workers.pause(env, Worker::Scrub, "cannot list blocks".to_owned());
            return Err(error);
        }
        self.look_for_lost().await;
        so_far.unread += u64::from(!is_log_verified);
        if so_far.unread == 0 {
            log.all_read_since_us = Some(so_far.began_us);
            self.repairs().scrubbed_us.store(so_far.began_us, Ordering::Relaxed);
        }
        replica.note_scrub(&ScrubLog {
            pass: None,
            last_ended_us: Some(env.clock.wall_us()),
            ..log
        });
        workers.end(env, Worker::Scrub);
        tracing::info!(unread = so_far.unread, "scrub finished");
        Ok(())
    }

    /// Reads the whole commit log, and repairs its corrupt rows. Returns whether all of it was read.
    async fn verify_log(&self, pace: Pace) -> bool {
        let (replica, mut pass) = (&self.coordinator.replica, Verification::default());
        let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
        let verified = loop {
            match replica.cells().rows.verify(&mut pass) {
                Ok(Some(bytes)) => {
                    self.rest(pace, bytes as usize).await;
                    // The log is read on this thread, which serves requests in between.
                    replica.rest(BETWEEN_STEPS).await;
                }
                finished => break finished,
            }
        };
        if let Err(error) = &verified {
            workers.failed(env, Worker::Scrub, error);
        }
        corrupt_rows::repair_all(&self.coordinator).await;
        verified.is_ok()
    }

    /// Reads what is left of a pass.
    async fn read_on(&self, so_far: &mut PassSoFar, log: &mut ScrubLog, pace: Pace) -> Result<(), BlocksError> {
        let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
        let keeper = self.coordinator.replica.keeper().clone();
        let mut hidden = None;
        loop {
            let BlockNames { found: names, unread } = keeper.names(so_far.after, STEP_BLOCKS).await?;
            // Counted at once, for a restart would forget it.
            so_far.unread += u64::from(unread.is_some() && hidden.is_none());
            hidden = hidden.or(unread);
            for name in &names {
                let read = self.read(&keeper, *name).await;
                so_far.unread += u64::from(read.is_none());
                let bytes = read.unwrap_or(0);
                workers.did(Worker::Scrub, Amount::block(bytes as u64));
                workers.step(Worker::Scrub);
                self.rest(pace, bytes).await;
            }
            match names.last() {
                Some(last) if names.len() == STEP_BLOCKS => so_far.after = Some(*last),
                Some(_) | None => break,
            }
            log.pass = Some(*so_far);
            self.coordinator.replica.note_scrub(log);
        }
        if let Some(error) = hidden {
            tracing::error!(%error, "some blocks could not be listed; the others were read");
            workers.failed(env, Worker::Scrub, &error);
        }
        Ok(())
    }

    /// Blocks that are gone have no file to be read: what refers to them tells.
    async fn look_for_lost(&self) {
        let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
        match detect_lost_blocks(&self.coordinator).await {
            Ok(lost) if lost.is_empty() => {}
            Ok(lost) => {
                let what = format!(
                    "blocks are missing in {} partitions; they will be copied from other replicas",
                    lost.len()
                );
                tracing::error!("{what}");
                workers.failed(env, Worker::Scrub, &what);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read block references");
                workers.failed(env, Worker::Scrub, &error);
            }
        }
    }

    /// Reads one block, and has it copied again if it is damaged; the bytes read, or nothing if the disk does not tell.
    async fn read(&self, keeper: &Keeper, name: BlockName) -> Option<usize> {
        let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
        let read = match keeper.fetch(name).await {
            Ok(data) => Some(data.map_or(0, |data| data.len())),
            Err(BlocksError::Damaged { kept, .. }) => {
                tracing::error!(%name, kept = %kept.display(), "corrupt block will be copied from another replica");
                self.repairs().damaged.fetch_add(1, Ordering::Relaxed);
                let what = format!("block {name} is corrupt; it will be copied from another replica");
                workers.failed(env, Worker::Scrub, &what);
                let place = self.coordinator.place(&Placement::Block(name));
                self.repairs().doubt(&[place.partition]);
                Some(0)
            }
            Err(error) => {
                tracing::error!(%name, %error, "cannot read a block");
                workers.failed(env, Worker::Scrub, &error);
                // Others can be, as a rule.
                if keeper.doubt(name) {
                    let place = self.coordinator.place(&Placement::Block(name));
                    self.repairs().repair_now([place.partition]);
                }
                None
            }
        };
        if let Err(error) = keeper.rebalance(name).await {
            tracing::warn!(%name, %error, "cannot move a block to its assigned disk");
            workers.failed(env, Worker::Scrub, &error);
        }
        read
    }

    async fn rest(&self, pace: Pace, bytes: usize) {
        let per_s = self.coordinator.limits.scrub_bytes_per_s.max(1);
        let share = Duration::from_micros(1_000_000_u64.saturating_mul(bytes as u64) / per_s);
        let pause = match pace {
            Pace::Full => return,
            Pace::Gentle => share / self.coordinator.throttle.speedup(),
        };
        self.coordinator.env.clock.sleep(pause).await;
    }
}
