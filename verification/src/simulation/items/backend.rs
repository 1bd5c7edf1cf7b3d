//! Sends the requests of the [K2V workload](crate::k2v) to the stores of simulated nodes.

use std::time::Duration;

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{
    Item, ItemKey, ItemStore, ItemWrite, KeyRange, PartitionCounts, PolledItem, RangePage, Tombstones,
};
use trellis_s3api_testing::changes::{RangeChanges, all_changes};
use trellis_spec::causal::DatedMarker;
use trellis_store::ClusterStore;

use crate::k2v::{Backend, Failure};
use crate::simulation::Feature;
use crate::simulation::clients::session::Session;
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;

/// Sends each request to the store of a node.
pub(super) struct SimulatedBackend<'a> {
    pub(super) session: Session,
    pub(super) bucket: &'a BucketInfo,
    /// The node that receives all requests, or `None` for random ones.
    pub(super) node: Option<usize>,
}

impl SimulatedBackend<'_> {
    fn next_node(&self) -> usize {
        let world = &self.session.world;
        self.node.unwrap_or_else(|| world.sim.below(world.cluster.len()))
    }

    async fn send<T, F>(
        &self,
        request: impl FnOnce(ClusterStore, BucketInfo) -> F + Send + 'static,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        self.send_to(self.next_node(), request).await
    }

    /// Sends a request to a node. It looks up the bucket each time, as the K2V server does.
    async fn send_to<T, F>(
        &self,
        node: usize,
        request: impl FnOnce(ClusterStore, BucketInfo) -> F + Send + 'static,
    ) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let name = self.bucket.name.clone();
        let response = self.session.send(node, |store| async move {
            let bucket = store.bucket(&name).await?;
            request(store, bucket).await
        });
        match response.await {
            Response::Received(Ok(response)) => Ok(response),
            Response::Received(Err(
                error @ (StoreError::OutcomeUnknown
                | StoreError::Unavailable(_)
                | StoreError::SlowDown
                | StoreError::StorageFull),
            )) => Err(Failure::Unknown(error.to_string())),
            Response::Received(Err(error)) => Err(Failure::Unexpected(error.to_string())),
            Response::NotSent => Err(Failure::NotSent("the node is down".to_owned())),
            Response::Crashed | Response::Abandoned => Err(Failure::Unknown("no response".to_owned())),
        }
    }
}

impl Backend for SimulatedBackend<'_> {
    fn now(&self) -> u64 {
        self.session.world.journal.advanced_now()
    }

    async fn sleep(&self, duration: Duration) {
        self.session.world.sim.sleep(duration).await;
    }

    async fn write(&self, writes: Vec<ItemWrite>) -> Result<(), Failure> {
        let node = self.next_node();
        let _exposure = self.session.expose(Change::Items, node);
        let write = |store: ClusterStore, bucket| async move { store.write_items(&bucket, writes).await };
        self.send_to(node, write).await?;
        self.session.world.journal.record_use(Feature::K2v, self.bucket);
        Ok(())
    }

    async fn read(&self, key: ItemKey) -> Result<Option<Item>, Failure> {
        self.send(|store, bucket| async move { store.read_item(&bucket, &key).await }).await
    }

    async fn read_range(&self, partition: String, range: KeyRange, limit: usize) -> Result<RangePage<Item>, Failure> {
        self.send(move |store, bucket| async move {
            store.read_items(&bucket, &partition, &range, limit, Tombstones::Include).await
        })
        .await
    }

    async fn read_index(&self, range: KeyRange, limit: usize) -> Result<RangePage<PartitionCounts>, Failure> {
        self.send(move |store, bucket| async move { store.read_index(&bucket, &range, limit).await }).await
    }

    async fn poll_item(&self, key: ItemKey, token: String, timeout: Duration) -> Result<PolledItem, Failure> {
        self.send(move |store, bucket| async move { store.poll_item(&bucket, &key, &token, timeout).await }).await
    }

    async fn poll_range(
        &self,
        partition: String,
        range: KeyRange,
        marker: Option<String>,
        timeout: Duration,
    ) -> Result<Option<RangeChanges>, Failure> {
        // Most runs purge tombstones within seconds, and would reject every marker that has a date.
        let marker = marker.map(|text| DatedMarker::decode(&text).expect("a node issued it").seen.encode());
        self.send(move |store, bucket| async move {
            all_changes(store.poll_range(&bucket, &partition, &range, marker.as_deref(), timeout)).await
        })
        .await
    }
}
