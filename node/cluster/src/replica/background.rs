//! How background work shares the disks with clients, and avoids waking an idle disk.

use std::time::Duration;

use bytes::Bytes;
use trellis_env::Clock;
use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_spec::row::BlockName;
use trellis_storage::{BlocksError, Position};

use super::Replica;
use super::serve::Serve;
use crate::bandwidth::{ChargeReads, LimitQuery, ReadKind, Reservation, UplinkQuery, UplinkReport};
use crate::inventory::disk_share::DiskPermit;
use crate::peers::trust::PeerTrust;

/// A reply to background work reads the disk for this fraction of its requester's timeout: a second by default.
const REPLY_TIME_FRACTION: u64 = 5;

/// The time after which a reply to background work reads nothing further. The requester continues where the reply ends,
/// so a slow disk only shortens the replies.
pub(crate) struct ReplyDeadline<'a> {
    clock: &'a dyn Clock,
    at: Duration,
}

impl ReplyDeadline<'_> {
    pub(crate) fn has_passed(&self) -> bool {
        self.clock.monotonic() >= self.at && !has_flaw(NodeFlaw::FixedBlockDeadline)
    }
}

impl Replica {
    /// The deadline of a reply whose reads start now.
    pub(crate) fn reply_deadline(&self) -> ReplyDeadline<'_> {
        let timeout_ms = self.limits.request_deadline_ms.min(self.limits.block_deadline_ms);
        let clock = self.env.clock.as_ref();
        let at = clock.monotonic() + Duration::from_millis(timeout_ms / REPLY_TIME_FRACTION);
        ReplyDeadline { clock, at }
    }

    /// Like [`Self::disk_permit`], for a request that fails after `timeout`. A small share of disk time can require a
    /// longer rest than that, so the request waits for at most a third of it.
    pub(super) async fn disk_permit_within(&self, timeout: Duration) -> DiskPermit<'_> {
        let permit = self.env.timeout(timeout / 3, self.disk_permit()).await;
        permit.unwrap_or_else(|_| self.repairs.disk_share.immediate_permit(&self.env))
    }

    /// Waits until background work may use the disks for one short step, which lasts until the permit is dropped. The
    /// step must not wait for another node or for another permit.
    pub async fn disk_permit(&self) -> DiskPermit<'_> {
        let is_busy = || self.are_clients_served();
        self.repairs.disk_share.permit(&self.env, is_busy).await
    }

    /// Counts reads that another node has made for background work. Returns how long that node must rest.
    fn charge_reads(&self, kind: ReadKind, reads: u32) -> Duration {
        let share = &self.repairs.disk_share;
        let read_time = match kind {
            ReadKind::Block => share.block_read_time(),
            ReadKind::Row => self.reader.row_load_time(),
        };
        share.charge(&self.env, read_time.saturating_mul(reads), self.are_clients_served())
    }

    /// Reads an entire block, and measures how long that takes.
    pub(super) async fn fetch_timed(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        let _read = self.repairs.disk_share.time_read(&self.env);
        self.block_store.fetch(name).await
    }

    /// The position of the last commit; `None` if the row store does not track it. While it stays the same, a periodic
    /// scan would find the same rows, and would only keep the disk from spinning down.
    pub fn last_commit(&self) -> Option<Position> {
        Some(self.cells.rows.durable_so_far()).filter(|position| *position != Position::default())
    }

    fn are_clients_served(&self) -> bool {
        self.peer_trust().is_some_and(PeerTrust::cluster_serves_clients)
    }
}

impl Serve for LimitQuery {
    async fn serve(self, replica: &Replica) -> Option<Option<u64>> {
        Some(replica.bandwidth.configured())
    }
}

impl Serve for Reservation {
    async fn serve(self, replica: &Replica) -> Option<u64> {
        Some(replica.bandwidth.reserve(&replica.env, self))
    }
}

impl Serve for UplinkQuery {
    async fn serve(self, replica: &Replica) -> Option<UplinkReport> {
        Some(replica.bandwidth.report())
    }
}

impl Serve for ChargeReads {
    async fn serve(self, replica: &Replica) -> Option<Duration> {
        let ChargeReads(kind, reads) = self;
        Some(replica.charge_reads(kind, reads))
    }
}
