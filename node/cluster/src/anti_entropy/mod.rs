//! Anti-entropy: sees to it that this node holds what it should, and says how far that is known.
//!
//! Round after round, each partition is compared with what the other replicas hold ([`crate::comparison`]), several at a
//! time, and those first of which something is known to be missing ([`crate::inventory::due`]). Leaves that differ
//! are synced from a majority of the partition's own replicas, by the very protocol by which a new owner syncs all of it
//! ([`crate::transition::migration`]): rows in flight are settled, never joined.
//!
//! What is known of it is kept as [`Evidence`](crate::Evidence).

mod corrupt_rows;
mod derived_rows;
pub mod items;
pub mod references;
pub(crate) mod scrub;
pub mod scrub_log;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, join3};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::digest::leaves::{Extent, LeafSet};
use trellis_spec::layout::Partition;
use trellis_spec::local::{Fences, Ledger};

use crate::comparison::{Difference, compare, newest_fences};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::health::misses::report_missed_writes;
use crate::inventory::copies::Seen;
use crate::inventory::due::Occasion;
use crate::inventory::evidence::{Repairs, mine};
use crate::inventory::workers::Worker;
use crate::peers::standing::as_us;
use crate::replica::local::StartedComparison;
use crate::transition::migration::{Interrupted, Movers};

/// How long after a look that did not find a partition whole the next one follows.
const RETRY: Duration = Duration::from_secs(5);
/// Rows are compared so many times in a round: nothing is read for that.
const TIMES_ROWS: u32 = 10;
/// The shortest pause between two series of looks.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Partitions that are looked at at a time.
const LOOKS_AT_A_TIME: usize = 4;

/// See the module.
pub struct Repairer {
    coordinator: Arc<Coordinator>,
    movers: Movers,
}

/// The result of a look at a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Look {
    /// This node holds what a majority does, now at the latest.
    Whole {
        /// How old at the beginning what the disk said of it was.
        age: Duration,
    },
    /// It may lack something.
    Doubtful,
}

impl Repairer {
    /// The repairer of the coordinator's node, which syncs by the same hands as new owners do.
    pub fn new(coordinator: Arc<Coordinator>, movers: &Movers) -> Self {
        Repairer {
            movers: movers.of(Worker::Comparison, coordinator.replica.repairs().repaired.clone()),
            coordinator,
        }
    }

    fn repairs(&self) -> &Repairs {
        self.coordinator.replica.repairs()
    }

    /// Goes round after round forever; where something is not known to be whole, it looks again sooner.
    pub async fn run(self) {
        join3(
            self.take_turns(),
            self.look_on(),
            report_missed_writes(&self.coordinator),
        )
        .await;
    }

    /// Everything has its turn once in a pause, and rows have it more often.
    async fn take_turns(&self) {
        let pause = Duration::from_millis(self.coordinator.limits.repair_pause_ms) / TIMES_ROWS;
        for turn in 0.. {
            let partitions = match turn % TIMES_ROWS {
                0 => self.all(),
                _ => self.coordinator.replica.partitions_of_rows(),
            };
            self.repairs().due.add(partitions, Occasion::Turn);
            self.coordinator.env.clock.sleep(pause).await;
        }
    }

    async fn look_on(&self) {
        loop {
            self.repairs().due.some().await;
            self.look_at_due().await;
            // However much trouble there is, clients have their turn.
            self.coordinator.env.clock.sleep(ROUND_PAUSE).await;
        }
    }

    fn all(&self) -> Vec<Partition> {
        mine(&self.coordinator.layouts().now())
    }

    /// Looks at every partition that is due; those that are not whole are due again in a while.
    async fn look_at_due(&self) {
        let (repairs, mine) = (self.repairs(), self.all());
        let before = repairs.repaired.now();
        repairs.retain(&mine);
        let (workers, env) = (&repairs.workers, &self.coordinator.env);
        if repairs.due.len() == 0 {
            return;
        }
        workers.begin(env, Worker::Comparison, repairs.due.len() as u64);
        let hands = (0..LOOKS_AT_A_TIME).map(|_| self.look_at_one_after_the_other());
        let again = join_all(hands).await.concat();
        let repaired = repairs.repaired.now();
        if repaired != before {
            tracing::info!(?repaired, "anti-entropy repair restored missing data");
        }
        match again.len() {
            0 => workers.end(env, Worker::Comparison),
            count => {
                let why = format!(
                    "{count} partitions will be checked again: too few replicas respond, a layout change is in \
                         progress, or the replicas still differ"
                );
                workers.pause(env, Worker::Comparison, why);
                self.look_again(again);
            }
        }
    }

    /// Until nothing is due; says what is to be looked at again.
    async fn look_at_one_after_the_other(&self) -> Vec<(Partition, Occasion)> {
        let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
        let mut again = Vec::new();
        while let Some(taken) = self.repairs().due.take() {
            let partition = taken.partition;
            let mut began = Seen {
                until_us: env.clock.wall_us(),
                at: env.clock.monotonic(),
                layout: self.coordinator.layouts().now().newest(),
            };
            workers.enter(env, Worker::Comparison, partition);
            workers.expect(Worker::Comparison, self.repairs().due.len());
            let looked = self.look(partition, began.at).await;
            workers.leave(Worker::Comparison, partition);
            workers.step(Worker::Comparison);
            match looked {
                // It is looked at again soon, for something was found to be gone meanwhile.
                Some(Look::Whole { .. }) if taken.is_troubled() => {}
                Some(Look::Whole { age }) => {
                    began.until_us = began.until_us.saturating_sub(as_us(age));
                    self.repairs().copies.whole().insert(partition, began);
                }
                Some(Look::Doubtful) => {
                    self.repairs().copies.whole().remove(&partition);
                    again.push((partition, Occasion::Trouble));
                }
                // Too few nodes answer: what was known stays true, and does not become newer.
                None => again.push((partition, taken.occasion)),
            }
        }
        again
    }

    /// Has these looked at again in a while.
    fn look_again(&self, partitions: Vec<(Partition, Occasion)>) {
        let coordinator = Arc::downgrade(&self.coordinator);
        let pause = self.coordinator.env.clock.sleep(RETRY);
        let task = async move {
            pause.await;
            if let Some(coordinator) = coordinator.upgrade() {
                for (partition, occasion) in partitions {
                    coordinator.replica.repairs().due.add([partition], occasion);
                }
            }
        };
        self.coordinator.env.spawner.spawn("look again", Box::pin(task));
    }

    /// What no node has is told apart from what is on its way.
    fn note_lost(&self, partition: Partition, repaired: &Result<(), Interrupted>) {
        let mut lost = self.repairs().copies.lost();
        match repaired {
            Err(Interrupted::BlockMissing { lost: found, .. }) if found.blocks() > 0 => {
                lost.insert(partition, found.clone());
            }
            Ok(()) | Err(_) => _ = lost.remove(&partition),
        }
    }

    /// Compares a partition and its K2V items, and repairs them. Returns `None` if too few replicas respond.
    async fn look(&self, partition: Partition, now: Duration) -> Option<Look> {
        let (mut look, mut lacks_room) = self.look_at_leaves(partition, now).await?;
        if !self.coordinator.replica.is_of_blocks(partition)
            && let Err(interrupted) = self.movers.repair_items(partition).await
        {
            let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
            workers.failed(env, Worker::Comparison, &interrupted);
            tracing::debug!(?partition, %interrupted, "repair of items interrupted; it will be retried");
            (look, lacks_room) = (Look::Doubtful, lacks_room || interrupted.is_full());
        }
        self.repairs().copies.note_compared(partition, lacks_room);
        Some(look)
    }

    /// Compares, and syncs the leaves in which that shows a difference; nothing if too few answered. Also returns whether the
    /// repair failed because the disk is full.
    #[boxed]
    async fn look_at_leaves(&self, partition: Partition, now: Duration) -> Option<(Look, bool)> {
        let place = self.coordinator.place_of(partition, Spread::Majorities);
        // In a transition, those who are due sync anyway, and the others are compared when it is over.
        if place.view.lo < place.view.hi {
            return None;
        }
        let started = self.coordinator.replica.start_comparison(partition);
        let difference = compare(&self.coordinator, &place).await?;
        let mut doubtful = difference.doubtful;
        // A repair may take long, and others may have the disk looked at meanwhile: that says nothing of this comparison.
        let age = self.repairs().looks.age(partition, now);
        // Where there is one replica, nobody disagrees about data that it lacks.
        doubtful.extend(self.repairs().copies.lacking(partition).iter());
        if doubtful.is_empty() {
            self.repairs().copies.lost().remove(&partition);
            self.renew_ledger(&place, started, &difference).await;
            return Some((Look::Whole { age }, false));
        }
        self.repairs().copies.whole().remove(&partition);
        tracing::debug!(
            ?partition,
            leaves = doubtful.count(),
            "replicas differ; data may be missing on this node"
        );
        let repaired = self.movers.repair(partition, doubtful).await;
        self.note_lost(partition, &repaired);
        let lacks_room = repaired.as_ref().is_err_and(Interrupted::is_full);
        match repaired {
            Ok(()) => {
                self.note_repaired(partition, &doubtful).await;
                self.renew_ledger(&place, started, &difference).await;
                Some((Look::Whole { age }, false))
            }
            Err(interrupted) => {
                let (workers, env) = (&self.repairs().workers, &self.coordinator.env);
                workers.failed(env, Worker::Comparison, &interrupted);
                tracing::debug!(?partition, %interrupted, "repair interrupted; it will be retried");
                Some((Look::Doubtful, lacks_room))
            }
        }
    }
}

impl Repairer {
    /// Lets [local reads](trellis_spec::local) rely on a comparison whose differences have been repaired.
    async fn renew_ledger(&self, place: &Place, started: Option<StartedComparison>, difference: &Difference) {
        let Some(started) = started.filter(|_| Ledger::is_renewed_by::<NodeRules>(difference.summed)) else {
            return;
        };
        let newest = match difference.has_same_root {
            true => Some(Fences::new()),
            false => newest_fences(&self.coordinator, place).await,
        };
        if let Some(newest) = newest {
            let replica = &self.coordinator.replica;
            replica.finish_comparison(&started, difference.doubtful, &newest);
        }
    }

    /// What these leaves lacked is here now; the next one to lose it would be noticed.
    async fn note_repaired(&self, partition: Partition, leaves: &LeafSet) {
        let replica = &self.coordinator.replica;
        if !replica.is_of_blocks(partition) {
            return;
        }
        // Where it cannot be read, the next comparison says more.
        if let Ok(lacking) = replica.lacking_now(partition, &Extent::Leaves(*leaves)).await {
            self.repairs().copies.note_lacking(partition, lacking);
        }
    }
}
