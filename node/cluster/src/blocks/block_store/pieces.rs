//! Finds and reads the [pieces](Pieces) of a block on this node: its copy and its fragments.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trellis_env::seeded::NodeRules;
use trellis_env::{blocking, boxed};
use trellis_spec::block::Data;
use trellis_spec::layout::{Partition, View};
use trellis_spec::peer::Peer;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_spec::share::{Fragment, Pieces, Share, is_source};
use trellis_storage::{Block, BlocksError, fragment};

use super::data::Check;
use super::{BlockStore, Inner, LOOKUP_BLOCKS};
use crate::blocks::presence::{LocalCopy, LocalReference};

/// What the layouts assign to this node of one block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Assignment {
    pub(super) partition: Partition,
    pub(super) view: View,
    /// The share in the newest layout, or a copy if the node is not an owner there.
    pub(super) share: Share,
    /// The pieces whose files can exist.
    pub(super) possible: Pieces,
}

impl Assignment {
    /// Whether the node needs a copy, and cannot have anything else.
    pub(super) fn is_plain(&self) -> bool {
        self.share == Share::Copy && self.possible == Pieces::COPY
    }
}

/// The result of looking for the files of a block.
#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) pieces: Pieces,
    pub(super) bytes: u64,
    /// Set if further files may exist.
    pub(super) error: Option<BlocksError>,
}

/// The file of each piece.
pub(super) fn files_of(block: BlockName, pieces: Pieces) -> Vec<(Share, BlockName)> {
    let fragments = pieces.fragments().map(|piece| (Share::Fragment(piece), fragment::name_of(block, piece)));
    fragments.chain(pieces.has_copy().then_some((Share::Copy, block))).collect()
}

impl BlockStore {
    /// The pieces that are on an available disk. They are not read. A conversion in progress finishes first.
    pub(crate) async fn pieces(&self, name: BlockName) -> Pieces {
        if !self.inner.layouts.now().peer.knowledge.has_had_shares() {
            return if self.data(name).await == Data::Verified { Pieces::COPY } else { Pieces::NONE };
        }
        let _lock = self.inner.lock(name).await;
        self.inner.files(name).await.pieces
    }

    /// Whether the block counts as present if these files exist, which must be sorted. The rule is that of a lookup.
    pub(crate) fn is_present_among(&self, name: BlockName, files: &[BlockName]) -> bool {
        let exists = |file: &BlockName| files.binary_search(file).is_ok();
        if exists(&name) {
            return true;
        }
        let assignment = self.inner.assignment(name);
        let possible = files_of(name, assignment.possible).into_iter();
        let pieces: Pieces = possible.filter(|(_, file)| exists(file)).map(|(share, _)| share).collect();
        pieces.covers(assignment.share)
    }

    /// Estimates the mean size of these blocks as full copies. A block of which this node has nothing counts as empty.
    pub(crate) async fn average_copy_bytes(&self, names: &[BlockName]) -> u64 {
        let mut total = 0;
        for name in names {
            let _lock = self.inner.lock(*name).await;
            let Files { pieces, bytes, .. } = self.inner.files(*name).await;
            let fragment = pieces.fragments().next().filter(|_| !pieces.has_copy());
            total += bytes * fragment.map_or(1, |fragment| u64::from(fragment.code().data()));
        }
        total.checked_div(names.len() as u64).unwrap_or(0)
    }

    /// Whether the file of the copy has failed to read, and has not been written again since.
    pub(crate) async fn has_unreadable_copy(&self, name: BlockName) -> bool {
        matches!(self.inner.blocks.has(name).await, Err(BlocksError::Unreadable { .. }))
    }

    /// Whether the absence of a block's copy is expected, because this node has a fragment or is a witness.
    pub(crate) async fn may_lack_copy(&self, name: BlockName) -> bool {
        let assignment = self.inner.assignment(name);
        assignment.share == Share::Nothing || !assignment.is_plain() && !self.pieces(name).await.is_empty()
    }

    /// Whether this node's share in the newest layout is less than a copy, and is intact.
    #[boxed]
    pub(crate) async fn has_verified_share(&self, name: BlockName) -> bool {
        let share = self.inner.assignment(name).share;
        if share == Share::Copy {
            return false;
        }
        let _lock = self.inner.lock(name).await;
        if let Share::Fragment(piece) = share
            && self.inner.verify(fragment::name_of(name, piece), Check::FragmentChecksums).await == Data::Absent
        {
            return false;
        }
        self.inner.suspects.remove(name);
        true
    }

    /// The file of a fragment, verified by its hash. It is computed if this node has only the copy.
    #[boxed]
    pub(crate) async fn fetch_fragment(&self, name: BlockName, piece: Fragment) -> Result<Option<Bytes>, BlocksError> {
        let from_copy = async {
            let copy = self.fetch(name).await?.map(|data| Block::verified(name, data));
            Ok(copy.map(|copy| blocking::run(|| fragment::cut(&copy, piece)).into_data()))
        };
        stored_or(|| self.fetch(fragment::name_of(name, piece)), from_copy).await
    }

    /// Like [`Self::fetch_fragment_range`], if the fragment is stored and the range needs no disk.
    pub(crate) fn read_cached_fragment(
        &self,
        name: BlockName,
        block_bytes: u32,
        piece: Fragment,
        within: &Range<u32>,
    ) -> Option<Bytes> {
        let end = within.end.min(fragment::length(piece.code(), block_bytes));
        self.read_cached(fragment::name_of(name, piece), within.start as usize..end as usize)
    }

    /// A range of a fragment, verified by checksums. It is computed if this node has only the copy.
    #[boxed]
    pub(crate) async fn fetch_fragment_range(
        &self,
        name: BlockName,
        block_bytes: u32,
        piece: Fragment,
        within: Range<u32>,
    ) -> Result<Option<Bytes>, BlocksError> {
        let length = fragment::length(piece.code(), block_bytes) as usize;
        let slot = usize::from(piece.slot());
        let end = length.min(within.end as usize);
        let start = end.min(within.start as usize);
        let from_copy = async {
            if piece.is_data() {
                let range = self.fetch_within(name, slot * length + start..slot * length + end).await?;
                return Ok(range.map(|data| match end - start - data.len() {
                    0 => data,
                    padding => [&data[..], &vec![0; padding]].concat().into(),
                }));
            }
            let copy = self.fetch_within(name, 0..block_bytes as usize).await?;
            let copy = copy.filter(|data| data.len() == block_bytes as usize);
            Ok(copy.map(|data| Bytes::from(fragment::encode(piece.code(), &data).swap_remove(slot)).slice(start..end)))
        };
        stored_or(|| self.fetch_within(fragment::name_of(name, piece), start..end), from_copy).await
    }
}

/// Reads a fragment from its file, or else computes it from the copy.
async fn stored_or<F: Future<Output = Result<Option<Bytes>, BlocksError>>>(
    stored: impl Fn() -> F,
    from_copy: impl Future<Output = Result<Option<Bytes>, BlocksError>>,
) -> Result<Option<Bytes>, BlocksError> {
    let first = stored().await;
    if matches!(first, Ok(Some(_))) {
        return first;
    }
    match (first, from_copy.await) {
        (_, Ok(Some(data))) => Ok(Some(data)),
        (Err(error), _) | (_, Err(error)) => Err(error),
        // A conversion may have replaced the copy between the two reads.
        (Ok(_), Ok(None)) => stored().await,
    }
}

impl Inner {
    pub(super) fn assignment(&self, name: BlockName) -> Assignment {
        let snapshot = self.layouts.now();
        let Peer { me, knowledge } = &snapshot.peer;
        let newest = knowledge.newest();
        let partition = newest.map_or(Partition(0), |layout| layout.block_partition_of(&name.0));
        Assignment {
            partition,
            view: knowledge.view(partition),
            share: newest.and_then(|layout| layout.share(*me, partition)).unwrap_or(Share::Copy),
            possible: knowledge.possible_pieces(*me, partition),
        }
    }

    /// The caller must hold the block's lock, or a conversion could hide all files from the lookups.
    pub(super) async fn files(&self, name: BlockName) -> Files {
        let (shares, names): (Vec<Share>, _) = files_of(name, self.assignment(name).possible).into_iter().unzip();
        let mut files = Files::default();
        for (share, size) in shares.into_iter().zip(self.blocks.sizes(names).await) {
            match size {
                Ok(Some(bytes)) => (files.pieces, files.bytes) = (files.pieces | share.into(), files.bytes + bytes),
                Ok(None) => {}
                Err(error) => files.error = Some(error),
            }
        }
        files
    }

    /// Pairs references with the local state of their data.
    pub(super) async fn with_data(&self, references: Vec<BlockReference>) -> Vec<LocalReference> {
        let mut local_references = Vec::with_capacity(references.len());
        for chunk in references.chunks(LOOKUP_BLOCKS) {
            let names = chunk.iter().map(|reference| reference.block).collect();
            let copies = self.look_up(names).await;
            local_references.extend(chunk.iter().map(|reference| LocalReference {
                copy: copies.get(&reference.block).copied().unwrap_or(LocalCopy::Unknown),
                reference: reference.clone(),
            }));
        }
        local_references
    }

    /// Looks up the sizes of these blocks on disk. A block is present if this node has its copy or its share.
    pub(super) async fn look_up(&self, names: Vec<BlockName>) -> BTreeMap<BlockName, LocalCopy> {
        let mut copies = BTreeMap::new();
        for (size, name) in self.blocks.sizes(names.clone()).await.into_iter().zip(names) {
            let copy = match size {
                Ok(Some(bytes)) => LocalCopy::Here(bytes),
                Ok(None) | Err(_) if !self.assignment(name).is_plain() => self.look_up_share(name).await,
                Ok(None) => LocalCopy::Absent,
                Err(_) => LocalCopy::Unknown,
            };
            if copy.bytes().is_some() {
                self.suspects.found(name);
            }
            copies.insert(name, copy);
        }
        copies
    }

    async fn look_up_share(&self, name: BlockName) -> LocalCopy {
        let _lock = self.lock(name).await;
        let files = self.files(name).await;
        let share = self.assignment(name).share;
        match (is_source::<NodeRules>(files.pieces), files.pieces.covers(share)) {
            (true, true) => LocalCopy::Here(files.bytes),
            (true, false) => LocalCopy::Unknown,
            (false, _) if files.error.is_some() => LocalCopy::Unknown,
            (false, true) => LocalCopy::NotNeeded,
            (false, false) => LocalCopy::Absent,
        }
    }
}
