//! Describes the shards and moves of buckets for operators. A figure that the replicas do not report in time is
//! omitted.
//!
//! A [shard](trellis_spec::shard) is a range of a bucket's keys whose rows are stored in one partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::shards::ShardClient;
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::hex;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::row::{Address, BucketId, Placement};
use trellis_spec::shard::{Move, ShardId, ShardMap, Stage};

use super::{ShardError, Sharding};
use crate::common::ids::bucket_id;

/// The time that all shards of a bucket have to report their sizes.
const SIZES_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for each of the two steps of a list of moves. The status and the metrics wait for that list.
const MOVES_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of shards whose sizes are requested concurrently.
const CONCURRENT_SIZES: usize = 128;

/// The shards of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ShardReport {
    /// The shards, in key order. Each ends where the next one starts.
    pub shards: Vec<ShardSummary>,
    /// The move in progress. Null if there is none.
    #[serde(rename = "move")]
    pub moving: Option<ShardMove>,
}

/// A range of a bucket's keys whose rows are stored in one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Shard"))]
pub struct ShardSummary {
    /// The first key, inclusive. Empty for the first shard.
    pub first_key: String,
    /// The shard ID.
    pub id: String,
    /// The partition that stores the shard.
    pub partition: u16,
    /// The IDs of that partition's nodes in the latest layout.
    pub nodes: Vec<String>,
    /// The number of objects, including versions and delete markers. It is an estimate during a move.
    /// Null if no replica reported it.
    pub objects: Option<u64>,
    /// The size of the metadata and inline bodies, without blocks. Null if too few replicas reported it.
    pub row_bytes: Option<u64>,
}

/// A range of keys that is moving from one shard to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ShardMove {
    /// The current stage.
    pub stage: MoveStage,
    /// The first key of the range, inclusive.
    pub first_key: String,
    /// The end of the range, exclusive. Null if the range has no upper bound.
    pub end_key: Option<String>,
    /// The ID of the shard that the range leaves.
    pub source: String,
    /// The ID of the shard that the range enters.
    pub destination: String,
    /// The IDs of the destination's nodes in the latest layout.
    pub destination_nodes: Vec<String>,
    /// Whether the destination existed before the move.
    pub is_merge: bool,
    /// Whether the reporting node cannot reach a majority of the source or of the destination.
    pub lacks_quorum: bool,
    /// The start of the move, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The estimated size of the range's rows. For a split at a given key, this is an upper bound.
    pub estimated_bytes: u64,
    /// The size of the rows that have arrived. Null for a merge or an abandoned move, or if too few replicas reported it.
    pub copied_bytes: Option<u64>,
}

/// The stage of a move between shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum MoveStage {
    /// The source serves the range, and its rows are being copied.
    Copying,
    /// Both shards serve the range, and the rows that have changed since are being copied.
    Joint,
    /// The destination serves the range, and the source is removing its rows.
    Moved,
    /// The range stays in the source, and the destination is removing its copies.
    Abandoned,
}

/// The move in progress in one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BucketMove {
    /// The name of the bucket.
    pub bucket: String,
    /// The move.
    #[serde(rename = "move")]
    pub moving: ShardMove,
}

impl MoveStage {
    /// The name in JSON, commands and metrics.
    pub fn name(self) -> &'static str {
        match self {
            MoveStage::Copying => "copying",
            MoveStage::Joint => "joint",
            MoveStage::Moved => "moved",
            MoveStage::Abandoned => "abandoned",
        }
    }
}

impl Sharding {
    /// Describes the shards of a map, with the sizes that their replicas report within a few seconds.
    #[boxed]
    pub async fn report(&self, map: &ShardMap) -> Result<ShardReport, ShardError> {
        let layout = self.layout()?;
        let ids: Vec<ShardId> = map.shards().iter().map(|shard| shard.id).collect();
        let measured_shards = map.gates().into_iter().map(|id| (map, id)).collect();
        let sizes = self.sizes(&layout, measured_shards, SIZES_TIMEOUT);
        let (mut usage, sizes) = join(self.coordinator.usage_of_shards(&ids), sizes).await;
        if let Some(overlap) = map.current_move().and_then(|moving| moving.overlap)
            && let Some(shard_usage) = usage.get_mut(&overlap.shard)
        {
            *shard_usage = overlap.correct(*shard_usage);
        }
        let shards = map.shards().iter().map(|shard| ShardSummary {
            first_key: text(&shard.start),
            id: hex(&shard.id.0),
            partition: partition(&layout, shard.id).0,
            nodes: nodes(&layout, shard.id),
            objects: usage.get(&shard.id).map(|usage| usage.objects),
            row_bytes: sizes.get(&shard.id).copied(),
        });
        Ok(ShardReport { shards: shards.collect(), moving: self.describe_move(&layout, map, &sizes) })
    }

    /// The moves of all buckets; `None` if the buckets cannot be listed promptly. Cached maps are not enough, because a
    /// node learns of a move only when it uses the range, and need not learn that the move has finished.
    #[boxed]
    pub async fn all_moves(&self) -> Option<Vec<BucketMove>> {
        let layout = self.layout().ok()?;
        // The rows of all buckets are in one partition.
        let partition = Address::bucket(BucketId([0; 16])).placement.partition(&layout);
        if self.lacks_quorum(&layout, partition) {
            return None;
        }
        let listing = self.coordinator.env.timeout(MOVES_TIMEOUT, self.buckets.all_buckets());
        let buckets = listing.await.ok()?.ok()?;
        Some(self.moves(&buckets).await)
    }

    /// The moves of buckets whose rows have just been read.
    #[boxed]
    pub async fn moves(&self, buckets: &[BucketInfo]) -> Vec<BucketMove> {
        let mut moving = Vec::new();
        let mut moves = Vec::new();
        for bucket in buckets {
            let map = self.coordinator.shard_maps.get(bucket_id(bucket));
            if let Some(map) = map.filter(|map| map.current_move().is_some()) {
                moving.push((bucket.name.to_string(), map));
            }
        }
        let Ok(layout) = self.layout() else { return moves };
        let mut destinations = Vec::new();
        for (_, map) in &moving {
            destinations.extend(map.current_move().map(|moving| (Arc::as_ref(map), moving.destination)));
        }
        let sizes = self.sizes(&layout, destinations, MOVES_TIMEOUT).await;
        for (bucket, map) in moving {
            let description = self.describe_move(&layout, &map, &sizes);
            moves.extend(description.map(|moving| BucketMove { bucket, moving }));
        }
        moves
    }

    /// The sizes that arrive within the timeout. Shards without a quorum are skipped, so that they do not delay the
    /// others.
    async fn sizes(
        &self,
        layout: &Layout,
        shards: Vec<(&ShardMap, ShardId)>,
        timeout: Duration,
    ) -> BTreeMap<ShardId, u64> {
        let mut requests = Vec::new();
        for (map, id) in shards {
            if !self.lacks_quorum(layout, partition(layout, id)) {
                let client = ShardClient::new(&self.coordinator, map);
                requests.push(async move { Some((id, client.size(id).await.ok()?)) });
            }
        }
        let mut responses = stream::iter(requests).buffer_unordered(CONCURRENT_SIZES);
        let mut sizes = BTreeMap::new();
        let collect = async {
            while let Some(size) = responses.next().await {
                sizes.extend(size);
            }
        };
        let _ = self.coordinator.env.timeout(timeout, collect).await;
        sizes
    }

    fn describe_move(&self, layout: &Layout, map: &ShardMap, sizes: &BTreeMap<ShardId, u64>) -> Option<ShardMove> {
        let moving = map.current_move()?;
        let is_merge = is_merge(map, moving);
        let lacks_quorum = |shard| self.lacks_quorum(layout, partition(layout, shard));
        let copied_bytes = sizes.get(&moving.destination).copied();
        Some(ShardMove {
            stage: match moving.stage {
                Stage::Copying => MoveStage::Copying,
                Stage::Joint => MoveStage::Joint,
                Stage::Moved => MoveStage::Moved,
                Stage::Abandoned => MoveStage::Abandoned,
            },
            first_key: text(&moving.keys.from),
            end_key: moving.keys.to.as_deref().map(text),
            source: hex(&moving.source.0),
            destination: hex(&moving.destination.0),
            destination_nodes: nodes(layout, moving.destination),
            is_merge,
            lacks_quorum: lacks_quorum(moving.source) || lacks_quorum(moving.destination),
            started_ms: moving.started_ms,
            estimated_bytes: moving.bytes,
            copied_bytes: copied_bytes.filter(|_| !is_merge && moving.stage != Stage::Abandoned),
        })
    }

    /// Whether this node has lost contact with too many of a partition's replicas for a majority.
    fn lacks_quorum(&self, layout: &Layout, partition: Partition) -> bool {
        let replicas = layout.replicas(partition);
        let contact = &self.coordinator.replica.repairs().contact;
        contact.unreachable(|node| replicas.contains(&node)).len() * 2 >= replicas.len()
    }
}

/// Whether the move's destination existed before the move. The map lists a newly created destination only once the
/// range has moved, and its creation time then equals the start time of the move.
fn is_merge(map: &ShardMap, moving: &Move) -> bool {
    let destination = map.shards().iter().find(|shard| shard.id == moving.destination);
    destination.is_some_and(|shard| moving.stage.is_open() || shard.created_ms != moving.started_ms)
}

fn partition(layout: &Layout, shard: ShardId) -> Partition {
    Placement::Index(shard, 0).partition(layout)
}

fn nodes(layout: &Layout, shard: ShardId) -> Vec<String> {
    let replicas = layout.replicas(partition(layout, shard)).into_iter();
    let members = replicas.filter_map(|node| layout.member(node));
    members.map(|member| NodeName::of(member).to_string()).collect()
}

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}
