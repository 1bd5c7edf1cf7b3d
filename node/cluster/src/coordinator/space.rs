//! Rejects new data before it is sent, while at least half of an even number of replicas are full.
//!
//! A write that fails on exactly half of its replicas leaves its value in every quorum. A read can then neither ignore
//! that value, nor write it back once the reserve is used up. With 2+2 or 4+2, that is the usual state of a full cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{Address, BlockName};

use super::Coordinator;
use super::routing::place::Spread;
use super::rows::operations::ClusterError;
use crate::replica::shares::ShareRequest;

impl Coordinator {
    /// Fails if half of the row's replicas are full. It sends no request unless they have rejected earlier writes.
    pub async fn check_space_for(&self, row: &Address) -> Result<(), ClusterError> {
        self.check_space_in(|| self.place_at(row).partition).await
    }

    pub(super) async fn check_space_in(&self, partition: impl FnOnce() -> Partition) -> Result<(), ClusterError> {
        let mut suspects = self.replica.repairs().contact.full_peers.lock().clone();
        suspects.extend(self.replica.is_full().then(|| self.me()));
        if !suspects.is_empty() && self.is_half_full(partition(), suspects).await {
            return Err(ClusterError::Full);
        }
        Ok(())
    }

    #[boxed]
    async fn is_half_full(&self, partition: Partition, suspects: BTreeSet<NodeId>) -> bool {
        let place = &self.place_of(partition, Spread::Majorities);
        let is_even = place.sets.iter().any(|set| set.nodes().len() % 2 == 0);
        if !is_even || place.sets.has_quorum(|node| !suspects.contains(&node)) {
            return false;
        }
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let members = place.sets.members().into_iter();
        let checks = members.filter(|node| suspects.contains(node)).map(|node| async move {
            let call = self.call_share(node, place, BlockName::default(), ShareRequest::CheckSpace, Bytes::new());
            let is_full =
                self.is_connected(node) && matches!(self.env.timeout(timeout, call).await, Ok((CallReply::Full, _)));
            if !is_full {
                self.replica.repairs().contact.full_peers.lock().remove(&node);
            }
            is_full.then_some(node)
        });
        let full: Vec<NodeId> = join_all(checks).await.into_iter().flatten().collect();
        !place.sets.has_quorum(|node| !full.contains(&node))
    }
}
