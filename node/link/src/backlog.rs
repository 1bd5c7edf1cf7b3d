//! Limits the memory of the long replies that wait in the send queues of a node.
//!
//! A reply that does not fit is replaced by a failure, and its caller sends the request again if it still needs the
//! reply. Making requests wait instead would also delay those with short replies, and would serve requests that their
//! callers have abandoned.
//!
//! A reply is *long* if it exceeds a size limit. Each peer has a *bulk* connection for blocks, and a *control*
//! connection for all other messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Lane;

/// The limit for all connections together. Each connection can queue one reply beyond it, so that a slow peer cannot
/// starve the others.
const NODE_MAX_BYTES: usize = 48 << 20;
/// The limit for one control connection. A bulk connection is bounded by its number of concurrent requests instead.
const CONTROL_MAX_BYTES: usize = 8 << 20;

/// The total size of the queued long replies of a node.
#[derive(Default)]
pub(crate) struct NodeBacklog(AtomicUsize);

/// The queued long replies of one connection.
pub(crate) struct Backlog {
    node: Arc<NodeBacklog>,
    bytes: AtomicUsize,
    max_bytes: usize,
}

/// One reply's share of a [`Backlog`]. Released on drop.
pub(crate) struct QueuedReply {
    backlog: Arc<Backlog>,
    bytes: usize,
}

impl Backlog {
    pub(crate) fn new(node: Arc<NodeBacklog>, lane: Lane) -> Arc<Self> {
        let max_bytes = match lane {
            Lane::Control => CONTROL_MAX_BYTES,
            Lane::Bulk => NODE_MAX_BYTES,
        };
        let bytes = AtomicUsize::new(0);
        Arc::new(Backlog { node, bytes, max_bytes })
    }

    /// Adds a reply, unless it does not fit.
    pub(crate) fn add(self: &Arc<Self>, bytes: usize) -> Option<QueuedReply> {
        let queued_here = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let queued_on_node = self.node.0.fetch_add(bytes, Ordering::Relaxed);
        let backlog = Arc::clone(self);
        let fits = queued_here + bytes <= self.max_bytes && queued_on_node + bytes <= NODE_MAX_BYTES;
        let reply = QueuedReply { backlog, bytes };
        (fits || queued_here == 0).then_some(reply)
    }
}

impl Drop for QueuedReply {
    fn drop(&mut self) {
        self.backlog.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.backlog.node.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_peers_fill_only_their_share_and_leave_one_reply_for_every_other() {
        let node = Arc::new(NodeBacklog::default());
        let fill = |lane| {
            let backlog = Backlog::new(Arc::clone(&node), lane);
            std::iter::from_fn(|| backlog.add(1 << 20)).collect::<Vec<_>>()
        };
        let queues = [Lane::Control, Lane::Bulk, Lane::Control, Lane::Bulk].map(fill);
        assert_eq!(queues.each_ref().map(Vec::len), [8, 40, 1, 1]);
        drop(queues);
        assert_eq!(node.0.load(Ordering::Relaxed), 0);
    }
}
