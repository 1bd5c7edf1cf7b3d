//! Routes requests for the rows of a bucket to its [shards](trellis_spec::shard).
//!
//! Callers use the bucket's ID in all keys. This module selects the shards, replaces the ID, and adds a shard
//! [`Header`], with which replicas check that the request was routed under their shard map. Requests for a bucket that
//! has never been split are sent unchanged.
//!
//! A [`Place`] is a partition with its replicas, and a [`Spread`] states how many of them must reply. While a range
//! moves to another shard, it passes through a *joint stage*, in which requests need majorities of both the source and
//! the destination (`docs/design/sharding.md`). A node can be a replica of both, so each *member* of that quorum has
//! its own ID.

use std::sync::Arc;

use bytes::Bytes;
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_link::Lane;
use trellis_spec::layout::{Partition, View};
use trellis_spec::local;
use trellis_spec::peer::{Call, CallReply, Envelope};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::row::{Address, BucketId, Placement, RowKey};
use trellis_spec::shard::{
    Fence, Header, JointRepair, KeySpan, ShardId, ShardMap, destination_member, joint_quorum, object_key_of, relocate,
    row_bound, row_range, shard_of_row,
};

use super::place::{Place, Spread};
use crate::coordinator::Coordinator;
use crate::replica::rows::abridged::Abridgement;
use crate::replica::{Payload, ReplyWithBody};
use crate::wire::encode;

/// The shards to which the requests for a [`Place`] are sent.
#[derive(Debug)]
pub(in crate::coordinator) struct ShardRoute {
    header: Header,
    /// The destination, while the rows are in the joint stage of a move.
    destination: Option<Destination>,
    /// The object key at which this route's range ends, exclusively. `None` if it extends to the end of the bucket.
    end: Option<RowKey>,
}

#[derive(Debug)]
struct Destination {
    place: Place,
    header: Header,
    /// The member IDs of its replicas in the joint quorum.
    members: Vec<NodeId>,
    /// The other half of the joint quorum.
    source_sets: ReplicaSets,
}

impl ShardRoute {
    /// The destination and the node that a member of the quorum stands for, unless it is a replica of the source.
    fn destination_of(&self, member: NodeId) -> Option<(&Destination, NodeId)> {
        let destination = self.destination.as_ref()?;
        let is_replica = destination.members.contains(&member);
        is_replica.then(|| (destination, destination_member(member)))
    }

    /// The node and the partition that a member of the quorum stands for, if it is a replica of the destination.
    pub(in crate::coordinator) fn destination_replica(&self, member: NodeId) -> Option<(NodeId, Partition)> {
        let (destination, node) = self.destination_of(member)?;
        Some((node, destination.place.partition))
    }
}

impl Place {
    /// The same replicas, for requests that carry this header.
    pub(crate) fn with_header(self, header: Header) -> Place {
        let destination = None;
        let end = None;
        let route = Some(Arc::new(ShardRoute { header, destination, end }));
        Place { route, ..self }
    }

    /// The same place, for a sync that settles a row. In the joint stage, it counts unstored votes.
    pub(crate) fn for_sync(mut self) -> Place {
        if let Some(destination) = self.route.as_ref().and_then(|route| route.destination.as_ref()) {
            let source = destination.source_sets.clone();
            let destination = destination.place.sets.clone();
            self.joint_repair = Some(Box::new(JointRepair::new(source, destination)));
        }
        self
    }

    /// The node that a member of the quorum stands for.
    pub(in crate::coordinator) fn node_of(&self, member: NodeId) -> NodeId {
        let replica = self.route.as_ref().and_then(|route| route.destination_replica(member));
        replica.map_or(member, |(node, _)| node)
    }

    /// The node, the envelope and the payload of a call with this body to a member of the quorum.
    pub(in crate::coordinator) fn address(
        &self,
        member: NodeId,
        call: Call,
        body: Option<Bytes>,
    ) -> (NodeId, Envelope, Payload) {
        let Some(route) = &self.route else {
            return (member, self.envelope(call), body.map_or(Payload::Nothing, Payload::Received));
        };
        let (node, place, header) = match route.destination_of(member) {
            Some((destination, node)) => (node, &destination.place, &destination.header),
            None => (member, self, &route.header),
        };
        let call = Box::new(relocated(call, header.fence.shard));
        let payload = match body {
            Some(body) => Payload::Received([&encode(&call)[..], &body[..]].concat().into()),
            None => Payload::Call(call),
        };
        (node, place.envelope(Call::Shard(Box::new(header.clone()))), payload)
    }

    /// The bucket, if its rows are stored under the IDs of shards.
    pub(in crate::coordinator) fn sharded_bucket(&self) -> Option<BucketId> {
        Some(self.route.as_ref()?.header.fence.bucket)
    }

    /// Whether the replicas can agree on the dead rows that they omit. Digests cover the stored keys, which differ
    /// between the two shards of a joint place.
    pub(in crate::coordinator) fn can_omit_dead_rows(&self) -> bool {
        !self.is_joint()
    }

    /// Whether requests need the quorums of two shards.
    pub(crate) fn is_joint(&self) -> bool {
        self.route.as_ref().is_some_and(|route| route.destination.is_some())
    }

    /// The object key at which a scan of this place must stop.
    pub(in crate::coordinator) fn key_end(&self) -> Option<&RowKey> {
        self.route.as_ref()?.end.as_ref()
    }

    /// The row key at which a scan from `from` to `to` must stop, if that is before `to`.
    pub(in crate::coordinator) fn row_end(&self, from: &[u8], to: &[u8]) -> Option<RowKey> {
        let end = row_bound(*from.first()?, self.sharded_bucket()?, self.key_end()?);
        (*end < *to).then_some(end)
    }

    /// The key under which the first shard of the route stores a row.
    pub(crate) fn stored_key(&self, row: &[u8]) -> RowKey {
        let mut key = row.to_vec();
        if let Some(route) = &self.route {
            relocate(&mut key, route.header.fence.shard);
        }
        key
    }

    /// The views and the version of the shard map under which requests are sent. Replies can be combined only if these
    /// are the same.
    fn identity(&self) -> (Partition, View, Option<(&Fence, Option<View>)>) {
        let route = self.route.as_ref().map(|route| {
            let destination = route.destination.as_ref();
            (&route.header.fence, destination.map(|shard| shard.place.view))
        });
        (self.partition, self.view, route)
    }
}

impl Coordinator {
    /// The place of a row, or of a scan that starts at this key.
    pub(crate) fn place_row(&self, placement: &Placement, row: &[u8], spread: Spread) -> Place {
        match shard_of_row(row).and_then(|bucket| self.shard_maps.get(bucket)) {
            Some(map) => self.place_in(&map, &object_key_of(row), spread),
            None => self.place_of(self.partition_of(placement), spread),
        }
    }

    /// The place of a row, for an operation that needs quorums.
    pub fn place_at(&self, address: &Address) -> Place {
        self.place_row(&address.placement, &address.key, Spread::Majorities)
    }

    /// The place of all rows of an object key.
    pub(crate) fn place_key(&self, bucket: BucketId, key: &[u8], spread: Spread) -> Place {
        match self.shard_maps.get(bucket) {
            Some(map) => self.place_in(&map, key, spread),
            None => self.place_shard(bucket, spread),
        }
    }

    /// The replicas of one shard, for requests without a header.
    pub(crate) fn place_shard(&self, shard: ShardId, spread: Spread) -> Place {
        self.place_of(self.partition_of(&Placement::Index(shard, 0)), spread)
    }

    /// The source and the destination of a joint place, each with its own quorum. Any other place is returned as it is.
    pub(in crate::coordinator) fn separate_shards(&self, place: Place) -> Vec<Place> {
        let joint = (place.route.as_ref()).and_then(|route| Some([&route.header, &route.destination.as_ref()?.header]));
        let shard = |header: &Header| (self.place_shard(header.fence.shard, place.spread)).with_header(header.clone());
        match joint {
            Some(headers) => headers.map(shard).into(),
            None => vec![place],
        }
    }

    fn place_in(&self, map: &ShardMap, key: &[u8], spread: Spread) -> Place {
        let route = map.route::<NodeRules>(key);
        let mut place = self.place_shard(route.shard, spread);
        let destination = route.joint.map(|shard| {
            let source_sets = place.sets.clone();
            let place = self.place_shard(shard, spread);
            Destination {
                source_sets,
                members: place.sets.members().into_iter().map(destination_member).collect(),
                header: map.header::<NodeRules>(shard),
                place,
            }
        });
        if let Some(destination) = &destination {
            place.sets = joint_quorum::<NodeRules>(&place.sets, &destination.place.sets);
        }
        place.route = Some(Arc::new(ShardRoute {
            header: map.header::<NodeRules>(route.shard),
            destination,
            end: route.scan_end::<NodeRules>().cloned(),
        }));
        place
    }

    /// The new place of a row after a replica has rejected a request, if a view or the shard map has changed.
    #[boxed]
    pub(in crate::coordinator) async fn redirect(&self, place: &Place, row: &[u8], reply: &CallReply) -> Option<Place> {
        let Some(bucket_id) = shard_of_row(row) else {
            return self.changed_place(place);
        };
        if place.view.hi < self.recovery.now().forced {
            // The operation started before a forced layout, which can lose data. The replicas may therefore no longer
            // have the map version that would make them reject a stale map.
            if place.view.hi < self.recovery.metadata_lost() {
                return None;
            }
            self.read_shard_map(bucket_id).await.ok()?;
        }
        if let CallReply::Resharded { bucket, version, .. } = *reply
            && bucket == bucket_id
        {
            self.refresh_shard_map(bucket, version).await;
        }
        let current = match self.shard_maps.get(bucket_id) {
            Some(map) => self.place_in(&map, &object_key_of(row), place.spread),
            None => self.place_of(place.partition, place.spread),
        };
        let has_changed = current.identity() != place.identity();
        has_changed.then_some(current)
    }

    /// Calls one member of a place's quorum until it responds.
    pub(crate) fn call_member(
        &self,
        place: &Place,
        member: NodeId,
        lane: Lane,
        call: Call,
    ) -> Boxed<'static, ReplyWithBody> {
        self.call_abridged(place, member, lane, call, None)
    }

    /// Like [`Self::call_member`], for a page from which the member may omit rows.
    pub(crate) fn call_abridged(
        &self,
        place: &Place,
        member: NodeId,
        lane: Lane,
        call: Call,
        abridgement: Option<&Abridgement>,
    ) -> Boxed<'static, ReplyWithBody> {
        let (node, envelope, payload) = place.address(member, call, abridgement.map(encode));
        let holder = place.holder.as_ref().map(|holder| holder.enlist(node));
        (self.calls).call_holding(node, lane, envelope, payload, holder)
    }
}

/// Whether a reply may call for [`Coordinator::redirect`].
pub(in crate::coordinator) fn is_redirection(reply: &CallReply) -> bool {
    matches!(reply, CallReply::Refused(_) | CallReply::Resharded { .. })
}

/// Addresses a client's request to a shard. Maintenance requests already have the keys under which rows are stored.
fn relocated(mut call: Call, shard: ShardId) -> Call {
    if let Call::Row { gate, .. } | Call::Scan { gate, .. } | Call::Summarize { gate, .. } = &mut call {
        gate.iter_mut().for_each(|gate| relocate(gate, shard));
    }
    if let Call::Local(local::Request::Read { gate: Some(gate), .. }) = &mut call {
        relocate(gate, shard);
    }
    if let Call::Row { key, .. } | Call::Local(local::Request::Read { key, .. } | local::Request::Confirm { key, .. }) =
        &mut call
    {
        relocate(key, shard);
    } else if let Call::Key { key, .. } = &mut call {
        key.bucket = shard;
    } else if let Call::ListCurrent(range) | Call::ListCurrentHeads(range) | Call::ListVersions { range, .. } =
        &mut call
    {
        range.bucket = shard;
    } else if let Call::Search(request) = &mut call {
        request.range.bucket = shard;
    } else if let Call::Scan { from, to, .. } | Call::Summarize { from, to, .. } | Call::Skip { from, to, .. } =
        &mut call
    {
        if (to.first(), shard_of_row(to)) == (from.first(), shard_of_row(from)) {
            relocate(to, shard);
        } else {
            // The range ends at the end of the table, which is not a key of the bucket, so it is replaced by the end of
            // the shard.
            let all_keys = KeySpan { from: RowKey::new(), to: None };
            *to = row_range(from[0], shard, &all_keys).1;
        }
        relocate(from, shard);
    }
    call
}
