//! Reports webhook delivery as a background worker.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use trellis_cluster::events::Progress;
use trellis_cluster::{Coordinator, Job};

use crate::common::support::CoordinatorExt;

/// The `webhooks` worker. A run lasts from the first queued event until the queues of all webhooks are empty.
pub struct WebhookProgress {
    coordinator: Arc<Coordinator>,
    /// The pairs of bucket and webhook that have queued events. Only the sender's task changes it.
    active: AtomicUsize,
}

impl WebhookProgress {
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        coordinator.worker_progress().register(Job::Webhooks);
        let active = AtomicUsize::new(0);
        WebhookProgress { coordinator, active }
    }
}

impl Progress for WebhookProgress {
    fn started(&self) {
        if self.active.fetch_add(1, Ordering::Relaxed) == 0 {
            self.coordinator.progress(Job::Webhooks).begin(0);
        }
    }

    fn delivered(&self) {
        self.coordinator.progress(Job::Webhooks).step();
    }

    fn failed(&self, webhook: &str, bucket: &str, problem: &str) {
        let error = format!("webhook {webhook}, bucket {bucket}: {problem}");
        self.coordinator.progress(Job::Webhooks).failed(&error);
    }

    fn finished(&self) {
        if self.active.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.coordinator.progress(Job::Webhooks).end(None);
        }
    }
}
