//! Measures block storage with and without compression: `cargo bench -p trellis-node --bench blocks [directory]`.
//!
//! It stores 1 MiB blocks with 16 concurrent writers and reads them sequentially, in `directory` (by default the
//! temporary directory). It uses compressible and incompressible data at several compression levels, and prints
//! throughput, CPU time per block, and bytes on disk per byte. The cost of a sync depends on the disk and its other
//! load, so compare rates only within one run.

#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "a benchmark reports to its user, and may stop")]
#![expect(clippy::disallowed_methods, reason = "it measures real time")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use trellis_env::Random;
use trellis_storage::{Block, BlockFiles, BlockSetup, Blocks, BlocksConfig, Compression, DataDirectory};

const BLOCKS: usize = 128;
const BLOCK_BYTES: usize = 1 << 20;
const WRITERS: usize = 16;
const ROUNDS: usize = 3;

fn main() {
    let argument = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let home = argument.map_or_else(std::env::temp_dir, PathBuf::from).join(format!("bench-{}", std::process::id()));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    println!("| blocks | encoding | PUT/s | CPU ms | GET/s | CPU ms | bytes on disk per byte |");
    println!("|---|---|---|---|---|---|---|");
    for round in 0..ROUNDS {
        for (label, blocks) in [("log lines", log_lines()), ("random", noise())] {
            for level in [None, Some(1), Some(3)] {
                measure(&runtime, &home.join(format!("{round}-{label}-{level:?}")), level, label, &blocks);
            }
        }
    }
    fs::remove_dir_all(home).unwrap();
}

/// Blocks that resemble the access log of a web server.
fn log_lines() -> Vec<Block> {
    let mut random = fastrand::Rng::with_seed(1);
    let mut line = |number: usize| {
        format!(
            "2026-11-21T18:{:02}:{:02}.{:03}Z 192.0.2.{} GET /photos/{:08x}/{:04}.jpg {} {}\n",
            number / 6000 % 60,
            number / 100 % 60,
            random.u16(..1000),
            random.u8(..),
            random.u32(..),
            random.u16(..10_000),
            random.choice([200, 200, 200, 304, 404]).unwrap(),
            random.u32(..5_000_000)
        )
    };
    let mut text = Vec::new();
    (0..)
        .map(&mut line)
        .take_while(|line| {
            text.extend(line.bytes());
            text.len() < BLOCKS * BLOCK_BYTES
        })
        .for_each(drop);
    let (blocks, _) = text.as_chunks::<BLOCK_BYTES>();
    blocks.iter().map(|data| Block::from_data(data.to_vec().into())).collect()
}

fn noise() -> Vec<Block> {
    let mut random = fastrand::Rng::with_seed(1);
    let mut block = |_| {
        let mut data = vec![0; BLOCK_BYTES];
        random.fill(&mut data);
        Block::from_data(data.into())
    };
    (0..BLOCKS).map(&mut block).collect()
}

fn measure(runtime: &Runtime, home: &Path, level: Option<u64>, label: &str, input: &[Block]) {
    let dir = DataDirectory::open(home).unwrap();
    let config = match level {
        None => BlocksConfig::default(),
        Some(compression_level) => BlocksConfig { compression: Compression::Zstd, compression_level },
    };
    let setup = BlockSetup { config, ..BlockSetup::default() };
    let blocks = Arc::new(BlockFiles::open(&dir, &setup, &Counter(AtomicU8::new(0))).unwrap());
    let puts = timed(|| {
        runtime.block_on(async {
            let chunks = input.chunks(input.len() / WRITERS);
            let tasks: JoinSet<_> = chunks.map(|chunk| put(blocks.clone(), chunk.to_vec())).collect();
            tasks.join_all().await;
        });
    });
    let gets = timed(|| {
        runtime.block_on(async {
            for block in input {
                assert_eq!(blocks.get(block.name()).await.unwrap().as_ref(), Some(block.data()));
            }
        });
    });
    let encoding = level.map_or("uncompressed".to_owned(), |level| format!("zstd, level {level}"));
    let on_disk = bytes_in(home) as f64 / (input.len() * BLOCK_BYTES) as f64;
    println!("| {label} | {encoding} | {puts} | {gets} | {on_disk:.2} |");
    drop(blocks);
    fs::remove_dir_all(home).unwrap();
}

async fn put(blocks: Arc<BlockFiles>, input: Vec<Block>) {
    for block in input {
        blocks.put(block).await.unwrap();
    }
}

/// Formats the blocks per second and the CPU time per block.
fn timed(work: impl FnOnce()) -> String {
    let start = Instant::now();
    let before = cpu_ms();
    work();
    let rate = BLOCKS as f64 / start.elapsed().as_secs_f64();
    format!("{rate:.0} | {:.1}", (cpu_ms() - before) / BLOCKS as f64)
}

/// The CPU time of all threads of this process.
fn cpu_ms() -> f64 {
    let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
    used.as_secs_f64() * 1e3
}

fn bytes_in(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    entries
        .map(|entry| {
            if entry.file_type().unwrap().is_dir() { bytes_in(&entry.path()) } else { entry.metadata().unwrap().len() }
        })
        .sum()
}

struct Counter(AtomicU8);

impl Random for Counter {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.0.fetch_add(1, Ordering::Relaxed));
    }
}
