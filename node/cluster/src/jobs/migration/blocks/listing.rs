//! Pulls the references of a partition from its sources, and merges their pages into *ranges*.
//!
//! Each source lists its references in order, at its own speed. A range ends where a quorum of the listings has reached.
//! The rule of [`Pulling`] concerns each reference separately, so every range can have a different quorum. A sync
//! therefore holds about two pages per source, however large the partition is.

use std::collections::BTreeMap;
use std::convert::Infallible;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::block::{PulledReference, Pulling};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, VersionId};

use crate::jobs::migration::{Interrupted, PartitionSync, Scope};
use crate::replica::Payload;
use crate::replica::references::LOOKUP_LIMIT;
use crate::wire::encoded_bytes;

/// The maximum number of references in one page. A source with a slow disk returns fewer.
const PAGE_REFERENCES: u32 = 500;
const _: () = assert!(PAGE_REFERENCES > LOOKUP_LIMIT);
/// The next page of a source is requested while fewer of its references are waiting for a range.
const PREFETCH_REFERENCES: usize = 128;

/// A position between the references of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::jobs::migration) enum Position {
    #[default]
    Start,
    After(BlockName, VersionId),
    End,
}

/// The references between the end of the previous range and `end`.
pub(super) struct Range {
    /// The sources that have listed the entire range, each with its references there. They are a quorum.
    pub(super) replies: Vec<(NodeId, Vec<PulledReference>)>,
    pub(super) end: Position,
}

/// The pull of one partition under one view.
pub(super) struct Listing<'a, S> {
    sync: &'a PartitionSync<'a, S>,
    /// The end of the last range.
    position: Position,
    sources: BTreeMap<NodeId, Source>,
    requests: FuturesUnordered<Boxed<'a, (NodeId, Option<Page>)>>,
}

#[derive(Default)]
struct Source {
    /// All references of the source between the end of the last range and `listed`.
    references: Vec<PulledReference>,
    listed: Position,
    state: SourceState,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum SourceState {
    #[default]
    Idle,
    Requested,
    /// The last request has failed. It is repeated for the next range.
    Failed,
}

struct Page {
    references: Vec<PulledReference>,
    end: Position,
}

impl Position {
    fn after(pulled: &PulledReference) -> Self {
        Position::After(pulled.reference.block, pulled.reference.version)
    }
}

impl<'a, S: Scope> Listing<'a, S> {
    /// A listing of the references that follow `position`.
    pub(super) fn new(sync: &'a PartitionSync<'a, S>, position: Position) -> Self {
        let mut sources = BTreeMap::new();
        for node in sync.sources.pull_nodes() {
            sources.insert(node, Source::default());
        }
        Listing { sync, position, sources, requests: FuturesUnordered::new() }
    }

    /// Waits for the next range. Returns `None` after the last one.
    pub(super) async fn next_range(&mut self) -> Result<Option<Range>, Interrupted> {
        if self.position == Position::End {
            return Ok(None);
        }
        loop {
            if let Some(end) = self.end_of_quorum() {
                return Ok(Some(self.take_range(end)));
            }
            let has_reply = self.receive().await;
            self.sync.check_view()?;
            if !has_reply {
                return Err(Interrupted::NoQuorum);
            }
        }
    }

    /// Receives further pages. It must run while a range is adopted, because a request to this node can hold the lock of
    /// a block.
    pub(super) async fn prefetch(&mut self) -> Infallible {
        while self.receive().await {}
        std::future::pending().await
    }

    /// The last position that a quorum has listed, if it follows the last range.
    fn end_of_quorum(&self) -> Option<Position> {
        let mut remaining: Vec<(Position, NodeId)> =
            (self.sources.iter().map(|(node, source)| (source.listed, *node))).collect();
        remaining.sort();
        let mut quorum = Pulling::<NodeRules>::new(self.sync.sources.pulled_sets().clone());
        let mut end = Position::End;
        while !quorum.is_complete() {
            let (listed, node) = remaining.pop()?;
            quorum.on_pulled(node, Vec::new());
            end = listed;
        }
        (end > self.position).then_some(end)
    }

    fn take_range(&mut self, end: Position) -> Range {
        let mut replies = Vec::new();
        for (node, source) in &mut self.sources {
            let is_in_range = |pulled: &mut PulledReference| Position::after(pulled) <= end;
            let references = source.references.extract_if(.., is_in_range).collect();
            // A source that has listed only a part of the range has no vote in it.
            if source.listed >= end {
                replies.push((*node, references));
            }
            if source.state == SourceState::Failed {
                source.state = SourceState::Idle;
            }
        }
        self.position = end;
        Range { replies, end }
    }

    /// Requests the pages that are due, and records one reply. Returns `false` if no request is in progress.
    async fn receive(&mut self) -> bool {
        for (node, source) in &mut self.sources {
            // A source that has fallen behind skips the ranges that were complete without it.
            let from = source.listed.max(self.position);
            let is_due = from != Position::End && source.references.len() < PREFETCH_REFERENCES;
            if is_due && source.state == SourceState::Idle {
                source.state = SourceState::Requested;
                let sync = self.sync;
                let node = *node;
                (self.requests).push(Box::pin(async move { (node, sync.pull_page(node, from).await) }));
            }
        }
        let Some((node, page)) = self.requests.next().await else {
            return false;
        };
        let source = self.sources.get_mut(&node).expect("only sources get requests");
        match page {
            Some(mut page) => {
                page.references.retain(|pulled| Position::after(pulled) > self.position);
                source.references.append(&mut page.references);
                source.listed = page.end;
                source.state = SourceState::Idle;
            }
            None => source.state = SourceState::Failed,
        }
        true
    }
}

impl<S: Scope> PartitionSync<'_, S> {
    /// The page of a source that follows `from`; `None` if the source does not return it.
    async fn pull_page(&self, node: NodeId, from: Position) -> Option<Page> {
        let after = match from {
            Position::Start => None,
            Position::After(block, version) => Some((block, version)),
            Position::End => unreachable!("no page follows the end"),
        };
        let envelope =
            self.place.envelope(Call::PullReferences { extent: self.scope.extent(), after, limit: PAGE_REFERENCES });
        let pending_reply = self.coordinator.call(node, Lane::Bulk, envelope, Payload::Nothing);
        let pending_reply = (self.coordinator.calls).transfer(node, Lane::Bulk, self.step_timeout(), pending_reply);
        let (CallReply::References { found, next }, _) = pending_reply.await? else {
            return None;
        };
        (self.coordinator.pace_background(node, encoded_bytes(&found) as u64)).await;
        let end = next.map_or(Position::End, |(block, version)| Position::After(block, version));
        (end > from).then_some(Page { references: found, end })
    }
}
