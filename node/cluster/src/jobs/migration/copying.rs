//! Stores the settled rows of a sync.
//!
//! Sources send only metadata. An inline body is fetched separately, and only if this node is missing the row.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Accepted;
use trellis_spec::replica::CopyOutcome;
use trellis_spec::row::{Row, RowKey, gate_and_fence_keys};
use trellis_spec::stamp::Stamp;

use super::{Interrupted, PartitionSync, Scope};
use crate::bandwidth::ReadKind;
use crate::common::amount::Amount;
use crate::coordinator::fetching::SizedReply;

/// The number of inline bodies that are fetched concurrently.
const CONCURRENT_BODIES: usize = 32;

/// The rows of a page that were not stored.
#[derive(Default)]
pub(super) struct Uncopied {
    /// All of them, each with the stamp above which it must be settled.
    pub(super) blocked: Vec<(RowKey, Stamp)>,
    /// Those that did not fit.
    pub(super) without_space: BTreeSet<RowKey>,
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Stores settled rows locally. Once the disk `is_full`, no bodies are fetched, but deletions are still copied.
    pub(super) async fn copy_all(
        &self,
        rows: Vec<(RowKey, Accepted<Row>)>,
        is_full: bool,
    ) -> Result<Uncopied, Interrupted> {
        let is_full = &AtomicBool::new(is_full);
        let copies = rows.into_iter().map(|(key, accepted)| async move {
            let result = self.copy(&key, &accepted, is_full.load(Ordering::Relaxed)).await;
            (key, accepted.ballot, result)
        });
        let mut copied = futures_util::stream::iter(copies).buffer_unordered(CONCURRENT_BODIES);
        let mut uncopied = Uncopied::default();
        while let Some((key, ballot, result)) = copied.next().await {
            match result {
                Ok(above) => uncopied.blocked.extend(above.map(|above| (key, above))),
                Err(error) if error.is_full() => {
                    is_full.store(true, Ordering::Relaxed);
                    uncopied.without_space.insert(key.clone());
                    uncopied.blocked.push((key, ballot));
                }
                // Gates and fences must not be settled.
                Err(Interrupted::Refused(error)) if error.is_corrupt() && !gate_and_fence_keys().contains(&key) => {
                    uncopied.blocked.push((key, ballot));
                }
                Err(error) => return Err(error),
            }
        }
        // The copies must be durable before the protocol continues.
        self.coordinator.replica.rows().copies_durable().await?;
        Ok(uncopied)
    }

    /// Stores one row, or returns the stamp above which it must be settled instead.
    async fn copy(&self, key: &RowKey, accepted: &Accepted<Row>, is_full: bool) -> Result<Option<Stamp>, Interrupted> {
        let mut outcome = self.store_locally(key, accepted).await?;
        let mut amount = Amount::row(key, accepted);
        if matches!(outcome, CopyOutcome::NeedsBody) {
            if is_full {
                return Err(Interrupted::Full);
            }
            let fetch = Box::pin(self.fetch_body(key, accepted));
            if let Some(with_body) = self.within_window(fetch, Option::is_some).await {
                (outcome, amount) = (self.store_locally(key, &with_body).await?, Amount::row(key, &with_body));
            }
        }
        Ok(match outcome {
            CopyOutcome::AlreadyStored => None,
            CopyOutcome::Stored => {
                self.record_copy_and_wait(amount).await;
                None
            }
            CopyOutcome::Promised(above) => Some(above),
            // The value has been replaced since it was pulled, or its body is corrupt or lost.
            CopyOutcome::NeedsBody => Some(accepted.ballot),
        })
    }

    pub(super) async fn store_locally(
        &self,
        key: &RowKey,
        accepted: &Accepted<Row>,
    ) -> Result<CopyOutcome, Interrupted> {
        let rows = self.coordinator.replica.rows();
        Ok(rows.copy(self.place.sync_context(), key, accepted).await?)
    }

    /// Fetches the same value with its inline body from any node that still has it.
    async fn fetch_body(&self, key: &RowKey, accepted: &Accepted<Row>) -> Option<Accepted<Row>> {
        let coordinator = self.coordinator;
        let mut others = self.sources.pull_nodes();
        others.retain(|node| *node != coordinator.me() && coordinator.is_connected(*node));
        others.extend(self.retired_owners());
        let sources = coordinator.rank_sources(others, |_| true);
        let bytes = accepted.content.live().map_or(0, Row::inline_bytes);
        let mut fetch =
            coordinator.fetch_in_background(sources, bytes, |node| Box::pin(self.request_body(node, key))).await;
        while let Some((source, fetched)) = fetch.next_reply().await {
            if let Some(fetched) = fetched
                && fetched.ballot == accepted.ballot
                && fetched.op == accepted.op
                && fetched.content.is_whole()
            {
                drop(fetch);
                self.job.rate_limiter.record_read(coordinator, source, ReadKind::Row).await;
                return Some(fetched);
            }
        }
        None
    }

    async fn request_body(&self, node: NodeId, key: &RowKey) -> SizedReply<Option<Accepted<Row>>> {
        let coordinator = self.coordinator;
        let place = &self.place;
        let timeout = self.step_timeout();
        let fetched = if self.sources.pull_nodes().contains(&node) {
            coordinator.fetch_stored(place, node, key, timeout).await
        } else {
            coordinator.fetch_unfenced(place, node, key, timeout).await
        };
        let row = fetched.as_ref().and_then(|fetched| fetched.content.live());
        let bytes = row.map_or(0, Row::inline_bytes);
        (fetched, bytes)
    }
}
