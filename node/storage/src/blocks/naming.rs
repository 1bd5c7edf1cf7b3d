//! Names of blocks, several computed side by side.
//!
//! `spec` says what the name of a block is, in plain Rust. Here it is computed with vector instructions, which take a quarter less
//! time for one block, and two thirds less for each of four. So a block waits a little for others, unless somebody waits for it.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle, available_parallelism};
use std::time::Duration;

use blake2b_simd::many::{HashManyJob, MAX_DEGREE, hash_many};
use blake2b_simd::{Hash, Params};
use bytes::Bytes;
use tokio::sync::oneshot;

use super::{Block, BlockName, Urgency};

/// For so long a block waits for others: an upload goes on meanwhile.
const PATIENCE: Duration = Duration::from_millis(12);

/// The name of a block with these data; [`BlockName::of`] says the same.
pub(super) fn name_of(data: &[u8]) -> BlockName {
    name(&params().hash(data))
}

fn params() -> Params {
    let mut params = Params::new();
    params.hash_length(size_of::<BlockName>());
    params
}

fn name(hash: &Hash) -> BlockName {
    BlockName(hash.as_bytes().try_into().expect("as long as it was asked for"))
}

/// Threads that name blocks. Dropping it waits for them.
pub(crate) struct Namer {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    unnamed: Mutex<Unnamed>,
    changed: Condvar,
}

#[derive(Default)]
struct Unnamed {
    blocks: VecDeque<Job>,
    is_closed: bool,
}

struct Job {
    data: Bytes,
    urgency: Urgency,
    named: oneshot::Sender<Block>,
}

impl Namer {
    /// Half of the processors name blocks at most. With more threads, each would find less that waits.
    pub fn new() -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let start = |_| {
            let shared = shared.clone();
            let work = move || while shared.name_some() {};
            Builder::new().name("blocks-name".to_owned()).spawn(work)
        };
        let processors = available_parallelism().map_or(1, |count| count.get());
        Ok(Self {
            threads: (0..processors.div_ceil(2)).map(start).collect::<io::Result<_>>()?,
            shared,
        })
    }

    /// Has these data named.
    pub fn name(&self, data: Bytes, urgency: Urgency) -> oneshot::Receiver<Block> {
        let (named, receiver) = oneshot::channel();
        self.shared.unnamed().blocks.push_back(Job { data, urgency, named });
        self.shared.changed.notify_all();
        receiver
    }
}

impl Drop for Namer {
    fn drop(&mut self) {
        self.shared.unnamed().is_closed = true;
        self.shared.changed.notify_all();
        for thread in self.threads.drain(..) {
            // Naming does not panic.
            let _ = thread.join();
        }
    }
}

impl Shared {
    fn unnamed(&self) -> MutexGuard<'_, Unnamed> {
        self.unnamed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Names what waits, once there is something; nothing comes any more when it returns `false`.
    fn name_some(&self) -> bool {
        let waited = self.changed.wait_while(self.unnamed(), |unnamed| {
            unnamed.blocks.is_empty() && !unnamed.is_closed
        });
        let unnamed = waited.unwrap_or_else(PoisonError::into_inner);
        let waited = self
            .changed
            .wait_timeout_while(unnamed, PATIENCE, |unnamed| unnamed.may_wait());
        let (mut unnamed, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let count = unnamed.blocks.len().min(MAX_DEGREE);
        let jobs: Vec<Job> = unnamed.blocks.drain(..count).collect();
        let goes_on = !unnamed.is_closed;
        drop(unnamed);
        name_all(jobs);
        goes_on
    }
}

impl Unnamed {
    fn may_wait(&self) -> bool {
        let is_urgent = |job: &Job| job.urgency == Urgency::Now;
        self.blocks.len() < MAX_DEGREE && !self.is_closed && !self.blocks.iter().any(is_urgent)
    }
}

fn name_all(jobs: Vec<Job>) {
    let params = params();
    let mut hashes: Vec<HashManyJob<'_>> = jobs.iter().map(|job| HashManyJob::new(&params, &job.data)).collect();
    hash_many(&mut hashes);
    let names: Vec<BlockName> = hashes.iter().map(|hash| name(&hash.to_hash())).collect();
    for (job, name) in jobs.into_iter().zip(names) {
        // Nobody may wait for it any more.
        let _ = job.named.send(Block::verified(name, job.data));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    #[tokio::test]
    async fn names_are_those_of_spec() {
        let namer = Namer::new().unwrap();
        for blocks in 1..10_usize {
            // Lengths around those of the blocks of BLAKE2b, and one that is far longer than the others.
            let data = (0..blocks).map(|number| vec![7; [0, 127, 128, 129, 100_000][number % 5] + number]);
            let data: Vec<Bytes> = data.map(Bytes::from).collect();
            let named = data.iter().map(|data| namer.name(data.clone(), Urgency::WithOthers));
            for (data, block) in data.iter().zip(join_all(named).await) {
                assert_eq!(block.unwrap(), Block::named(data.clone()));
            }
        }
    }

    proptest! {
        #[test]
        fn a_name_is_that_of_spec(data in any::<Vec<u8>>()) {
            prop_assert_eq!(name_of(&data), BlockName::of(&data));
        }
    }
}
