//! What a node is told by its configuration.

use trellis_cluster::Limits;
use trellis_cluster::events::WebhookConfig;
use trellis_cluster::trace::TraceSettings;
use trellis_link::Timing;
use trellis_s3api::front::FrontDoorConfig;
use trellis_storage::{BlockFolderConfig, BlocksConfig, RowsConfig};

/// How a node behaves, apart from who and where it is.
#[derive(Clone, Default)]
pub struct Settings {
    /// Limits of the driver.
    pub limits: Limits,
    /// Times of links.
    pub timing: Timing,
    /// The row store; blocks keep the same reserve on their disks.
    pub rows: RowsConfig,
    /// Where blocks are kept; none means in the data folder.
    pub block_folders: Vec<BlockFolderConfig>,
    /// How blocks lie in their files.
    pub blocks: BlocksConfig,
    /// The S3 front door; its clock and its health are the node's.
    pub front: FrontDoorConfig,
    /// Where people reach S3, if that is not where the node listens.
    pub public_url: Option<String>,
    /// Whether what it does is written down.
    pub trace: Option<TraceSettings>,
    /// What a day of lifecycle rules takes, if not a day.
    pub lifecycle_day_ms: Option<u64>,
    /// Who can be told of changes of objects.
    pub webhooks: Vec<WebhookConfig>,
}
