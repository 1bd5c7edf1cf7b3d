//! Reads blocks for clients under a layout with [shares](trellis_spec::share), in which any block may be converted.
//!
//! A read uses a copy in this node's zone, or else the fragments that contain its range. If that fails or stalls, it
//! reconstructs the whole block.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::{TryFutureExt, select_all, try_join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_spec::block::Data;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;
use trellis_spec::share::{Pieces, read_rounds};
use trellis_storage::fragment;

use super::blocks::{BlockRead, Verifier};
use super::fragments::{Gathering, Holder};
use crate::coordinator::Coordinator;
use crate::coordinator::blocks::{BlockError, BlockFailure};
use crate::coordinator::routing::place::Place;
use crate::replica::shares::ShareRequest;

/// Multiplies the hedge delay before a read falls back to a method that occupies more disks.
const FALLBACK_HEDGE_FACTOR: u32 = 4;

type Fetched = Result<Bytes, BlockFailure>;

impl Coordinator {
    /// Whether downloads should fetch whole blocks, because ranges would decode some blocks repeatedly, or would cross
    /// a slow link although this zone has parity.
    pub fn prefers_whole_blocks(&self) -> bool {
        let snapshot = self.layouts().now();
        let knowledge = &snapshot.peer.knowledge;
        knowledge.newest().filter(|layout| layout.code().is_some()).is_some_and(|layout| {
            let mut storage = layout.members.iter().filter(|member| member.role.stores());
            storage.any(|member| !self.is_connected(member.id) || self.calls.slow_rate(member.id).is_some())
                || layout.block_partitions().any(|partition| knowledge.view(partition).lo < layout.version)
        })
    }

    #[boxed]
    pub(super) async fn read_with_shares<'a>(&'a self, place: &'a Place, read: &'a BlockRead) -> Fetched {
        if !self.is_any_active(place, |layout| layout.code().is_some()) {
            let mut fetched = Err(BlockError::Missing.into());
            for _ in 0..read_rounds::<NodeRules>() {
                if fetched.is_err() {
                    fetched = self.read_copy(place, self.block_sources(place), read).await;
                }
            }
            return fetched;
        }
        let holders = self.fragment_holders(place);
        let mut fetched = self.reconstruct(place, read);
        if let Some(ranges) = ranges_in_fragments(&holders, read) {
            let nodes = ranges.iter().map(|(holder, _)| holder.node).collect();
            fetched = self.hedged(nodes, self.read_ranges(place, read, ranges), fetched);
        }
        let nearest = self.block_sources(place).into_iter().min_by_key(|source| source.rank);
        if let Some(source) =
            nearest.filter(|source| self.is_connected(source.node) && self.calls.is_in_own_zone(source.node))
        {
            let copy = async move {
                if source.is_local() && self.replica.block_store().data(read.block.name).await == Data::Absent {
                    read.leave_disk_queue();
                    return None;
                }
                self.read_copy(place, vec![source], read).await.ok()
            };
            fetched = self.hedged(vec![source.node], Box::pin(copy), fetched);
        }
        fetched.await
    }

    /// Runs `first`, which reads from `nodes`. `second` starts when it fails, or when one of those nodes stalls.
    fn hedged<'a>(
        &'a self,
        nodes: Vec<NodeId>,
        mut first: Boxed<'a, Option<Bytes>>,
        mut second: Boxed<'a, Fetched>,
    ) -> Boxed<'a, Fetched> {
        Box::pin(async move {
            let stalled = select_all(nodes.into_iter().map(|node| self.until_stalled(node, FALLBACK_HEDGE_FACTOR)));
            let hedge = async {
                stalled.await;
                (&mut second).await
            };
            let data = tokio::select! {
                biased;
                data = &mut first => data,
                fetched = hedge => return match fetched {
                    Ok(data) => Ok(data),
                    Err(failure) => first.await.ok_or(failure),
                },
            };
            match data {
                Some(data) => Ok(data),
                None => second.await,
            }
        })
    }

    fn read_ranges<'a>(
        &'a self,
        place: &'a Place,
        read: &'a BlockRead,
        ranges: Vec<(Holder, Range<u32>)>,
    ) -> Boxed<'a, Option<Bytes>> {
        let fetches = ranges.into_iter().map(move |(Holder { node, fragment, .. }, within)| async move {
            let block_bytes = read.block.length;
            let bytes = within.len();
            let request = ShareRequest::FetchRange { block_bytes, fragment, within };
            match self.fetch_share(place, read.block.name, node, read.demand.resized(bytes as u64), request).await {
                Some((CallReply::Block, data)) if data.len() == bytes => Ok(data),
                Some(_) | None => Err(()),
            }
        });
        let join = |parts: Vec<Bytes>| match parts.as_slice() {
            [only] => Some(only.clone()),
            parts => Some(parts.concat().into()),
        };
        Box::pin(try_join_all(fetches).map_ok_or_else(|()| None, join))
    }

    fn reconstruct<'a>(&'a self, place: &'a Place, read: &'a BlockRead) -> Boxed<'a, Fetched> {
        Box::pin(async move {
            let block = read.block;
            let whole = read.of_whole_block();
            let _memory = self.scheduler.reserve_reconstruction_memory(block.length).await;
            let trusted_length = (read.verifier == Verifier::Replica).then_some(block.length);
            let mut gathering = Gathering::new(self, place, block.name, whole.demand.clone(), trusted_length);
            let mut failure = BlockFailure::from(BlockError::Missing);
            for _ in 0..read_rounds::<NodeRules>() {
                // A node that has timed out once is not awaited again.
                let mut sources = self.block_sources(place);
                sources.retain(|source| !gathering.shortfall.silent.contains(&source.node));
                let copy =
                    async { self.read_copy(place, sources, &whole).await.inspect_err(|error| failure = *error).ok() };
                let data = gathering.round(Box::pin(copy)).await;
                if let Some(data) = data.filter(|data| data.len() == block.length as usize) {
                    // A slice would keep the whole block in memory.
                    let range = &data[read.within.start as usize..read.within.end as usize];
                    return Ok(if range.len() == data.len() { data } else { Bytes::copy_from_slice(range) });
                }
            }
            let shortfall = BlockFailure::from(gathering.shortfall);
            Err(BlockFailure {
                error: if failure.error == BlockError::Missing { shortfall.error } else { failure.error },
                cause: BlockFailure::main_cause(shortfall.cause, failure.cause),
            })
        })
    }

    /// Whether the owners have a copy or enough fragments of a block. No data is read.
    #[boxed]
    pub(super) async fn has_enough_pieces<'a>(&'a self, place: &'a Place, name: BlockName) -> Result<bool, BlockError> {
        let mut found = Pieces::NONE;
        let mut result = Ok(false);
        for _ in 0..read_rounds::<NodeRules>() {
            let owners = place.sets.members().into_iter();
            let mut states: FuturesUnordered<_> = owners.map(|node| self.inspect_block(node, place, name)).collect();
            while let Some(state) = states.next().await {
                match state {
                    Some(state) if (found | state.pieces).decodes() => return Ok(true),
                    Some(state) => found = found | state.pieces,
                    None => result = Err(BlockError::NoQuorum),
                }
            }
        }
        result
    }
}

/// The ranges of the fragments that make up a read, in order. Returns `None` if the block must be reconstructed, or if
/// that transfers as little.
fn ranges_in_fragments(holders: &[Holder], read: &BlockRead) -> Option<Vec<(Holder, Range<u32>)>> {
    let code = holders.first()?.fragment.code();
    let Range { start, end } = read.within.clone();
    if read.verifier == Verifier::Both || start >= end || end - start == read.block.length {
        return None;
    }
    let length = fragment::length(code, read.block.length);
    let ranges = (start / length..end.div_ceil(length)).map(|slot| {
        let holder = holders.iter().find(|holder| holder.is_preferred && u32::from(holder.fragment.slot()) == slot)?;
        let offset = slot * length;
        Some((*holder, start.saturating_sub(offset)..length.min(end - offset)))
    });
    ranges.collect()
}
