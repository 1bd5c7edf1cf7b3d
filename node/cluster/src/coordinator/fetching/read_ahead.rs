//! Orders the reads of a download on this node's disks.
//!
//! The blocks of an upload are usually adjacent on a disk, but their metadata is elsewhere. A hard disk reads them
//! almost without seeks if the metadata of many blocks is loaded first, and their data is then read in order.

use std::time::Duration;

use tokio::sync::oneshot;
use trellis_env::boxed;
use trellis_locks::Mutex;
use trellis_spec::row::{BlockName, Placement};

use crate::coordinator::Coordinator;

/// A download continues without the metadata after this time, so that a hung disk does not prevent its hedges.
const METADATA_TIMEOUT: Duration = Duration::from_millis(500);

/// The end of a download's queue of reads.
#[derive(Debug, Default)]
pub(super) struct DiskOrder(Mutex<Option<oneshot::Receiver<()>>>);

/// The position of one read in that queue. Dropping it lets the next read start.
pub(super) struct QueuedRead {
    previous: Option<oneshot::Receiver<()>>,
    _finished: oneshot::Sender<()>,
}

impl DiskOrder {
    pub(super) fn enqueue(&self) -> QueuedRead {
        let (sender, receiver) = oneshot::channel();
        QueuedRead { previous: self.0.lock().replace(receiver), _finished: sender }
    }
}

impl QueuedRead {
    /// Waits until the previous read has finished or has been cancelled.
    pub(super) async fn wait(&mut self) {
        if let Some(previous) = self.previous.take() {
            let _ = previous.await;
        }
    }
}

impl Coordinator {
    /// Loads the metadata of those blocks that this node is about to read from its own disks.
    #[boxed]
    pub async fn load_block_metadata(&self, mut names: Vec<BlockName>) {
        names.retain(|name| self.is_first_source(*name));
        let _ = self.env.timeout(METADATA_TIMEOUT, self.replica.load_block_metadata(names)).await;
    }

    /// Whether a fetch of the block starts with this node.
    pub(super) fn is_first_source(&self, name: BlockName) -> bool {
        let sources = self.block_sources(&self.place(&Placement::Block(name)));
        let first = sources.into_iter().min_by_key(|source| source.rank);
        first.is_some_and(|source| source.is_local())
    }
}
