//! The progress of the conversion of blocks between copies and [shares](trellis_spec::share).

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_locks::Mutex;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;

use crate::blocks::conversions::{ConversionQueue, SettingsHash};

/// The blocks that one node has yet to check or convert.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversionReport {
    pub waiting_blocks: u64,
    /// An estimate of their size as full copies, or 0 if none has been sampled yet.
    pub waiting_bytes: u64,
    /// Why some of them cannot be converted now.
    pub paused: Option<ConversionPause>,
    /// A hash of the set of coded buckets for which the count is complete. `None` after a restart, a layout change or a
    /// change of that set, until the affected blocks have been queued.
    pub counted_for: Option<u64>,
}

/// Why a conversion cannot proceed, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConversionPause {
    /// This owner is not connected.
    Offline(NodeId),
    /// Several layouts are active.
    LayoutChange,
    /// This owner has no space for its share or its copy.
    Full(NodeId),
    /// This owner is missing data or references, or has failed a request.
    Behind(NodeId),
    /// The settings of the buckets cannot be read.
    Settings,
}

/// The state that the conversion shares with the rest of its node.
#[derive(Debug, Default)]
pub(crate) struct ConversionState {
    status: Mutex<Status>,
    settings_changed: Notify,
}

#[derive(Debug, Clone, Copy, Default)]
struct Status {
    average_block_bytes: u64,
    paused: Option<ConversionPause>,
    /// The layout and the settings under which all partitions have been scanned for blocks to queue.
    scanned: Option<(LayoutVersion, SettingsHash)>,
    /// The announcements that no read of the settings has followed yet.
    unread_announcements: u64,
}

impl ConversionState {
    pub(crate) fn report(&self, newest: Option<LayoutVersion>, queue: &ConversionQueue) -> ConversionReport {
        // A scan is recorded after it has queued its blocks, so the queue must be read last.
        let status = *self.status.lock();
        let waiting_blocks = queue.total_length();
        let scanned =
            (status.scanned).filter(|(layout, _)| Some(*layout) == newest && status.unread_announcements == 0);
        ConversionReport {
            waiting_blocks,
            waiting_bytes: waiting_blocks.saturating_mul(status.average_block_bytes),
            paused: status.paused,
            counted_for: scanned.and_then(|(_, settings)| settings.first_chunk().copied().map(u64::from_le_bytes)),
        }
    }

    pub(crate) fn set_progress(&self, average_block_bytes: u64, paused: Option<ConversionPause>) {
        let mut status = self.status.lock();
        (status.average_block_bytes, status.paused) = (average_block_bytes, paused);
    }

    pub(crate) fn set_scanned(&self, scanned: Option<(LayoutVersion, SettingsHash)>) {
        self.status.lock().scanned = scanned;
    }

    /// Records that the set of coded buckets may have changed.
    pub(crate) fn announce(&self) {
        self.status.lock().unread_announcements += 1;
        self.settings_changed.notify_one();
    }

    /// Waits for the next announcement.
    pub(crate) async fn announced(&self) {
        self.settings_changed.notified().await;
    }

    pub(crate) fn unread_announcements(&self) -> u64 {
        self.status.lock().unread_announcements
    }

    /// Records a read of the settings that started after this many unread announcements.
    pub(crate) fn record_read(&self, announcements: u64, have_changed: bool) {
        let mut status = self.status.lock();
        status.unread_announcements = status.unread_announcements.saturating_sub(announcements);
        status.scanned.take_if(|_| have_changed);
    }
}
