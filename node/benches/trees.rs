//! What it costs to keep the tree of a partition up to date with its rows, and what that saves: `cargo bench -p trellis-node
//! --bench trees [folder]`.
//!
//! Writes rows to a replica on the disk of `folder` (default: the temporary folder), in turn to partitions whose trees are
//! kept, and to others whose trees nobody has asked for, so that there are none. Then it asks for a root for the first time,
//! when the partition is read, and again. Prints the processor time of the process for each.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark reports to its user, and may stop"
)]

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tokio::task::JoinSet;
use trellis_node::cluster::{Limits, Replica, ReplicaService, decode, encode};
use trellis_node::env::Env;
use trellis_node::link::{Message, PeerId, Service};
use trellis_node::storage::{BlockFiles, BlockSetup, DataFolder, DiskRows, RowsConfig};
use trellis_spec::digest::comparison::Summed;
use trellis_spec::layout::{Knowledge, Layout, LayoutMark, Member, Partition, initial};
use trellis_spec::peer::{Answer, Call, Envelope, Peer};
use trellis_spec::register::{Accepted, Content, OpId, Request};
use trellis_spec::row::{BucketId, BucketName, Row};
use trellis_spec::stamp::Stamp;

const ROWS: u64 = 20_000;
const WRITERS: u64 = 64;
const ROUNDS: u16 = 7;
/// Two for each round at least.
const PARTITIONS: u32 = 16;
const ROOTS: u32 = 2_000;

fn main() {
    let argument = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let home = argument
        .map_or_else(std::env::temp_dir, PathBuf::from)
        .join(format!("bench-{}", std::process::id()));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_time()
        .build()
        .unwrap();
    runtime.block_on(async {
        let node = Arc::new(Node::open(&home));
        let (mut without, mut with) = (Vec::new(), Vec::new());
        for round in 0..ROUNDS {
            let (bare, kept) = (Partition(2 * round), Partition(2 * round + 1));
            node.root(kept).await;
            without.push(write_all(&node, bare).await);
            with.push(write_all(&node, kept).await);
        }
        println!(
            "a write without a tree: {:.1} µs; with one: {:.1} µs",
            median(without),
            median(with)
        );
        let (mut first, mut next) = (Vec::new(), Vec::new());
        for round in 0..ROUNDS {
            let partition = Partition(2 * round);
            let before = processor_us();
            node.root(partition).await;
            first.push(processor_us() - before);
            let before = processor_us();
            for _ in 0..ROOTS {
                node.root(partition).await;
            }
            next.push((processor_us() - before) / f64::from(ROOTS));
        }
        println!(
            "a root of {ROWS} rows that are read for it: {:.0} µs; kept: {:.0} µs",
            median(first),
            median(next)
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
        let (env, folder) = (Env::real(), DataFolder::open(home).unwrap());
        let (rows, _) = DiskRows::open(&folder, RowsConfig::default(), env.random.clone()).unwrap();
        let blocks = BlockFiles::open(&folder, &BlockSetup::default(), env.random.as_ref()).unwrap();
        let member = Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40);
        let me = member.id;
        let layout = initial(vec![member], 1, PARTITIONS).unwrap();
        let knowledge = Knowledge::of(layout.clone());
        let replica = Replica::new(
            env,
            Peer { me, knowledge },
            Arc::new(rows),
            Arc::new(blocks),
            Limits::default(),
        );
        let service = ReplicaService::new(Arc::new(replica.unwrap()));
        Node { service, layout }
    }

    async fn ask(&self, partition: Partition, call: Call) -> Answer {
        let envelope = Envelope {
            partition,
            view: Knowledge::of(self.layout.clone()).view(partition),
            newest: LayoutMark::of(&self.layout.hash()),
            call,
        };
        let (head, body) = (encode(&envelope), Bytes::new());
        let answer = self.service.serve(PeerId([2; 32]), Message { head, body }).await;
        decode(&answer.head).unwrap()
    }

    async fn root(&self, partition: Partition) {
        let answer = self.ask(partition, Call::Digest(Summed::Everything)).await;
        assert!(matches!(answer, Answer::Digest { .. }), "{answer:?}");
    }

    async fn write(&self, partition: Partition, number: u64) {
        let key = format!("o objects of some bucket/{number:08}").into_bytes();
        let row = Row::Name(BucketName {
            bucket: BucketId([7; 16]),
        });
        let request = Request::Write(Accepted {
            ballot: Stamp::new(number + 1, 1),
            op: OpId([7; 16]),
            base: None,
            content: Content::Value(row),
        });
        let call = Call::Row {
            key,
            gate: None,
            request,
        };
        let answer = self.ask(partition, call).await;
        assert!(matches!(answer, Answer::Row { .. }), "{answer:?}");
    }
}

/// Processor time of one write, in µs.
async fn write_all(node: &Arc<Node>, partition: Partition) -> f64 {
    let before = processor_us();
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
    (processor_us() - before) / ROWS as f64
}

fn median(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all[all.len() / 2]
}

/// Processor time of this process, all threads together.
fn processor_us() -> f64 {
    const TICK_US: f64 = 10_000.0;
    let stat = fs::read_to_string("/proc/self/stat").unwrap();
    let after_name = stat.rsplit_once(')').unwrap().1;
    let ticks = after_name.split(' ').skip(12).take(2);
    ticks.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() * TICK_US
}
