//! Measures the cost and benefit of maintaining a partition's digest tree (a Merkle tree for anti-entropy repair):
//! `cargo bench -p trellis-node --bench trees [directory]`.
//!
//! It writes rows to a replica in `directory` (by default the temporary directory), alternating between partitions with
//! a tree and partitions that have none because their digest was never requested. It then requests a root for the first
//! time, which reads the partition, and again from the maintained tree. It prints the CPU time of each.

#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "a benchmark reports to its user, and may stop")]

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use tokio::task::JoinSet;

use trellis_cluster::{Limits, Replica, ReplicaService, decode, encode};
use trellis_env::Env;
use trellis_link::{Message, PeerId, Service};
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::layout::{Knowledge, Layout, LayoutMark, Member, Partition, initial};
use trellis_spec::peer::{Call, CallReply, Envelope, Peer};
use trellis_spec::register::{Accepted, Content, OpId, Request};
use trellis_spec::row::{BucketId, BucketName, Row};
use trellis_spec::stamp::Stamp;
use trellis_storage::{BlockFiles, BlockSetup, DataDirectory, DiskRows, RowsConfig};

const ROWS: u64 = 20_000;
const WRITERS: u64 = 64;
const ROUNDS: u16 = 7;
/// Each round needs two partitions.
const PARTITIONS: u32 = 16;
const ROOTS: u32 = 2_000;

fn main() {
    let argument = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let home = argument.map_or_else(std::env::temp_dir, PathBuf::from).join(format!("bench-{}", std::process::id()));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
    runtime.block_on(async {
        let node = Arc::new(Node::open(&home));
        let mut times_without = Vec::new();
        let mut times_with = Vec::new();
        for round in 0..ROUNDS {
            let without_tree = Partition(2 * round);
            let with_tree = Partition(2 * round + 1);
            node.root(with_tree).await;
            times_without.push(write_all(&node, without_tree).await);
            times_with.push(write_all(&node, with_tree).await);
        }
        println!("a write without a tree: {:.1} µs; with one: {:.1} µs", median(times_without), median(times_with));
        let mut first_root_times = Vec::new();
        let mut later_root_times = Vec::new();
        for round in 0..ROUNDS {
            let partition = Partition(2 * round);
            let before = cpu_us();
            node.root(partition).await;
            first_root_times.push(cpu_us() - before);
            let before = cpu_us();
            for _ in 0..ROOTS {
                node.root(partition).await;
            }
            later_root_times.push((cpu_us() - before) / f64::from(ROOTS));
        }
        println!(
            "a root computed by reading {ROWS} rows: {:.0} µs; from the tree: {:.0} µs",
            median(first_root_times),
            median(later_root_times)
        );
    });
    fs::remove_dir_all(home).unwrap();
}

/// A cluster of one node.
struct Node {
    service: ReplicaService,
    layout: Layout,
}

impl Node {
    fn open(home: &std::path::Path) -> Self {
        let env = Env::real();
        let dir = DataDirectory::open(home).unwrap();
        let (rows, _) = DiskRows::open(&dir, RowsConfig::default(), env.random.clone()).unwrap();
        let blocks = BlockFiles::open(&dir, &BlockSetup::default(), env.random.as_ref()).unwrap();
        let member = Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40);
        let me = member.id;
        let layout = initial(vec![member], 1, PARTITIONS).unwrap();
        let knowledge = Knowledge::of(layout.clone());
        let replica = Replica::new(env, Peer { me, knowledge }, Arc::new(rows), Arc::new(blocks), Limits::default());
        let service = ReplicaService::new(Arc::new(replica.unwrap()), None);
        Node { service, layout }
    }

    async fn call(&self, partition: Partition, call: Call) -> CallReply {
        let envelope = Envelope {
            partition,
            view: Knowledge::of(self.layout.clone()).view(partition),
            newest: LayoutMark::of(&self.layout.hash()),
            call,
        };
        let head = encode(&envelope);
        let body = Bytes::new();
        let reply = self.service.serve(PeerId([2; 32]), Message { head, body }).await;
        decode(&reply.head).unwrap()
    }

    async fn root(&self, partition: Partition) {
        let reply = self.call(partition, Call::Digest(DigestScope::Everything)).await;
        assert!(matches!(reply, CallReply::Digest { .. }), "{reply:?}");
    }

    async fn write(&self, partition: Partition, number: u64) {
        let key = format!("o objects of some bucket/{number:08}").into_bytes();
        let row = Row::Name(BucketName { bucket: BucketId([7; 16]) });
        let request = Request::Write(Accepted {
            ballot: Stamp::new(number + 1, 1),
            op: OpId([7; 16]),
            base: None,
            content: Content::Value(row),
        });
        let call = Call::Row { key, gate: None, request };
        let reply = self.call(partition, call).await;
        assert!(matches!(reply, CallReply::Row { .. }), "{reply:?}");
    }
}

/// The CPU time per write, in µs.
async fn write_all(node: &Arc<Node>, partition: Partition) -> f64 {
    let before = cpu_us();
    let write = |writer: u64| {
        let node = node.clone();
        async move {
            for number in (writer..ROWS).step_by(WRITERS as usize) {
                node.write(partition, number).await;
            }
        }
    };
    let writers: JoinSet<()> = (0..WRITERS).map(write).collect();
    writers.join_all().await;
    (cpu_us() - before) / ROWS as f64
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

/// The CPU time of all threads of this process.
fn cpu_us() -> f64 {
    let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
    used.as_secs_f64() * 1e6
}
