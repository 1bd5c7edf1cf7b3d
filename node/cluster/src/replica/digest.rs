//! What a node holds of a partition, as a tree of digests ([`Tree`]): equal for nodes that hold the same.
//!
//! A tree is kept up to date in the very step that changes a row ([`super::writer`]) or a reference to a block
//! ([`crate::blocks::references`]), so it costs nothing to tell and never lags. Rows and references are read for it once after a start,
//! and again at every scrub, to find out whether the disk still holds what was written.
//!
//! Leaves in which a block is referred to whose data are not here are set apart. What is known of that by itself is kept up to
//! date as well; the disk is asked for the rest as often as that can be afforded ([`crate::blocks::presence`]). How much is here is
//! counted on the way.
//!
//! Who asks is told the root, and asks for the leaves when it is not its own. The last trees whose roots were told are
//! remembered for a while, under these roots: what is told of them is what was there after the first question.
//!
//! The request specifies what a digest covers ([`Summed`]), so that all replicas omit the same tombstones, if any.

use std::time::Duration;

use trellis_env::boxed;
use trellis_spec::digest::comparison::Summed;
use trellis_spec::digest::leaves::{Digest, Extent, Leaf, Tree};
use trellis_spec::layout::Partition;
use trellis_spec::peer::Answer;
use trellis_spec::row::{BlockName, RowKey, VersionId};
use trellis_storage::{Position, Versioned};

use super::Replica;
use super::fencing::{Refused, RequestContext};
use super::sums::Sum;
use super::writer::READ_ROWS;
use crate::blocks::keeper::KeeperError;
use crate::blocks::presence::{Scanned, Turn};
use crate::blocks::references::Referred;
use crate::common::amount::{Amount, Count};
use crate::common::kept::Read;
use crate::common::keyspace::{CellsError, PartitionEpoch};

/// References read at a time; others have their turn in between.
const STEP: usize = 500;
pub(crate) const BETWEEN_STEPS: Duration = Duration::from_millis(1);

/// A request that finds another one looking at the blocks waits for so many pauses of this length. Most looks are short,
/// and a request that waits takes the place of others.
const WAITS_MAX: usize = 50;
const WAIT: Duration = Duration::from_millis(20);

/// Blocks that a partition may lack and still be taken to be as it was seen.
const MISSING_REMEMBERED_MAX: usize = 1_000;

impl Replica {
    /// Tells the root of what is here of a partition.
    pub async fn digest(&self, at: RequestContext, summed: Summed) -> Result<Answer, Refused> {
        let tree = self.tree(at, summed).await?;
        // After the rows: it stands for the tombstones that were not among them any more.
        let floor = self.cells().floor(PartitionEpoch::of(&self.enter(at)?))?;
        self.durable(floor.written_at).await?;
        Ok(Answer::Digest {
            root: self.repairs().told.tell(at.partition, tree),
            floor: floor.value.unwrap_or_default(),
        })
    }

    /// Tells the leaves below a root.
    pub async fn leaves(&self, at: RequestContext, root: Digest) -> Result<Answer, Refused> {
        self.enter(at)?;
        // What the tree tells of was durable when its root was told.
        self.durable(Position::default()).await?;
        Ok(Answer::Leaves(self.repairs().told.recall(at.partition, root)))
    }

    /// The tree of a partition under a view.
    pub async fn tree(&self, at: RequestContext, summed: Summed) -> Result<Tree, Refused> {
        if !self.is_of_blocks(at.partition) {
            return self.tree_of_rows(at, summed).await;
        }
        self.enter(at)?;
        let Referred { mut tree, count } = self.sum_of_references(at.partition).await?;
        // Afterwards: of what is in the tree, all is here that is not found to be missing now.
        let missing = self
            .missing_blocks(at.partition, count)
            .await?
            .ok_or(Refused::ScanRunning)?;
        self.enter(at)?;
        tree.set_apart(&missing, self.layouts().now().peer.me);
        Ok(tree)
    }

    /// Is it a partition of blocks?
    pub fn is_of_blocks(&self, partition: Partition) -> bool {
        let known = self.layouts().now();
        let newest = known.peer.knowledge.newest();
        newest.is_some_and(|newest| newest.is_of_blocks(partition))
    }

    async fn tree_of_rows(&self, at: RequestContext, summed: Summed) -> Result<Tree, Refused> {
        loop {
            if let Some(sum) = self.sum_of_rows(at, summed)? {
                self.durable(sum.written_at).await?;
                if let Summed::Values { .. } = summed {
                    let held = Count {
                        amount: sum.value.amount.plus(self.item_amount(at.partition)),
                        ..self.count()
                    };
                    self.repairs().copies.note_held(at.partition, held);
                }
                return Ok(sum.value.tree);
            }
            self.rest(BETWEEN_STEPS).await;
        }
    }

    /// Digest and totals of a partition's rows. While they have not been read since the start, reads some more. Who asked
    /// may lose patience: the next one goes on where this one stopped.
    fn sum_of_rows(&self, at: RequestContext, summed: Summed) -> Result<Option<Versioned<Sum>>, Refused> {
        let (me, now_us) = (self.layouts().now().peer.me, self.env.clock.wall_us());
        let next = {
            let mut rows = self.cells().lock(at.partition);
            let epoch = PartitionEpoch::of(&self.enter(at)?);
            let kept = rows.sum(epoch, summed, me, now_us);
            if kept.is_some() {
                return Ok(kept);
            }
            (epoch, rows.next(epoch))
        };
        self.fetch_rows(next)?;
        let mut rows = self.cells().lock(at.partition);
        let epoch = PartitionEpoch::of(&self.enter(at)?);
        rows.read_on(epoch, now_us)?;
        Ok(rows.sum(epoch, summed, me, now_us))
    }

    /// Has the system read rows from the disk that are to be read under the lock: who waits for that does not wait for
    /// the disk then.
    fn fetch_rows(&self, (epoch, next): (PartitionEpoch, RowKey)) -> Result<(), CellsError> {
        self.cells().scan(epoch, &next, None, READ_ROWS, usize::MAX).map(|_| ())
    }

    /// Reads some more rows or references of a partition, to find out whether their totals are those that were kept.
    pub fn read_on(&self, partition: Partition) -> Result<Read, CellsError> {
        if self.is_of_blocks(partition) {
            return self.keeper().references().read_on(partition);
        }
        let Some(epoch) = self.epoch(partition) else {
            return Ok(Read::All);
        };
        let next = self.cells().lock(partition).next(epoch);
        self.fetch_rows((epoch, next))?;
        let mut rows = self.cells().lock(partition);
        match self.epoch(partition) {
            Some(epoch) => rows.read_on(epoch, self.env.clock.wall_us()),
            None => Ok(Read::All),
        }
    }

    /// Some rows or references of a partition cannot be read: nobody is told their totals before they can.
    pub(crate) fn distrust(&self, partition: Partition) {
        if self.is_of_blocks(partition) {
            self.keeper().references().distrust(partition);
        } else if let Some(epoch) = self.epoch(partition) {
            self.cells().lock(partition).distrust(epoch);
        }
        self.repairs().doubt(&[partition]);
    }

    /// Nothing was counted yet.
    fn count(&self) -> Count {
        Count {
            amount: Amount::default(),
            at_us: self.env.clock.wall_us(),
            layout: self.layouts().now().newest(),
        }
    }

    /// The totals of a partition's references. Reads them first if they have not been read since the start.
    async fn sum_of_references(&self, partition: Partition) -> Result<Referred, Refused> {
        let references = self.keeper().references();
        loop {
            if let Some(sum) = references.sum(partition) {
                self.durable(sum.written_at).await?;
                return Ok(sum.value);
            }
            references.read_on(partition)?;
            self.rest(BETWEEN_STEPS).await;
        }
    }

    /// Blocks of a partition that are referred to and not here, as a tree; nothing if somebody looks for them at this moment,
    /// which may take long. There are so many references.
    async fn missing_blocks(&self, partition: Partition, references: u64) -> Result<Option<Tree>, KeeperError> {
        let now = || self.env.clock.monotonic();
        for _ in 0..WAITS_MAX {
            let missing = match self.repairs().looks.turn(partition, now()) {
                Turn::Taken => {
                    self.rest(WAIT).await;
                    continue;
                }
                Turn::Seen(found) => {
                    let (blocks, bytes) = found.now(references);
                    self.note_blocks(partition, self.count(), (blocks, bytes));
                    self.known_to_be_missing(partition).await?
                }
                Turn::Scan(looking) => {
                    let (missing, found) = self.look_for_missing(partition).await?;
                    // Some are normal, of uploads that were cut short. Where there are many, it is looked again until they
                    // are here.
                    if missing.len() <= MISSING_REMEMBERED_MAX {
                        missing.iter().for_each(|block| _ = self.keeper().doubt(*block));
                        looking.done(now(), found);
                    } else {
                        looking.found_much_missing();
                    }
                    missing
                }
            };
            let leaves = missing.iter().map(|block| Leaf::of(&block.0)).collect();
            self.repairs().copies.note_lacking(partition, leaves);
            let mut tree = Tree::default();
            missing.iter().for_each(|block| tree.add(&block.0, &[]));
            return Ok(Some(tree));
        }
        Ok(None)
    }

    /// Those of which this node knows without a look at all others.
    async fn known_to_be_missing(&self, partition: Partition) -> Result<Vec<BlockName>, KeeperError> {
        let known = self.layouts().now();
        let Some(newest) = known.peer.knowledge.newest() else {
            return Ok(Vec::new());
        };
        let is_there = |block: &BlockName| newest.block_partition_of(&block.0) == partition;
        self.keeper().missing(partition, is_there).await
    }

    /// Asks the disk for every block of a partition. How much is here is noted as well.
    async fn look_for_missing(&self, partition: Partition) -> Result<(Vec<BlockName>, Scanned), KeeperError> {
        let (mut missing, mut seen, began) = (Vec::new(), Scanned::default(), self.count());
        let (mut after, mut last): (Option<(BlockName, VersionId)>, _) = (None, None);
        loop {
            let (found, next) = self.keeper().own(partition, after, STEP, &Extent::Everything).await?;
            for own in &found {
                seen.references += 1;
                // References to one block follow each other.
                if last.replace(own.reference.block) == Some(own.reference.block) {
                    continue;
                }
                match own.bytes() {
                    Some(bytes) => {
                        seen.blocks += 1;
                        seen.bytes = seen.bytes.saturating_add(bytes);
                    }
                    None => missing.push(own.reference.block),
                }
            }
            match next {
                Some(next) => after = Some(next),
                None => break,
            }
            self.rest(BETWEEN_STEPS).await;
        }
        self.note_blocks(partition, began, (seen.blocks, seen.bytes));
        Ok((missing, seen))
    }

    fn note_blocks(&self, partition: Partition, began: Count, (blocks, bytes): (u64, u64)) {
        let amount = Amount { rows: 0, blocks, bytes };
        self.repairs().copies.note_held(partition, Count { amount, ..began });
    }
}

impl Replica {
    /// A glance at some blocks that were here: if one is gone, so may be others, a whole folder perhaps. So a request
    /// for replication health hears of it before the next comparison.
    pub(crate) async fn glance(&self) {
        const GLANCES: usize = 256;
        let complete = self.repairs().copies.complete(&self.layouts().now());
        let step = (complete.len() / GLANCES).max(1);
        for partition in complete.iter().step_by(step) {
            if self.is_first_gone(*partition).await {
                tracing::warn!(
                    ?partition,
                    "a stored block has disappeared; comparing all block partitions"
                );
                return self.repairs().doubt(&self.partitions_of_blocks());
            }
        }
    }

    /// Are the data gone of the first block of a partition?
    async fn is_first_gone(&self, partition: Partition) -> bool {
        let Some(block) = self.first_without_data(partition).await else {
            return false;
        };
        // It may be on its way to the disk, or have come there meanwhile.
        self.keeper().doubt(block) && self.first_without_data(partition).await.is_some()
    }

    /// The first block of a partition, if its data are not here. What cannot be read is for the comparison to find out.
    #[boxed]
    async fn first_without_data(&self, partition: Partition) -> Option<BlockName> {
        let first = self.keeper().own(partition, None, 1, &Extent::Everything);
        let (found, _) = first.await.ok()?;
        let without = found.iter().find(|own| own.bytes().is_none());
        without.map(|own| own.reference.block)
    }
}
