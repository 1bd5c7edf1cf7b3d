//! Routes that start a repair on this node.

use std::sync::Arc;

use trellis_cluster::{Coordinator, compare_now};
use trellis_spec::layout::Layout;

use crate::context::AdminContext;
use crate::error::AdminError;

pub(crate) fn compare(context: &AdminContext) -> Result<(), AdminError> {
    compare_now(&storage_coordinator(context)?.replica);
    Ok(())
}

pub(crate) fn scrub(context: &AdminContext) -> Result<(), AdminError> {
    storage_coordinator(context)?.replica.repairs().scrub_now();
    Ok(())
}

pub(crate) fn reconcile(context: &AdminContext) -> Result<(), AdminError> {
    if context.coordinator().recovery.request() {
        return Ok(());
    }
    let message = "no layout of this cluster was forced, so there is nothing to reconcile; to check this node's data, run \
                   `trellis repair compare`";
    Err(AdminError::conflict(message))
}

/// Returns the coordinator, or fails if this node stores no replicas. A repair would have nothing to do on such a node,
/// and a client that waits for it would wait forever.
fn storage_coordinator(context: &AdminContext) -> Result<&Arc<Coordinator>, AdminError> {
    let coordinator = context.coordinator();
    let snapshot = coordinator.layouts().now();
    let newest = snapshot.newest_layout();
    let stores_replicas =
        |layout: &Layout| layout.partitions().any(|partition| layout.holds(snapshot.peer.me, partition));
    if newest.is_some_and(stores_replicas) {
        Ok(coordinator)
    } else {
        let message = "this node stores no replicas in the current layout; run the command on a storage node \
                       (see `trellis node list`)";
        Err(AdminError::conflict(message))
    }
}
