//! Searches the other nodes for a block that a sync or a repair needs, and stores this node's part of it.

use trellis_env::blocking;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockReference;
use trellis_spec::share::{Pieces, Share};
use trellis_storage::{Block, BlocksError, Urgency, fragment};

use crate::bandwidth::ReadKind;
use crate::blocks::block_store::BlockStoreError;
use crate::common::amount::Amount;
use crate::coordinator::blocks::BlockFailure;
use crate::jobs::migration::{Interrupted, PartitionSync, Scope};

/// The nodes that have supplied a block, and the size of the part that was stored.
type Fetched = Option<(Vec<NodeId>, u64)>;

/// The search for one block.
pub(super) struct Search<'a, S> {
    sync: &'a PartitionSync<'a, S>,
    reference: &'a BlockReference,
    needed: Share,
    /// Whether any layout has had an erasure code.
    pub(super) may_be_coded: bool,
    /// The pieces that were received.
    pub(super) found: Pieces,
    /// The sources that did not reply or did not serve the request, and may have the block.
    pub(super) unreachable: Vec<NodeId>,
    /// The sources that reported a fault of a disk.
    pub(super) failing: Vec<NodeId>,
}

impl<'a, S: Scope> Search<'a, S> {
    pub(super) fn new(sync: &'a PartitionSync<'a, S>, reference: &'a BlockReference, needed: Share) -> Self {
        let snapshot = sync.coordinator.layouts().now();
        let mut layouts = snapshot.peer.knowledge.newest_first();
        Search {
            sync,
            reference,
            needed,
            may_be_coded: layouts.any(|layout| layout.code().is_some()),
            found: Pieces::NONE,
            unreachable: Vec::new(),
            failing: Vec::new(),
        }
    }

    /// Fetches and stores the block, and returns whether it did. `holders` are those `reporters` that have reported
    /// its data.
    pub(super) async fn fetch(&mut self, holders: Vec<NodeId>, reporters: &[NodeId]) -> Result<bool, Interrupted> {
        let coordinator = self.sync.coordinator;
        let is_likely = |node| holders.contains(&node) || !reporters.contains(&node);
        let sources = self.sources(&holders);
        let retired = self.sync.retired_owners();
        let memory = coordinator.scheduler.reserve_sync_memory(coordinator.limits.block_bytes).await;
        let mut fetched = self.fetch_copy(&sources, &retired, is_likely).await?;
        // Fragments are requested after copies, so a concurrent conversion cannot hide the block.
        if fetched.is_none() && self.may_be_coded {
            fetched = self.rebuild(holders.len()).await?;
        }
        // Other former owners come last, because they have only the blocks that the owners have lost.
        if fetched.is_none() {
            let mut former = coordinator.former_owners(self.sync.place.partition);
            former.retain(|node| *node != coordinator.me() && !sources.contains(node) && !retired.contains(node));
            if !former.is_empty() {
                fetched = self.fetch_copy(&[], &former, |_| true).await?;
            }
        }
        drop(memory);
        let Some((suppliers, bytes)) = fetched else {
            for nodes in [&mut self.unreachable, &mut self.failing] {
                nodes.sort();
                nodes.dedup();
            }
            return Ok(false);
        };
        for supplier in suppliers.into_iter().filter(|node| *node != coordinator.me()) {
            let limiter = &self.sync.job.rate_limiter;
            limiter.record_read(coordinator, supplier, ReadKind::Block).await;
        }
        self.sync.record_copy_and_wait(Amount::block(bytes)).await;
        Ok(true)
    }

    /// The sources of the sync that are worth a request. The hash makes any source safe, so those outside the first
    /// majority are used too. Sources that reported no data are included, in case the holders' copies are corrupt.
    fn sources(&mut self, holders: &[NodeId]) -> Vec<NodeId> {
        let coordinator = self.sync.coordinator;
        let mut others = self.sync.sources.pull_nodes();
        others.retain(|node| *node != coordinator.me() && !holders.contains(node));
        let contact = &coordinator.replica.repairs().contact;
        self.unreachable = contact.unreachable(|node| others.contains(&node));
        others.retain(|node| !self.unreachable.contains(node));
        let mut sources = [holders, &others].concat();
        if self.may_be_coded {
            // A converted block has no copy, so the search for one would wait for each of these nodes.
            let disconnected = sources.extract_if(.., |node| !coordinator.is_connected(*node));
            self.unreachable.extend(disconnected);
        }
        sources
    }

    /// Requests a copy from one node after another. The sync never waits for the `optional` ones.
    async fn fetch_copy(
        &mut self,
        sources: &[NodeId],
        optional: &[NodeId],
        is_likely: impl Fn(NodeId) -> bool,
    ) -> Result<Fetched, Interrupted> {
        let sync = self.sync;
        let name = self.reference.block;
        let coordinator = sync.coordinator;
        let ranked = coordinator.rank_sources([sources, optional].concat(), is_likely);
        let request = |node| coordinator.request_data(&sync.place, node, Call::FetchBlock(name));
        let expected_bytes = || coordinator.scheduler.expected_block_bytes();
        let mut fetch = coordinator.fetch_in_background(ranked, expected_bytes(), request).await;
        // Larger blocks may have arrived while this fetch waited for the limit.
        fetch.expect_at_least(expected_bytes()).await;
        while let Some((holder, (reply, data))) = fetch.next_reply().await {
            if reply != CallReply::Block {
                if reply != CallReply::NoBlock && !optional.contains(&holder) {
                    // In both cases, the holder may have the block, so it does not count as lost.
                    if BlockFailure::is_disk_fault(&data) {
                        self.failing.push(holder)
                    } else {
                        self.unreachable.push(holder)
                    }
                }
                continue;
            }
            self.found = self.found | Pieces::COPY;
            if let Some(bytes) = self.store(Block::received(name, data)).await? {
                return Ok(Some((vec![holder], bytes)));
            }
        }
        let silent = fetch.silent_sources().into_iter();
        self.unreachable.extend(silent.filter(|node| !optional.contains(node)));
        Ok(None)
    }

    /// Reconstructs the block from the fragments of current and former owners, of which `reported` have reported data.
    async fn rebuild(&mut self, reported: usize) -> Result<Fetched, Interrupted> {
        let sync = self.sync;
        let name = self.reference.block;
        // An owner with a failing disk also reports data, so the reports count only until a block has been missed.
        let copies = &sync.coordinator.replica.repairs().copies;
        let partition = sync.place.partition;
        let has_missed = copies.lost().contains_key(&partition) || copies.unavailable().contains_key(&partition);
        let reported = if has_missed { 0 } else { reported };
        match sync.coordinator.rebuild_if_possible(&sync.place, name, reported).await {
            Ok((block, suppliers)) => {
                let bytes = self.store(block).await?.ok_or(Interrupted::NoQuorum)?;
                Ok(Some((suppliers, bytes)))
            }
            Err(shortfall) => {
                self.found = self.found | shortfall.found;
                self.unreachable.extend(shortfall.silent);
                self.failing.extend(shortfall.failing);
                Ok(None)
            }
        }
    }

    /// Stores the reference with the needed part of its block. Returns the size of that part, or `None` if the data of
    /// another source should be tried.
    async fn store(&self, mut block: Block) -> Result<Option<u64>, Interrupted> {
        let coordinator = self.sync.coordinator;
        let reference = self.reference;
        let block_bytes = block.data().len() as u64;
        if let Share::Fragment(piece) = self.needed {
            match coordinator.hash_block(block.into_data(), Urgency::Now).await {
                Ok(hashed) if hashed.name() == reference.block => {
                    block = blocking::run(|| fragment::cut(&hashed, piece))
                }
                Ok(_) | Err(_) => return Ok(None),
            }
        }
        let stored_bytes = block.data().len() as u64;
        let _permit = coordinator.replica.disk_permit().await;
        match self.sync.store_reference(reference, Some(block)).await {
            Ok(CallReply::Stored) => {
                coordinator.scheduler.record_block_bytes(block_bytes);
                Ok(Some(stored_bytes))
            }
            Ok(CallReply::Full) => Err(Interrupted::Full),
            Err(error) if error.is_full() => Err(Interrupted::Full),
            Ok(_) => Ok(None),
            // The local disks are unavailable, so another holder's copy could not be stored either.
            Err(error @ BlockStoreError::Blocks(BlocksError::Offline { .. } | BlocksError::Closed { .. })) => {
                Err(Interrupted::BlockStore(error))
            }
            Err(error) => {
                tracing::warn!(%error, "cannot store a block fetched from a peer");
                Ok(None)
            }
        }
    }
}
