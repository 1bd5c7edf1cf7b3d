//! Helpers that all parts of the store share, and that need only the coordinator.

use trellis_cluster::{Coordinator, Found, Target, Workers};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_spec::listing::ReplyFilter;
use trellis_spec::register::{Fetch, OpId};
use trellis_spec::row::{Address, Placement, Row, RowKey, VersionId, successor};

use super::ids::bucket_id;
use crate::{read_failed, write_failed};

/// The configured minimum rate of an upload applies to links of at least this speed. On a slower link it is lower in
/// proportion, so that the same number of uploads can share the link.
const REFERENCE_LINK_BYTES_PER_S: u64 = 2 << 20;
/// Uploads up to this size get the minimum timeout, which is long enough for them on any supported link.
const SMALL_UPLOAD_MAX_BYTES: u64 = 4 << 20;

/// Identifiers, times and background tasks, as the store uses them.
pub trait CoordinatorExt {
    /// A random operation ID, for an operation that is not retried under the same ID.
    fn fresh_op(&self) -> OpId;

    /// Reads a row from a quorum, without its inline body.
    fn read_head(&self, target: &Target) -> impl Future<Output = Result<Found, StoreError>> + Send;

    /// A random version ID.
    fn fresh_version(&self) -> VersionId;

    /// Milliseconds since the Unix epoch, by this node's clock. Never used for ordering, or for anything irreversible.
    fn now_ms(&self) -> u64;

    /// The current time in milliseconds, for deciding whether an irreversible action is [due](trellis_spec::date).
    fn due_ms(&self) -> u64;

    /// The deadline for proposing a row whose blocks are stored from now on. After it, the blocks may be collected
    /// unless the row refers to them. An earlier deadline lets the space be reclaimed sooner after an overwrite, so a
    /// body that is known to be small gets a short one.
    fn until_us(&self, size: Option<u64>) -> u64;

    /// The time that a body of this size may take, in seconds. Other nodes never compute it for this node's uploads:
    /// each block reference carries its deadline, so nodes with different rates can share a cluster.
    fn upload_timeout_s(&self, size: Option<u64>) -> u64;

    /// Refreshes a cache entry in the background. Errors are ignored: a request repeats the lookup and reports them.
    fn spawn_refresh(&self, name: &'static str, lookup: impl Future<Output = Result<(), StoreError>> + Send + 'static);

    /// The progress of this node's background workers, for `trellis worker list`.
    fn worker_progress(&self) -> &Workers;
}

impl CoordinatorExt for Coordinator {
    async fn read_head(&self, target: &Target) -> Result<Found, StoreError> {
        self.read_row(target, Fetch::Metadata).await.map_err(read_failed)
    }
    fn fresh_op(&self) -> OpId {
        OpId(self.env.random_id())
    }

    fn fresh_version(&self) -> VersionId {
        VersionId(self.env.random_id())
    }

    fn now_ms(&self) -> u64 {
        self.env.clock.wall_us() / 1000
    }

    fn due_ms(&self) -> u64 {
        self.due_us() / 1000
    }

    fn until_us(&self, size: Option<u64>) -> u64 {
        let timeout_us = self.upload_timeout_s(size).saturating_mul(1_000_000);
        // Start from the latest plausible time, because other nodes' clocks, and therefore the ballot of the row, may
        // be ahead.
        self.latest_us().saturating_add(timeout_us)
    }

    fn upload_timeout_s(&self, size: Option<u64>) -> u64 {
        let limits = &self.limits;
        let transfer_s = |bytes: u64| {
            let seconds = (bytes >> 10) / limits.upload_min_rate_kib_s.max(1);
            let link_rate = (bytes > SMALL_UPLOAD_MAX_BYTES).then(|| self.calls.slowest_rate()).flatten();
            let slowdown = link_rate.map_or(1, |rate| (REFERENCE_LINK_BYTES_PER_S / rate.max(1)).max(1));
            seconds.saturating_mul(slowdown)
        };
        let needed_s = size.map(|bytes| limits.upload_timeout_min_s.saturating_add(transfer_s(bytes)));
        needed_s.map_or(limits.upload_timeout_max_s, |needed| needed.min(limits.upload_timeout_max_s))
    }

    fn spawn_refresh(&self, name: &'static str, lookup: impl Future<Output = Result<(), StoreError>> + Send + 'static) {
        let lookup = async move { drop(lookup.await) };
        self.env.spawner.spawn(name, Box::pin(lookup));
    }

    fn worker_progress(&self) -> &Workers {
        &self.replica.repairs().workers
    }
}

/// The [deadline](CoordinatorExt::until_us) for proposing this row, extended if the time of its ballot is in the
/// future. Fails if this node's clock may be wrong, because blocks with a deadline from that clock might never be
/// collected.
#[boxed]
pub(crate) async fn deadline_for<'a>(
    coordinator: &'a Coordinator,
    row: &'a Address,
    size: Option<u64>,
) -> Result<u64, StoreError> {
    coordinator.check_clock().await.map_err(write_failed)?;
    let until_us = coordinator.until_us(size);
    Ok(until_us.saturating_add(coordinator.deadline_extension_us(row).await))
}

/// All live rows of a table of the system partition.
pub(crate) async fn system_table(coordinator: &Coordinator, prefix: &[u8]) -> Result<Vec<(RowKey, Row)>, StoreError> {
    read_table(coordinator, prefix, prefix.starts_with(b"b")).await
}

/// The table of buckets without the deleted ones, whose rows are kept for ever.
pub(crate) async fn existing_buckets(coordinator: &Coordinator) -> Result<Vec<(RowKey, Row)>, StoreError> {
    read_table(coordinator, b"b", false).await
}

async fn read_table(
    coordinator: &Coordinator,
    prefix: &[u8],
    needs_deleted_buckets: bool,
) -> Result<Vec<(RowKey, Row)>, StoreError> {
    let to = successor(prefix).expect("table tags are below 0xff");
    let mut from = prefix.to_vec();
    let mut rows = Vec::new();
    loop {
        let span = coordinator.span(Placement::System, from, to.clone());
        let listing = if needs_deleted_buckets {
            coordinator.list_rows(&span, ReplyFilter::All)
        } else {
            coordinator.list_live_rows(&span)
        };
        let listing = listing.await.map_err(read_failed)?;
        rows.extend(listing.page.live().map(|(key, row)| (key.clone(), row.clone())));
        match listing.page.bound {
            Some(bound) => from = bound,
            None => return Ok(rows),
        }
    }
}

/// Waits briefly until the buckets have been reconciled with the data that survived a forced layout. Nothing may be
/// deleted before that.
pub(crate) async fn require_reconciled(coordinator: &Coordinator) -> Result<(), StoreError> {
    coordinator.await_reconciliation().await.map_err(|_| unreconciled_error())
}

/// Like [`require_reconciled`] for a write to a bucket, but waits only if the write could reach the wrong shard.
pub(crate) async fn require_writable(coordinator: &Coordinator, bucket: &BucketInfo) -> Result<(), StoreError> {
    let result = coordinator.await_writable(bucket_id(bucket)).await;
    result.map_err(|_| unreconciled_error())
}

fn unreconciled_error() -> StoreError {
    let message = "buckets are being reconciled after a forced layout; `trellis status` shows the progress";
    StoreError::Unavailable(message.to_owned())
}
