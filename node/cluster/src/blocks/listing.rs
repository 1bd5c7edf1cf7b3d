//! Compares the references of many partitions with one listing of the block directories.
//!
//! The blocks of a partition are spread over all directories, so the lookup of each one costs a seek or two on a full
//! hard disk. Directories and references are both ordered by hash, which lets a listing cover all partitions in bounded
//! memory: it lists the files of a *window* of hashes, and then reads each partition's references in that window.
//!
//! A listing never concludes that a block is missing, because it may have been stored since its directory was listed.
//! It returns the *leaves* of the digest tree (`docs/design/anti-entropy.md`) whose blocks must be looked up.

use std::time::Duration;

use trellis_env::Clock;
use trellis_spec::digest::leaves::Leaf;
use trellis_spec::layout::Partition;
use trellis_spec::row::{BlockName, VersionId};
use trellis_storage::BlocksError;

use super::block_store::BlockStore;
use super::presence::listings::ListedPartition;

/// The number of files after which a window ends: 8 MiB. Each window costs a seek for the references of each partition.
pub(crate) const WINDOW_FILES: usize = 250_000;
/// The number of references in one step.
const STEP_REFERENCES: usize = 1024;

/// A listing in progress. A step that is cancelled is repeated.
#[derive(Debug)]
pub struct Listing {
    results: Vec<(Partition, ListedPartition)>,
    window_files: usize,
    /// The last hash of the previous window.
    window_after: Option<BlockName>,
    /// The files of the current window, in order, and the last hash that they cover. `None` stands for the end.
    files: Vec<BlockName>,
    window_last: Option<BlockName>,
    next: Step,
    /// The time spent on steps, without any waiting between them.
    cost: Duration,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Extend the window by the files after this hash.
    Files(Option<BlockName>),
    /// Read the references after this position, of the partition with this index.
    References(usize, Option<(BlockName, VersionId)>),
    Finished,
}

impl Listing {
    /// Starts a listing at the monotonic time `now`, with windows of about `window_files` files.
    pub fn new(partitions: &[Partition], window_files: usize, now: Duration) -> Self {
        let empty = ListedPartition { started: now, ..ListedPartition::default() };
        Listing {
            results: partitions.iter().map(|partition| (*partition, empty)).collect(),
            window_files,
            window_after: None,
            files: Vec::new(),
            window_last: None,
            next: Step::Files(None),
            cost: Duration::ZERO,
        }
    }

    /// Performs one short step. Once the listing has finished, returns the result of each partition.
    pub async fn step(
        &mut self,
        store: &BlockStore,
        clock: &dyn Clock,
    ) -> Result<Option<Vec<(Partition, ListedPartition)>>, BlocksError> {
        let started = clock.monotonic();
        self.next = match self.next {
            Step::Files(after) => self.list_files(store, after).await?,
            Step::References(index, after) => self.match_references(store, index, after).await,
            Step::Finished => Step::Finished,
        };
        self.cost += clock.monotonic().saturating_sub(started);
        if !matches!(self.next, Step::Finished) {
            return Ok(None);
        }
        let cost = self.cost / self.results.len().max(1) as u32;
        let with_cost = |&(partition, listed): &(_, ListedPartition)| (partition, ListedPartition { cost, ..listed });
        Ok(Some(self.results.iter().map(with_cost).collect()))
    }

    async fn list_files(&mut self, store: &BlockStore, after: Option<BlockName>) -> Result<Step, BlocksError> {
        let page = store.list_present(after).await?;
        self.files.extend(page.names);
        self.window_last = page.last;
        Ok(match page.last {
            Some(_) if self.files.len() < self.window_files => Step::Files(page.last),
            Some(_) | None => self.start_partition(0),
        })
    }

    async fn match_references(
        &mut self,
        store: &BlockStore,
        index: usize,
        after: Option<(BlockName, VersionId)>,
    ) -> Step {
        let (partition, listed) = &mut self.results[index];
        let positions = store.reference_positions(*partition, after, self.window_last, STEP_REFERENCES);
        let Ok(positions) = positions.await else {
            // The lookups of this partition report the error, and the other partitions are not affected.
            listed.unlisted = Leaf::all().collect();
            return self.start_partition(index + 1);
        };
        let mut previous = after.map(|(block, _)| block);
        for (block, _) in &positions {
            listed.references += 1;
            // The references to one block are adjacent.
            if previous.replace(*block) == Some(*block) {
                continue;
            }
            if store.is_present_among(*block, &self.files) {
                listed.blocks += 1;
            } else {
                listed.unlisted.insert(Leaf::of(&block.0))
            }
        }
        match positions.last() {
            Some(last) => Step::References(index, Some(*last)),
            None => self.start_partition(index + 1),
        }
    }

    /// The first step of the partition with this index or, after the last partition, of the next window.
    fn start_partition(&mut self, index: usize) -> Step {
        if index < self.results.len() {
            let after = self.window_after.map(|block| (block, VersionId([u8::MAX; 16])));
            return Step::References(index, after);
        }
        self.files.clear();
        self.window_after = self.window_last;
        self.window_last.map_or(Step::Finished, |last| Step::Files(Some(last)))
    }
}
