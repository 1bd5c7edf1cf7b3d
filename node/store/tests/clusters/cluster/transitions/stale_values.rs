//! Stale writes, write-backs and promises during a layout change.
//!
//! A new *owner* of a partition must first store its [gates](trellis_spec::gate) and
//! [fences](trellis_spec::shard::Fence).

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::coordinator::routing::place::Spread;
use trellis_cluster::replica::Payload;
use trellis_cluster::{Limits, Target};
use trellis_link::PeerId;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::lock::LockChange;
use trellis_s3api::store::{ObjectAddress, ObjectStore};
use trellis_spec::gate::Gate;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Accepted, Content, Fetch, OpId, Reply, Request};
use trellis_spec::row::{Address, BucketId, Row, RowKey, gate_and_fence_keys, gate_of};
use trellis_spec::shard::{Fence, ShardMap};
use trellis_spec::stamp::Stamp;

use crate::cluster::tombstones::StoredRow;
use crate::cluster::{Cluster, Simulation, key, origin};

const BODY: Bytes = Bytes::from_static(b"evidence");
const SECOND: Duration = Duration::from_secs(1);

impl Cluster {
    /// Sends one replica an unconditional, unversioned write that is newer than `stored_row`.
    async fn write_to_replica(&self, node: usize, stored_row: &StoredRow) -> CallReply {
        let old = stored_row.cell.accepted.clone().unwrap();
        let new = Accepted { ballot: Stamp::new(old.ballot.time + 1, 0), op: OpId([9; 16]), ..old };
        let coordinator = &self.nodes[node].coordinator;
        let place = coordinator.place_of(stored_row.epoch.partition, Spread::Majorities);
        let envelope = place.envelope(Call::Row {
            key: stored_row.key.clone(),
            gate: gate_of(&stored_row.key),
            request: Request::Write(new),
        });
        coordinator.replica.serve_call(envelope, Payload::Nothing).await.0
    }

    /// Stores the gate and the fence of another bucket on one replica. Their keys precede those of any real bucket.
    async fn add_gate_and_fence(&self, node: usize, partition: Partition, number: u8) {
        let bucket = BucketId(u128::from(number).to_be_bytes());
        let rows = [
            (Address::gate(bucket, 0).key, Row::Gate(Gate::Enabled)),
            (Fence::key(bucket), Row::Fence(ShardMap::single(bucket).fence(bucket))),
        ];
        let coordinator = &self.nodes[node].coordinator;
        let context = coordinator.place_of(partition, Spread::Majorities).sync_context();
        for (key, row) in rows {
            let value = Accepted::anonymous(Stamp::new(1, 0), Content::Value(row));
            coordinator.replica.rows().copy(context, &key, &value).await.unwrap();
        }
    }

    fn gates_and_fences(&self, node: usize, partition: Partition) -> Vec<RowKey> {
        let replica = &self.nodes[node].coordinator.replica;
        let keys = gate_and_fence_keys();
        let epoch = replica.epoch(partition).unwrap();
        let rows = replica.cells().scan(epoch, &keys.start, Some(&keys.end), 1000, usize::MAX);
        rows.unwrap().value.cells.into_iter().map(|(key, _)| key).collect()
    }
}

#[test]
fn new_owner_serves_its_first_request_with_all_gates_and_fences() {
    Simulation::run(1, |simulation| async move {
        let limits = Limits { scan_max_rows: 6, ..Limits::default() };
        let cluster = Cluster::start_with_limits(&simulation, 4, 3, limits).await;
        cluster.put(0, "key", &BODY).await.unwrap();
        simulation.sleep(SECOND).await;
        let stored_row = cluster.object_rows(0).remove(0);
        let partition = stored_row.epoch.partition;
        cluster.enable_object_lock().await;
        let origin = origin();
        let name = key("key");
        let hold = LockChange::LegalHold(true);
        let request = cluster.nodes[0].store.change_lock(&origin, ObjectAddress::current(&cluster.bucket, &name), hold);
        request.await.unwrap();
        for node in 0..3 {
            for number in 0..10 {
                cluster.add_gate_and_fence(node, partition, number).await;
            }
        }
        let expected = cluster.gates_and_fences(0, partition);
        assert_eq!(expected.len(), 21);

        let next = cluster.next_layout(0, &[2, 3, 4]);
        let new_owner = &cluster.nodes[3].coordinator;
        new_owner.layouts().learn(&[next], |_| None).unwrap();
        let started = simulation.now();
        assert!(new_owner.replica.is_entering(partition));
        while new_owner.replica.is_entering(partition) {
            assert!(simulation.now() - started < 10 * SECOND, "the new owner does not open");
            simulation.sleep(Duration::from_micros(100)).await;
        }
        assert_eq!(cluster.gates_and_fences(3, partition), expected);
        let response = cluster.write_to_replica(3, &stored_row).await;
        assert!(matches!(response, CallReply::Row { reply: Reply::Gated, .. }), "{response:?}");
        cluster.await_transition(&simulation, 3).await;
        assert_eq!(cluster.get(3, "key").await.unwrap(), BODY);
    });
}

#[test]
fn read_writes_back_no_value_that_a_forced_layout_has_lost() {
    Simulation::run(3, |simulation| async move {
        let limits = Limits { request_deadline_ms: 60_000, ..Limits::default() };
        let cluster = Cluster::start_with_limits(&simulation, 4, 3, limits).await;
        simulation.sleep(SECOND).await;
        // A read of an object would fail instead, because this force also loses its bucket's row.
        let target = Target::of(Address::name("bucket"));
        let survivor = &cluster.nodes[0].coordinator;
        let partition = survivor.partition_of(&target.address.placement);
        let epoch = survivor.replica.epoch(partition).unwrap();
        let key = target.address.key.clone();
        let stored = || survivor.replica.cells().load(epoch, &target.address.key, Fetch::Full).unwrap().value;
        let stored_row = StoredRow { epoch, key, cell: stored() };
        let response = cluster.write_to_replica(1, &stored_row).await;
        assert!(matches!(response, CallReply::Row { reply: Reply::Accept, .. }), "{response:?}");

        // The second and third replica respond first, so the read starts a write-back after one second.
        let peer = |node: usize| PeerId(cluster.nodes[node].member.key);
        let lag = |node: usize, delay: Duration| cluster.world.network.lag(peer(3), peer(node), delay);
        lag(0, 2 * SECOND);
        (1..3).for_each(|node| lag(node, SECOND));
        let force = async {
            // That write-back reaches only the first replica, and only after the other two were declared lost.
            simulation.sleep(SECOND / 2).await;
            (1..3).for_each(|node| lag(node, 100 * SECOND));
            simulation.sleep(SECOND).await;
            let forced = [cluster.forced_layout(0, 1, &[1, 2], &[1])];
            for node in [0, 3] {
                cluster.nodes[node].coordinator.layouts().learn(&forced, |_| None).unwrap();
            }
        };
        let read = cluster.nodes[3].coordinator.read_row(&target, Fetch::Full);
        let (found, ()) = futures_util::future::join(read, force).await;
        assert_eq!(found.unwrap().accepted, stored_row.cell.accepted);
        assert_eq!(stored().accepted, stored_row.cell.accepted);
    });
}

#[test]
fn only_replica_settles_its_unused_promises_in_a_layout_change() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.put(0, "key", &BODY).await.unwrap();
        let if_present = WriteCondition { if_match: Some(EtagSet::Any), ..WriteCondition::none() };
        cluster.put_if(0, "missing", &BODY, if_present).await.unwrap_err();
        let has_unused_promise = || cluster.object_rows(0).iter().any(|stored_row| stored_row.cell.has_open_promise());
        assert!(has_unused_promise());
        cluster.elect_owners(0, &[1]).await;
        cluster.await_transition(&simulation, 0).await;
        assert!(!has_unused_promise());
        assert_eq!(cluster.get(0, "key").await.unwrap(), BODY);
    });
}
