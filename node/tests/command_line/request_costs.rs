//! The peer messages and allocations of a small request stay within the limits in `request_costs.txt`.
//!
//! The nodes run on one thread in simulated time, so the counts are reproducible. They cover the task of the client's
//! connection and the requests that peers serve, but not the workers of the storage engine.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use time::OffsetDateTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use trellis_cluster::{Limits, ReplicaService};
use trellis_env::Boxed;
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_env::tags::message::GREETING;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_link::{Message, PeerId, Service};
use trellis_locks::Mutex;
use trellis_s3api::front::{S3Server, S3ServerConfig, WallTime};
use trellis_spec::layout::{Member, initial};
use trellis_storage::{Flush, MemoryBlockDisk, MemoryBlocks, MemoryDisk, MemoryRows, RowsConfig};
use trellis_store::assembly::{NodeBuilder, NodeParts};
use trellis_store::{ClusterStore, SecretWrapping};
use trellis_testkit::sign::{self, Signer};

const LIMITS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/command_line/request_costs.txt");
/// The median of these requests counts, because some also refresh a cache or enlarge a table.
const REQUESTS: usize = 9;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    messages: u64,
    allocations: u64,
    bytes: u64,
}

#[derive(Clone, Default)]
struct Meter(Arc<Mutex<Cost>>);

struct MeteredService(ReplicaService, Meter);

#[test]
fn small_requests_stay_within_their_limits() {
    let limits = std::fs::read_to_string(LIMITS).unwrap();
    let mut is_within = true;
    for nodes in [1, 3] {
        for (method, cost) in Simulation::run(1, |simulation| measure(simulation, nodes)) {
            let name = format!("{method}/{nodes}");
            let kib = cost.bytes.div_ceil(1024);
            let line = limits.lines().find_map(|line| line.strip_prefix(&name)).unwrap();
            let limit: Vec<u64> = line.split_whitespace().map(|word| word.parse().unwrap()).collect();
            println!("{name}: {:?}, limits {limit:?}", [cost.messages, cost.allocations, kib]);
            assert!(cost.allocations > 0, "allocations are not being counted");
            is_within &= cost.messages == limit[0] && cost.allocations <= limit[1] && kib <= limit[2];
        }
    }
    assert!(is_within, "the cost of a request has changed; avoid the work, or edit {LIMITS}");
}

async fn measure(simulation: Simulation, nodes: u8) -> Vec<(&'static str, Cost)> {
    let network = SimulatedNetwork::new(&simulation, Faults::none());
    let meter = Meter::default();
    let member = |number| Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40);
    let members: Vec<Member> = (1..=nodes).map(member).collect();
    let processes: Vec<SimulatedNode> = members.iter().map(|_| simulation.node("site")).collect();
    let mut stores = Vec::new();
    for (process, me) in processes.iter().zip(&members) {
        stores.push(start_node(process, me, &members, &network, &meter));
    }
    let key = stores[0].create_key("client", true).await.unwrap();
    let config = S3ServerConfig { clock: Arc::new(|| WallTime::from_seconds(0)), ..S3ServerConfig::default() };
    let region = config.region.clone();
    let time = sign::timestamp(OffsetDateTime::UNIX_EPOCH);
    let signer = Signer { key_id: key.id.as_str(), secret: &key.secret.0, region: &region, service: "s3", time: &time };
    let server = S3Server::new(Arc::new(stores.remove(0)), config);
    let (mut client, socket) = duplex(64 << 10);
    let requests = async {
        send(&mut client, &signer, "PUT", "/costs", "").await;
        let mut medians = Vec::new();
        for method in ["PUT", "GET", "HEAD", "DELETE"] {
            let body = "x".repeat(if method == "PUT" { 1024 } else { 0 });
            let mut costs = Vec::new();
            for number in 0..REQUESTS {
                send(&mut client, &signer, method, &format!("/costs/key-{number}"), &body).await;
                // The last replica can reply after the client has received its response.
                simulation.sleep(Duration::from_millis(10)).await;
                costs.push(std::mem::take(&mut *meter.0.lock()));
            }
            costs.sort();
            medians.push((method, costs[REQUESTS / 2]));
        }
        medians
    };
    tokio::select! {
        biased;
        () = meter.count(server.serve_connection(socket, pending())) => panic!("the server closed the connection"),
        medians = requests => medians,
    }
}

fn start_node(
    process: &SimulatedNode,
    me: &Member,
    members: &[Member],
    network: &SimulatedNetwork,
    meter: &Meter,
) -> ClusterStore {
    let env = process.env();
    let latency = Duration::from_millis(1);
    let disk = MemoryDisk::with_config(RowsConfig {
        min_free_bytes: 1 << 20,
        segment_bytes: 256 << 10,
        ..RowsConfig::default()
    });
    let flush = Flush::After { least: latency, most: latency };
    let (rows, opened) = MemoryRows::open(&disk, env.clone(), flush).unwrap();
    let parts = NodeParts {
        id: me.id,
        key: PeerId(me.key),
        layout: initial(members.to_vec(), members.len().try_into().unwrap(), 16).unwrap(),
        rows: Arc::new(rows),
        opened,
        blocks: Arc::new(MemoryBlocks::open(&MemoryBlockDisk::new(), env.clone(), latency)),
        peer_logs: Arc::default(),
        limits: Limits::default(),
    };
    let attach = |service| {
        let service = Arc::new(MeteredService(service, meter.clone()));
        (network.attach(process, PeerId(me.key), service), ())
    };
    let builder = NodeBuilder::open(&env, parts).unwrap();
    builder.connect(SecretWrapping::new(&[7; 32]), attach).unwrap().0.store
}

async fn send(client: &mut DuplexStream, signer: &Signer<'_>, method: &str, path: &str, body: &str) {
    let hash = sign::sha256_hex(body);
    let headers = [("host", "node"), ("x-amz-content-sha256", hash.as_str()), ("x-amz-date", signer.time)];
    let authorization = signer.authorization(&sign::Message {
        method,
        path,
        query: "",
        headers: &headers.map(|(name, value)| (name.to_owned(), value.to_owned())),
        payload_hash: &hash,
    });
    let lines = headers.map(|(name, value)| format!("{name}: {value}\r\n")).concat();
    let request = format!(
        "{method} {path} HTTP/1.1\r\n{lines}authorization: {authorization}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    client.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(client.read_u8().await.unwrap()));
    }
    assert!(head.starts_with("HTTP/1.1 20"), "{method} {path}: {head}");
    if method == "GET" {
        let mut object = [0; 1024];
        client.read_exact(&mut object).await.unwrap();
        assert_eq!(object, [b'x'; 1024]);
    }
}

impl Meter {
    /// Counts the allocations that `work` makes while it is polled.
    async fn count<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|context| {
            let mut progress = Poll::Pending;
            let allocated = allocation_counter::measure(|| progress = work.as_mut().poll(context));
            let mut cost = self.0.lock();
            cost.allocations += allocated.count_total;
            cost.bytes += allocated.bytes_total;
            progress
        })
        .await
    }
}

impl Service for MeteredService {
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        // Greetings are periodic, and no other background work runs.
        if message.head.first() == Some(&GREETING) {
            return self.0.serve(from, message);
        }
        let reply = self.0.serve(from, message);
        let meter = self.1.clone();
        let mut cost = self.1.0.lock();
        // A request and its reply, and the box of the future.
        cost.messages += 2;
        cost.allocations += 1;
        cost.bytes += size_of_val(&*reply) as u64;
        Box::pin(async move { meter.count(reply).await })
    }
}
