//! The collector of one node: gives the space of what is dead back.
//!
//! It walks, round after round and at a limited pace, over what this node has on disk, so that nothing need be remembered
//! to find what is left to do. Three walks make a round:
//!
//! - *Rows.* The row of a part, or of a page of a manifest, whose version is dead becomes a tombstone ([`rows`]). So does the
//!   attempt log of a deleted version ([`attempt_logs`]).
//! - *References.* A reference whose version is dead is dropped here. Every node asks for its own references: nothing
//!   need be told to others, and a node that was away catches up by itself.
//! - *Marks.* The data of a block that had no reference for `collect_grace_ms` are deleted.
//!
//! Clients go first, but not forever: where a round finds more that is dead than the one before, the next one hurries. And
//! where the disk has no room for what they write, there are no pauses ([`pace`]).
//!
//! What is dead is decided by [`Inquiry`](trellis_spec::block::Inquiry), or by the row of a deleted bucket.
//! All else here only chooses whom to ask about: nobody whose time to be
//! proposed is not over, and seldom one that this node's own row still names. A row that missed a deletion names it for
//! long, so some of those are asked about too.

mod attempt_logs;
mod future;
pub mod pace;
mod rows;
pub mod unread;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::{Dead, Dropped, Finding, Names};
use trellis_spec::layout::Partition;
use trellis_spec::register::{Cell, Fetch, OpId};
use trellis_spec::row::{Address, BlockReference, Row, VersionId, bucket_of};

use super::missing::record_before_drop;
use crate::blocks::keeper::{Deleted, Keeper, KeeperError};
use crate::blocks::references::Marked;
use crate::common::amount::Amount;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Target;
use crate::inventory::returning;
use crate::inventory::workers::Worker;
use future::FutureGarbage;
use pace::Pace;
use unread::Unread;

/// Rows of one step of a walk.
const STEP_ROWS: usize = 256;
/// Findings that are remembered: the blocks of one object share theirs.
const FINDINGS_MAX: usize = 4096;
/// Versions that are asked about at a time, and blocks that are deleted at a time.
const AT_A_TIME: usize = 16;
/// One in so many versions that this node's own row names is asked about all the same.
const DOUBT: u64 = 16;

/// What a round did.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Collected {
    /// Rows of parts and manifests that became tombstones.
    pub rows: u64,
    /// References dropped.
    pub references: u64,
    /// Blocks deleted.
    pub blocks: u64,
}

impl From<Collected> for Amount {
    fn from(collected: Collected) -> Self {
        Amount {
            rows: collected.rows.saturating_add(collected.references),
            blocks: collected.blocks,
            bytes: 0,
        }
    }
}

/// What a row names.
pub type Version = (Address, VersionId);

/// See the module.
pub struct Collector {
    coordinator: Arc<Coordinator>,
    /// What is known of versions, for the length of a round; nothing: not that they are dead.
    known: BTreeMap<Version, Option<Dead>>,
    /// Since when versions are known to be dead whose rows are not gone yet, in monotonic time.
    dead_since: BTreeMap<VersionId, Duration>,
    unread: Unread,
    future: FutureGarbage,
    /// What is not gone at the end of the round.
    found: returning::Findings,
    collected: Collected,
    /// How long the round took.
    took: Duration,
    pace: Pace,
}

impl Collector {
    /// The collector of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        Collector {
            coordinator,
            known: BTreeMap::new(),
            dead_since: BTreeMap::new(),
            unread: Unread::default(),
            future: FutureGarbage::default(),
            found: returning::Findings::default(),
            collected: Collected::default(),
            took: Duration::ZERO,
            pace: Pace::Gentle(1),
        }
    }

    /// Goes round after round forever.
    pub async fn run(self) {
        self.run_reporting(|_| {}).await;
    }

    /// Like [`Collector::run`], and passes the result of each round to `report`.
    pub async fn run_reporting(mut self, report: impl Fn(Collected)) {
        loop {
            self.pause().await;
            self.coordinator.pause_until_reconciled(Worker::Collector).await;
            let collected = self.round().await;
            report(collected);
            if collected != Collected::default() {
                tracing::info!(?collected, "garbage collection round finished");
            }
        }
    }

    /// One round; what it did, also when it ended early.
    #[boxed]
    pub async fn round(&mut self) -> Collected {
        let before = std::mem::take(&mut self.collected);
        self.known.clear();
        let coordinator = self.coordinator.clone();
        let (workers, env) = (&coordinator.replica.repairs().workers, &coordinator.env);
        if !coordinator.may_expire(Worker::Collector).await || !coordinator.allows_deletion() {
            return self.collected;
        }
        workers.begin(env, Worker::Collector, 0);
        let began = env.clock.monotonic();
        if self.keeper().is_short_of_room() {
            self.pace = Pace::Urgent;
        }
        if let Err(error) = self.walk_all().await {
            tracing::warn!(%error, "garbage collection round failed");
            workers.failed(env, Worker::Collector, &error);
        }
        workers.did(Worker::Collector, self.collected.into());
        workers.end(env, Worker::Collector);
        self.took = env.clock.monotonic().saturating_sub(began);
        let is_short_of_room = self.keeper().is_short_of_room();
        self.pace = self.pace.next(is_short_of_room, before, self.collected);
        self.collected
    }

    /// Drops what this node refers to of a version that somebody else proved dead, which is final; says how much.
    pub async fn take_over(&mut self, dead: Dead) -> u64 {
        let version = (dead.subject().owner.clone(), dead.subject().version);
        let before = self.collected.references;
        self.known.insert(version, Some(dead));
        if let Err(error) = self.walk_references().await {
            tracing::warn!(%error, "cannot drop the block references of a dead version");
        }
        self.collected.references - before
    }

    async fn walk_all(&mut self) -> Result<(), KeeperError> {
        self.found = returning::Findings::default();
        if self.pace == Pace::Urgent {
            // What frees room at once comes first.
            self.walk_marks().await?;
            self.walk_references().await?;
            self.walk_marks().await?;
            self.walk_rows().await?;
        } else {
            self.walk_rows().await?;
            self.walk_references().await?;
            self.walk_marks().await?;
        }
        self.unread.end_round();
        self.future.end_round();
        self.tell_what_returns().await;
        Ok(())
    }

    async fn tell_what_returns(&mut self) {
        let found = std::mem::take(&mut self.found);
        let usual = self.keeper().usual_bytes(found.sample.clone()).await;
        let bytes = usual.unwrap_or(self.coordinator.limits.block_bytes as u64);
        self.coordinator.replica.repairs().returning.set(found.sum(bytes));
    }

    async fn walk_references(&mut self) -> Result<(), KeeperError> {
        let mut from = None;
        loop {
            let stretch = self.keeper().references().walk(from, STEP_ROWS)?;
            let versions = stretch.found.iter().map(|(_, reference)| version_of(reference));
            self.find_out(versions).await?;
            for (partition, reference) in stretch.found {
                self.consider(partition, reference).await?;
            }
            match stretch.next {
                Some(next) => from = Some(next),
                None => break,
            }
            self.rest(1).await;
        }
        self.found.end_block();
        Ok(())
    }

    async fn consider(&mut self, partition: Partition, reference: BlockReference) -> Result<(), KeeperError> {
        let ((version, until), block) = (version_of(&reference), reference.block);
        let Some(dead) = self.known.get(&version).cloned().flatten() else {
            let since_us = self.unread.since_us(&version);
            let due_us = since_us.map(|since_us| self.over_us(until).max(since_us.saturating_add(self.grace_us())));
            self.found.refer(block, due_us);
            return Ok(());
        };
        let since_us = self
            .unread
            .block_since_us(&version, block, self.coordinator.env.clock.wall_us());
        let dropped = self
            .keeper()
            .drop_reference(partition, reference, dead, since_us)
            .await?;
        self.unread.dropped(block, since_us, dropped);
        self.collected.references += u64::from(dropped != Dropped::Kept);
        Ok(())
    }

    /// Finds out what is to be known of these versions now, which were to be proposed until some moment. Each is asked about
    /// at most once in a round.
    async fn find_out(&mut self, versions: impl Iterator<Item = (Version, u64)>) -> Result<(), KeeperError> {
        if self.known.len() >= FINDINGS_MAX {
            self.known.clear();
        }
        let (mut asked, mut early, mut dead) = (Vec::new(), Vec::new(), 0);
        for (version, until) in versions {
            if self.known.contains_key(&version) {
                continue;
            }
            self.known.insert(version.clone(), None);
            let is_noted = self.unread.meet(&version);
            if !has_passed(&self.coordinator, until) && !self.has_outwaited(&version, until).await? {
                if self.pace == Pace::Urgent && !is_noted && self.may_be_replaced(&version)? {
                    early.push(version);
                }
                continue;
            }
            if self.names_here(&version)? && !self.coordinator.env.random_u64().is_multiple_of(DOUBT) {
                continue;
            }
            let replaced_by = self.unread.replaced_by(&version);
            asked.push((version, until, replaced_by));
        }
        self.note_replaced(early).await;
        let (count, coordinator) = (asked.len() as u64, &self.coordinator);
        let inquiries = stream::iter(asked).map(|(version, until, replaced_by)| async move {
            let mut found = coordinator.inquire_aside(&version.0, version.1, until).await;
            if matches!(found, Finding::Dead(_)) && record_before_drop(coordinator, &version.0, until).await.is_err() {
                found = Finding::Unreached;
            }
            let may_be_as_noted = match (&found, replaced_by) {
                (Finding::Dead(_), Some(op)) => instead_of(coordinator, &version).await.is_of(op),
                (Finding::Dead(_) | Finding::Alive(_) | Finding::Unreached, _) => true,
            };
            (version, found, may_be_as_noted)
        });
        let mut inquiries = pin!(inquiries.buffer_unordered(AT_A_TIME));
        while let Some((version, found, may_be_as_noted)) = inquiries.next().await {
            if !may_be_as_noted {
                // It was there again meanwhile, or something else was: who knows when it was read last?
                self.unread.forget(&version);
            }
            let proof = match found {
                Finding::Dead(proof) => Some(proof),
                Finding::Alive(_) => None,
                // Where the gate is closed for good, the row may never tell.
                Finding::Unreached => deleted_with_bucket(coordinator, &version.0, version.1).await,
            };
            if let Some(proof) = proof {
                self.known.insert(version, Some(proof));
                dead += 1;
            }
        }
        self.rest(dead).await;
        self.stroll(count - dead).await;
        Ok(())
    }

    /// The time of these versions is not over, so that nothing proves them dead yet, but the grace of their downloads may
    /// pass meanwhile.
    async fn note_replaced(&mut self, versions: Vec<Version>) {
        let coordinator = self.coordinator.clone();
        let looks = stream::iter(versions).map(|version| async {
            let instead = instead_of(&coordinator, &version).await;
            (version, instead)
        });
        let mut looks = pin!(looks.buffer_unordered(AT_A_TIME));
        while let Some((version, instead)) = looks.next().await {
            let now_us = coordinator.env.clock.wall_us();
            match instead {
                Instead::Of(op) => self.unread.note(version, Some(op), now_us),
                Instead::Nothing(proof) => drop(self.known.insert(version, proof)),
            }
        }
    }

    /// Is there something else in this node's own row, or is the row elsewhere? Where nothing is, nothing was replaced: an
    /// upload is under way or was cut short, of which there are many while the disk is full.
    fn may_be_replaced(&self, (owner, version): &Version) -> Result<bool, KeeperError> {
        let Some(cell) = self.local_head(owner)? else {
            return Ok(true);
        };
        let accepted = cell.accepted.as_ref();
        Ok(accepted.is_some_and(|held| !held.content.live().is_some_and(|row| row.names(*version))))
    }

    /// Does this node's own row name the version? That it does proves nothing, but is a reason to look elsewhere.
    fn names_here(&self, (owner, version): &Version) -> Result<bool, KeeperError> {
        let cell = self.local_head(owner)?.unwrap_or_default();
        let live = cell.accepted.as_ref().and_then(|accepted| accepted.content.live());
        Ok(live.is_some_and(|row| row.names(*version)))
    }

    /// This node's copy of a row. A corrupt one is no evidence, and must not stop the round.
    fn local_head(&self, owner: &Address) -> Result<Option<Cell<Row>>, KeeperError> {
        match self.coordinator.local_row(owner, Fetch::Head) {
            Err(error) if error.is_corrupt() => Ok(None),
            loaded => Ok(loaded?),
        }
    }

    async fn walk_marks(&mut self) -> Result<(), KeeperError> {
        let grace_us = self.grace_us();
        self.found.begin_marks();
        // The grace period of marks that a wrong clock has dated counts from when they were first found.
        let (started, first_found) = (self.coordinator.env.clock.monotonic(), self.future.marks.take());
        let are_future_due = first_found.is_some_and(|found| started.saturating_sub(found) >= self.grace());
        let mut from = None;
        while self.coordinator.allows_deletion() {
            let stretch = self.keeper().references().walk_marks(from, STEP_ROWS)?;
            let due_us = |marked: &Marked| marked.mark.since_us.saturating_add(grace_us);
            let is_future = |marked: &Marked| self.coordinator.is_far_ahead(marked.mark.since_us);
            if !are_future_due && stretch.found.iter().any(is_future) {
                self.future.marks = first_found.or(Some(started));
            }
            let now_us = self.coordinator.due_us();
            let is_due = |marked: &Marked| due_us(marked) <= now_us || (are_future_due && is_future(marked));
            let (due, early): (Vec<Marked>, Vec<Marked>) = stretch.found.into_iter().partition(is_due);
            for marked in early {
                self.found.mark(marked.block, due_us(&marked));
            }
            let (count, keeper) = (due.len() as u64, self.keeper());
            let deletions = stream::iter(due).map(|marked| {
                let now_us = now_us.max(due_us(&marked));
                keeper.delete(marked, now_us, grace_us)
            });
            let mut deletions = pin!(deletions.buffer_unordered(AT_A_TIME));
            while let Some(deleted) = deletions.next().await {
                self.collected.blocks += u64::from(deleted? == Deleted::Done);
            }
            match stretch.next {
                Some(next) => from = Some(next),
                None => return Ok(()),
            }
            self.rest(1 + count).await;
        }
        Ok(())
    }

    /// When this time is past by every clock that may take part.
    fn over_us(&self, until_us: u64) -> u64 {
        until_us.saturating_add(self.coordinator.limits.clock_skew_max_ms.saturating_mul(1000))
    }

    /// How long downloads keep their data after nobody can begin another one.
    fn grace(&self) -> Duration {
        let limits = &self.coordinator.limits;
        let usual = Duration::from_millis(limits.collect_grace_ms);
        match self.keeper().is_short_of_room() {
            true => usual.min(Duration::from_millis(limits.collect_grace_full_ms)),
            false => usual,
        }
    }

    fn grace_us(&self) -> u64 {
        u64::try_from(self.grace().as_micros()).unwrap_or(u64::MAX)
    }

    fn keeper(&self) -> Keeper {
        self.coordinator.replica.keeper().clone()
    }
}

/// What a reader finds where a version was to be.
enum Instead {
    /// What this operation made: nobody begins to read the version any more, unless it is written again.
    Of(OpId),
    /// Nothing, the version itself, or nobody can say; with a proof that it is dead if it went with its bucket.
    Nothing(Option<Dead>),
}

impl Instead {
    fn is_of(&self, op: OpId) -> bool {
        matches!(self, Instead::Of(found) if *found == op)
    }
}

fn version_of(reference: &BlockReference) -> (Version, u64) {
    ((reference.owner.clone(), reference.version), reference.until)
}

/// Whether `until_us` is in the past on a majority, allowing for clock skew.
fn has_passed(coordinator: &Coordinator, until_us: u64) -> bool {
    let skew_us = coordinator.limits.clock_skew_max_ms.saturating_mul(1000);
    coordinator.due_us() > until_us.saturating_add(skew_us)
}

async fn instead_of(coordinator: &Coordinator, (owner, version): &Version) -> Instead {
    let found = coordinator.read(&Target::of(owner.clone()), Fetch::Head).await;
    match found.map(|found| found.accepted) {
        Ok(Some(held)) if held.content.live().is_some_and(|row| row.names(*version)) => Instead::Nothing(None),
        Ok(Some(held)) => Instead::Of(held.op),
        Ok(None) | Err(_) => Instead::Nothing(deleted_with_bucket(coordinator, owner, *version).await),
    }
}

/// Whether the version that holds this reference is proven dead.
pub async fn is_dead(coordinator: &Coordinator, reference: &BlockReference) -> bool {
    let BlockReference {
        owner, version, until, ..
    } = reference;
    has_passed(coordinator, *until)
        && match coordinator.inquire_aside(owner, *version, *until).await {
            Finding::Dead(_) => true,
            Finding::Alive(_) => false,
            Finding::Unreached => deleted_with_bucket(coordinator, owner, *version).await.is_some(),
        }
}

/// Returns proof that a version of the row `owner` is dead if the bucket of that row has been deleted.
pub async fn deleted_with_bucket(coordinator: &Coordinator, owner: &Address, version: VersionId) -> Option<Dead> {
    let target = Target::of(Address::bucket(bucket_of(&owner.key)?));
    let row = coordinator.read(&target, Fetch::Head).await.ok()?.into_live()?;
    Dead::with_bucket::<NodeRules>(owner.clone(), version, row.bucket()?)
}
