//! Observes the circumstances on which the [retries](crate::inventory::retries) of background work depend.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_spec::row::{BlockName, Placement};
use trellis_storage::WriteAdmission;

use super::Coordinator;
use crate::common::job::Job;
use crate::inventory::retries::{Attempt, Circumstances};
use crate::inventory::workers::Progress;
use crate::replica::shares::ShareRequest;

/// The interval between two checks of the disks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(2);

impl Coordinator {
    /// Records the progress of a background job.
    pub fn progress(&self, job: Job) -> Progress<'_> {
        self.replica.repairs().workers.progress(&self.env, job)
    }
    /// Describes an attempt at background work that starts now.
    pub fn attempt(&self) -> Attempt {
        let snapshot = self.layouts().now();
        let repairs = self.replica.repairs();
        let mut connected = self.calls.other_nodes();
        connected.retain(|node| self.is_connected(*node));
        let circumstances = Circumstances {
            newest: snapshot.newest(),
            layouts_at: snapshot.written_at,
            connected,
            unreachable: repairs.contact.unreachable(|_| true),
            rejects_rows: self.replica.is_full(),
            events: repairs.workers.retry_events.counts(),
        };
        Attempt {
            circumstances,
            started_at: self.env.clock.monotonic(),
            repair_interval: Duration::from_millis(self.limits.repair_interval_ms),
        }
    }

    /// Detects when this node regains space or a disk, and notifies the other nodes. Never returns.
    ///
    /// A start counts as an improvement, because the peers may not have noticed a quick restart.
    #[boxed]
    pub(crate) async fn watch_disks(&self) {
        let store = self.replica.block_store();
        let events = &self.replica.repairs().workers.retry_events;
        let mut previous = [false; 3];
        loop {
            self.env.clock.sleep(CHECK_INTERVAL).await;
            let accepts_rows = self.replica.cells().rows.write_admission() == WriteAdmission::Everything;
            let accepts_blocks = store.accepts_blocks().await;
            let has_all_disks = !store.has_unavailable_disk();
            // Without a disk, a repair also lists the objects that need it, which depends on the other nodes.
            events.set_rejects_blocks(!accepts_blocks && has_all_disks);
            let current = [accepts_rows, accepts_blocks, has_all_disks];
            if current.iter().zip(previous).any(|(is_usable, was_usable)| *is_usable && !was_usable) {
                events.record_improvement();
            }
            previous = current;
            if events.take_improvement() {
                self.notify_improvement().await;
            }
        }
    }

    /// A node that misses the notification retries after its delay, or when it connects.
    async fn notify_improvement(&self) {
        let place = self.place(&Placement::System);
        let mut nodes = self.calls.newest_members();
        nodes.retain(|node| *node != self.me() && self.is_connected(*node));
        let notify = |node| self.call_share(node, &place, BlockName::default(), ShareRequest::Improved, Bytes::new());
        _ = (self.env.timeout(NOTIFICATION_TIMEOUT, join_all(nodes.into_iter().map(notify)))).await;
    }
}
