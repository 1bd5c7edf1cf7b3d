//! Batched hashing of large bodies on dedicated threads.
//!
//! Each body queues its chunks, and a hashing thread processes chunks of several bodies at once with SIMD ([`md5`]).
//! Data arrives in bursts, so a body may be several chunks ahead of its hashes.
//!
//! A batch starts when every active body has a chunk queued, or when one body is blocked on its hashes. A single body
//! is therefore hashed immediately. If a body has no chunk while another is blocked, batches no longer wait for it
//! until it queues its next chunk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::LazyLock;
use std::thread::{Builder, available_parallelism};

use bytes::Bytes;
use tokio::sync::oneshot;
use trellis_locks::{Condvar, Mutex, MutexGuard};

use super::{Algorithm, Hasher};

/// How much of one body is hashed before switching to the next, so that the data is still in the CPU cache for its
/// other algorithms.
const STRIDE_BYTES: usize = 16 << 10;
/// A body blocks while it has this many unhashed bytes.
const BODY_UNHASHED_MAX_BYTES: usize = 8 << 20;
/// While all bodies together have this many unhashed bytes, each may queue only one chunk.
const TOTAL_UNHASHED_MAX_BYTES: usize = 32 << 20;

static BODIES: Mutex<Bodies> = Mutex::new(Bodies::new());

static BATCH_DUE: Condvar = Condvar::new();

/// Starts the hashing threads, one per two CPUs. The value is their number. More threads would make batches smaller.
static THREADS: LazyLock<usize> = LazyLock::new(|| {
    let cpus = available_parallelism().map_or(1, |count| count.get());
    let start = |_: &usize| Builder::new().name("hash".to_owned()).spawn(run_hashing_thread).is_ok();
    (0..cpus.div_ceil(2)).filter(start).count()
});

/// One body's handle to the hashing threads.
pub(crate) struct BatchHasher {
    /// The body's ID in [`Bodies`]; `None` while the body owns its hashers.
    id: Option<u64>,
}

/// The queues of all bodies that are being hashed.
struct Bodies {
    /// The number of bodies that have ever been registered, which is also the last ID.
    last_id: u64,
    queues: BTreeMap<u64, Queue>,
    /// The bodies whose next chunk a batch waits for.
    expected: BTreeSet<u64>,
    /// The bodies that have a chunk queued and none being hashed, in FIFO order.
    ready: VecDeque<u64>,
    unhashed_bytes: usize,
}

/// The unhashed data of one body.
struct Queue {
    /// A chunk stays in the queue until it has been hashed.
    chunks: VecDeque<Bytes>,
    unhashed_bytes: usize,
    /// The body's hashers. The list is empty while a thread is hashing the first chunk.
    hashers: Vec<Hasher>,
    /// Wakes the body if it is blocked until the first chunk is hashed.
    waker: Option<oneshot::Sender<()>>,
}

/// A chunk that a thread is hashing, with the hashers of its body.
struct Job {
    body: u64,
    chunk: Bytes,
    hashers: Vec<Hasher>,
}

impl BatchHasher {
    /// Creates a handle; `None` if no hashing thread could be started.
    pub(crate) fn new() -> Option<BatchHasher> {
        (*THREADS > 0).then_some(BatchHasher { id: None })
    }

    /// Whether the hashers have been handed over to the hashing threads.
    pub(crate) fn is_started(&self) -> bool {
        self.id.is_some()
    }

    /// Queues the next chunk. The first call takes the hashers, and [`BatchHasher::flush`] returns them.
    pub(crate) async fn hash(&mut self, hashers: &mut Vec<Hasher>, chunk: Bytes) {
        let id = *self.id.get_or_insert_with(|| bodies().register(std::mem::take(hashers)));
        wait_until(id, Bodies::has_capacity).await;
        let mut bodies = bodies();
        bodies.add(id, chunk);
        bodies.wake_if_due();
    }

    /// Waits until all chunks are hashed, and returns the hashers to the body.
    pub(crate) async fn flush(&mut self, hashers: &mut Vec<Hasher>) {
        if let Some(id) = self.id {
            wait_until(id, Bodies::is_hashed).await;
            *hashers = self.unregister();
        }
    }

    fn unregister(&mut self) -> Vec<Hasher> {
        let Some(id) = self.id.take() else {
            return Vec::new();
        };
        let mut bodies = bodies();
        let hashers = bodies.unregister(id);
        bodies.wake_if_due();
        hashers
    }
}

impl Drop for BatchHasher {
    fn drop(&mut self) {
        self.unregister();
    }
}

fn bodies() -> MutexGuard<'static, Bodies> {
    BODIES.lock()
}

/// Waits until `condition` is true. It must be true at the latest when all the body's chunks are hashed.
async fn wait_until(body: u64, condition: fn(&Bodies, u64) -> bool) {
    loop {
        let hashed = {
            let mut bodies = bodies();
            if condition(&bodies, body) {
                return;
            }
            let hashed = bodies.mark_blocked(body);
            bodies.wake_if_due();
            hashed
        };
        let _ = hashed.await;
    }
}

impl Bodies {
    const fn new() -> Bodies {
        Bodies {
            last_id: 0,
            queues: BTreeMap::new(),
            expected: BTreeSet::new(),
            ready: VecDeque::new(),
            unhashed_bytes: 0,
        }
    }

    fn register(&mut self, hashers: Vec<Hasher>) -> u64 {
        let queue = Queue { chunks: VecDeque::new(), unhashed_bytes: 0, hashers, waker: None };
        self.last_id += 1;
        self.queues.insert(self.last_id, queue);
        self.last_id
    }

    fn unregister(&mut self, body: u64) -> Vec<Hasher> {
        let queue = self.queues.remove(&body).expect("a body is removed only once");
        self.unhashed_bytes -= queue.unhashed_bytes;
        self.expected.remove(&body);
        self.ready.retain(|ready| *ready != body);
        queue.hashers
    }

    fn queue(&mut self, body: u64) -> &mut Queue {
        self.queues.get_mut(&body).expect("the body is registered")
    }

    fn is_hashed(&self, body: u64) -> bool {
        self.queues[&body].chunks.is_empty()
    }

    fn has_capacity(&self, body: u64) -> bool {
        self.is_hashed(body)
            || (self.queues[&body].unhashed_bytes < BODY_UNHASHED_MAX_BYTES
                && self.unhashed_bytes < TOTAL_UNHASHED_MAX_BYTES)
    }

    fn add(&mut self, body: u64, chunk: Bytes) {
        if self.is_hashed(body) {
            self.ready.push_back(body);
        }
        self.expected.insert(body);
        self.unhashed_bytes += chunk.len();
        let queue = self.queue(body);
        queue.unhashed_bytes += chunk.len();
        queue.chunks.push_back(chunk);
    }

    /// Records that `body` is blocked until its first chunk is hashed. Batches stop waiting for bodies with empty
    /// queues.
    fn mark_blocked(&mut self, body: u64) -> oneshot::Receiver<()> {
        let (waker, hashed) = oneshot::channel();
        self.queue(body).waker = Some(waker);
        self.expected.retain(|body| !self.queues[body].chunks.is_empty());
        hashed
    }

    /// Wakes a thread if a batch is due.
    fn wake_if_due(&self) {
        if self.is_due() {
            BATCH_DUE.notify_one();
        }
    }

    fn is_due(&self) -> bool {
        let batch_size = self.expected.len().clamp(1, trellis_md5::LANES);
        self.ready.len() >= batch_size || self.ready.iter().any(|body| self.queues[body].waker.is_some())
    }

    /// Takes the next batch: the first chunk of each ready body, up to the number of lanes.
    fn take_batch(&mut self) -> Vec<Job> {
        let count = self.ready.len().min(trellis_md5::LANES);
        let job = |body| {
            let queue = self.queues.get_mut(&body).expect("a ready body is registered");
            Job { body, chunk: queue.chunks[0].clone(), hashers: std::mem::take(&mut queue.hashers) }
        };
        self.ready.drain(..count).map(job).collect()
    }

    fn finish(&mut self, job: Job) {
        // The body may have been dropped in the meantime.
        let Some(queue) = self.queues.get_mut(&job.body) else {
            return;
        };
        queue.chunks.pop_front();
        queue.hashers = job.hashers;
        queue.unhashed_bytes -= job.chunk.len();
        self.unhashed_bytes -= job.chunk.len();
        if !queue.chunks.is_empty() {
            self.ready.push_back(job.body);
        }
        if let Some(waker) = queue.waker.take() {
            let _ = waker.send(());
        }
    }
}

fn run_hashing_thread() {
    let mut jobs = Vec::new();
    loop {
        let mut bodies = bodies();
        jobs.into_iter().for_each(|job| bodies.finish(job));
        let mut bodies = BATCH_DUE.wait_while(bodies, |bodies| !bodies.is_due());
        jobs = bodies.take_batch();
        bodies.wake_if_due();
        drop(bodies);
        hash(&mut jobs);
    }
}

fn hash(jobs: &mut [Job]) {
    let longest = jobs.iter().map(|job| job.chunk.len()).max().unwrap_or_default();
    for offset in (0..longest).step_by(STRIDE_BYTES) {
        let mut streams = Vec::with_capacity(jobs.len());
        for job in &mut *jobs {
            let stride = job.chunk.get(offset..).unwrap_or_default();
            let stride = &stride[..stride.len().min(STRIDE_BYTES)];
            for hasher in &mut job.hashers {
                if hasher.algorithm() == Algorithm::Md5 {
                    streams.extend(hasher.md5().map(|md5| (md5, stride)));
                } else {
                    hasher.update(stride);
                }
            }
        }
        trellis_md5::update_all(streams);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: Bytes = Bytes::from_static(&[0; 1 << 20]);

    /// Adds chunks until the body would block, and returns their number.
    fn fill(bodies: &mut Bodies, body: u64) -> usize {
        let add = || bodies.has_capacity(body).then(|| bodies.add(body, CHUNK));
        std::iter::from_fn(add).count()
    }

    /// Simulates a hashing thread, and returns the size of each batch.
    fn run_batches(bodies: &mut Bodies) -> Vec<usize> {
        let mut batch_sizes = Vec::new();
        while bodies.is_due() {
            let jobs = bodies.take_batch();
            batch_sizes.push(jobs.len());
            jobs.into_iter().for_each(|job| bodies.finish(job));
        }
        batch_sizes
    }

    #[test]
    fn bursts_are_batched_and_a_slow_body_does_not_block_others() {
        let mut bodies = Bodies::new();
        let [first, second] = [(); 2].map(|()| bodies.register(Vec::new()));
        bodies.add(first, CHUNK);
        assert_eq!(run_batches(&mut bodies), [1], "a single body is hashed immediately");
        assert_eq!(fill(&mut bodies, second), 8);
        assert_eq!(run_batches(&mut bodies), [0; 0]);
        assert_eq!(fill(&mut bodies, first), 8);
        assert_eq!(run_batches(&mut bodies), [2; 8]);
        assert_eq!(fill(&mut bodies, second), 8);
        let mut hashed = bodies.mark_blocked(second);
        assert_eq!(run_batches(&mut bodies), [1; 8]);
        assert_eq!(hashed.try_recv(), Ok(()));
    }

    #[test]
    fn total_limit_allows_one_chunk_per_body_until_a_body_is_removed() {
        let mut bodies = Bodies::new();
        let ids = [(); 6].map(|()| bodies.register(Vec::new()));
        assert_eq!(ids.map(|body| fill(&mut bodies, body)), [8, 8, 8, 8, 1, 1]);
        let jobs = bodies.take_batch();
        bodies.unregister(ids[0]);
        jobs.into_iter().for_each(|job| bodies.finish(job));
        assert_eq!([4, 5].map(|number| fill(&mut bodies, ids[number])), [8, 3]);
    }
}
