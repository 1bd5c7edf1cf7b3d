//! The keeper of one node's blocks: all changes to references and data go through this type.
//!
//! Each of its actions takes the block's lock first and holds it to the end, also when the caller has stopped waiting:
//! so a reference is never added between the check and the deletion. The rules are [`trellis_spec::block`]'s.

mod corrupt;
mod data;
mod error;
mod room;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use tokio::sync::oneshot;
use trellis_env::Env;
use trellis_spec::block::{
    Brought, Data, Dead, Dropped, Held, KeepEvent, Kept, StoreStep, drop_reference, dropped, removable,
};
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::Partition;
use trellis_spec::peer::Answer;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_spec::trace::{DeleteStep, Record, Release, ReleaseStep};
use trellis_storage::{Block, BlockNames, Blocks, BlocksError, Rows};

use super::doubts::Doubts;
use super::presence::{LocalCopy, LocalReference};
use super::references::{Marked, References};
use super::watched;
use crate::common::keyspace::CellsError;
use crate::common::turns::Turns;
use crate::trace::Recorder;
use room::LastBlock;

pub(crate) use error::KeeperError;

/// What comes of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// The data are gone, and their mark.
    Done,
    /// They stay: somebody refers to them again, or it is too early.
    Kept,
}

/// See the module. Clones keep the same blocks.
#[derive(Clone)]
pub struct Keeper {
    env: Env,
    inner: Arc<Inner>,
}

/// Blocks whose sizes are asked of the disk together: clients' reads wait behind one such look.
const LOOKED_UP_AT_ONCE: usize = 32;

fn copy(size: &Result<Option<u64>, BlocksError>) -> LocalCopy {
    match size {
        Ok(Some(bytes)) => LocalCopy::Here(*bytes),
        Ok(None) => LocalCopy::Absent,
        Err(_) => LocalCopy::Unknown,
    }
}

/// What is kept, and the locks.
struct Inner {
    references: References,
    rows: Arc<dyn Rows>,
    blocks: Arc<dyn Blocks>,
    locks: Turns,
    /// Blocks that are referred to, and whose data may not be here.
    doubts: Doubts,
    last: LastBlock,
    /// Who writes down what is decided, if anybody.
    recorder: OnceLock<Arc<Recorder>>,
}

impl Keeper {
    pub fn new(env: Env, rows: Arc<dyn Rows>, blocks: Arc<dyn Blocks>) -> Self {
        let inner = Inner {
            references: References::new(rows.clone()),
            rows,
            blocks,
            locks: Turns::new(),
            doubts: Doubts::default(),
            last: LastBlock::default(),
            recorder: OnceLock::new(),
        };
        Keeper {
            env,
            inner: Arc::new(inner),
        }
    }

    /// From now on what is decided is recorded.
    pub fn record_to(&self, recorder: &Arc<Recorder>) {
        // There is one in a life.
        let _ = self.inner.recorder.set(recorder.clone());
    }

    /// The references, for walks over them.
    pub fn references(&self) -> &References {
        &self.inner.references
    }

    /// Keeps a reference to a block, and the block if it was sent along.
    pub async fn keep(
        &self,
        partition: Partition,
        reference: BlockReference,
        block: Option<Block>,
    ) -> Result<Answer, KeeperError> {
        let (inner, env) = (self.inner.clone(), self.env.clone());
        self.to_the_end("keep a block", async move {
            let kept = inner.keep(partition, &reference, block).await;
            if let Ok(answer) = &kept {
                inner.last.is(answer, env.clock.monotonic());
            }
            kept
        })
        .await
    }

    /// Of the next `limit` references of a partition after this one those that are of an extent, and where to go on. The disk
    /// is asked for their data.
    pub(crate) async fn own(
        &self,
        partition: Partition,
        after: Option<(BlockName, VersionId)>,
        limit: usize,
        extent: &Extent,
    ) -> Result<(Vec<LocalReference>, Option<(BlockName, VersionId)>), KeeperError> {
        let (mut references, next, written_at) = self.inner.references.after(partition, after, limit)?;
        references.retain(|reference| extent.has(&reference.block.0));
        let found = self.inner.with_data(references).await;
        self.inner.durable(written_at).await?;
        Ok((found, next))
    }

    /// Of the blocks of which this node is not sure, and that are `among` a partition's, those that are referred to there and
    /// are not here.
    pub async fn missing(
        &self,
        partition: Partition,
        among: impl Fn(&BlockName) -> bool,
    ) -> Result<Vec<BlockName>, KeeperError> {
        let names = self.inner.doubts.among(among);
        let mut missing = Vec::new();
        for some in names.chunks(LOOKED_UP_AT_ONCE) {
            for (name, copy) in self.inner.look_up(some.to_vec()).await {
                let is_missing = !matches!(copy, LocalCopy::Here(_));
                if is_missing && self.inner.references.held(partition, name)?.value == Held::Referenced {
                    missing.push(name);
                }
            }
        }
        Ok(missing)
    }

    /// The data of a block were not found. Says whether that is news.
    pub fn doubt(&self, block: BlockName) -> bool {
        self.inner.doubts.not_found(block)
    }

    /// The first `limit` names of blocks after this one.
    pub async fn names(&self, after: Option<BlockName>, limit: usize) -> Result<BlockNames, BlocksError> {
        self.inner.blocks.list(after, limit).await
    }

    /// Brings a block to the disk where it belongs, if there are several and it lies on another one.
    pub(crate) async fn rebalance(&self, name: BlockName) -> Result<(), KeeperError> {
        if !self.inner.blocks.is_spread() {
            return Ok(());
        }
        let inner = self.inner.clone();
        self.to_the_end("rebalance a block", async move {
            let _lock = inner.locks.take(&name.0).await;
            Ok(inner.blocks.rebalance(name).await?)
        })
        .await
    }

    /// Whether a block's data can be had here, as far as can be told without reading them.
    pub async fn data(&self, name: BlockName) -> Data {
        match self.inner.blocks.has(name).await {
            Ok(true) => Data::Verified,
            Ok(false) | Err(_) => Data::Absent,
        }
    }

    /// Is it worth while to fetch a block, or were the disks full a moment ago?
    pub(crate) fn has_room(&self) -> bool {
        self.inner.last.had_room(self.env.clock.monotonic())
    }

    /// Can new blocks be stored at all?
    pub(crate) fn check_open(&self) -> Result<(), KeeperError> {
        Ok(self.inner.blocks.check_open()?)
    }

    /// Is a disk away on which blocks may lie?
    pub(crate) fn is_disk_away(&self) -> bool {
        self.inner.blocks.is_disk_away()
    }

    /// Is this very reference here?
    pub fn refers(&self, partition: Partition, reference: &BlockReference) -> Result<bool, CellsError> {
        self.inner.references.has(partition, reference)
    }

    /// Are there references of a partition?
    pub fn has_any(&self, partition: Partition) -> Result<bool, CellsError> {
        let (references, _, _) = self.inner.references.after(partition, None, 1)?;
        Ok(!references.is_empty())
    }

    /// Drops all references of a partition that this node has left, as long as it `may_leave` it; their data follow after
    /// the grace.
    pub async fn leave(
        &self,
        partition: Partition,
        may_leave: impl Fn() -> bool + Clone + Send + Sync + 'static,
    ) -> Result<(), KeeperError> {
        const STEP_REFERENCES: usize = 256;
        loop {
            let (references, _, _) = self.inner.references.after(partition, None, STEP_REFERENCES)?;
            if references.is_empty() {
                return Ok(());
            }
            let (inner, now_us, may_leave) = (self.inner.clone(), self.env.clock.wall_us(), may_leave.clone());
            let left = self.to_the_end("leave a partition", async move {
                for reference in &references {
                    if !inner.leave(partition, reference, now_us, &may_leave).await? {
                        return Ok(false);
                    }
                }
                Ok(true)
            });
            if !left.await? {
                return Ok(());
            }
        }
    }

    /// Drops a reference of which it is proved that nothing needs it; nobody began to read its version since then.
    pub(crate) async fn drop_reference(
        &self,
        partition: Partition,
        reference: BlockReference,
        dead: Dead,
        since_us: u64,
    ) -> Result<Dropped, KeeperError> {
        let inner = self.inner.clone();
        self.to_the_end("drop a reference", async move {
            inner.drop_reference(partition, &reference, &dead, since_us).await
        })
        .await
    }

    /// Deletes a marked block's data, if the grace is over and nobody refers to them.
    pub async fn delete(&self, marked: Marked, now_us: u64, grace_us: u64) -> Result<Deleted, KeeperError> {
        let inner = self.inner.clone();
        self.to_the_end("delete a block", async move {
            inner.delete(marked.partition, marked.block, now_us, grace_us).await
        })
        .await
    }

    /// Runs `work` to its end, whether anybody waits for it or not.
    async fn to_the_end<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl Future<Output = Result<T, KeeperError>> + Send + 'static,
    ) -> Result<T, KeeperError> {
        let (done, answer) = oneshot::channel();
        let task = async move {
            let result = work.await;
            // The caller may have stopped waiting.
            let _ = done.send(result);
        };
        self.env.spawner.spawn(name, Box::pin(task));
        answer.await.map_err(|_| KeeperError::Stopping)?
    }
}

impl Inner {
    async fn keep(
        &self,
        partition: Partition,
        reference: &BlockReference,
        block: Option<Block>,
    ) -> Result<Answer, KeeperError> {
        let _lock = self.locks.take(&reference.block.0).await;
        self.doubts.storing(reference.block);
        let kept = self.store(partition, reference, block).await;
        match &kept {
            Ok(Answer::Stored) => self.doubts.no_more(reference.block),
            Ok(_) | Err(_) => self.doubts.not_stored(reference.block),
        }
        kept
    }

    /// Under the lock of the block.
    async fn store(
        &self,
        partition: Partition,
        reference: &BlockReference,
        block: Option<Block>,
    ) -> Result<Answer, KeeperError> {
        let brought = block.as_ref().map_or(Brought::Nothing, |_| Brought::Data);
        let mut block = block;
        let recorder = self.recorder.get().map(Arc::as_ref);
        let mut storing = watched::storing(recorder, partition, reference, brought);
        let mut step = storing.step();
        let kept = loop {
            let event = match step {
                StoreStep::Refer => {
                    self.rows.ready().await.map_err(CellsError::from)?;
                    let position = self.references.refer(partition, reference)?;
                    self.durable(position).await?;
                    KeepEvent::Done(step)
                }
                StoreStep::Fill => {
                    if let Some(block) = block.take() {
                        match self.blocks.put(block).await {
                            Err(BlocksError::Full { .. }) => return Ok(Answer::Full),
                            put => put?,
                        }
                    }
                    KeepEvent::Done(step)
                }
                StoreStep::Look => KeepEvent::Looked(self.look(reference.block).await),
                StoreStep::Answer(kept) => break kept,
            };
            step = storing.on(event);
        };
        storing.on(KeepEvent::Answered(kept));
        Ok(match kept {
            Kept::Both => Answer::Stored,
            Kept::NeedData => Answer::NeedData,
            Kept::Neither => Answer::Failed,
        })
    }

    /// References with what is here of their data.
    async fn with_data(&self, references: Vec<BlockReference>) -> Vec<LocalReference> {
        let mut found = Vec::with_capacity(references.len());
        for some in references.chunks(LOOKED_UP_AT_ONCE) {
            let names = some.iter().map(|reference| reference.block).collect();
            let copies = self.look_up(names).await;
            found.extend(some.iter().map(|reference| LocalReference {
                copy: copies.get(&reference.block).copied().unwrap_or(LocalCopy::Unknown),
                reference: reference.clone(),
            }));
        }
        found
    }

    /// Asks the disk for these blocks.
    async fn look_up(&self, names: Vec<BlockName>) -> BTreeMap<BlockName, LocalCopy> {
        let sizes = self.blocks.sizes(names.clone()).await;
        let looked_up: BTreeMap<BlockName, LocalCopy> = names.into_iter().zip(sizes.iter().map(copy)).collect();
        let here = looked_up.iter().filter(|(_, copy)| matches!(copy, LocalCopy::Here(_)));
        here.for_each(|(name, _)| self.doubts.found(*name));
        looked_up
    }

    /// The data are read, not merely looked for: only verified data may be referred to.
    async fn look(&self, name: BlockName) -> Data {
        match self.blocks.get(name).await {
            Ok(Some(_)) => Data::Verified,
            Ok(None) => Data::Absent,
            Err(error) => {
                tracing::error!(%error, "cannot read a block; requesting its data again");
                Data::Absent
            }
        }
    }

    async fn drop_reference(
        &self,
        partition: Partition,
        reference: &BlockReference,
        dead: &Dead,
        now_us: u64,
    ) -> Result<Dropped, KeeperError> {
        self.rows.ready().await.map_err(CellsError::from)?;
        let _lock = self.locks.take(&reference.block.0).await;
        let others = self.references.has_others(partition, reference)?;
        let dropped = dropped(reference, dead, others, now_us);
        self.remove(partition, reference, dropped)?;
        self.record(&reference.block, || {
            Record::Released(ReleaseStep {
                partition,
                reference: reference.clone(),
                why: Release::Dead(dead.subject().clone()),
                others,
                now_us,
                dropped,
            })
        });
        Ok(dropped)
    }

    /// Removes a reference, as it was decided.
    fn remove(&self, partition: Partition, reference: &BlockReference, dropped: Dropped) -> Result<(), CellsError> {
        let mark = match dropped {
            Dropped::Gone => None,
            Dropped::Replaced(mark) => {
                self.doubts.no_more(reference.block);
                Some(mark)
            }
            Dropped::Kept => return Ok(()),
        };
        self.references.remove(partition, reference, mark)?;
        Ok(())
    }

    /// Under the lock of the block, if anybody records it.
    fn record(&self, block: &BlockName, record: impl FnOnce() -> Record) {
        if let Some(recorder) = self.recorder.get().filter(|recorder| recorder.wants(&block.0)) {
            recorder.record(&record());
        }
    }

    /// Whether the node may leave is asked under the lock under which references are added: one that comes with a newer
    /// layout comes after.
    async fn leave(
        &self,
        partition: Partition,
        reference: &BlockReference,
        now_us: u64,
        may_leave: &(impl Fn() -> bool + Sync),
    ) -> Result<bool, KeeperError> {
        self.rows.ready().await.map_err(CellsError::from)?;
        let _lock = self.locks.take(&reference.block.0).await;
        if !may_leave() {
            return Ok(false);
        }
        let others = self.references.has_others(partition, reference)?;
        let dropped = drop_reference(others, now_us);
        self.remove(partition, reference, dropped)?;
        self.record(&reference.block, || {
            Record::Released(ReleaseStep {
                partition,
                reference: reference.clone(),
                why: Release::Left,
                others,
                now_us,
                dropped,
            })
        });
        Ok(true)
    }

    /// That nobody refers to the data must be durable before they go: a reference whose removal a crash takes back
    /// would have lost them.
    async fn delete(
        &self,
        partition: Partition,
        block: BlockName,
        now_us: u64,
        grace_us: u64,
    ) -> Result<Deleted, KeeperError> {
        let _lock = self.locks.take(&block.0).await;
        let held = self.references.held(partition, block)?;
        let may_go = removable(held.value, now_us, grace_us);
        self.record(&block, || {
            Record::Deleted(DeleteStep {
                partition,
                block,
                held: held.value,
                now_us,
                grace_us,
                may_go,
            })
        });
        if !may_go {
            return Ok(Deleted::Kept);
        }
        self.durable(held.written_at).await?;
        match self.blocks.remove(block).await {
            // A disk that is away may hold them too, and one that takes no writes keeps them: the mark stays.
            Err(BlocksError::Away { .. } | BlocksError::Closed(_)) => return Ok(Deleted::Kept),
            removed => removed?,
        }
        self.references.unmark(partition, block)?;
        Ok(Deleted::Done)
    }

    async fn durable(&self, position: trellis_storage::Position) -> Result<(), CellsError> {
        Ok(self.rows.durable(position).await?)
    }
}
