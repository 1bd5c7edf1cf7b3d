//! The runtime settings that are derived from a configuration.

use trellis_cluster::Limits;
use trellis_cluster::events::WebhookConfig;
use trellis_cluster::trace::TraceSettings;
use trellis_link::Timing;
use trellis_s3api::front::S3ServerConfig;
use trellis_storage::{BlockDirectoryConfig, BlocksConfig, RowsConfig};

use crate::BandwidthConfig;

/// A node's settings, other than its identity and addresses.
#[derive(Clone, Default)]
pub struct Settings {
    /// Limits and timeouts of requests and background work.
    pub limits: Limits,
    /// Timeouts and intervals of peer connections.
    pub timing: Timing,
    /// The use of bandwidth between nodes.
    pub bandwidth: BandwidthConfig,
    /// The row store. Its free-space reserve also applies to the disks for blocks.
    pub rows: RowsConfig,
    /// The directories for blocks. If empty, blocks are stored in the data directory.
    pub block_dirs: Vec<BlockDirectoryConfig>,
    /// The storage format of blocks.
    pub blocks: BlocksConfig,
    /// The settings of the S3 server. At startup, the node puts its own clock and health check into them.
    pub front: S3ServerConfig,
    /// The URL at which users reach S3, if it differs from the listen address.
    pub public_url: Option<String>,
    /// The trace, if one is recorded.
    pub trace: Option<TraceSettings>,
    /// Overrides the length of a day in lifecycle rules.
    pub lifecycle_day_ms: Option<u64>,
    /// The targets of event notifications.
    pub webhooks: Vec<WebhookConfig>,
}
