//! What a node does when layouts follow each other: it syncs the partitions that are new to it, and in the end forgets
//! those that it left.
//!
//! There is nothing to remember but what [`Layouts`](crate::layouts::Layouts) has on disk: a partition is due as long as
//! this node is not synced for the newest layout that names it. A sync that does not end, for the view rose or
//! because too few nodes answer, begins again, and finds what it copied before.
//!
//! Who holds some of a partition already compares it with what its sources hold ([`Sources::compare`]), and pulls the leaves
//! that differ. Mostly there are none.
//!
//! The same sync repairs leaves of a partition in which this node may lack something. What is synced is a type ([`Scope`]):
//! only a sync of [`Everything`], or of what a comparison [`Left`], has an announcement for its outcome.

pub mod blocks;
mod entering;
mod gap;
pub mod items;
mod leave;
pub mod pace;
mod rows;
mod sharded;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_spec::digest::comparison::Summed;
use trellis_spec::digest::leaves::{Extent, LeafSet};
use trellis_spec::layout::{Announcement, Compared, GatedRow, Health, LayoutVersion, Partition, Refusal, Sources};
use trellis_spec::quorum::{Verdict, Vote};
use trellis_spec::row::BucketId;

use crate::blocks::keeper::KeeperError;
use crate::common::amount::Amount;
use crate::common::keyspace::CellsError;
use crate::comparison::{compare_now, compare_to_sync};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::inventory::lost::Lost;
use crate::inventory::moves::Moves;
use crate::inventory::workers::{Worker, Workers};
use crate::layouts::{Known, LayoutsError};
use crate::replica::fencing::Refused;
use pace::Pace;

/// Why a sync did not end. It begins again.
#[derive(Debug, thiserror::Error)]
pub enum Interrupted {
    #[error("a newer layout arrived or an older one was retired; the sync will restart")]
    ViewRose,
    #[error("too few nodes respond")]
    Unreached,
    /// A block that was acknowledged, or may have been, is missing at all who answer.
    #[error("{why}")]
    BlockMissing {
        /// Whose it is, and how that ends.
        why: String,
        /// Those that are at no node at all.
        lost: Lost,
    },
    #[error("the disk is full")]
    Full,
    #[error("a row belongs to a bucket that is being deleted")]
    Gated,
    #[error(transparent)]
    Cells(#[from] CellsError),
    #[error(transparent)]
    Keeper(#[from] KeeperError),
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error(transparent)]
    Layouts(#[from] LayoutsError),
}

impl Interrupted {
    /// Did the view rise? During a copy, this node's own replica is the first to notice.
    fn is_of_view(&self) -> bool {
        matches!(
            self,
            Interrupted::ViewRose | Interrupted::Refused(Refused::StaleView(Refusal::Stale(_)))
        )
    }

    /// Is it for want of room?
    pub fn is_full(&self) -> bool {
        match self {
            Interrupted::Full => true,
            Interrupted::Cells(error) => error.is_full(),
            Interrupted::Keeper(error) => error.is_full(),
            Interrupted::Refused(refused) => refused.is_full(),
            Interrupted::ViewRose | Interrupted::Unreached | Interrupted::BlockMissing { .. } => false,
            Interrupted::Gated | Interrupted::Layouts(_) => false,
        }
    }
}

/// Knows what becomes of buckets.
pub trait Gatekeeper: Send + Sync {
    /// A gate keeps a row of this bucket from being settled: is the bucket gone? A deletion that was abandoned is undone,
    /// so that the row does not wait forever.
    fn behind_gate(&self, bucket: BucketId) -> Boxed<'_, GatedRow>;
}

/// See the module.
pub struct Movers {
    coordinator: Arc<Coordinator>,
    gatekeeper: Arc<dyn Gatekeeper>,
    pace: Arc<Pace>,
    moves: Arc<Moves>,
    worker: Worker,
}

/// One partition that this node syncs, under one view.
struct Syncing<'a, S> {
    coordinator: &'a Coordinator,
    gatekeeper: &'a dyn Gatekeeper,
    pace: &'a Pace,
    moves: &'a Moves,
    worker: Worker,
    sources: Sources,
    place: Place,
    scope: S,
}

/// How much of a partition is synced, and what follows from that.
trait Scope: Send + Sync {
    /// What comes of it.
    type Outcome;
    /// Why it is synced.
    const PURPOSE: Purpose;

    /// How much is pulled, settled and copied.
    fn extent(&self) -> Extent;

    /// What follows when that is done; `said` is what would follow if it was everything.
    fn outcome(&self, said: Announcement) -> Self::Outcome;
}

/// Why a partition is synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// It is new here: everything that older owners refer to is taken over.
    Transition,
    /// It may lack something: references whose version is dead are not brought back.
    Repair,
}

/// All of it, for it is new here.
struct Everything;

/// What a comparison under the same view left to be pulled.
struct Left(LeafSet);

/// Leaves in which something may be missing here. That they are whole says nothing of the others.
struct Doubtful(LeafSet);

impl Scope for Everything {
    type Outcome = Announcement;
    const PURPOSE: Purpose = Purpose::Transition;

    fn extent(&self) -> Extent {
        Extent::Everything
    }

    fn outcome(&self, said: Announcement) -> Announcement {
        said
    }
}

impl Scope for Left {
    type Outcome = Announcement;
    const PURPOSE: Purpose = Purpose::Transition;

    fn extent(&self) -> Extent {
        Extent::Leaves(self.0)
    }

    fn outcome(&self, said: Announcement) -> Announcement {
        said
    }
}

impl Scope for Doubtful {
    type Outcome = ();
    const PURPOSE: Purpose = Purpose::Repair;

    fn extent(&self) -> Extent {
        Extent::Leaves(self.0)
    }

    fn outcome(&self, _: Announcement) {}
}

impl Movers {
    /// Those of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>, gatekeeper: Arc<dyn Gatekeeper>) -> Self {
        Movers {
            coordinator,
            gatekeeper,
            pace: Arc::default(),
            moves: Arc::default(),
            worker: Worker::Migration,
        }
    }

    /// The same hands, for the work of another, which is counted apart.
    pub fn of(&self, worker: Worker, moves: Arc<Moves>) -> Self {
        Movers {
            coordinator: self.coordinator.clone(),
            gatekeeper: self.gatekeeper.clone(),
            pace: self.pace.clone(),
            moves,
            worker,
        }
    }

    /// Syncs these leaves of a partition from its own replicas.
    pub async fn repair(&self, partition: Partition, leaves: LeafSet) -> Result<(), Interrupted> {
        let sync = self.syncing(partition, Doubtful(leaves))?;
        sync.measure().await;
        sync.run().await
    }

    /// Imports the K2V items that this node lacks from the other replicas of a partition.
    #[boxed]
    pub(crate) async fn repair_items(&self, partition: Partition) -> Result<(), Interrupted> {
        self.syncing(partition, Doubtful(LeafSet::default()))?
            .repair_items()
            .await
    }

    /// Works forever. Gates and floors come before rows, of all partitions at once: until this node has them, clients wait.
    pub async fn run(self) {
        futures_util::future::join(self.keep_open(), self.keep_synced()).await;
    }

    /// At every change of what is known of layouts, and again after a pause where something is left.
    async fn keep_synced(&self) {
        let mut changes = self.coordinator.layouts().changes();
        let limits = &self.coordinator.limits;
        let (pause, idle) = (
            Duration::from_millis(limits.sync_pause_ms),
            Duration::from_millis(limits.repair_pause_ms),
        );
        loop {
            changes.mark_unchanged();
            let left = self.work().await;
            let changed = changes.changed();
            // What came too late to be left with the rest is found with the next look.
            let pause = if left == 0 { idle } else { pause };
            let _ = self.coordinator.env.timeout(pause, changed).await;
        }
    }

    /// Syncs what is due, and leaves what may be left; says how much is left to do.
    pub async fn work(&self) -> usize {
        let due = due(&self.coordinator.layouts().now());
        self.begin(&due);
        let syncs = futures_util::stream::iter(due.clone()).map(|partition| self.sync(partition));
        let synced = syncs.buffer_unordered(self.coordinator.limits.sync_parallelism);
        let synced: usize = synced.filter(|synced| std::future::ready(*synced)).count().await;
        if synced > 0 && synced == due.len() {
            // Nothing has been compared since the layout came, and what earlier runs synced is not due any more.
            compare_now(&self.coordinator.replica);
        }
        let mut left = due.len() - synced;
        self.end(&due, left);
        if let Err(error) = self.leave().await {
            tracing::warn!(%error, "cannot yet remove the data of partitions that this node has left");
            left += 1;
        }
        left
    }

    /// A run without anything to do is none.
    fn begin(&self, due: &[Partition]) {
        if !due.is_empty() {
            self.workers()
                .begin(&self.coordinator.env, self.worker, due.len() as u64);
        }
    }

    fn end(&self, due: &[Partition], left: usize) {
        let (workers, env) = (self.workers(), &self.coordinator.env);
        match (due.len(), left) {
            (0, _) => workers.unpause(self.worker),
            (_, 0) => workers.end(env, self.worker),
            (_, left) => {
                let why = format!("{left} partitions could not be synced and will be retried; see the last error");
                workers.pause(env, self.worker, why);
            }
        }
    }

    fn workers(&self) -> &Workers {
        &self.coordinator.replica.repairs().workers
    }

    /// Syncs one partition; says whether it is done.
    pub async fn sync(&self, partition: Partition) -> bool {
        self.workers().enter(&self.coordinator.env, self.worker, partition);
        let done = match self.take_over(partition).await {
            Ok(said) => self
                .coordinator
                .layouts()
                .hear_synced(&[said])
                .map_err(Interrupted::from),
            Err(interrupted) => Err(interrupted),
        };
        self.workers().leave(self.worker, partition);
        match done {
            Ok(()) => {
                self.workers().step(self.worker);
                true
            }
            Err(interrupted) => {
                self.workers().failed(&self.coordinator.env, self.worker, &interrupted);
                tracing::debug!(?partition, %interrupted, "sync interrupted; it will be retried");
                false
            }
        }
    }

    /// Gets everything that was acknowledged of a partition under older layouts. When the view rises, it begins again at once:
    /// other partitions may take hours.
    async fn take_over(&self, partition: Partition) -> Result<Announcement, Interrupted> {
        loop {
            let taken = self.try_to_take_over(partition).await;
            let is_due = || is_due(&self.coordinator.layouts().now(), partition);
            if !taken.as_ref().is_err_and(Interrupted::is_of_view) || !is_due() {
                return taken;
            }
        }
    }

    #[boxed]
    async fn try_to_take_over(&self, partition: Partition) -> Result<Announcement, Interrupted> {
        let sync = self.syncing(partition, Everything)?;
        // Others wait for their turn that can be synced.
        if sync.is_vain() {
            return Err(Interrupted::Unreached);
        }
        sync.measure().await;
        if !self.coordinator.replica.is_of_blocks(partition) {
            sync.take_over_items().await?;
        }
        let Some(compared) = sync.compare().await? else {
            return sync.run().await;
        };
        match compared.on_raised() {
            Some(synced) => Ok(synced.announcement()),
            None => sync.of(Left(*compared.left())).run().await,
        }
    }

    /// A sync under the view of now.
    fn syncing<S: Scope>(&self, partition: Partition, scope: S) -> Result<Syncing<'_, S>, Interrupted> {
        let known = self.coordinator.layouts().now();
        let sources = Sources::of::<NodeRules>(&known.peer.knowledge, known.peer.me, partition, Health::Whole);
        let place = self.coordinator.place_of(partition, Spread::Majorities);
        if place.view != sources.view() {
            return Err(Interrupted::ViewRose);
        }
        Ok(Syncing {
            coordinator: &self.coordinator,
            gatekeeper: &*self.gatekeeper,
            pace: &self.pace,
            moves: &self.moves,
            worker: self.worker,
            sources,
            place,
            scope,
        })
    }
}

impl<'a, S: Scope> Syncing<'a, S> {
    /// The same under the same view, for another part.
    fn of<T>(self, scope: T) -> Syncing<'a, T> {
        Syncing {
            coordinator: self.coordinator,
            gatekeeper: self.gatekeeper,
            pace: self.pace,
            moves: self.moves,
            worker: self.worker,
            sources: self.sources,
            place: self.place,
            scope,
        }
    }

    /// Did so many sources give no answer when they were last asked that no majority is left of some set?
    fn is_vain(&self) -> bool {
        let away = self.coordinator.replica.repairs().contact.away(|_| true);
        let vote = |node| match away.contains(&node) {
            true => Vote::No,
            false => Vote::Open,
        };
        self.sources.pulled_sets().verdict(vote) == Verdict::Impossible
    }

    /// From the first page to what follows.
    async fn run(&self) -> Result<S::Outcome, Interrupted> {
        let (replica, partition) = (&self.coordinator.replica, self.place.partition);
        if replica.is_of_blocks(partition) {
            return self.blocks().await;
        }
        // Nothing is forgotten where what was pulled before may still be copied.
        let _inflow = replica.inflows.begin(partition);
        self.rows().await
    }

    /// What is left to be pulled, with the floors of the sources taken; nothing if that is not known, or this node holds
    /// nothing yet.
    async fn compare(&self) -> Result<Option<Compared>, Interrupted> {
        let (coordinator, place) = (self.coordinator, &self.place);
        let held = coordinator.replica.repairs().copies.held(place.partition);
        if held.is_none_or(|held| held.amount == Amount::default()) {
            return Ok(None);
        }
        let compared = compare_to_sync(coordinator, place, &self.sources).await;
        self.check_view()?;
        if let Some(compared) = &compared
            && !coordinator.replica.is_of_blocks(place.partition)
        {
            self.raise(compared.floor()).await?;
        }
        Ok(compared)
    }

    /// Has this node's view risen since the sync began?
    fn check_view(&self) -> Result<(), Interrupted> {
        match self.coordinator.moved(&self.place) {
            Some(_) => Err(Interrupted::ViewRose),
            None => Ok(()),
        }
    }

    /// How much is here already? Only so can be said how much is missing.
    async fn measure(&self) {
        let (replica, place) = (&self.coordinator.replica, &self.place);
        let held = replica.repairs().copies.held(place.partition);
        if held.is_none_or(|held| held.layout != place.view.hi) {
            // What keeps it from being counted keeps it from being synced.
            _ = replica.tree(place.sync_context(), Summed::ALL_ROWS).await;
        }
    }

    /// Adds a copy to the progress reports.
    fn count(&self, amount: Amount) {
        let (repairs, partition) = (self.coordinator.replica.repairs(), self.place.partition);
        self.moves.add(amount);
        repairs.workers.copied(self.worker, partition, amount);
        repairs.copies.note_copied(partition, amount);
    }

    /// So much was copied. Returns when more may be.
    async fn copied(&self, amount: Amount) {
        self.count(amount);
        let turn = self.pace.turn(self.coordinator, amount);
        while let Some(wait) = self.pace.wait(self.coordinator, turn) {
            // Whatever comes next is refused then, and the sync begins again.
            if self.check_view().is_err() {
                return;
            }
            self.coordinator.env.clock.sleep(wait).await;
        }
    }

    fn step_limit(&self) -> Duration {
        Duration::from_millis(self.coordinator.limits.block_deadline_ms)
    }
}

/// The partitions that this node has to sync for the newest layout.
fn due(known: &Known) -> Vec<Partition> {
    let all = known
        .peer
        .knowledge
        .newest()
        .into_iter()
        .flat_map(|newest| newest.partitions());
    all.filter(|partition| is_due(known, *partition)).collect()
}

fn is_due(known: &Known, partition: Partition) -> bool {
    let me = known.peer.me;
    known.peer.knowledge.newest().is_some_and(|newest| {
        let is_first = newest.version == LayoutVersion(1);
        !is_first && newest.holds(me, partition) && known.synced(partition, me) < newest.version
    })
}
