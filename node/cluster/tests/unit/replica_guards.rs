//! Guards that `spec` leaves to the node, tested on a replica without peers or workers.
//!
//! The types of requests about K2V items are private, so these tests encode tuples with the same wire format.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::item_keys::item_key;
use trellis_cluster::replica::Payload;
use trellis_cluster::{Limits, Replica, encode};
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::{ITEM_VALUES, ITEM_VECTORS, ITEMS};
use trellis_spec::causal::{self, Dot, Token, Value};
use trellis_spec::digest::leaves::Extent;
use trellis_spec::gate::Gate;
use trellis_spec::layout::{
    Knowledge, Layout, LayoutMark, LayoutVersion, Member, Partition, Refusal, View, initial, successor,
};
use trellis_spec::peer::{Call, CallReply, Envelope, Peer};
use trellis_spec::row::{Blob, BucketId};
use trellis_spec::stamp::Incarnation;
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows, Position, Rows};

const ROW_PARTITION: Partition = Partition(0);
/// The indices of the variants `ItemCall::Item` and `ItemCall::Summary`.
const ITEM_CALL: u8 = 0;
const SUMMARY_CALL: u8 = 5;
/// Far longer than a request takes that does not wait for a flush.
const OBSERVATION_TIME: Duration = Duration::from_secs(1);

fn member() -> Member {
    Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40)
}

fn first_layout() -> Layout {
    initial(vec![member()], 1, 2).unwrap()
}

fn start(simulation: &Simulation, flush: Flush) -> (Replica, MemoryRows) {
    let env = simulation.node("one").env();
    let (rows, _) = MemoryRows::open(&MemoryDisk::new(), env.clone(), flush).unwrap();
    let blocks = MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), Duration::from_millis(2));
    let peer = Peer { me: member().id, knowledge: Knowledge::of(first_layout()) };
    let replica = Replica::new(env, peer, Arc::new(rows.clone()), Arc::new(blocks), Limits::default()).unwrap();
    (replica, rows)
}

fn view(lo: u64, hi: u64) -> View {
    View { lo: LayoutVersion(lo), hi: LayoutVersion(hi) }
}

/// The `ItemMessage` with this call, without a watch, for the control lane.
fn item_message(call: impl serde::Serialize) -> Bytes {
    encode(&(call, None::<u8>, false))
}

async fn write_item(replica: &Replica) -> CallReply {
    let dot = Dot { by: Incarnation(1), number: 1 };
    let value = Value::new(dot, &Token::default(), Some(Blob::from(&b"value"[..])), 1);
    let key = item_key(BucketId([1; 16]), "partition", "sort");
    let message = item_message((ITEM_CALL, key, causal::Request::Write(value)));
    let envelope = Envelope {
        partition: ROW_PARTITION,
        view: view(1, 1),
        newest: LayoutMark::of(&first_layout().hash()),
        call: Call::Items,
    };
    replica.serve_call(envelope, Payload::Received(message)).await.0
}

/// Detects `Flaw::PullDoesNotWedge` in the node.
#[test]
fn source_that_has_served_a_pull_rejects_requests_under_older_views() {
    let rows = Call::Pull { extent: Extent::Everything, from: None, limit: 10 };
    let references = Call::PullReferences { extent: Extent::Everything, after: None, limit: 10 };
    let block_partition = first_layout().block_partitions().next().unwrap();
    let pulls = [
        (ROW_PARTITION, rows, None),
        (block_partition, references, None),
        (ROW_PARTITION, Call::Items, Some(item_message(SUMMARY_CALL))),
    ];
    for (partition, call, body) in pulls {
        Simulation::run(1, move |simulation| async move {
            let flush = Flush::After { least: Duration::from_micros(100), most: Duration::from_micros(200) };
            let (replica, _) = start(&simulation, flush);
            let first = first_layout();
            let second = successor(&first, first.requirements(), BTreeMap::new()).unwrap();
            let newest = LayoutMark::of(&second.hash());
            let send = |view: View| {
                let envelope = Envelope { partition, view, newest, call: call.clone() };
                replica.serve_call(envelope, body.clone().map_or(Payload::Nothing, Payload::Received))
            };
            // A source cannot adopt a view whose newest layout it does not know.
            let unknown_layout = CallReply::Refused(Refusal::NeedLayout(second.version));
            assert_eq!(send(view(1, 2)).await.0, unknown_layout, "{call:?}");

            replica.layouts().learn(&[second], |_| None).unwrap();
            let reply = send(view(2, 2)).await.0;
            let is_served =
                matches!(reply, CallReply::Pulled(_) | CallReply::References { .. } | CallReply::Items { .. });
            assert!(is_served, "{call:?} got {reply:?}");
            for older in [view(1, 1), view(1, 2)] {
                let stale = CallReply::Refused(Refusal::Stale(view(2, 2)));
                assert_eq!(send(older).await.0, stale, "{call:?} under {older:?}");
            }
        });
    }
}

/// Detects `Flaw::BatchNotDurable` in the node.
#[test]
fn item_write_is_acknowledged_only_after_its_batch_is_flushed() {
    Simulation::run(1, |simulation| async move {
        let (replica, rows) = start(&simulation, Flush::ByHand);
        // A reply also waits for the stored layout, which would hide a missing wait for the item.
        rows.flush();
        let mut reply = pin!(write_item(&replica));
        assert_eq!(replica.env.timeout(OBSERVATION_TIME, reply.as_mut()).await.ok(), None);
        rows.flush();
        let written = CallReply::Items { gate: Gate::Open, is_rejected: false };
        assert_eq!(reply.await, written);
    });
}

/// Detects `Flaw::VectorCommittedAlone` in the node. The log position of a row identifies its batch, which is atomic.
#[test]
fn item_write_commits_its_item_value_and_vector_in_one_batch() {
    Simulation::run(1, |simulation| async move {
        let (replica, rows) = start(&simulation, Flush::ByHand);
        rows.flush();
        // The write stays unflushed, because a durable row no longer has a position.
        _ = replica.env.timeout(OBSERVATION_TIME, write_item(&replica)).await;
        let positions = [ITEMS, ITEM_VALUES, ITEM_VECTORS].map(|table| {
            let keys = rows.keys(&[table], &[table + 1], 10).unwrap().value;
            // The row of the vector's generation, if there is one, precedes those of its dots.
            rows.get(keys.last().unwrap()).unwrap().written_at
        });
        assert_ne!(positions[0], Position::default());
        assert_eq!(positions, [positions[0]; 3]);
    });
}
