//! What a trace costs: `cargo bench -p trellis-node --bench trace`.
//!
//! Three nodes in one process store objects of 1 KiB and read them again, one after the other, under a seed: they have no
//! sockets, no disks and no clock of their own, so that the same work is done each time. Valgrind counts its instructions,
//! with no trace, with that of 3 % of all rows, which is the default, and with that of all. S3's front door, TLS and the
//! kernel are not in it, so what a trace costs beside all the work for an operation is less than what is said here.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark reports to its user, and may stop"
)]

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use trellis_node::cluster::{Coordinator, Limits, Replica, ReplicaService};
use trellis_node::link::PeerId;
use trellis_node::storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows};
use trellis_node::store::{ClusterStore, SecretWrapping};
use trellis_node::testing::network::{Faults, SimulatedNetwork};
use trellis_node::testing::simulation::{SimulatedNode, Simulation};
use trellis_node::trace::Recorder;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketName};
use trellis_s3api::object::ObjectKey;
use trellis_s3api::store::{ObjectReader, ObjectStore, Origin, PutObject};
use trellis_spec::layout::{Knowledge, Layout, Member, initial};
use trellis_spec::peer::Peer;

/// The difference between the two is what counts: it has no start in it.
const OBJECTS: [u64; 2] = [100, 600];
const OBJECT_BYTES: usize = 1024;
const WAITING_MAX_BYTES: usize = 1 << 20;

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    if let [_, deed, percent, objects] = &arguments[..] {
        return work(Deed::of(deed), percent.parse().unwrap(), objects.parse().unwrap());
    }
    println!("operation | no trace | 3 % of rows | all rows (thousands of instructions)");
    for deed in ["put", "get"] {
        let [off, some, all] = ["0", "3", "100"].map(|percent| instructions(deed, percent));
        let more = |with: f64| 100.0 * (with / off - 1.0);
        println!(
            "{deed} | {off:.1} | {some:.1}, {:+.1} % | {all:.1}, {:+.1} %",
            more(some),
            more(all)
        );
    }
}

/// Thousands of them for one operation.
fn instructions(deed: &str, percent: &str) -> f64 {
    let [few, many] = OBJECTS.map(|objects| {
        let program = std::env::current_exe().unwrap();
        let mut valgrind = Command::new("valgrind");
        valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
        let ran = valgrind.arg(program).args([deed, percent, &objects.to_string()]);
        let said = String::from_utf8(ran.output().unwrap().stderr).unwrap();
        let collected = said.split("Collected :").nth(1).unwrap();
        collected.split_whitespace().next().unwrap().parse::<f64>().unwrap()
    });
    (many - few) / (OBJECTS[1] - OBJECTS[0]) as f64 / 1000.0
}

/// What is done with each object, beside storing some.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deed {
    Put,
    Get,
}

impl Deed {
    fn of(name: &str) -> Self {
        if name == "get" { Deed::Get } else { Deed::Put }
    }
}

fn work(deed: Deed, percent: u8, objects: u64) {
    Simulation::run(1, |simulation| async move {
        let recorders: Vec<Arc<Recorder>> = match percent {
            0 => Vec::new(),
            _ => (1..=3)
                .map(|number| Recorder::new(member(number).id, 1, WAITING_MAX_BYTES, percent))
                .collect(),
        };
        let stores = three(&simulation, &recorders);
        let origin = Origin {
            caller: AccessKey("caller".to_owned()),
            invocation: None,
        };
        let bucket = BucketName::parse("measured").unwrap();
        let bucket = stores[0].create_bucket(&origin, &bucket).await.unwrap();
        let key = |number: u64| ObjectKey::parse(format!("object-{number:05}")).unwrap();
        // All runs that read have the same objects.
        let stored = if deed == Deed::Put { objects } else { OBJECTS[0] };
        for number in 0..stored {
            let (key, body) = (key(number), Body::from_bytes(vec![7_u8; OBJECT_BYTES]));
            let put = stores[0].put_object(&origin, &bucket, &key, PutObject::default(), body);
            put.await.unwrap();
            written(&recorders);
        }
        let read = if deed == Deed::Get { objects } else { 0 };
        for number in 0..read {
            let reader = stores[0].get_object(&bucket, &key(number % stored)).await.unwrap();
            let size = reader.info().size;
            let mut pieces = reader.read(0..size);
            while let Some(piece) = pieces.next().await {
                piece.unwrap();
            }
            written(&recorders);
        }
    });
}

/// What was recorded goes to a file, as far as the node has to do with it.
fn written(recorders: &[Arc<Recorder>]) {
    recorders.iter().for_each(|recorder| drop(recorder.take()));
}

fn member(number: u8) -> Member {
    Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40)
}

fn three(simulation: &Simulation, recorders: &[Arc<Recorder>]) -> Vec<ClusterStore> {
    let network = SimulatedNetwork::new(simulation, Faults::none());
    let members: Vec<Member> = (1..=3).map(member).collect();
    let layout = initial(members.clone(), 3, 16).unwrap();
    let nodes = ["one", "two", "three"].map(|name| simulation.node(name));
    let start = |(at, node): (usize, &SimulatedNode)| {
        let recorder = recorders.get(at).cloned();
        start(&network, node, &layout, &members[at], recorder)
    };
    nodes.iter().enumerate().map(start).collect()
}

fn start(
    network: &SimulatedNetwork,
    node: &SimulatedNode,
    layout: &Layout,
    member: &Member,
    recorder: Option<Arc<Recorder>>,
) -> ClusterStore {
    let (env, limits) = (node.env(), Limits::default());
    let flush = Flush::After {
        least: Duration::from_micros(100),
        most: Duration::from_micros(200),
    };
    let (rows, _) = MemoryRows::open(&MemoryDisk::new(), env.clone(), flush).unwrap();
    let blocks = MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), Duration::from_millis(2));
    let peer = Peer {
        me: member.id,
        knowledge: Knowledge::of(layout.clone()),
    };
    let replica = Replica::new(env.clone(), peer, Arc::new(rows), Arc::new(blocks), limits.clone()).unwrap();
    let replica = Arc::new(replica.with_recorder(recorder));
    let service = Arc::new(ReplicaService::new(replica.clone()));
    let network = network.attach(node, PeerId(member.key), service);
    let coordinator = Coordinator::new(env, limits, replica, network);
    ClusterStore::new(Arc::new(coordinator), SecretWrapping::new(&[7; 32]))
}
