//! Large bodies, hashed beside each other.
//!
//! A body hands over what it took, a piece at a time, and threads beside the network's hash the pieces of several bodies at
//! once ([`md5`]). Bodies come in bursts, so each may be some pieces ahead of its hashes. Pieces wait for others until there is one of
//! each body that is being taken in, or until a body cannot go on. So a body alone is hashed at once. One that comes more slowly than
//! the others is not waited for again before it has its next piece.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, available_parallelism};

use bytes::Bytes;
use tokio::sync::oneshot;

use super::{Algorithm, Hasher, md5};

/// Of each body so much is hashed before the next: what several algorithms need is then still in the processor's cache.
const STRIDE_BYTES: usize = 16 << 10;
/// A body with so much that is not hashed yet waits.
const AHEAD_BYTES: usize = 8 << 20;
/// While all bodies together have so much, each is one piece ahead and no more.
const ALL_AHEAD_BYTES: usize = 32 << 20;

static BODIES: Mutex<Bodies> = Mutex::new(Bodies::new());

static IS_DUE: Condvar = Condvar::new();

/// How many threads hash: half as many as there are processors. With more, each would find less that waits.
static THREADS: LazyLock<usize> = LazyLock::new(|| {
    let processors = available_parallelism().map_or(1, |count| count.get());
    let start = |_: &usize| Builder::new().name("hash".to_owned()).spawn(hash_what_is_due).is_ok();
    (0..processors.div_ceil(2)).filter(start).count()
});

/// A body among those that are hashed together.
pub(crate) struct Participant {
    /// None while it has its hashers.
    id: Option<u64>,
}

struct Bodies {
    /// How many there ever were.
    joined: u64,
    queues: BTreeMap<u64, Queue>,
    /// Those whose next piece is worth waiting for.
    expected: BTreeSet<u64>,
    /// Those that have a piece and that no thread hashes, in the order of their turns.
    ready: VecDeque<u64>,
    ahead_bytes: usize,
}

/// What is to be hashed of one body.
struct Queue {
    /// A piece stays until it is hashed.
    pieces: VecDeque<Bytes>,
    ahead_bytes: usize,
    /// A thread has them while it hashes the first piece.
    hashers: Vec<Hasher>,
    /// The body, if it waits for the first piece.
    waiting: Option<oneshot::Sender<()>>,
}

/// A piece of a body that is being hashed.
struct Job {
    body: u64,
    piece: Bytes,
    hashers: Vec<Hasher>,
}

impl Participant {
    /// One more; none where there are no threads to be had.
    pub(crate) fn new() -> Option<Participant> {
        (*THREADS > 0).then_some(Participant { id: None })
    }

    /// Whether something was handed over, and the hashers are gone with it.
    pub(crate) fn is_away(&self) -> bool {
        self.id.is_some()
    }

    /// Has the next piece hashed, behind the one before. The hashers are gone until [`Participant::settle`].
    pub(crate) async fn hash(&mut self, hashers: &mut Vec<Hasher>, piece: Bytes) {
        let id = *self.id.get_or_insert_with(|| bodies().join(std::mem::take(hashers)));
        wait_until(id, Bodies::has_room).await;
        let mut bodies = bodies();
        bodies.add(id, piece);
        bodies.tell();
    }

    /// Waits until everything is hashed.
    pub(crate) async fn settle(&mut self, hashers: &mut Vec<Hasher>) {
        if let Some(id) = self.id {
            wait_until(id, Bodies::is_hashed).await;
            *hashers = self.leave();
        }
    }

    fn leave(&mut self) -> Vec<Hasher> {
        let Some(id) = self.id.take() else {
            return Vec::new();
        };
        let mut bodies = bodies();
        let hashers = bodies.leave(id);
        bodies.tell();
        hashers
    }
}

impl Drop for Participant {
    fn drop(&mut self) {
        self.leave();
    }
}

fn bodies() -> MutexGuard<'static, Bodies> {
    BODIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for pieces of a body, until something holds that does when all of them are hashed.
async fn wait_until(body: u64, holds: fn(&Bodies, u64) -> bool) {
    loop {
        let hashed = {
            let mut bodies = bodies();
            if holds(&bodies, body) {
                return;
            }
            let hashed = bodies.need(body);
            bodies.tell();
            hashed
        };
        let _ = hashed.await;
    }
}

impl Bodies {
    const fn new() -> Bodies {
        Bodies {
            joined: 0,
            queues: BTreeMap::new(),
            expected: BTreeSet::new(),
            ready: VecDeque::new(),
            ahead_bytes: 0,
        }
    }

    fn join(&mut self, hashers: Vec<Hasher>) -> u64 {
        let queue = Queue {
            pieces: VecDeque::new(),
            ahead_bytes: 0,
            hashers,
            waiting: None,
        };
        self.joined += 1;
        self.queues.insert(self.joined, queue);
        self.joined
    }

    fn leave(&mut self, body: u64) -> Vec<Hasher> {
        let queue = self.queues.remove(&body).expect("a body leaves once");
        self.ahead_bytes -= queue.ahead_bytes;
        self.expected.remove(&body);
        self.ready.retain(|ready| *ready != body);
        queue.hashers
    }

    fn queue(&mut self, body: u64) -> &mut Queue {
        self.queues.get_mut(&body).expect("the body has not left")
    }

    fn is_hashed(&self, body: u64) -> bool {
        self.queues[&body].pieces.is_empty()
    }

    fn has_room(&self, body: u64) -> bool {
        self.is_hashed(body) || (self.queues[&body].ahead_bytes < AHEAD_BYTES && self.ahead_bytes < ALL_AHEAD_BYTES)
    }

    fn add(&mut self, body: u64, piece: Bytes) {
        if self.is_hashed(body) {
            self.ready.push_back(body);
        }
        self.expected.insert(body);
        self.ahead_bytes += piece.len();
        let queue = self.queue(body);
        queue.ahead_bytes += piece.len();
        queue.pieces.push_back(piece);
    }

    /// A body cannot go on before its first piece is hashed. Those that have none are late.
    fn need(&mut self, body: u64) -> oneshot::Receiver<()> {
        let (waiting, hashed) = oneshot::channel();
        self.queue(body).waiting = Some(waiting);
        self.expected.retain(|body| !self.queues[body].pieces.is_empty());
        hashed
    }

    /// Wakes a thread if there is something for it.
    fn tell(&self) {
        if self.is_due() {
            IS_DUE.notify_one();
        }
    }

    fn is_due(&self) -> bool {
        let wanted = self.expected.len().clamp(1, md5::LANES);
        self.ready.len() >= wanted || self.ready.iter().any(|body| self.queues[body].waiting.is_some())
    }

    /// The first pieces of those whose turn it is.
    fn take(&mut self) -> Vec<Job> {
        let count = self.ready.len().min(md5::LANES);
        let job = |body| {
            let queue = self.queues.get_mut(&body).expect("one that left is not ready");
            Job {
                body,
                piece: queue.pieces[0].clone(),
                hashers: std::mem::take(&mut queue.hashers),
            }
        };
        self.ready.drain(..count).map(job).collect()
    }

    fn finish(&mut self, job: Job) {
        // The body may be gone.
        let Some(queue) = self.queues.get_mut(&job.body) else {
            return;
        };
        queue.pieces.pop_front();
        queue.hashers = job.hashers;
        queue.ahead_bytes -= job.piece.len();
        self.ahead_bytes -= job.piece.len();
        if !queue.pieces.is_empty() {
            self.ready.push_back(job.body);
        }
        if let Some(waiting) = queue.waiting.take() {
            let _ = waiting.send(());
        }
    }
}

fn hash_what_is_due() {
    let mut jobs = Vec::new();
    loop {
        let mut bodies = bodies();
        jobs.into_iter().for_each(|job| bodies.finish(job));
        let waited = IS_DUE.wait_while(bodies, |bodies| !bodies.is_due());
        let mut bodies = waited.unwrap_or_else(PoisonError::into_inner);
        jobs = bodies.take();
        bodies.tell();
        drop(bodies);
        hash(&mut jobs);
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

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: Bytes = Bytes::from_static(&[0; 1 << 20]);

    /// Adds pieces while there is room, and says how many.
    fn fill(bodies: &mut Bodies, body: u64) -> usize {
        let add = || bodies.has_room(body).then(|| bodies.add(body, PIECE));
        std::iter::from_fn(add).count()
    }

    /// Does what a thread does, and says how many pieces it took at once.
    fn work(bodies: &mut Bodies) -> Vec<usize> {
        let mut taken = Vec::new();
        while bodies.is_due() {
            let jobs = bodies.take();
            taken.push(jobs.len());
            jobs.into_iter().for_each(|job| bodies.finish(job));
        }
        taken
    }

    #[test]
    fn bursts_are_hashed_side_by_side_and_a_late_body_holds_up_nobody() {
        let mut bodies = Bodies::new();
        let [first, second] = [(); 2].map(|()| bodies.join(Vec::new()));
        bodies.add(first, PIECE);
        assert_eq!(work(&mut bodies), [1], "it is alone");
        assert_eq!(fill(&mut bodies, second), 8);
        assert_eq!(work(&mut bodies), [0; 0]);
        assert_eq!(fill(&mut bodies, first), 8);
        assert_eq!(work(&mut bodies), [2; 8]);
        assert_eq!(fill(&mut bodies, second), 8);
        let mut hashed = bodies.need(second);
        assert_eq!(work(&mut bodies), [1; 8]);
        assert_eq!(hashed.try_recv(), Ok(()));
    }

    #[test]
    fn many_bodies_are_one_piece_ahead_and_one_that_leaves_frees_its_share() {
        let mut bodies = Bodies::new();
        let all = [(); 6].map(|()| bodies.join(Vec::new()));
        assert_eq!(all.map(|body| fill(&mut bodies, body)), [8, 8, 8, 8, 1, 1]);
        let jobs = bodies.take();
        bodies.leave(all[0]);
        jobs.into_iter().for_each(|job| bodies.finish(job));
        assert_eq!([4, 5].map(|number| fill(&mut bodies, all[number])), [8, 3]);
    }
}
