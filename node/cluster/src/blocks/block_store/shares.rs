//! Replaces the copy of a block with this node's share, and the reverse, by the rules of [`trellis_spec::share`].

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, blocking};
use trellis_spec::block::Data;
use trellis_spec::layout::View;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_spec::share::{LocalBlock, Pieces, REFERENCES_MAX, Share, may_cut, redundant, trimmed};
use trellis_storage::fragment::{self, FragmentFile};
use trellis_storage::{Block, BlocksError, SpaceClass};

use super::data::Check;
use super::pieces::files_of;
use super::{BlockStore, BlockStoreError, Inner};
use crate::blocks::conversions::{ConversionQueue, SettingsHash};
use crate::common::keyspace::CellsError;
use crate::common::reader::read;
use crate::permit::{Permit, Removal};
use crate::replica::shares::AdmittedChange;

type Outcome<'a, T> = Boxed<'a, Result<T, BlockStoreError>>;

/// The durable state of one block on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockState {
    /// At most one more than [`REFERENCES_MAX`], in order.
    pub(crate) references: Vec<BlockReference>,
    pub(crate) pieces: Pieces,
}

impl BlockStore {
    pub(crate) fn conversions(&self) -> &ConversionQueue {
        &self.inner.conversions
    }

    /// Fails if there is no copy, and an unavailable disk may have further pieces.
    pub(crate) fn state(&self, name: BlockName) -> Outcome<'_, BlockState> {
        self.locked(name, move |inner| async move { inner.state(name).await })
    }

    /// Adds a block to the queue of conversions.
    pub(crate) async fn enqueue(&self, name: BlockName) -> Result<(), CellsError> {
        let _lock = self.inner.lock(name).await;
        let partition = self.inner.assignment(name).partition;
        self.conversions().set(partition, name, true, SpaceClass::Migration).await.map(drop)
    }

    /// Removes a block from the queue of conversions, unless its state has changed since it was `checked`.
    pub(crate) fn dequeue(&self, name: BlockName, checked: BlockState) -> Outcome<'_, ()> {
        self.locked(name, move |inner| async move { inner.set_queued(name, inner.state(name).await? != checked).await })
    }

    /// Persists this node's share beside its copy. Returns the hashes of all fragments, or `None` if the rules reject
    /// the request.
    pub(crate) fn cut(&self, name: BlockName, view: View, listed: Vec<BlockReference>) -> Outcome<'_, Option<Bytes>> {
        self.locked(name, move |inner| async move { inner.cut(name, view, &listed).await })
    }

    /// Deletes everything but this node's share. Returns whether the rules have allowed that. `settings` are those by
    /// which the requester has chosen the block.
    pub(crate) fn trim(
        &self,
        _: &AdmittedChange<'_>,
        name: BlockName,
        view: View,
        listed: Vec<BlockReference>,
        settings: SettingsHash,
    ) -> Outcome<'_, bool> {
        self.locked(name, move |inner| async move {
            let state = inner.state(name).await?;
            let Some(pieces) = trimmed::<NodeRules, _>(&inner.local(name, &state), view, &listed) else {
                return Ok(false);
            };
            let assignment = inner.assignment(name);
            assert!(
                (pieces & assignment.share.into()).is_empty() || assignment.view != view,
                "a trim keeps this node's share"
            );
            // If the requester's settings are stale, the entry makes this node rebuild its copy. It is durable before the
            // files are deleted, because nothing else would find the block after a crash.
            let baseline = inner.conversions.baseline(assignment.partition).await?;
            let is_final = assignment.is_plain() || baseline.is_some_and(|baseline| baseline.settings == settings);
            if !is_final {
                inner.set_queued(name, true).await?;
            }
            inner.remove_pieces(name, pieces).await?;
            inner.set_queued(name, !is_final).await?;
            Ok(true)
        })
    }

    /// Deletes this node's fragments if its copy is intact, for the job that returns a block to a copy.
    pub(crate) fn discard_fragments(&self, permit: &Permit, name: BlockName, view: View) -> Outcome<'_, ()> {
        permit.assert_for(Removal::Pieces(self.inner.assignment(name).partition, view));
        self.remove_fragments(name)
    }

    /// Deletes this node's fragments if its copy is intact, at the request of a conversion that has failed.
    pub(crate) fn undo_cut(&self, _: &AdmittedChange<'_>, name: BlockName) -> Outcome<'_, ()> {
        self.remove_fragments(name)
    }

    fn remove_fragments(&self, name: BlockName) -> Outcome<'_, ()> {
        self.locked(name, move |inner| async move {
            let stored = inner.files(name).await.pieces;
            let is_verified = stored != Pieces::COPY && inner.verify(name, Check::Hash).await == Data::Verified;
            let verified = if is_verified { Pieces::COPY } else { Pieces::NONE };
            let fragments = redundant::<NodeRules>(stored, verified);
            assert!(
                !fragments.has_copy() && (fragments.is_empty() || stored.has_copy() || is_verified),
                "fragments are discarded only beside a copy, which stays"
            );
            Ok(inner.remove_pieces(name, fragments).await?)
        })
    }

    /// Stores a copy of a block, and returns `true`, if the block is referenced on this node.
    pub(crate) fn restore(&self, block: Block) -> Outcome<'_, bool> {
        let name = block.name();
        let env = self.env.clone();
        self.locked(name, move |inner| async move {
            // Data without a reference would never be collected.
            if inner.references_of(name).await?.is_empty() {
                return Ok(false);
            }
            inner.queue_change(name, true, SpaceClass::Upkeep).await?;
            let result = inner.blocks.put(block).await;
            if let Err(BlocksError::Full { .. }) = result {
                inner.space.record(&CallReply::Full, env.clock.monotonic());
            }
            result?;
            inner.suspects.remove(name);
            Ok(true)
        })
    }

    /// Runs `work` to completion under the block's lock.
    fn locked<T: Send + 'static, F: Future<Output = Result<T, BlockStoreError>> + Send + 'static>(
        &self,
        name: BlockName,
        work: impl FnOnce(Arc<Inner>) -> F,
    ) -> Outcome<'_, T> {
        let inner = self.inner.clone();
        let work = work(self.inner.clone());
        Box::pin(self.run_to_completion("convert a block", async move {
            let _lock = inner.lock(name).await;
            work.await
        }))
    }
}

/// The caller of each method must hold the block's lock.
impl Inner {
    async fn references_of(&self, name: BlockName) -> Result<Vec<BlockReference>, CellsError> {
        let partition = self.assignment(name).partition;
        let references = read(&*self.rows, || self.references.of_block(partition, name, REFERENCES_MAX + 1)).await?;
        self.durable(references.written_at).await?;
        Ok(references.value)
    }

    async fn state(&self, name: BlockName) -> Result<BlockState, BlockStoreError> {
        let references = self.references_of(name).await?;
        let files = self.files(name).await;
        let pieces = files.error.filter(|_| !files.pieces.has_copy()).map_or(Ok(files.pieces), Err)?;
        Ok(BlockState { references, pieces })
    }

    fn local<'a>(&self, name: BlockName, state: &'a BlockState) -> LocalBlock<'a, BlockReference> {
        let assignment = self.assignment(name);
        LocalBlock {
            view: assignment.view,
            share: assignment.share,
            references: &state.references,
            stored: state.pieces,
        }
    }

    async fn cut(
        &self,
        name: BlockName,
        view: View,
        listed: &[BlockReference],
    ) -> Result<Option<Bytes>, BlockStoreError> {
        let state = self.state(name).await?;
        let local = self.local(name, &state);
        let source = if state.pieces.contains(local.share) { local.share } else { Share::Copy };
        let content = match files_of(name, source.into()).pop() {
            Some((_, file)) => self.get_durable(file).await?,
            None => None,
        };
        let verified = content.as_ref().map_or(Pieces::NONE, |_| source.into());
        if !may_cut::<NodeRules, _>(&local, view, listed, verified) {
            return Ok(None);
        }
        let (Share::Fragment(piece), Some(mut content)) = (local.share, content) else {
            return Ok(Some(Bytes::new()));
        };
        if source == Share::Copy {
            // If no trim follows, the entry makes this node finish or undo the conversion.
            self.set_queued(name, true).await?;
            let file = blocking::run(|| fragment::cut(&Block::verified(name, content), piece));
            content = file.data().clone();
            self.blocks.put(file.using_reserve()).await?;
        }
        Ok(FragmentFile::parse(&content).map(|file| Bytes::copy_from_slice(file.hashes)))
    }

    pub(super) async fn remove_pieces(&self, name: BlockName, pieces: Pieces) -> Result<(), BlocksError> {
        let mut result = Ok(());
        for (_, file) in files_of(name, pieces) {
            // An unavailable disk fails every removal, but the other disks still free their space.
            result = result.and(self.blocks.remove(file).await);
        }
        result
    }

    /// Queues a block whose references or data are about to change, if that can make a conversion due.
    pub(super) async fn queue_change(
        &self,
        name: BlockName,
        may_have_data: bool,
        class: SpaceClass,
    ) -> Result<(), CellsError> {
        let assignment = self.assignment(name);
        // A witness can have an unreferenced copy or fragment that has not been collected yet, and a new reference
        // would keep it.
        let stays_empty = assignment.share == Share::Nothing && !may_have_data && {
            let files = Box::pin(self.files(name)).await;
            files.pieces == Pieces::NONE && files.error.is_none()
        };
        if assignment.is_plain() || stays_empty {
            return Ok(());
        }
        Box::pin(self.conversions.set(assignment.partition, name, true, class)).await.map(drop)
    }

    /// A new entry is durable when this returns, so that it outlasts the change of files that follows.
    async fn set_queued(&self, name: BlockName, is_queued: bool) -> Result<(), BlockStoreError> {
        let partition = self.assignment(name).partition;
        let position = self.conversions.set(partition, name, is_queued, SpaceClass::Upkeep).await?;
        if is_queued {
            self.durable(position).await?;
        }
        Ok(())
    }
}
