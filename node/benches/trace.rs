//! Measures the cost of tracing: `cargo bench -p trellis-node --bench trace`.
//!
//! Three simulated nodes sequentially store and read 1 KiB objects, so every run does the same work. Valgrind counts
//! the instructions without tracing, with the default of 3% of rows, and with all rows. The S3 server, TLS and the
//! kernel are excluded, so the relative cost in a real node is lower.
//!
//! A *trace* records the inputs and outputs of a node's protocol code; see `docs/development/verification/traces.md`.

#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "a benchmark reports to its user, and may stop")]

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;

use trellis_cluster::trace::Recorder;
use trellis_cluster::{Coordinator, Limits, Replica, ReplicaService};
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::PeerId;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{AccessKey, BucketName};
use trellis_s3api::object::ObjectKey;
use trellis_s3api::store::{GetObject, ObjectStore, Origin, PutObject};
use trellis_spec::layout::{Knowledge, Layout, Member, initial};
use trellis_spec::peer::Peer;
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows};
use trellis_store::{ClusterStore, SecretWrapping};

/// The object counts of two runs. Their difference excludes the cost of startup.
const OBJECTS: [u64; 2] = [100, 600];
const OBJECT_BYTES: usize = 1024;
const WAITING_MAX_BYTES: usize = 1 << 20;

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    if let [_, operation, percent, objects] = &arguments[..] {
        return run_workload(Operation::parse(operation), percent.parse().unwrap(), objects.parse().unwrap());
    }
    println!("operation | no trace | 3 % of rows | all rows (thousands of instructions)");
    for operation in ["put", "get"] {
        let [off, sampled, all] = ["0", "3", "100"].map(|percent| instructions(operation, percent));
        let overhead_percent = |instructions_traced: f64| 100.0 * (instructions_traced / off - 1.0);
        println!(
            "{operation} | {off:.1} | {sampled:.1}, {:+.1} % | {all:.1}, {:+.1} %",
            overhead_percent(sampled),
            overhead_percent(all)
        );
    }
}

/// The instructions per operation, in thousands.
fn instructions(operation: &str, percent: &str) -> f64 {
    let [few, many] = OBJECTS.map(|objects| {
        let program = std::env::current_exe().unwrap();
        let mut valgrind = Command::new("valgrind");
        valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
        let command = valgrind.arg(program).args([operation, percent, &objects.to_string()]);
        let stderr = String::from_utf8(command.output().unwrap().stderr).unwrap();
        let collected = stderr.split("Collected :").nth(1).unwrap();
        collected.split_whitespace().next().unwrap().parse::<f64>().unwrap()
    });
    (many - few) / (OBJECTS[1] - OBJECTS[0]) as f64 / 1000.0
}

/// The operation that is measured.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Put,
    Get,
}

impl Operation {
    fn parse(name: &str) -> Self {
        if name == "get" { Operation::Get } else { Operation::Put }
    }
}

fn run_workload(operation: Operation, percent: u8, objects: u64) {
    Simulation::run(1, |simulation| async move {
        let recorders: Vec<Arc<Recorder>> = match percent {
            0 => Vec::new(),
            _ => (1..=3).map(|number| Recorder::new(member(number).id, 1, WAITING_MAX_BYTES, percent)).collect(),
        };
        let stores = three_nodes(&simulation, &recorders);
        let origin = Origin::new(AccessKey("caller".to_owned()));
        let bucket = BucketName::parse("measured").unwrap();
        let bucket = stores[0].create_bucket(&origin, &bucket, None).await.unwrap();
        let key = |number: u64| ObjectKey::parse(format!("object-{number:05}")).unwrap();
        // All read benchmarks store the same objects first.
        let stored = if operation == Operation::Put { objects } else { OBJECTS[0] };
        for number in 0..stored {
            let key = key(number);
            let body = Body::from_bytes(vec![7_u8; OBJECT_BYTES]);
            let put = stores[0].put_object(&origin, &bucket, &key, PutObject::default(), body);
            put.await.unwrap();
            drain(&recorders);
        }
        let read = if operation == Operation::Get { objects } else { 0 };
        for number in 0..read {
            let reader = stores[0].get_object(GetObject::current(&bucket, &key(number % stored))).await.result.unwrap();
            let size = reader.info().size;
            let mut chunks = reader.read(0..size);
            while let Some(chunk) = chunks.next().await {
                chunk.unwrap();
            }
            drain(&recorders);
        }
    });
}

/// Drains the recorders, which is the node's share of the work of writing a trace file.
fn drain(recorders: &[Arc<Recorder>]) {
    recorders.iter().for_each(|recorder| drop(recorder.take()));
}

fn member(number: u8) -> Member {
    Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40)
}

fn three_nodes(simulation: &Simulation, recorders: &[Arc<Recorder>]) -> Vec<ClusterStore> {
    let network = SimulatedNetwork::new(simulation, Faults::none());
    let members: Vec<Member> = (1..=3).map(member).collect();
    let layout = initial(members.clone(), 3, 16).unwrap();
    let nodes = ["one", "two", "three"].map(|name| simulation.node(name));
    let start = |(index, node): (usize, &SimulatedNode)| {
        let recorder = recorders.get(index).cloned();
        start(&network, node, &layout, &members[index], recorder)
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
    let env = node.env();
    let limits = Limits::default();
    let flush = Flush::After { least: Duration::from_micros(100), most: Duration::from_micros(200) };
    let (rows, _) = MemoryRows::open(&MemoryDisk::new(), env.clone(), flush).unwrap();
    let blocks = MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), Duration::from_millis(2));
    let peer = Peer { me: member.id, knowledge: Knowledge::of(layout.clone()) };
    let replica = Replica::new(env.clone(), peer, Arc::new(rows), Arc::new(blocks), limits.clone()).unwrap();
    let replica = Arc::new(replica.with_recorder(recorder));
    let service = Arc::new(ReplicaService::new(replica.clone(), None));
    let network = network.attach(node, PeerId(member.key), service);
    let coordinator = Coordinator::new(env, limits, replica, network);
    ClusterStore::new(Arc::new(coordinator), SecretWrapping::new(&[7; 32]), None)
}
