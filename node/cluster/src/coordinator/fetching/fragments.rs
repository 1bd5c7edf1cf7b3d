//! Reconstructs a block from any k of its fragments.
//!
//! The requests go to the k best owners in the oldest active layout with a code. Each one that fails or stalls is
//! replaced by the next. When none is left, all other nodes that can have a fragment are tried at once.

use std::future::pending;
use std::pin::pin;

use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;
use trellis_spec::share::{Fragment, Pieces, Share, read_rounds};
use trellis_storage::fragment::{self, FragmentFile};
use trellis_storage::{Block, StorageFault, Urgency};

use super::scheduler::Demand;
use super::{Fetch, SizedReply};
use crate::coordinator::Coordinator;
use crate::coordinator::blocks::{BlockError, BlockFailure};
use crate::coordinator::routing::place::Place;
use crate::replica::ReplyWithBody;
use crate::replica::shares::ShareRequest;

/// A node that may be able to supply a fragment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Holder {
    pub(super) node: NodeId,
    pub(super) fragment: Fragment,
    /// Whether it is connected, and has this share in the oldest active layout with a code.
    pub(super) is_preferred: bool,
}

/// Why a block could not be reconstructed.
#[derive(Debug, Default)]
pub(crate) struct Shortfall {
    /// The fragments that were received.
    pub(crate) found: Pieces,
    /// The owners that did not reply, or did not serve the request although they reported no fault of a disk.
    pub(crate) silent: Vec<NodeId>,
    /// The owners that reported a fault of a disk, and may still have a fragment.
    pub(crate) failing: Vec<NodeId>,
    cause: Option<StorageFault>,
}

impl Shortfall {
    /// Records that an owner has replied with an error, whose body is `body`.
    pub(super) fn record_error(&mut self, node: NodeId, body: &[u8]) {
        if BlockFailure::is_disk_fault(body) { self.failing.push(node) } else { self.silent.push(node) }
    }
}

impl From<Shortfall> for BlockFailure {
    fn from(shortfall: Shortfall) -> Self {
        let error = if shortfall.silent.is_empty() && shortfall.failing.is_empty() {
            BlockError::Missing
        } else {
            BlockError::NoQuorum
        };
        BlockFailure { error, cause: shortfall.cause }
    }
}

/// The reconstruction of one block under one view.
pub(super) struct Gathering<'a> {
    coordinator: &'a Coordinator,
    place: &'a Place,
    name: BlockName,
    /// The demand for the whole block.
    demand: Demand,
    /// The block's length, if the checksums of the replicas suffice for a block that needs no decoding.
    trusted_length: Option<u32>,
    /// The holders that the next round tries, best first.
    holders: Vec<Holder>,
    found: Vec<(Fragment, Bytes)>,
    /// The nodes that have supplied them.
    suppliers: Vec<NodeId>,
    pub(super) shortfall: Shortfall,
}

impl Coordinator {
    /// The nodes that can have fragments of this partition, best first.
    pub(super) fn fragment_holders(&self, place: &Place) -> Vec<Holder> {
        let snapshot = self.layouts().now();
        let owners = place.sets.members();
        let knowledge = &snapshot.peer.knowledge;
        // A retired layout matters only for a block that a sync could not reconstruct.
        let retired = knowledge.newest_first().filter(|layout| layout.version < place.view.lo);
        let coded = knowledge.since(place.view.lo).chain(retired).filter(|layout| layout.code().is_some());
        let mut holders: Vec<Holder> = Vec::new();
        for (index, layout) in coded.enumerate() {
            for (node, share) in layout.shares(place.partition) {
                if let Share::Fragment(fragment) = share
                    && !holders.iter().any(|holder| (holder.node, holder.fragment) == (node, fragment))
                    && !knowledge.lost().contains(&node)
                    && (owners.contains(&node) || self.is_connected(node))
                {
                    let is_preferred = index == 0 && self.is_connected(node);
                    holders.push(Holder { node, fragment, is_preferred });
                }
            }
        }
        // Decoding costs more than a transfer over a fast link, and less than one over a slow link.
        holders.sort_by_cached_key(|holder| {
            let is_slow = self.calls.slow_rate(holder.node).is_some();
            let is_distant = is_slow && !self.calls.is_in_own_zone(holder.node);
            (!holder.is_preferred, is_distant, is_slow, !holder.fragment.is_data())
        });
        holders
    }

    /// Reconstructs and verifies a block for background work, and also returns the nodes that have supplied it. `files`
    /// are fragments that the caller already has.
    #[boxed]
    pub(crate) async fn rebuild_block<'a>(
        &'a self,
        place: &'a Place,
        name: BlockName,
        files: Vec<Bytes>,
    ) -> Result<(Block, Vec<NodeId>), Shortfall> {
        let demand = self.scheduler.background(self.scheduler.expected_block_bytes());
        let mut gathering = Gathering::new(self, place, name, demand, None);
        // Background work is retried, so it does not wait for a connection.
        let offline = gathering.holders.extract_if(.., |holder| !self.is_connected(holder.node));
        gathering.shortfall.silent = offline.map(|holder| holder.node).collect();
        for file in files {
            if let Some(data) = gathering.add_file(&file).await {
                return Ok((Block::verified(name, data), Vec::new()));
            }
        }
        for _ in 0..read_rounds::<NodeRules>() {
            if let Some(data) = gathering.round(Box::pin(async { None })).await {
                return Ok((Block::verified(name, data), gathering.suppliers));
            }
        }
        Err(gathering.shortfall)
    }

    /// Fetches from one node, within its window. Returns `None` if it makes no progress.
    pub(super) fn fetch_share<'a>(
        &'a self,
        place: &'a Place,
        name: BlockName,
        node: NodeId,
        demand: Demand,
        request: ShareRequest,
    ) -> Boxed<'a, Option<ReplyWithBody>> {
        let send = move |node| -> Boxed<'a, SizedReply<ReplyWithBody>> {
            let reply = self.call_share(node, place, name, request.clone(), Bytes::new());
            Box::pin(async move {
                let reply = reply.await;
                let bytes = reply.1.len() as u64;
                (reply, bytes)
            })
        };
        Box::pin(async move {
            let sources = self.rank_sources(vec![node], |_| true);
            let mut fetch = if demand.is_background && node != self.me() {
                self.fetch_in_background(sources, demand.bytes, send).await
            } else {
                Fetch::new(self, sources, demand, send)
            };
            Some(fetch.next_reply().await?.1)
        })
    }
}

impl<'a> Gathering<'a> {
    pub(super) fn new(
        coordinator: &'a Coordinator,
        place: &'a Place,
        name: BlockName,
        demand: Demand,
        trusted_length: Option<u32>,
    ) -> Self {
        Gathering {
            coordinator,
            place,
            name,
            demand,
            trusted_length,
            holders: coordinator.fragment_holders(place),
            found: Vec::new(),
            suppliers: Vec::new(),
            shortfall: Shortfall::default(),
        }
    }

    /// Runs one [round](read_rounds), and returns the block if that suffices. `copy` fetches a full copy, and starts
    /// only if the preferred holders are too few.
    pub(super) async fn round(&mut self, copy: Boxed<'_, Option<Bytes>>) -> Option<Bytes> {
        let holders = std::mem::take(&mut self.holders);
        let needed = holders.first().map_or(1, |holder| usize::from(holder.fragment.code().data()));
        let mut replies = FuturesUnordered::new();
        let mut stalls = FuturesUnordered::new();
        let mut untried = holders.into_iter().enumerate().peekable();
        let mut delivering = Vec::new();
        let mut copy = pin!(copy);
        let mut is_copy_finished = false;
        let mut is_exhausted = false;
        loop {
            // If k fragments have not matched the block's hash, one of them is wrong, and another is needed.
            while is_exhausted || delivering.len() < needed.saturating_sub(self.found.len()).max(1) {
                is_exhausted |= untried.peek().is_none_or(|(_, holder)| !holder.is_preferred);
                let Some((index, holder)) = untried.next() else { break };
                let reply = self.request(holder);
                let stalled = self.stalled(holder);
                replies.push(async move { (index, holder, reply.await) });
                stalls.push(async move { (index, stalled.await) });
                delivering.push(index);
            }
            if replies.is_empty() && is_copy_finished {
                return None;
            }
            let block = tokio::select! {
                biased;
                Some((index, holder, reply)) = replies.next() => {
                    delivering.retain(|other| *other != index);
                    self.on_reply(holder, reply).await
                }
                block = &mut copy, if is_exhausted && !is_copy_finished => {
                    is_copy_finished = true;
                    block
                }
                Some((index, ())) = stalls.next() => {
                    delivering.retain(|other| *other != index);
                    None
                }
            };
            if block.is_some() {
                return block;
            }
        }
    }

    fn request(&self, Holder { node, fragment, .. }: Holder) -> Boxed<'a, Option<ReplyWithBody>> {
        let request = match self.trusted_length {
            Some(block_bytes) => ShareRequest::FetchRange {
                block_bytes,
                fragment,
                within: 0..fragment::length(fragment.code(), block_bytes),
            },
            None => ShareRequest::FetchFile(fragment),
        };
        let demand = self.demand.resized(self.demand.bytes / u64::from(fragment.code().data()));
        self.coordinator.fetch_share(self.place, self.name, node, demand, request)
    }

    fn stalled(&self, holder: Holder) -> Boxed<'a, ()> {
        if self.demand.is_background {
            // The request may be waiting for the limit on background traffic. It is replaced only when it fails.
            Box::pin(pending())
        } else {
            self.coordinator.until_stalled(holder.node, 1)
        }
    }

    async fn on_reply(&mut self, holder: Holder, reply: Option<ReplyWithBody>) -> Option<Bytes> {
        match reply {
            Some((CallReply::Block, data)) => {
                self.suppliers.push(holder.node);
                return match self.trusted_length {
                    Some(block_bytes) => self.add(holder.fragment, block_bytes, data).await,
                    None => self.add_file(&data).await,
                };
            }
            Some((CallReply::NoBlock, _)) => self.holders.push(holder),
            _ if !self.place.sets.members().contains(&holder.node) => {}
            Some((_, body)) => {
                self.shortfall.record_error(holder.node, &body);
                self.shortfall.cause = BlockFailure::main_cause(self.shortfall.cause, StorageFault::decode(&body));
            }
            None => self.shortfall.silent.push(holder.node),
        }
        None
    }

    async fn add_file(&mut self, content: &Bytes) -> Option<Bytes> {
        let file = FragmentFile::parse(content).filter(|file| file.block == self.name)?;
        self.add(file.fragment, file.block_bytes, content.slice_ref(file.data)).await
    }

    /// Adds a fragment, and tries to decode each set of k fragments that includes it.
    async fn add(&mut self, added: Fragment, block_bytes: u32, data: Bytes) -> Option<Bytes> {
        if self.shortfall.found.contains(Share::Fragment(added)) {
            return None;
        }
        self.shortfall.found = self.shortfall.found | Share::Fragment(added).into();
        self.found.push((added, data));
        let code = added.code();
        for slots in 0_u8..1 << code.width() {
            let includes = |fragment: Fragment| fragment.code() == code && slots >> fragment.slot() & 1 == 1;
            if slots.count_ones() != u32::from(code.data()) || !includes(added) {
                continue;
            }
            let chosen: Vec<_> = self.found.iter().filter(|(fragment, _)| includes(*fragment)).cloned().collect();
            if chosen.len() == usize::from(code.data())
                && let Some(data) = fragment::decode(code, block_bytes, &chosen)
            {
                if self.trusted_length.is_some() && chosen.iter().all(|(fragment, _)| fragment.is_data()) {
                    return Some(data);
                }
                let block = self.coordinator.hash_block(data, Urgency::Now).await.ok()?;
                if block.name() == self.name {
                    return Some(block.into_data());
                }
                tracing::error!(name = %self.name, slots, "decoded fragments do not match their block; trying others");
            }
        }
        None
    }
}
