//! The versioning state of a bucket, as requests need it, and its changes ([`trellis_spec::gate`]).

use std::time::Duration;

use trellis_cluster::in_use;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::lock::Mode;
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::versioning::Versioning;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::row::{BucketId, BucketState};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::lock;

use super::{Buckets, CachedBucket, StoredBucket};

/// How long a request may rely on a cached entry that shows no versioning. If the entry is stale, the replicas' gates
/// reveal that.
const UNVERSIONED_MAX_AGE: Duration = Duration::from_secs(60);

/// The state of a bucket that has, or has had, versioning.
#[derive(Debug, Clone, Copy)]
pub struct VersionedBucket {
    /// The gate that requests send to the replicas, so that a replica with an older gate can adopt it.
    pub gate: GateState,
    pub(crate) has_object_lock: bool,
    pub default_retention: Option<lock::DefaultRetention>,
}

impl VersionedBucket {
    pub(super) fn of(stored: &StoredBucket) -> Option<Self> {
        let settings = &stored.row.settings;
        let is_active = stored.row.bucket.state == BucketState::Active;
        let gate = GateState {
            gate: Some(open_gate(settings)).filter(|gate| gate.is_versioned())?,
            // During a deletion, this open gate contradicts the bucket's row. With the lowest ballot, no replica adopts
            // it.
            ballot: if is_active { stored.ballot } else { Stamp::ZERO },
        };
        let object_lock = settings.object_lock();
        let default = object_lock.and_then(|lock| lock.default_retention);
        Some(VersionedBucket {
            gate,
            has_object_lock: object_lock.is_some(),
            default_retention: default.map(|default| lock::DefaultRetention {
                mode: stored_mode(default.mode),
                period_ms: default.period_ms(),
            }),
        })
    }

    /// Whether writes replace the null version.
    pub(crate) fn is_suspended(self) -> bool {
        self.gate.gate == Gate::Suspended
    }
}

/// A retention mode as rows store it.
pub(crate) fn stored_mode(mode: Mode) -> lock::Mode {
    match mode {
        Mode::Governance => lock::Mode::Governance,
        Mode::Compliance => lock::Mode::Compliance,
    }
}

/// The gate of an active bucket with these settings.
pub(super) fn open_gate(settings: &Settings) -> Gate {
    match settings.versioning() {
        Versioning::Unversioned => Gate::Open,
        Versioning::Enabled => Gate::Enabled,
        Versioning::Suspended => Gate::Suspended,
    }
}

impl Buckets {
    /// The bucket's versioning state according to the cache; `None` if it has never had versioning.
    pub async fn versioning(&self, bucket: &BucketInfo) -> Result<Option<VersionedBucket>, StoreError> {
        let state_of = |cached: &CachedBucket| (cached.info.id == bucket.id).then_some(cached.versioned);
        let ttl = Duration::from_millis(self.coordinator.limits.metadata_cache_ttl_ms);
        match self.cache.peek(&bucket.name, state_of) {
            Some((Some(None), age)) if age < UNVERSIONED_MAX_AGE => Ok(None),
            Some((Some(versioned), age)) if age < ttl => Ok(versioned),
            Some(_) | None => {
                let cached = Box::pin(self.find_cached(&bucket.name)).await?;
                state_of(&cached).ok_or(StoreError::NoSuchBucket)
            }
        }
    }

    /// The bucket's versioning state according to a quorum.
    pub(crate) async fn versioning_uncached(&self, bucket: &BucketInfo) -> Result<Option<VersionedBucket>, StoreError> {
        self.cache.remove(&bucket.name);
        self.versioning(bucket).await
    }

    /// Completes a change of versioning or Object Lock that the bucket's row recorded under `ballot`. When this
    /// returns, no node starts a request with the previous state.
    pub(super) async fn publish_versioning(&self, id: BucketId, gate: Gate, ballot: Stamp) {
        let limits = &self.coordinator.limits;
        let cache_expiry = self.coordinator.env.clock.sleep(Duration::from_millis(limits.metadata_cache_ttl_ms));
        // Replicas that miss this write adopt the gate from the next versioned request.
        if let Err(error) = self.set_gate(id, gate, ballot).await {
            tracing::debug!(%error, "failed to write the gate of a versioned bucket");
        }
        if self.has_peers() {
            cache_expiry.await;
        }
    }

    pub(super) fn has_peers(&self) -> bool {
        let layouts = self.coordinator.layouts().now();
        let members = in_use(&layouts.peer.knowledge).flat_map(|layout| &layout.members);
        let mut nodes = members.map(|member| member.id).chain(self.coordinator.calls.known_nodes());
        nodes.any(|node| node != layouts.peer.me)
    }
}
