//! Requests that convert a block between copies and [shares](trellis_spec::share), and that read its fragments.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::layout::{LayoutMark, Partition, View};
use trellis_spec::peer::CallReply;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_spec::share::Fragment;
use trellis_storage::{Block, BlocksError, Position, WriteAdmission};

use super::fencing::{ReplicaError, RequestContext};
use super::serve::Serve;
use super::{Replica, ReplyWithBody};
use crate::blocks::block_store::BlockStoreError;
use crate::blocks::conversions::SettingsHash;
use crate::inventory::conversion::ConversionReport;
use crate::inventory::disk_share::DiskPermit;
use crate::permit::{Permit, Removal};
use crate::wire::encode;

/// The body of [`CallReply::NeedData`] from a replica that has no copy, but has verified its share.
pub(crate) const HAS_SHARE: &[u8] = b"share";

/// The timeout of a request that changes files, in block timeouts. The owner may wait for its share of disk time.
pub(crate) const CHANGE_TIMEOUTS: u32 = 4;

/// A [`ShareRequest`] about one block, with the fields that epoch fencing checks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ShareCall {
    pub(crate) partition: Partition,
    pub(crate) view: View,
    pub(crate) newest: LayoutMark,
    pub(crate) block: BlockName,
    pub(crate) request: ShareRequest,
}

/// The reply to a fetch is [`CallReply::Block`] or [`CallReply::NoBlock`]. Other requests succeed with
/// [`CallReply::Stored`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ShareRequest {
    /// Returns the file of a fragment.
    FetchFile(Fragment),
    /// Returns a range of a fragment.
    FetchRange { block_bytes: u32, fragment: Fragment, within: Range<u32> },
    /// Returns the [`BlockState`](crate::blocks::block_store::BlockState).
    Inspect,
    /// Persists the share for these references, and returns the hashes of all fragments.
    Cut(Vec<BlockReference>),
    /// Deletes everything but the share.
    Trim(Trim),
    /// Deletes the fragments of a conversion that has failed.
    Undo,
    /// Stores the copy in the body of the message, if the block is referenced.
    Restore,
    /// Reports that the redundancy of a bucket has changed. The block and the view are ignored.
    SettingsChanged,
    /// Fails with [`CallReply::Full`] if the node has no space for new rows. The block and the view are ignored.
    CheckSpace,
    /// Reports that the sender has regained space or data, so that failed repairs may succeed. The block and the view are
    /// ignored.
    Improved,
}

/// The references and the settings by which the requester has chosen a block for a trim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Trim {
    listed: Vec<BlockReference>,
    settings: SettingsHash,
}

impl Trim {
    pub(crate) fn new(
        permit: &Permit,
        partition: Partition,
        view: View,
        listed: Vec<BlockReference>,
        settings: SettingsHash,
    ) -> Self {
        permit.assert_for(Removal::Pieces(partition, view));
        Trim { listed, settings }
    }
}

/// Shows that a request to change the files of a block has passed epoch fencing. Only this module can create one, so a
/// job cannot change them without such a request.
pub(crate) struct AdmittedChange<'a> {
    _disk: DiskPermit<'a>,
}

impl Serve for (ShareCall, Bytes) {
    async fn serve(self, replica: &Replica) -> Option<ReplyWithBody> {
        let (call, body) = self;
        Some(replica.serve_share_call(call, body).await)
    }
}

impl Replica {
    /// The blocks that this node has yet to check or convert.
    pub fn conversion_report(&self) -> ConversionReport {
        let newest = self.layouts().now().newest_layout().map(|layout| layout.version);
        self.conversion.report(newest, self.block_store().conversions())
    }

    /// Whether new rows are rejected for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        let rows = &self.cells().rows;
        rows.write_admission() != WriteAdmission::Everything && rows.fault().is_none()
    }

    #[boxed]
    pub(crate) async fn serve_share_call(&self, call: ShareCall, body: Bytes) -> ReplyWithBody {
        let partition = call.partition;
        let name = call.block;
        match self.try_share_call(call, body).await {
            Ok(reply) => reply,
            Err(ReplicaError::BlockStore(BlockStoreError::Blocks(error @ BlocksError::Damaged { .. }))) => {
                self.block_reply(partition, name, Err(error)).await
            }
            Err(rejection) => self.reject(rejection).await,
        }
    }

    async fn try_share_call(&self, call: ShareCall, body: Bytes) -> Result<ReplyWithBody, ReplicaError> {
        let store = &self.block_store;
        let name = call.block;
        let admit = || self.admit(RequestContext::of_sync(call.partition, call.view, call.newest));
        let admit_read = || match admit() {
            // A former owner is a safe source, because the hashes identify the data.
            Err(rejection) if !rejection.is_not_owner() => Err(rejection),
            Ok(_) | Err(_) => Ok(()),
        };
        // The layout must be durable before a file depends on it.
        let admit_change = async {
            admit()?;
            self.durable(Position::default()).await?;
            let timeout = Duration::from_millis(self.limits.block_deadline_ms) * CHANGE_TIMEOUTS;
            Ok::<_, ReplicaError>(AdmittedChange { _disk: self.disk_permit_within(timeout).await })
        };
        let result = match call.request {
            ShareRequest::FetchFile(fragment) => {
                admit_read()?;
                let _slot = self.block_queue.acquire(false).await?;
                let _read = self.repairs.disk_share.time_read(&self.env);
                let file = store.fetch_fragment(name, fragment).await;
                return Ok(self.block_reply(call.partition, name, file).await);
            }
            ShareRequest::FetchRange { block_bytes, fragment, within } => {
                admit_read()?;
                // Most of a coded download arrives this way. A larger range would occupy this thread for too long.
                if within.len() <= self.limits.small_block_bytes()
                    && let Some(data) = store.read_cached_fragment(name, block_bytes, fragment, &within)
                {
                    return Ok((CallReply::Block, data));
                }
                let _slot = self.block_queue.acquire(false).await?;
                let range = store.fetch_fragment_range(name, block_bytes, fragment, within).await;
                return Ok(self.block_reply(call.partition, name, range).await);
            }
            ShareRequest::Inspect => {
                admit()?;
                let _permit = self.repairs.disk_share.immediate_permit(&self.env);
                let state = store.state(name).await?;
                // Under a newer view, this node may have handed over a reference since the first check.
                admit()?;
                self.durable(Position::default()).await?;
                Some(encode(&state))
            }
            ShareRequest::Cut(listed) => {
                let _admitted = admit_change.await?;
                store.cut(name, call.view, listed).await?
            }
            ShareRequest::Trim(Trim { listed, settings }) => {
                let admitted = admit_change.await?;
                store.trim(&admitted, name, call.view, listed, settings).await?.then(Bytes::new)
            }
            ShareRequest::Undo => {
                let admitted = admit_change.await?;
                store.undo_cut(&admitted, name).await?;
                Some(Bytes::new())
            }
            ShareRequest::Restore => {
                admit()?;
                let is_stored = store.restore(Block::received(name, body)).await?;
                self.repairs.workers.retry_events.record_improvement();
                self.repairs.repair_now([call.partition]);
                is_stored.then(Bytes::new)
            }
            ShareRequest::CheckSpace if self.is_full() => return Ok((CallReply::Full, Bytes::new())),
            ShareRequest::CheckSpace => Some(Bytes::new()),
            ShareRequest::Improved => {
                self.repairs.workers.retry_events.record_remote_change();
                Some(Bytes::new())
            }
            ShareRequest::SettingsChanged => {
                // A bucket that has become coded needs less space.
                self.repairs.workers.retry_events.retry_all();
                self.conversion.announce();
                Some(Bytes::new())
            }
        };
        result.map(|body| (CallReply::Stored, body)).ok_or(ReplicaError::Declined)
    }
}
