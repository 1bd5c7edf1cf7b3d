//! A change notification with any number of subscribers.
//!
//! Subscribers are woken in the order in which they started to wait. Tokio's watch channel wakes them in random order,
//! which would make simulation runs irreproducible.

use crate::sync::{Arc, AtomicU64, Notify, Ordering};

/// The sending end.
#[derive(Debug, Default)]
pub struct Signal(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    count: AtomicU64,
    notify: Notify,
}

/// A subscription to a change notification. It tracks which changes its owner has seen.
#[derive(Debug)]
pub struct Changes {
    shared: Arc<Shared>,
    seen: u64,
}

impl Signal {
    /// Notifies all subscribers of a change.
    pub fn changed(&self) {
        self.0.count.fetch_add(1, Ordering::SeqCst);
        self.0.notify.notify_waiters();
    }

    /// Creates a subscription that treats all earlier changes as seen.
    pub(crate) fn subscribe(&self) -> Changes {
        Changes { seen: self.0.count.load(Ordering::SeqCst), shared: self.0.clone() }
    }
}

impl Changes {
    /// Marks all changes so far as seen.
    pub fn mark_unchanged(&mut self) {
        self.seen = self.shared.count.load(Ordering::SeqCst);
    }

    /// Waits until there is a change that has not been seen.
    pub async fn changed(&mut self) {
        let notified = self.shared.notify.notified();
        let mut notified = std::pin::pin!(notified);
        // No change is missed after this point: it is either in the count already, or wakes this future.
        notified.as_mut().enable();
        if self.shared.count.load(Ordering::SeqCst) == self.seen {
            notified.await;
        }
        self.seen = self.shared.count.load(Ordering::SeqCst);
    }
}
