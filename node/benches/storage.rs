//! Measures the row store: `cargo bench -p trellis-node --bench storage [directory]`.
//!
//! It runs in `directory` (by default the temporary directory). It prints the raw cost of appending and syncing 1 KiB,
//! the rows per second with 1, 16 and 64 concurrent writers, the write amplification, the speed of reads and scans, and
//! the time to open the store after a clean shutdown and after a crash. The cost of a sync depends on the disk and its
//! other load, so compare rates only within one run.

#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "a benchmark reports to its user, and may stop")]
#![expect(clippy::disallowed_methods, reason = "it measures real time")]

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinSet;

use trellis_env::Random;
use trellis_storage::{Change, DataDirectory, DiskRows, OpenReport, Rows, RowsConfig};

const ROW_BYTES: usize = 1024;
const WRITE_TIME: Duration = Duration::from_secs(3);
const READS: u64 = 100_000;

fn main() {
    let argument = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let home = argument.map_or_else(std::env::temp_dir, PathBuf::from).join(format!("bench-{}", std::process::id()));
    let dir = DataDirectory::open(&home).unwrap();
    measure_raw_sync(&home);
    let rows = Arc::new(open(&dir).0);
    println!("empty: {}", memory());
    let mut written = 0;
    for writers in [1, 16, 64] {
        written += measure_writes(&rows, writers, written);
    }
    measure_reads(&rows, written);
    for tasks in [1, 32] {
        measure_concurrent_reads(&rows, written, tasks, look_up, "on the network's threads");
        let blocking = |rows: &DiskRows, number| tokio::task::block_in_place(|| look_up(rows, number));
        measure_concurrent_reads(&rows, written, tasks, blocking, "in blocking sections");
    }
    rows.close().unwrap();
    drop(rows);
    let rows = reopen(&dir, "after a clean shutdown");
    drop(rows);
    drop(reopen(&dir, &format!("after a crash, {written} rows of {ROW_BYTES} bytes")));
    fs::remove_dir_all(home).unwrap();
}

struct Counter(AtomicU8);

impl Random for Counter {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.0.fetch_add(1, Ordering::Relaxed));
    }
}

fn open(dir: &DataDirectory) -> (DiskRows, OpenReport) {
    let config = RowsConfig { min_free_bytes: 0, reserve_bytes: 0, ..RowsConfig::default() };
    DiskRows::open(dir, config, Arc::new(Counter(Default::default()))).unwrap()
}

fn measure_raw_sync(home: &Path) {
    let mut file = File::create(home.join("bare")).unwrap();
    let rounds = 200;
    let start = Instant::now();
    for _ in 0..rounds {
        file.write_all(&[7; ROW_BYTES]).unwrap();
        file.sync_data().unwrap();
    }
    println!("bare append and fdatasync of {ROW_BYTES} bytes: {:.0?} each", start.elapsed() / rounds);
}

/// The bytes that this process has written to disk so far.
fn written_to_disk() -> u64 {
    let io = fs::read_to_string("/proc/self/io").unwrap();
    io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok()).unwrap()
}

fn key(number: u64) -> Bytes {
    // Spread over the key space, as hashes are.
    let spread = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    Bytes::from(format!("objects/{spread:016x}/key"))
}

/// Writes rows for a fixed time, and returns their number. Each writer waits until its row is durable.
fn measure_writes(rows: &Arc<DiskRows>, writers: usize, first: u64) -> u64 {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    let next = Arc::new(AtomicU64::new(first));
    let disk_bytes_before = written_to_disk();
    let start = Instant::now();
    let writer = |rows: Arc<DiskRows>, next: Arc<AtomicU64>| async move {
        let mut times = Vec::new();
        while start.elapsed() < WRITE_TIME {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let started = Instant::now();
            let value = Change::Put(Bytes::from(vec![number as u8; ROW_BYTES]));
            let position = rows.apply(vec![(key(number), value)]).unwrap();
            rows.durable(position).await.unwrap();
            times.push(started.elapsed());
        }
        times
    };
    let mut times = runtime.block_on(async {
        let tasks: JoinSet<_> = (0..writers).map(|_| writer(rows.clone(), next.clone())).collect();
        tasks.join_all().await.concat()
    });
    times.sort();
    let count = times.len() as u64;
    println!(
        "{writers:2} writers: {:6.0} rows/s, median {:.0?}, p99 {:.0?}, {:.1} disk bytes per byte",
        count as f64 / start.elapsed().as_secs_f64(),
        times[times.len() / 2],
        times[times.len() * 99 / 100],
        (written_to_disk() - disk_bytes_before) as f64 / (count as usize * ROW_BYTES) as f64,
    );
    count
}

/// Reads from concurrent tasks. `read` reads either directly on the runtime's threads, as replicas do, or in a blocking
/// section.
fn measure_concurrent_reads(rows: &Arc<DiskRows>, written: u64, tasks: u64, read: fn(&DiskRows, u64), label: &str) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
    let start = Instant::now();
    let reader = |rows: Arc<DiskRows>, task: u64| async move {
        for number in (task..READS).step_by(usize::try_from(tasks).unwrap()) {
            read(&rows, number.wrapping_mul(7919) % written);
            tokio::task::yield_now().await;
        }
    };
    runtime.block_on(async {
        let readers: JoinSet<_> = (0..tasks).map(|task| reader(rows.clone(), task)).collect();
        readers.join_all().await;
    });
    println!("get by {tasks} tasks, {label}: {:.0} per s", READS as f64 / start.elapsed().as_secs_f64());
}

fn look_up(rows: &DiskRows, number: u64) {
    let found = rows.get(&key(number)).unwrap();
    assert_eq!(found.value.unwrap().len(), ROW_BYTES);
}

fn measure_reads(rows: &DiskRows, written: u64) {
    let start = Instant::now();
    for number in 0..READS {
        let found = rows.get(&key(number.wrapping_mul(7919) % written)).unwrap();
        assert_eq!(found.value.unwrap().len(), ROW_BYTES);
    }
    println!("get: {:.0} per s", READS as f64 / start.elapsed().as_secs_f64());
    let start = Instant::now();
    let found = rows.scan(b"objects/", b"objects0", 10_000).unwrap().value.len();
    println!("scan of {found} rows of {ROW_BYTES} bytes: {:.1?}", start.elapsed());
}

fn reopen(dir: &DataDirectory, label: &str) -> DiskRows {
    let start = Instant::now();
    let (rows, report) = open(dir);
    println!("open {label}: {:.0?} ({:?}); {}", start.elapsed(), report.index, memory());
    rows
}

fn memory() -> String {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    format!("{} resident", line.trim())
}
