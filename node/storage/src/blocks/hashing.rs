//! Computes block hashes in batches.
//!
//! `spec` defines the hash in plain Rust. This module uses SIMD instructions, which save a quarter of the time for one
//! block, and two thirds per block in a batch of four. A block that is not urgent therefore waits briefly for others.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle, available_parallelism};
use std::time::Duration;

use blake2b_simd::many::{HashManyJob, MAX_DEGREE, hash_many};
use blake2b_simd::{Hash, Params};
use bytes::Bytes;
use tokio::sync::oneshot;
use trellis_locks::{Condvar, Mutex};

use super::{Block, BlockName, Urgency};

/// How long a block waits for other blocks to fill a batch. The client's upload continues in the meantime.
const BATCH_DELAY: Duration = Duration::from_millis(12);

/// The hash of `data`. It equals [`BlockName::of`].
pub(super) fn hash_block(data: &[u8]) -> BlockName {
    to_block_name(&params().hash(data))
}

/// The hash of each block.
pub(super) fn hash_blocks(blocks: &[impl AsRef<[u8]>]) -> Vec<BlockName> {
    let params = params();
    // Four lanes take hardly longer than two, and less time than two and one, so a duplicate fills the last lane.
    let padding = blocks.last().filter(|_| blocks.len() % MAX_DEGREE == 3);
    let lanes = blocks.iter().chain(padding);
    let mut hashes = Vec::from_iter(lanes.map(|data| HashManyJob::new(&params, data.as_ref())));
    hash_many(&mut hashes);
    let hashes = hashes.iter().take(blocks.len());
    hashes.map(|hash| to_block_name(&hash.to_hash())).collect()
}

fn params() -> Params {
    let mut params = Params::new();
    params.hash_length(size_of::<BlockName>());
    params
}

fn to_block_name(hash: &Hash) -> BlockName {
    BlockName(hash.as_bytes().try_into().expect("the hash has the configured length"))
}

/// The threads that hash blocks. Dropping the hasher joins them.
pub(crate) struct BlockHasher {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    queue: Mutex<HashQueue>,
    changed: Condvar,
}

#[derive(Default)]
struct HashQueue {
    blocks: VecDeque<Job>,
    is_closed: bool,
}

struct Job {
    data: Bytes,
    urgency: Urgency,
    result: oneshot::Sender<Block>,
}

impl BlockHasher {
    /// Starts one thread per two CPUs. With more threads, the batches would be smaller.
    pub(crate) fn new() -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let start = |_| {
            let shared = shared.clone();
            let work = move || while shared.hash_next_batch() {};
            Builder::new().name("blocks-name".to_owned()).spawn(work)
        };
        let cpus = available_parallelism().map_or(1, |count| count.get());
        Ok(Self { threads: (0..cpus.div_ceil(2)).map(start).collect::<io::Result<_>>()?, shared })
    }

    /// Queues `data` for hashing.
    pub(crate) fn hash(&self, data: Bytes, urgency: Urgency) -> oneshot::Receiver<Block> {
        let (result, receiver) = oneshot::channel();
        self.shared.queue.lock().blocks.push_back(Job { data, urgency, result });
        self.shared.changed.notify_all();
        receiver
    }
}

impl Drop for BlockHasher {
    fn drop(&mut self) {
        self.shared.queue.lock().is_closed = true;
        self.shared.changed.notify_all();
        for thread in self.threads.drain(..) {
            // Hashing does not panic.
            let _ = thread.join();
        }
    }
}

impl Shared {
    /// Waits for a batch and hashes it. Returns `false` once the queue is closed.
    fn hash_next_batch(&self) -> bool {
        let queue = self.changed.wait_while(self.queue.lock(), |queue| queue.blocks.is_empty() && !queue.is_closed);
        let mut queue = self.changed.wait_timeout_while(queue, BATCH_DELAY, |queue| queue.may_wait());
        let count = queue.blocks.len().min(MAX_DEGREE);
        let jobs: Vec<Job> = queue.blocks.drain(..count).collect();
        let is_open = !queue.is_closed;
        drop(queue);
        hash_batch(jobs);
        is_open
    }
}

impl HashQueue {
    fn may_wait(&self) -> bool {
        let is_urgent = |job: &Job| job.urgency == Urgency::Now;
        self.blocks.len() < MAX_DEGREE && !self.is_closed && !self.blocks.iter().any(is_urgent)
    }
}

fn hash_batch(jobs: Vec<Job>) {
    let names = hash_blocks(&Vec::from_iter(jobs.iter().map(|job| &job.data)));
    for (job, name) in jobs.into_iter().zip(names) {
        // The caller may have dropped the receiver.
        let _ = job.result.send(Block::verified(name, job.data));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    #[tokio::test]
    async fn batched_hashes_match_spec() {
        let hasher = BlockHasher::new().unwrap();
        for blocks in 1..10_usize {
            // Lengths near the BLAKE2b block size, and one that is far longer than the others.
            let data = (0..blocks).map(|number| vec![7; [0, 127, 128, 129, 100_000][number % 5] + number]);
            let data: Vec<Bytes> = data.map(Bytes::from).collect();
            let result = data.iter().map(|data| hasher.hash(data.clone(), Urgency::WithOthers));
            for (data, block) in data.iter().zip(join_all(result).await) {
                assert_eq!(block.unwrap(), Block::from_data(data.clone()));
            }
        }
    }

    proptest! {
        #[test]
        fn single_hash_matches_spec(data in any::<Vec<u8>>()) {
            prop_assert_eq!(hash_block(&data), BlockName::of(&data));
        }
    }
}
