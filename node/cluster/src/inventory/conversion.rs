//! The progress of the conversion of blocks between copies and [shares](trellis_spec::share).

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;

/// The blocks that one node has yet to check or convert.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConversionReport {
    pub waiting_blocks: u64,
    /// An estimate of their size as full copies.
    pub waiting_bytes: u64,
    /// Why some of them cannot be converted now.
    pub paused: Option<ConversionPause>,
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

/// The state that the converter shares with the rest of its node.
#[derive(Debug, Default)]
pub struct ConversionState {
    report: Mutex<ConversionReport>,
    pub(crate) settings_changed: Notify,
}

impl ConversionState {
    pub fn report(&self) -> ConversionReport {
        *self.report.lock()
    }

    pub(crate) fn set_report(&self, report: ConversionReport) {
        *self.report.lock() = report;
    }
}
