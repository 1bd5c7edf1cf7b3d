//! Complete messages between replicas, with their tags, bodies and lanes: `framing.txt` has a request and a reply for each
//! row of the table of messages. `messages.txt` has only their types.
//!
//! The requests to the service are assembled here, so that they are independent of the table.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use trellis_cluster::events::Nodes;
use trellis_cluster::health::condition::Inquiry;
use trellis_cluster::health::{bandwidth, bulletin, healing, joining};
use trellis_cluster::transition::adoption::find_restored_nodes;
use trellis_cluster::{
    Coordinator, EventPeers, IncarnationState, Limits, PeerTrust, Replica, ReplicaService, encode, query_handover,
    report_losses, secrets, traffic_of_peers,
};
use trellis_env::simulation::Simulation;
use trellis_env::{Boxed, Env};
use trellis_link::{ClusterSecret, Keychain, Lane, LinkError, Message, Network, PeerId, Service};
use trellis_locks::Mutex;
use trellis_spec::layout::{Knowledge, Layout, Member, Partition, initial};
use trellis_spec::peer::{CallReply, Peer};
use trellis_spec::row::BucketId;
use trellis_spec::secret::SecretId;
use trellis_spec::stamp::Stamp;
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows};

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/unit/framing.txt");
const UPDATE: &str = "UPDATE_DOCS=1 cargo test --workspace --test unit framing";

const CALLER: u8 = 1;
const SERVER: u8 = 2;
/// A peer that has not accepted the server.
const STRANGER: u8 = 3;

/// The tags for which a request that cannot be decoded is recorded. The last one is unknown.
const TAGS: &[u8] = b"\x01bdeGhHloOksfUuwgr?";

const INQUIRIES: [&str; 18] = [
    r#""condition""#,
    r#""probe""#,
    r#"{"missed":[1]}"#,
    r#"{"missed-by":[5,[1]]}"#,
    r#"{"lost":0}"#,
    r#""possible-holders""#,
    r#"{"unavailable":[{"unreachable":[5],"failing":[]},0]}"#,
    r#""joining""#,
    r#""healing""#,
    r#""handover""#,
    r#""audit""#,
    r#""traffic""#,
    r#"{"missing-keys":null}"#,
    r#"{"lost-rows":null}"#,
    r#"{"lost-rows":{"Item":[1]}}"#,
    r#"{"bulletin":{"reload":true}}"#,
    r#""of-a-later-version""#,
    r#"{"lost":"of-a-later-version"}"#,
];

fn member(number: u8) -> Member {
    Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40)
}

fn peer(number: u8) -> PeerId {
    PeerId(member(number).key)
}

fn layout() -> Layout {
    initial(vec![member(CALLER), member(SERVER)], 2, 2).unwrap()
}

fn open_replica(env: &Env, number: u8) -> Replica {
    let flush = Flush::After { least: Duration::from_micros(100), most: Duration::from_micros(200) };
    let (rows, _) = MemoryRows::open(&MemoryDisk::new(), env.clone(), flush).unwrap();
    let blocks = MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), Duration::from_millis(1));
    let peer = Peer { me: member(number).id, knowledge: Knowledge::of(layout()) };
    Replica::new(env.clone(), peer, Arc::new(rows), Arc::new(blocks), Limits::default()).unwrap()
}

fn trust_depending_on(env: &Env, other: u8) -> Arc<PeerTrust> {
    let state = IncarnationState { opened_at: 0, peers: vec![peer(other)], peer_logs: Arc::default() };
    PeerTrust::new(env.clone(), state, 1, &Limits::default())
}

/// A node without workers, which only the caller has accepted.
fn start_server(simulation: &Simulation) -> (Arc<Replica>, ReplicaService) {
    let env = simulation.node("server").env();
    let trust = trust_depending_on(&env, CALLER);
    trust.record_acceptance(peer(CALLER));
    let replica = Arc::new(open_replica(&env, SERVER).with_peer_trust(trust));
    replica.repairs().bulletin.publish(Bytes::from_static(b"bulletin"), Duration::MAX);
    let keychain = Keychain::in_memory(&ClusterSecret::new([7; 32]));
    (replica.clone(), ReplicaService::new(replica, Some(keychain)))
}

fn raw(tag: u8, rest: &[u8]) -> Message {
    Message { head: [&[tag][..], rest].concat().into(), body: Bytes::new() }
}

/// A tuple is encoded like a struct, or like the variant of an enum whose index is its first element.
fn tagged(tag: u8, value: impl Serialize) -> Message {
    raw(tag, &encode(&value))
}

fn requests(replica: &Replica) -> Vec<Message> {
    let snapshot = replica.layouts().now();
    let mark = snapshot.mark();
    let rows = layout().row_partitions().next().unwrap();
    let blocks = layout().block_partitions().next().unwrap();
    let view = snapshot.peer.knowledge.view(rows);
    let id = [1_u8; 16];
    let usage = tagged(b'u', (mark, vec![(rows, view, vec![id])]));
    let mut requests = vec![
        tagged(b'g', ((7_u64, 0_u64, 5_u64), false)),
        raw(b'r', b""),
        tagged(b'l', 4_u8),
        tagged(b'k', 2_u8),
        tagged(b'b', 0_u8),
        tagged(b'b', (1_u8, 1000_u64, 0_u8, 10_u64)),
        tagged(b'b', 2_u8),
        tagged(b'b', (3_u8, 0_u8, 5_u32)),
        tagged(b'd', 0_u8),
        tagged(b'd', (1_u8, view, mark, vec![rows], [0_u8; 8])),
        tagged(b'e', vec![("webhook", "bucket", "key", 1_u64, 2_u64, Some(3_u64))]),
        tagged(b'G', (0_u8, vec![id], vec![id])),
        tagged(b'G', (1_u8, vec![(id, rows, "key")])),
        tagged(b'H', (rows, view, mark, 4_u8)),
        tagged(b'O', Stamp::new(1, 2)),
        tagged(b'f', (blocks, view, mark, [1_u8; 32], 2_u8)),
        tagged(b'U', Stamp::new(1, 2)),
        usage.clone(),
        Message { body: Bytes::from_static(&[1]), ..usage },
        tagged(b'w', (7_u64, vec![1_u64], 0_u64)),
    ];
    requests.extend(INQUIRIES.map(|inquiry| raw(b'h', inquiry.as_bytes())));
    requests.extend(TAGS.iter().map(|tag| raw(*tag, b"\xff")));
    requests.push(Message { body: Bytes::from_static(&[1]), ..raw(b'u', b"\xff") });
    requests
}

fn describe(message: &Message) -> String {
    let text = format!("<{}> <{}>", message.head.escape_ascii(), message.body.escape_ascii());
    text.replace("\\\"", "\"").replace(env!("CARGO_PKG_VERSION"), "VERSION")
}

/// The reply to each request, and whether a peer that has not accepted the node gets more than a failure.
async fn record_replies(simulation: Simulation) -> Vec<String> {
    let (replica, service) = start_server(&simulation);
    let mut lines = Vec::new();
    for request in requests(&replica) {
        let reply = service.serve(peer(CALLER), request.clone()).await;
        let to_stranger = service.serve(peer(STRANGER), request.clone()).await;
        let access = if to_stranger.head == encode(&CallReply::Failed) { "fails" } else { "is served" };
        lines.push(format!("request {}, which {access} without trust", describe(&request)));
        lines.push(format!("  reply {}", describe(&reply)));
    }
    lines
}

/// Records the requests of the caller, and passes them to the server.
struct RecordingNetwork {
    service: ReplicaService,
    lines: Mutex<Vec<String>>,
}

impl Network for RecordingNetwork {
    fn call(&self, _: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        self.lines.lock().push(format!("sent on {lane:?} {}", describe(&message)));
        let reply = self.service.serve(peer(CALLER), message);
        Box::pin(async move { Ok(reply.await) })
    }

    fn round_trip(&self, _: PeerId) -> Option<Duration> {
        Some(Duration::from_millis(1))
    }
}

/// The requests that the public functions send.
async fn record_requests(simulation: Simulation) -> Vec<String> {
    let (_, service) = start_server(&simulation);
    let recording = Arc::new(RecordingNetwork { service, lines: Mutex::default() });
    let network: Arc<dyn Network> = recording.clone();
    let env = simulation.node("caller").env();
    let replica = Arc::new(open_replica(&env, CALLER));
    let coordinator = Coordinator::new(env.clone(), Limits::default(), replica, network.clone());
    let server = member(SERVER).id;

    let missed = vec![Partition(1)];
    let inquiries =
        [Inquiry::Condition, Inquiry::Probe, Inquiry::Missed(missed.clone()), Inquiry::MissedBy(server, missed)];
    for inquiry in &inquiries {
        assert!(coordinator.calls.inquire(server, inquiry).await.condition().is_some());
    }
    assert!(joining::query_joining(&coordinator, server).await.is_some());
    assert_eq!(bulletin::bulletin_of(&coordinator, server, true).await, "bulletin");
    assert!(traffic_of_peers(&coordinator).await[0].1.is_some());
    assert!(query_handover(&coordinator, server).await.is_some());
    assert!(healing::collect_evidence(&coordinator).await.observations.contains_key(&server));
    assert!(bandwidth::uplink_reports(&coordinator, vec![server]).await[0].is_some());
    assert!(coordinator.calls.exchange(server).await.is_some());
    assert!(!find_restored_nodes(&coordinator).await.offline.contains(&server));
    assert!(!secrets::fetch(&coordinator, &BTreeSet::from([peer(SERVER).0]), SecretId([1; 32])).await.is_empty());
    report_losses(&coordinator, 1).await;
    coordinator.usage_now(&[BucketId([1; 16])], 1, &BTreeSet::new()).await;
    EventPeers::new(&coordinator).query(server, &[]).await;
    let trust = trust_depending_on(&env, SERVER);
    trust.start_greeting(&network, Arc::new(|| 0), Duration::from_secs(60));
    // The greeting runs in a task of its own. Time is simulated, so it passes only once that task has sent its requests.
    simulation.sleep(Duration::from_millis(100)).await;

    recording.lines.lock().clone()
}

#[test]
fn messages_keep_their_framing() {
    let lines = [Simulation::run(1, record_replies), Simulation::run(1, record_requests)].concat();
    let text = lines.join("\n") + "\n";
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(RECORDED, &text).unwrap();
    }
    let recorded = std::fs::read_to_string(RECORDED).unwrap_or_default();
    let hint = format!("if the previous release accepts the change, run\n{UPDATE}");
    for (line, recorded) in text.lines().zip(recorded.lines()) {
        assert_eq!(line, recorded, "a message has changed; {hint}");
    }
    assert_eq!(lines.len(), recorded.lines().count(), "the number of messages has changed; {hint}");
}
