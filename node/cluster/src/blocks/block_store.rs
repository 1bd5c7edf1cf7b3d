//! The block store of one node: all changes to block data, and to the *references* that record which object versions
//! use a block, go through [`BlockStore`].
//!
//! Each operation holds the block's lock from start to finish, even if the caller is cancelled. A reference is
//! therefore never added between the check for references and the deletion. [`trellis_spec::block`] defines the rules.

mod completion;
mod corrupt;
mod data;
mod deletion;
mod error;
mod free_space;
mod handover;
mod pieces;
mod retention;
mod shares;
mod unreferenced;

use std::sync::{Arc, OnceLock};

use trellis_env::Env;
use trellis_spec::block::{
    Data, Dead, DropOutcome, ReferenceState, StoreEvent, StorePayload, StoreReply, StoreStep, drop_if_dead,
};
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_spec::trace::{Record, Release, ReleaseStep};
use trellis_storage::{Block, Blocks, BlocksError, Commit, Position, Rows, SpaceClass, fragment};

use super::cleared::ClearedVersions;
use super::conversions::ConversionQueue;
use super::presence::LocalReference;
use super::references::References;
use super::suspects::SuspectBlocks;
use super::traced;
use crate::common::key_locks::KeyLocks;
use crate::common::keyspace::CellsError;
use crate::common::reader::read;
use crate::layouts::Layouts;
use crate::permit::{Permit, Removal};
use crate::trace::Recorder;
use data::Check;
use free_space::SpaceTracker;

pub(crate) use deletion::DeleteOutcome;
pub(crate) use error::BlockStoreError;
pub(crate) use handover::VerifiedBlock;
pub(crate) use shares::BlockState;

/// A handle to the blocks of this node. Clones share the same blocks and locks.
#[derive(Clone)]
pub struct BlockStore {
    env: Env,
    inner: Arc<Inner>,
}

/// The number of block sizes in one disk lookup. Client reads can be queued behind one such lookup.
pub(crate) const LOOKUP_BLOCKS: usize = 32;

struct Inner {
    references: References,
    cleared: ClearedVersions,
    conversions: ConversionQueue,
    layouts: Arc<Layouts>,
    rows: Arc<dyn Rows>,
    blocks: Arc<dyn Blocks>,
    locks: KeyLocks,
    /// Referenced blocks whose data may be missing.
    suspects: SuspectBlocks,
    space: SpaceTracker,
    /// The trace recorder, if tracing is enabled.
    recorder: OnceLock<Arc<Recorder>>,
}

impl BlockStore {
    pub fn new(env: Env, layouts: Arc<Layouts>, rows: Arc<dyn Rows>, blocks: Arc<dyn Blocks>) -> Self {
        let inner = Inner {
            references: References::new(rows.clone()),
            cleared: ClearedVersions::open(rows.clone()),
            conversions: ConversionQueue::new(rows.clone()),
            layouts,
            rows,
            blocks,
            locks: KeyLocks::new(),
            suspects: SuspectBlocks::default(),
            space: SpaceTracker::default(),
            recorder: OnceLock::new(),
        };
        BlockStore { env, inner: Arc::new(inner) }
    }

    /// Records all further decisions in a trace.
    pub fn record_to(&self, recorder: &Arc<Recorder>) {
        // A process has only one recorder.
        let _ = self.inner.recorder.set(recorder.clone());
    }

    /// The references, for scans.
    pub fn references(&self) -> &References {
        &self.inner.references
    }

    /// Stores a reference of a client's write, and the block's data if it is supplied. Otherwise, the local data is
    /// verified as for a read.
    pub async fn store(
        &self,
        partition: Partition,
        reference: BlockReference,
        block: Option<Block>,
    ) -> Result<CallReply, BlockStoreError> {
        let terms = (SpaceClass::New, Check::Checksums);
        self.store_on_terms(partition, reference, block, terms).await
    }

    /// Like [`Self::store`], for background work: the reference has this class of space, and local data is hashed.
    pub(crate) async fn store_within(
        &self,
        partition: Partition,
        reference: BlockReference,
        block: Option<Block>,
        class: SpaceClass,
    ) -> Result<CallReply, BlockStoreError> {
        let terms = (class, Check::Hash);
        self.store_on_terms(partition, reference, block, terms).await
    }

    async fn store_on_terms(
        &self,
        partition: Partition,
        reference: BlockReference,
        block: Option<Block>,
        terms: (SpaceClass, Check),
    ) -> Result<CallReply, BlockStoreError> {
        let inner = self.inner.clone();
        let env = self.env.clone();
        self.run_to_completion("store a block locally", async move {
            let result = inner.lock_and_store(partition, &reference, block, terms).await;
            if let Ok(reply) = &result {
                inner.space.record(reply, env.clock.monotonic());
            }
            result
        })
        .await
    }

    /// Reads the next `limit` references of a partition, and returns those in `extent` with the state of their data on
    /// disk. Also returns the position at which to continue.
    pub(crate) async fn local_references(
        &self,
        partition: Partition,
        after: Option<(BlockName, VersionId)>,
        limit: usize,
        extent: &Extent,
    ) -> Result<(Vec<LocalReference>, Option<(BlockName, VersionId)>), BlockStoreError> {
        let page = || self.inner.references.page_after(partition, after, limit);
        let (mut references, next, written_at) = read(&*self.inner.rows, page).await?;
        references.retain(|reference| extent.has(&reference.block.0));
        let local_references = self.inner.with_data(references).await;
        self.inner.durable(written_at).await?;
        Ok((local_references, next))
    }

    /// The suspect blocks that match `filter`, are referenced in this partition, and are not on disk.
    pub async fn missing(
        &self,
        partition: Partition,
        filter: impl Fn(&BlockName) -> bool,
    ) -> Result<Vec<BlockName>, BlockStoreError> {
        let names = self.inner.suspects.among(filter);
        let mut missing = Vec::new();
        for chunk in names.chunks(LOOKUP_BLOCKS) {
            for (name, copy) in self.inner.look_up(chunk.to_vec()).await {
                let is_missing = copy.bytes().is_none();
                if is_missing && self.inner.references.state_of(partition, name)?.value == ReferenceState::Referenced {
                    missing.push(name);
                }
            }
        }
        Ok(missing)
    }

    /// See [`References::positions`].
    pub(crate) async fn reference_positions(
        &self,
        partition: Partition,
        after: Option<(BlockName, VersionId)>,
        last: Option<BlockName>,
        limit: usize,
    ) -> Result<Vec<(BlockName, VersionId)>, CellsError> {
        let positions = || self.inner.references.positions(partition, after, last, limit);
        read(&*self.inner.rows, positions).await
    }

    /// The suspect blocks that match `filter`. They are not looked up.
    pub(crate) fn suspects(&self, filter: impl Fn(&BlockName) -> bool) -> Vec<BlockName> {
        self.inner.suspects.among(filter)
    }

    /// Records that a block's data was not found. Returns whether the block is newly suspect.
    pub fn suspect(&self, block: BlockName) -> bool {
        self.inner.suspects.not_found(block)
    }

    /// The set that [`Self::suspect`] adds to.
    pub(crate) fn suspect_blocks(&self) -> &SuspectBlocks {
        &self.inner.suspects
    }

    /// Moves a block to its assigned disk, if the node has several disks and the block is on another one.
    pub(crate) async fn rebalance(&self, name: BlockName) -> Result<(), BlockStoreError> {
        if !self.inner.blocks.is_spread() {
            return Ok(());
        }
        let inner = self.inner.clone();
        self.run_to_completion("rebalance a block", async move {
            let _lock = inner.lock(name).await;
            Ok(inner.blocks.rebalance(name).await?)
        })
        .await
    }

    /// Whether a block's data is available locally. The data is not read.
    pub async fn data(&self, name: BlockName) -> Data {
        match self.inner.blocks.has(name).await {
            Ok(true) => Data::Verified,
            Ok(false) | Err(_) => Data::Absent,
        }
    }

    /// Fails if no disk accepts new blocks.
    pub(crate) fn check_open(&self) -> Result<(), BlockStoreError> {
        Ok(self.inner.blocks.check_open()?)
    }

    /// Whether a disk that may hold blocks is unavailable.
    pub(crate) fn has_unavailable_disk(&self) -> bool {
        self.inner.blocks.is_disk_offline()
    }

    /// Whether this reference is stored.
    pub fn refers(&self, partition: Partition, reference: &BlockReference) -> Result<bool, CellsError> {
        self.inner.references.has(partition, reference)
    }

    /// Drops a reference whose version is proven dead. No read of that version has started since `since_us`.
    pub(crate) async fn drop_reference(
        &self,
        permit: &Permit,
        partition: Partition,
        reference: BlockReference,
        proof: Dead,
        since_us: u64,
    ) -> Result<DropOutcome, BlockStoreError> {
        permit.assert_for(Removal::DeadReference(partition));
        let inner = self.inner.clone();
        self.run_to_completion("drop a reference", async move {
            inner.drop_reference(partition, &reference, &proof, since_us).await
        })
        .await
    }
}

impl Inner {
    /// Locks a block, given the name of its copy or of one of its fragments.
    async fn lock(&self, name: BlockName) -> tokio::sync::MutexGuard<'_, ()> {
        self.locks.lock(fragment::common_prefix(&name)).await
    }

    async fn lock_and_store(
        &self,
        partition: Partition,
        reference: &BlockReference,
        block: Option<Block>,
        terms: (SpaceClass, Check),
    ) -> Result<CallReply, BlockStoreError> {
        let _lock = self.lock(reference.block).await;
        self.suspects.storing(reference.block);
        let result = self.store(partition, reference, block, terms).await;
        match &result {
            Ok(CallReply::Stored) => self.suspects.remove(reference.block),
            Ok(_) | Err(_) => self.suspects.not_stored(reference.block),
        }
        result
    }

    /// Stores a reference and its data. The caller must hold the block's lock.
    async fn store(
        &self,
        partition: Partition,
        reference: &BlockReference,
        block: Option<Block>,
        (class, check): (SpaceClass, Check),
    ) -> Result<CallReply, BlockStoreError> {
        let payload = block.as_ref().map_or(StorePayload::Nothing, |_| StorePayload::Data);
        let mut block = block;
        let recorder = self.recorder.get().map(Arc::as_ref);
        let mut storing = traced::storing(recorder, partition, reference, payload);
        let mut step = storing.step();
        let mut referred_at = Position::default();
        let result = loop {
            let event = match step {
                StoreStep::Refer => {
                    self.rows.ready().await.map_err(CellsError::from)?;
                    self.queue_change(reference.block, block.is_some(), class).await?;
                    let refer = || self.references.refer(partition, reference, class);
                    referred_at = read(&*self.rows, refer).await?;
                    // Data that follows waits for the reference itself, so that one flush of the disk covers both.
                    if block.is_none() {
                        self.durable(referred_at).await?;
                    }
                    StoreEvent::Done(step)
                }
                StoreStep::Fill => {
                    if let Some(block) = block.take() {
                        let commit = Commit { rows: self.rows.clone(), position: referred_at };
                        let put = self.blocks.put_after(block, commit).await;
                        // A put that fails may not have waited for the reference.
                        self.durable(referred_at).await?;
                        match put {
                            Err(BlocksError::Full { .. }) => return Ok(CallReply::Full),
                            put => put?,
                        }
                    }
                    StoreEvent::Done(step)
                }
                StoreStep::Look => StoreEvent::Looked(self.verify(reference.block, check).await),
                StoreStep::Reply(result) => break result,
            };
            step = storing.on(event);
        };
        storing.on(StoreEvent::Replied(result));
        Ok(match result {
            StoreReply::Both => CallReply::Stored,
            StoreReply::NeedData => CallReply::NeedData,
            StoreReply::Neither => CallReply::Failed,
        })
    }

    async fn drop_reference(
        &self,
        partition: Partition,
        reference: &BlockReference,
        proof: &Dead,
        now_us: u64,
    ) -> Result<DropOutcome, BlockStoreError> {
        self.rows.ready().await.map_err(CellsError::from)?;
        let _lock = self.lock(reference.block).await;
        let has_others = read(&*self.rows, || self.references.has_others(partition, reference)).await?;
        let dropped = drop_if_dead(reference, proof, has_others, now_us);
        assert!(
            dropped == DropOutcome::Kept || proof.subject().version == reference.version,
            "a reference is dropped only with a proof about its version"
        );
        // The block is queued first, because a crash after the drop would otherwise leave its copy unconverted.
        if dropped == DropOutcome::Gone {
            // This may have been the only reference that needed a copy.
            self.queue_change(reference.block, true, SpaceClass::Upkeep).await?;
        }
        self.remove(partition, reference, dropped).await?;
        self.record(&reference.block, || {
            Record::Released(ReleaseStep {
                partition,
                reference: reference.clone(),
                why: Release::Dead(proof.subject().clone()),
                others: has_others,
                now_us,
                dropped,
            })
        });
        Ok(dropped)
    }

    /// Applies the decision about a reference. The caller must hold the block's lock.
    async fn remove(
        &self,
        partition: Partition,
        reference: &BlockReference,
        outcome: DropOutcome,
    ) -> Result<(), CellsError> {
        let mark = match outcome {
            DropOutcome::Gone => None,
            DropOutcome::Replaced(mark) => {
                self.suspects.remove(reference.block);
                Some(mark)
            }
            DropOutcome::Kept => return Ok(()),
        };
        let retained = match mark.filter(|_| self.retains(partition)) {
            Some(mark) => Some(self.retained_block(reference.block, mark).await),
            None => None,
        };
        let remove = || match retained {
            Some(record) => self.references.remove_and_retain(partition, reference, record),
            None => self.references.remove(partition, reference, mark),
        };
        read(&*self.rows, remove).await.map(drop)
    }

    /// Records a step if the block is traced. The caller must hold the block's lock.
    fn record(&self, block: &BlockName, record: impl FnOnce() -> Record) {
        if let Some(recorder) = self.recorder.get().filter(|recorder| recorder.is_traced(&block.0)) {
            recorder.record(&record());
        }
    }

    async fn durable(&self, position: Position) -> Result<(), CellsError> {
        Ok(self.rows.durable(position).await?)
    }
}
