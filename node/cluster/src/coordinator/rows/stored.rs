//! Operations on the rows that background workers find in this node's replicas.
//!
//! The *stored key* of such a row can contain the ID of a shard, where the *logical key* that requests use has that of
//! the bucket.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::gate::discard_request;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Cell, Content, Fetch, Reply, Request, Settle, SettleOutcome};
use trellis_spec::row::{Address, Blob, BlockName, Row, RowKey, bucket_of, gate_of};
use trellis_spec::shard::{self, Fence, object_key_of, relocate};
use trellis_spec::stamp::Stamp;

use crate::common::keyspace::CellsError;
use crate::coordinator::routing::place::{Place, Spread, Subject, Target};
use crate::coordinator::{Contention, Coordinator};
use crate::permit::{Permit, Removal};

impl Coordinator {
    /// This node's fence for the shard of a stored row. Without it, requests for the row are rejected by the other
    /// replicas.
    pub(crate) fn local_fence(&self, partition: Partition, stored_key: &[u8]) -> Option<Fence> {
        shard::shard_of_row(stored_key)?;
        self.replica.shards().fence_of_row(self.replica.epoch(partition)?, stored_key).ok()?
    }

    /// The key of a stored row with its bucket's ID.
    pub fn logical_key(&self, partition: Partition, stored_key: &[u8]) -> RowKey {
        let mut key = stored_key.to_vec();
        if let Some(fence) = self.local_fence(partition, stored_key) {
            relocate(&mut key, fence.bucket);
        }
        key
    }

    /// The place that serves a stored row now, and the row's key for operations there.
    pub(crate) fn place_stored(&self, partition: Partition, stored_key: &[u8], spread: Spread) -> (Place, RowKey) {
        let mut key = stored_key.to_vec();
        let Some(fence) = self.local_fence(partition, stored_key) else {
            return (self.place_of(partition, spread), key);
        };
        relocate(&mut key, fence.bucket);
        (self.place_key(fence.bucket, &object_key_of(stored_key), spread), key)
    }

    /// This node's copy of a row, which may be stale; `None` if the node is not one of its replicas.
    pub fn local_row(&self, address: &Address, fetch: Fetch) -> Result<Option<Cell<Row>>, CellsError> {
        let place = self.place_at(address);
        let Some(epoch) = self.replica.epoch(place.partition) else {
            return Ok(None);
        };
        let cell = self.replica.cells().load(epoch, &place.stored_key(&address.key), fetch)?;
        Ok(Some(cell.value))
    }

    /// Settles a row under a ballot above `above`.
    #[boxed]
    pub async fn settle(&self, place: Place, key: &RowKey, above: Stamp, contention: Contention) -> SettleOutcome<Row> {
        let gate = gate_of(key);
        let row = Subject { key, gate: gate.as_ref(), hold: None };
        let settle: Settle<Row, NodeRules> = Settle::new(place.sets.clone(), 0);
        self.run(row, place, settle, self.stamp(above), contention).await.outcome
    }

    /// [Replaces](discard_request) a row with a tombstone on the replicas that reply, if its bucket has been deleted.
    pub(crate) async fn discard_if_bucket_deleted(&self, permit: &Permit, place: &Place, key: &RowKey, above: Stamp) {
        permit.assert_for(Removal::Rows);
        let Some(bucket) = bucket_of(key) else {
            return;
        };
        let found = self.read_row(&Target::of(Address::bucket(bucket)), Fetch::Metadata).await;
        let bucket = found.as_ref().ok().and_then(|found| found.live()?.bucket());
        let request = bucket.and_then(|bucket| discard_request::<_, NodeRules>(&bucket.state, || self.stamp(above)));
        let Some(request) = request else {
            return;
        };
        let discard = |member| {
            let gate = gate_of(key);
            let key = key.clone();
            let request = request.clone();
            self.call_member(place, member, Lane::Control, Call::Row { key, gate, request })
        };
        let calls = join_all(place.sets.members().into_iter().map(discard));
        // The caller checks its own replica afterwards, and retries if necessary.
        let _ = (self.env.timeout(Duration::from_millis(self.limits.request_deadline_ms), calls)).await;
    }

    /// The inline body with this digest, from any replica of its row.
    #[boxed]
    pub async fn fetch_inline<'a>(&'a self, row: &'a Address, digest: BlockName) -> Option<Blob> {
        let place = self.place_at(row);
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let fetch = |member| {
            let key = row.key.clone();
            let gate = None;
            let request = Request::Read(Fetch::Full);
            let pending_reply = self.call_member(&place, member, Lane::Bulk, Call::Row { key, gate, request });
            self.calls.transfer(place.node_of(member), Lane::Bulk, timeout, pending_reply)
        };
        let mut calls: FuturesUnordered<_> = place.sets.members().into_iter().map(fetch).collect();
        while let Some(received) = calls.next().await {
            if let Some((CallReply::Row { reply, .. }, _)) = received
                && let Reply::Row { accepted: Some(accepted) } = reply
                && let Content::Value(mut row) = accepted.content
                && let Some(body) = row.detach().filter(|body| BlockName::of(body) == digest)
            {
                // The remaining calls continue, because the request makes each replica verify its copy, and repair it
                // if it is altered.
                self.linger(calls, self.limits.inline_max_bytes, drop);
                return Some(body);
            }
        }
        None
    }

    /// One replica's copy of a stored row, with its inline body. No quorum has confirmed it. `timeout`
    /// limits the time without progress.
    #[boxed]
    pub(crate) async fn fetch_stored(
        &self,
        place: &Place,
        node: NodeId,
        stored_key: &RowKey,
        timeout: Duration,
    ) -> Option<Accepted<Row>> {
        let send = |call| {
            let pending_reply = self.call_member(place, node, Lane::Bulk, call);
            self.calls.transfer(node, Lane::Bulk, timeout, pending_reply)
        };
        // Replicas reject an ordinary read if the shard has a fence.
        if self.local_fence(place.partition, stored_key).is_none() {
            let read = Call::Row { key: stored_key.clone(), gate: None, request: Request::Read(Fetch::Full) };
            let (call_reply, _) = send(read).await?;
            if let CallReply::Row { reply, .. } = call_reply {
                let Reply::Row { accepted } = reply else { return None };
                return accepted;
            } else if !matches!(call_reply, CallReply::Resharded { .. }) {
                return None;
            }
        }
        self.fetch_unfenced(place, node, stored_key, timeout).await
    }

    /// Like [`Self::fetch_stored`], with a request that ignores fences, and that a former owner serves too.
    pub(crate) async fn fetch_unfenced(
        &self,
        place: &Place,
        node: NodeId,
        stored_key: &RowKey,
        timeout: Duration,
    ) -> Option<Accepted<Row>> {
        let fetch = Call::Move(shard::Request::Fetch(vec![stored_key.clone()]));
        let pending_reply = self.call_member(place, node, Lane::Bulk, fetch);
        let reply = self.calls.transfer(node, Lane::Bulk, timeout, pending_reply).await?;
        let (CallReply::Move(shard::Response::Rows(mut rows)), _) = reply else {
            return None;
        };
        rows.pop()?
    }
}
