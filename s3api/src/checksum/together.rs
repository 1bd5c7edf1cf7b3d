//! Large bodies, hashed beside each other.
//!
//! A body hands over what it took, a piece at a time, and threads beside the network's hash the pieces of several bodies at
//! once ([`md5`]). A piece waits for others until there is one of each body that is being taken in, or until its own body
//! needs the result. So a body alone is hashed at once. One that comes more slowly than the others is not waited for again
//! before it has its next piece.

use std::collections::BTreeSet;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, available_parallelism};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::{Algorithm, Hasher, md5};

/// Of each body so much is hashed before the next: what several algorithms need is then still in the processor's cache.
const STRIDE_BYTES: usize = 16 << 10;

static BODIES: Mutex<Bodies> = Mutex::new(Bodies {
    joined: 0,
    expected: BTreeSet::new(),
    waiting: Vec::new(),
});

static IS_DUE: Condvar = Condvar::new();

/// How many threads hash: half as many as there are processors. With more, each would find less that waits.
static THREADS: LazyLock<usize> = LazyLock::new(|| {
    let processors = available_parallelism().map_or(1, |count| count.get());
    let start = |_: &usize| Builder::new().name("hash".to_owned()).spawn(hash_what_is_due).is_ok();
    (0..processors.div_ceil(2)).filter(start).count()
});

/// A body among those that are hashed together.
pub(crate) struct Participant {
    /// None before it handed something over.
    id: Option<u64>,
    handed_over: Option<oneshot::Receiver<Vec<Hasher>>>,
}

struct Bodies {
    /// How many there ever were.
    joined: u64,
    /// Those whose next piece is worth waiting for.
    expected: BTreeSet<u64>,
    waiting: Vec<Job>,
}

/// A piece of a body that is to be hashed.
struct Job {
    body: u64,
    piece: Bytes,
    hashers: Vec<Hasher>,
    /// The body waits for it.
    is_needed: bool,
    done: oneshot::Sender<Vec<Hasher>>,
}

impl Participant {
    /// One more; none where there are no threads to be had.
    pub(crate) fn new() -> Option<Participant> {
        (*THREADS > 0).then_some(Participant {
            id: None,
            handed_over: None,
        })
    }

    /// Whether something was handed over, and the hashers are gone with it.
    pub(crate) fn is_away(&self) -> bool {
        self.handed_over.is_some()
    }

    /// Has the next piece hashed, behind the one before. The hashers are gone until [`Participant::settle`].
    pub(crate) async fn hash(&mut self, hashers: &mut Vec<Hasher>, piece: Bytes) {
        self.settle(hashers).await;
        let (done, handed_over) = oneshot::channel();
        self.handed_over = Some(handed_over);
        let mut bodies = bodies();
        let id = *self.id.get_or_insert_with(|| {
            bodies.joined += 1;
            bodies.joined
        });
        bodies.expected.insert(id);
        bodies.waiting.push(Job {
            body: id,
            piece,
            hashers: std::mem::take(hashers),
            is_needed: false,
            done,
        });
        bodies.tell();
    }

    /// Waits until everything is hashed.
    pub(crate) async fn settle(&mut self, hashers: &mut Vec<Hasher>) {
        let Some(handed_over) = self.handed_over.take() else {
            return;
        };
        if let Some(id) = self.id {
            bodies().need(id);
        }
        // Without its hashers a body has no end, and fails.
        *hashers = handed_over.await.unwrap_or_default();
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            let mut bodies = bodies();
            bodies.expected.remove(&id);
            bodies.waiting.retain(|job| job.body != id);
        }
    }
}

fn bodies() -> MutexGuard<'static, Bodies> {
    BODIES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Bodies {
    /// A body cannot go on without its piece. Those that have none ready are late.
    fn need(&mut self, body: u64) {
        let Some(job) = self.waiting.iter_mut().find(|job| job.body == body) else {
            return;
        };
        job.is_needed = true;
        self.expected = self.waiting.iter().map(|job| job.body).collect();
        self.tell();
    }

    /// Wakes a thread if there is something for it.
    fn tell(&self) {
        if self.is_due() {
            IS_DUE.notify_one();
        }
    }

    fn is_due(&self) -> bool {
        let wanted = self.expected.len().clamp(1, md5::LANES);
        self.waiting.len() >= wanted || self.waiting.iter().any(|job| job.is_needed)
    }
}

fn hash_what_is_due() {
    loop {
        let waited = IS_DUE.wait_while(bodies(), |bodies| !bodies.is_due());
        let mut bodies = waited.unwrap_or_else(PoisonError::into_inner);
        let count = bodies.waiting.len().min(md5::LANES);
        let mut jobs: Vec<Job> = bodies.waiting.drain(..count).collect();
        bodies.tell();
        drop(bodies);
        hash(&mut jobs);
        for job in jobs {
            // The body may be gone.
            let _ = job.done.send(job.hashers);
        }
    }
}

fn hash(jobs: &mut [Job]) {
    let longest = jobs.iter().map(|job| job.piece.len()).max().unwrap_or_default();
    for from in (0..longest).step_by(STRIDE_BYTES) {
        let mut streams = Vec::with_capacity(jobs.len());
        for job in &mut *jobs {
            let stride = job.piece.get(from..).unwrap_or_default();
            let stride = &stride[..stride.len().min(STRIDE_BYTES)];
            for hasher in &mut job.hashers {
                if hasher.algorithm() == Algorithm::Md5 {
                    streams.extend(hasher.md5().map(|md5| (md5, stride)));
                } else {
                    hasher.update(stride);
                }
            }
        }
        md5::update_all(streams.into_iter());
    }
}
