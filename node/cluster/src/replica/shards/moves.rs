//! Serves the requests of a *mover*: a node that plans or drives the move of a key range to another shard.

use tokio::task::yield_now;
use trellis_spec::layout::{LayoutVersion, Partition, Pulled};
use trellis_spec::peer::CallReply;
use trellis_spec::register::{Accepted, Fetch};
use trellis_spec::replica::CopyOutcome;
use trellis_spec::row::{Row, RowKey};
use trellis_spec::shard::{CopyResult, Request, Response};
use trellis_storage::Position;

use super::ShardReplica;
use super::lost::declares_lost;
use crate::common::keyspace::PartitionEpoch;
use crate::replica::cells::Range;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::wire::encode;

/// A response to `Fetch` ends before it exceeds this size, unless it has only one row.
const FETCHED_MAX_BYTES: usize = 768 << 10;
/// Other tasks run after this many rows have been copied.
const COPIES_PER_YIELD: usize = 32;

impl ShardReplica<'_> {
    pub(in crate::replica) async fn serve_move(
        &self,
        context: RequestContext,
        request: Request,
    ) -> Result<CallReply, ReplicaError> {
        let epoch = match self.replica.admit(context) {
            Ok(admitted) => PartitionEpoch::of(&admitted),
            // A former owner can supply bodies, because the caller accepts only the value that a majority has reported.
            Err(rejection) if rejection.is_not_owner() && matches!(request, Request::Fetch(_)) => {
                self.former_epoch(context.partition)?.ok_or(rejection)?
            }
            Err(rejection) => return Err(rejection),
        };
        let response = match (request, context.fence) {
            (Request::Watermark, Some((shard, _))) => {
                self.check_fence(context, epoch, shard)?;
                let watermark = self.replica.cells.watermark(epoch)?;
                self.replica.durable(watermark.written_at).await?;
                self.replica.rows().copies_durable().await?;
                Response::Watermark(watermark.value.unwrap_or_default())
            }
            (Request::Pull { from, to }, Some(_)) => {
                Response::Pulled(self.pull_range(context, epoch, &from, &to).await?)
            }
            (Request::Copy(rows), Some(_)) => Response::Copied(self.copy_rows(context, &rows).await?),
            (Request::IsClean, Some((shard, _))) => {
                let fence = self.fence(epoch, shard)?;
                Response::IsClean(fence.is_some_and(|fence| self.is_clean(epoch, &fence)))
            }
            (Request::Watermark | Request::Pull { .. } | Request::Copy(_) | Request::IsClean, None) => {
                return Ok(CallReply::Failed);
            }
            (Request::Fetch(keys), _) => {
                let _permit = self.replica.repairs.disk_share.immediate_permit(&self.replica.env);
                Response::Rows(self.fetch_full_rows(epoch, &keys).await?)
            }
            (Request::Size(shard), _) => Response::Size(self.table_sizes(context, shard).await?.values().sum()),
            (Request::Cut { shard, keys, upper_permille }, _) => {
                Response::Cut(self.find_cut(context, shard, &keys, upper_permille).await?)
            }
            (Request::Wake, _) => {
                self.replica.shards.requested_moves.changed();
                Response::Awake
            }
        };
        Ok(CallReply::Move(response))
    }

    /// The epoch in which this node still has rows of a partition that it has left.
    fn former_epoch(&self, partition: Partition) -> Result<Option<PartitionEpoch>, ReplicaError> {
        let entered = LayoutVersion::default();
        let next = self.replica.cells.next_epoch(PartitionEpoch { partition, entered })?;
        Ok(next.filter(|epoch| epoch.partition == partition))
    }

    /// Reads a page of rows for the mover. The request's fence was stored under the partition's lock, so the page shows
    /// every change under an older one.
    async fn pull_range(
        &self,
        context: RequestContext,
        epoch: PartitionEpoch,
        from: &[u8],
        to: &[u8],
    ) -> Result<Pulled<RowKey, Row>, ReplicaError> {
        let limit = self.replica.limits.scan_max_rows;
        let max_bytes = self.replica.limits.scan_max_bytes;
        let read_page = |limit| {
            let range = self.replica.cells.scan(epoch, from, Some(to), limit, max_bytes)?;
            let watermark = self.replica.cells.watermark(epoch)?;
            // Under a newer view or fence, the rows may have been removed during the scan.
            self.replica.admit(context)?;
            self.check_row_fence(context, epoch, from)?;
            Ok((range, watermark))
        };
        let (range, watermark) = self.replica.serve_page(limit, read_page).await?;
        self.replica.durable(range.written_at.max(watermark.written_at)).await?;
        let Range { cells: rows, bound } = range.value;
        let watermark = watermark.value.unwrap_or_default();
        Ok(Pulled { rows, bound, watermark })
    }

    async fn copy_rows(
        &self,
        context: RequestContext,
        rows: &[(RowKey, Accepted<Row>)],
    ) -> Result<Vec<CopyResult>, ReplicaError> {
        let mut results = Vec::with_capacity(rows.len());
        for chunk in rows.chunks(COPIES_PER_YIELD) {
            for (key, accepted) in chunk {
                results.push(match self.replica.rows().copy(context, key, accepted).await? {
                    CopyOutcome::AlreadyStored | CopyOutcome::Stored => CopyResult::Stored,
                    CopyOutcome::NeedsBody if declares_lost(context, rows) => {
                        self.merge_without_body(context, key, accepted).await?;
                        CopyResult::Stored
                    }
                    CopyOutcome::NeedsBody => CopyResult::NeedsBody,
                    CopyOutcome::Promised(_) => CopyResult::Promised,
                });
            }
            yield_now().await;
        }
        self.replica.rows().copies_durable().await?;
        Ok(results)
    }

    /// Reads rows with their inline bodies. A corrupt row is returned as missing, and the caller tries another replica.
    async fn fetch_full_rows(
        &self,
        epoch: PartitionEpoch,
        keys: &[RowKey],
    ) -> Result<Vec<Option<Accepted<Row>>>, ReplicaError> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut written_at = Position::default();
        for key in keys {
            let accepted = match self.replica.read(|| self.replica.cells.load(epoch, key, Fetch::Full)).await {
                Err(error) if error.is_corrupt() => None,
                loaded => {
                    let loaded = loaded?;
                    written_at = loaded.written_at.max(written_at);
                    loaded.value.accepted
                }
            };
            bytes += encode(&accepted).len();
            if bytes > FETCHED_MAX_BYTES && !rows.is_empty() {
                break;
            }
            rows.push(accepted);
        }
        self.replica.durable(written_at).await?;
        Ok(rows)
    }
}
