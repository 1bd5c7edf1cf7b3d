//! Sends the requests that plan and drive the move of a key range to the replicas of a shard.
//!
//! A *cut* is a key at which a shard can be split, and a row has *departed* once its range has moved.

use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_locks::Mutex;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::shard::{Cut, Fence, Header, Request, Response, ShardId, ShardMap};
use trellis_spec::stamp::Stamp;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::poll::Replies;
use crate::coordinator::routing::place::{Place, Spread};
use crate::coordinator::rows::operations::ClusterError;

/// The search for a cut reads the metadata of an entire shard.
const CUT_TIMEOUT: Duration = Duration::from_secs(900);
/// The number of shards whose sizes are requested concurrently.
const CONCURRENT_SIZES: usize = 16;

/// Requests to the shards of one bucket, under one version of its map.
#[derive(Clone, Copy)]
pub struct ShardClient<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) map: &'a ShardMap,
    /// Fences that requests carry instead of those of the map.
    fences: &'a [Fence],
    /// The newest forced layout when the client was created. A later one may have rolled back the map.
    forced: LayoutVersion,
}

/// The responses of at least a quorum, all under one view.
pub(super) struct Responses {
    pub(super) sets: ReplicaSets,
    pub(super) by_node: Replies<Response>,
}

impl<'a> ShardClient<'a> {
    pub fn new(coordinator: &'a Coordinator, map: &'a ShardMap) -> Self {
        let fences = &[];
        let forced = coordinator.recovery.now().forced;
        ShardClient { coordinator, map, fences, forced }
    }

    /// A client that addresses shards under their *frozen* fences, which reject all clients, during a rebuild of the
    /// map.
    pub(crate) fn with_fences(self, fences: &'a [Fence]) -> Self {
        ShardClient { fences, ..self }
    }

    /// The same client, whose requests carry the purge watermark and the gate of another map.
    pub(super) fn with_map(self, map: &'a ShardMap) -> Self {
        ShardClient { map, ..self }
    }

    /// Stores a shard's fence on a quorum, and returns the highest purge watermark of those replicas.
    pub async fn fence(self, shard: ShardId) -> Result<Stamp, ClusterError> {
        let mut highest = Stamp::ZERO;
        for response in self.send_fenced(shard, Request::Watermark).await?.by_node.into_values() {
            let Response::Watermark(watermark) = response else {
                return Err(ClusterError::NoQuorum);
            };
            highest = highest.max(watermark);
        }
        Ok(highest)
    }

    /// Whether a quorum has removed the rows that have departed from a shard.
    pub async fn is_clean(self, shard: ShardId) -> Result<bool, ClusterError> {
        let Responses { sets, by_node } = self.send_fenced(shard, Request::IsClean).await?;
        Ok(sets.has_quorum(|node| by_node.get(&node) == Some(&Response::IsClean(true))))
    }

    /// The size of a shard's rows. It is the median, because a replica may be missing rows or still have departed ones.
    pub async fn size(self, shard: ShardId) -> Result<u64, ClusterError> {
        let mut sizes = Vec::new();
        for response in self.send(shard, None, Request::Size(shard)).await?.by_node.into_values() {
            if let Response::Size(size) = response {
                sizes.push(size);
            }
        }
        sizes.sort_unstable();
        let median = sizes.get(sizes.len().saturating_sub(1) / 2);
        median.copied().ok_or(ClusterError::NoQuorum)
    }

    /// The sizes of all shards, in key order.
    #[boxed]
    pub async fn sizes(&self) -> Result<Vec<u64>, ClusterError> {
        let sizes: Vec<_> = self.map.shards().iter().map(|shard| self.size(shard.id)).collect();
        stream::iter(sizes).buffered(CONCURRENT_SIZES).try_collect().await
    }

    /// Queries one replica for where to split the shard at `index`. Returns `None` if the shard has fewer than two
    /// keys.
    #[boxed]
    pub async fn cut(&self, index: usize, upper_permille: u16) -> Result<Option<Cut>, ClusterError> {
        let coordinator = self.coordinator;
        let shard = self.map.shards()[index].id;
        // A replica that has just responded is unlikely to use up the long timeout.
        let responsive = self.send(shard, None, Request::Size(shard)).await?.by_node;
        let mut replicas: Vec<_> = responsive.into_iter().collect();
        replicas.sort_by(|(_, left), (_, right)| right.cmp(left));
        let place = coordinator.place_shard(shard, Spread::Majorities);
        for (node, _) in replicas {
            let request = Request::Cut { shard, keys: self.map.span(index), upper_permille };
            let call = coordinator.call_member(&place, node, Lane::Bulk, Call::Move(request));
            let reply = tokio::select! {
                biased;
                result = coordinator.env.timeout(CUT_TIMEOUT, call) => result.ok(),
                () = self.until_absent(node) => None,
            };
            if let Some((CallReply::Move(Response::Cut(cut)), _)) = reply {
                return Ok(cut);
            }
        }
        Err(ClusterError::NoQuorum)
    }

    async fn until_absent(self, node: NodeId) {
        let coordinator = self.coordinator;
        let contact = &self.coordinator.replica.repairs().contact;
        let interval = Duration::from_millis(coordinator.limits.request_deadline_ms);
        loop {
            coordinator.env.clock.sleep(interval).await;
            if !contact.unreachable(|peer| peer == node).is_empty() {
                return;
            }
        }
    }

    /// Makes the nodes that are responsible for the bucket start its move now, rather than in their next round.
    pub async fn wake(self) -> Result<(), ClusterError> {
        // The request carries the fence, because the nodes find the buckets that they are responsible for by their
        // fences.
        self.send_fenced(self.map.bucket(), Request::Wake).await.map(drop)
    }

    pub(super) async fn send_fenced(self, shard: ShardId, request: Request) -> Result<Responses, ClusterError> {
        let mut header = self.map.header::<NodeRules>(shard);
        if let Some(fence) = self.fences.iter().find(|fence| fence.shard == shard) {
            header.fence = fence.clone();
        }
        self.send(shard, Some(header), request).await
    }

    /// Sends a request to all replicas of a shard, and repeats it if the view changes.
    #[boxed]
    async fn send(&self, shard: ShardId, header: Option<Header>, request: Request) -> Result<Responses, ClusterError> {
        let coordinator = self.coordinator;
        loop {
            let mut place = coordinator.place_shard(shard, Spread::Majorities);
            if !coordinator.recovery.now().trusts_cache::<NodeRules>(self.forced) {
                return Err(ClusterError::NoQuorum);
            }
            if let Some(header) = &header {
                place = place.with_header(header.clone());
            }
            match self.send_at(&place, &request).await {
                Ok(by_node) => {
                    let sets = place.sets;
                    return Ok(Responses { sets, by_node });
                }
                Err(_) if coordinator.changed_place(&place).is_some() => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn send_at(self, place: &Place, request: &Request) -> Result<Replies<Response>, ClusterError> {
        let coordinator = self.coordinator;
        let members = place.sets.members();
        let timeout = Duration::from_millis(coordinator.limits.block_deadline_ms);
        let replied = &Mutex::new(Vec::new());
        let mut calls = FuturesUnordered::new();
        for &node in &members {
            let pending_reply = coordinator.call_member(place, node, Lane::Bulk, Call::Move(request.clone()));
            let pending_reply = coordinator.calls.transfer(node, Lane::Bulk, timeout, pending_reply);
            calls.push(async move {
                let reply = pending_reply.await.map_or(CallReply::Failed, |(reply, _)| reply);
                replied.lock().push(node);
                (node, reply)
            });
        }
        let mut responses = Replies::new();
        let mut failure = ClusterError::NoQuorum;
        while !place.sets.has_quorum(|node| responses.contains_key(&node)) {
            let (node, reply) = calls.next().await.ok_or(failure)?;
            if let CallReply::Move(response) = reply {
                responses.insert(node, response);
            } else if reply == CallReply::Full {
                failure = ClusterError::Full;
            } else if matches!(reply, CallReply::Resharded { .. }) || coordinator.changed_place(place).is_some() {
                return Err(ClusterError::NoQuorum);
            }
        }
        // Waits briefly for the other replicas too, because repairs would otherwise have to copy most rows to them.
        let contact = &coordinator.replica.repairs().contact;
        let absent = contact.unreachable(|node| members.contains(&node) && !responses.contains_key(&node));
        let is_copying = |node: NodeId| {
            let replied = replied.lock();
            matches!(request, Request::Copy(_)) && !replied.contains(&node)
        };
        let timer = coordinator.straggler_timer(place);
        let mut straggler_timeout = (coordinator.calls).extend_while_transferring(timer, members.clone(), is_copying);
        while calls.len() > absent.len() {
            tokio::select! {
                biased;
                Some((node, reply)) = calls.next() => if let CallReply::Move(response) = reply {
                    responses.insert(node, response);
                },
                () = &mut straggler_timeout => break,
            }
        }
        Ok(responses)
    }
}
