//! Metrics for the usage, the quota and the shards of each bucket. Every node reports all buckets. A *move* is the transfer of a
//! key range when shards are split or merged.

use futures_util::future::join;
use prometheus_client::encoding::EncodeLabelSet;
use trellis_cluster::Usage;
use trellis_s3api::settings::quota::Quota;
use trellis_store::{BucketMove, ShardMove};

use super::gauges::Gauges;
use crate::AdminContext;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct BucketLabels {
    bucket: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct MoveLabels {
    bucket: String,
    stage: &'static str,
}

/// The figures of all buckets, by name.
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct BucketFigures {
    /// A bucket is omitted if no replica reports its usage.
    usage: Vec<(String, Usage)>,
    /// A bucket is omitted if its settings cannot be read.
    quotas: Vec<(String, Quota)>,
    shards: Vec<(String, u64)>,
    moves: Vec<BucketMove>,
}

pub(super) async fn collect_figures(context: &AdminContext) -> BucketFigures {
    let store = context.store();
    let listed = store.buckets.buckets_with_quotas().await.unwrap_or_default();
    let quotas = listed.iter().filter_map(|(bucket, quota)| Some((bucket.name.to_string(), (*quota)?))).collect();
    let buckets: Vec<_> = listed.into_iter().map(|(bucket, _)| bucket).collect();
    let (usage, moves) = join(store.buckets.usage(&buckets), store.sharding.moves(&buckets)).await;
    let usage = buckets.iter().filter_map(|bucket| Some((bucket.name.to_string(), *usage.get(&bucket.id)?)));
    let shards = buckets.iter().map(|bucket| {
        let count = store.cached_shard_map(bucket).shards().len();
        (bucket.name.to_string(), count as u64)
    });
    BucketFigures { usage: usage.collect(), quotas, shards: shards.collect(), moves }
}

pub(super) fn register(gauges: &mut Gauges<'_>, buckets: &BucketFigures) {
    register_usage(gauges, &buckets.usage);
    register_quotas(gauges, &buckets.quotas);
    register_shards(gauges, &buckets.shards, &buckets.moves);
}

fn register_quotas(gauges: &mut Gauges<'_>, quotas: &[(String, Quota)]) {
    let samples = |limit: fn(&Quota) -> Option<u64>| {
        quotas.iter().filter_map(move |(name, quota)| Some((BucketLabels { bucket: name.clone() }, limit(quota)?)))
    };
    gauges.gauge_family(
        "bucket_quota_objects",
        "Number of objects that the quota of a bucket allows; omitted without a limit",
        samples(|quota| quota.objects),
    );
    gauges.gauge_family(
        "bucket_quota_bytes",
        "Size that the quota of a bucket allows; omitted without a limit",
        samples(|quota| quota.bytes),
    );
}

fn register_shards(gauges: &mut Gauges<'_>, shards: &[(String, u64)], moves: &[BucketMove]) {
    let labels = |bucket: &str| BucketLabels { bucket: bucket.to_owned() };
    let counts = shards.iter().map(|(bucket, count)| (labels(bucket), *count));
    gauges.gauge_family("bucket_shards", "Number of shards of a bucket", counts);
    let stages = moves.iter().map(|BucketMove { bucket, moving }| {
        let bucket = bucket.clone();
        let stage = moving.stage.name();
        (MoveLabels { bucket, stage }, 1)
    });
    gauges.gauge_family(
        "bucket_move_in_progress",
        "1 for the current stage of a move between shards: `copying`, `joint`, `moved` or `abandoned`",
        stages,
    );
    let samples = |value_of: fn(&ShardMove) -> Option<u64>| {
        moves.iter().filter_map(move |bucket_move| Some((labels(&bucket_move.bucket), value_of(&bucket_move.moving)?)))
    };
    gauges.gauge_family(
        "bucket_move_started_timestamp_seconds",
        "Time at which the move started",
        samples(|moving| Some(moving.started_ms / 1000)),
    );
    gauges.gauge_family(
        "bucket_move_estimated_bytes",
        "Estimated size of the rows to move",
        samples(|moving| Some(moving.estimated_bytes)),
    );
    gauges.gauge_family(
        "bucket_move_copied_bytes",
        "Size of the rows that have arrived in the new shard; omitted for a merge",
        samples(|moving| moving.copied_bytes),
    );
}

fn register_usage(gauges: &mut Gauges<'_>, buckets: &[(String, Usage)]) {
    let samples = |count: fn(&Usage) -> u64| {
        buckets.iter().map(move |(name, usage)| {
            let bucket = name.clone();
            (BucketLabels { bucket }, count(usage))
        })
    };
    gauges.gauge_family("bucket_objects", "Number of objects in a bucket", samples(|usage| usage.objects));
    gauges.gauge_family("bucket_bytes", "Total size of the objects in a bucket", samples(|usage| usage.bytes));
    let help = "Number of incomplete multipart uploads in a bucket";
    gauges.gauge_family("bucket_unfinished_uploads", help, samples(|usage| usage.uploads));
}
