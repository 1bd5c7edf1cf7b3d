//! `trellis repair free-retained`: an operator gives up the blocks that this node has retained since a forced layout.

use serde::{Deserialize, Serialize};

use crate::context::AdminContext;
use crate::error::AdminError;

/// The retained blocks that a node has passed to garbage collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FreedBlocks {
    /// Their size. A block that an object still needs is not deleted.
    pub bytes: u64,
}

/// Ends the retention in all partitions of this node.
pub(crate) async fn free(context: &AdminContext) -> Result<FreedBlocks, AdminError> {
    let coordinator = context.coordinator();
    // Until then, the operator cannot know which objects are given up.
    if coordinator.recovery.now().is_pending() || coordinator.replica.repairs().recovery.report().is_some() {
        let message = "this node is still recovering from a forced layout, so `trellis repair lost` is incomplete and \
                       nothing was changed; keep all nodes running, and retry when `trellis status` shows no recovery";
        return Err(AdminError::conflict(message));
    }
    let freed = trellis_cluster::free_retained(coordinator).await;
    let bytes = freed.map_err(|error| {
        AdminError::unavailable(format!("cannot free all retained blocks ({error}); check `trellis status`, and retry"))
    })?;
    Ok(FreedBlocks { bytes })
}
