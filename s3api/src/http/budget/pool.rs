//! One share of the [budget](super), and the queue of the requests that wait for it.
//!
//! Memory is granted alternately to the oldest and the newest request. Serving the oldest bounds every wait. Serving
//! the newest lets a request overtake a crowd of slow clients, each of which would hold the memory for seconds.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::client::Client;
use crate::error::StoreError;
use crate::http::connection::now;

/// The maximum length of the queue. Beyond it, the oldest request fails.
const WAITERS_MAX: usize = 4096;
/// How long a request waits before slow clients are evicted for it, and the minimum time between two evictions.
const EVICTION_DELAY: Duration = Duration::from_millis(200);
/// The longest time between two attempts of a waiting request to evict clients.
const EVICTION_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The minimum time between two warnings about evictions.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A limit on the total size of reservations.
pub(super) struct Pool {
    total_bytes: usize,
    state: Mutex<State>,
}

struct State {
    reserved_bytes: usize,
    last_id: u64,
    waiters: BTreeMap<u64, Waiter>,
    is_newest_next: bool,
    /// The reservations that end when their client is evicted, with their sizes.
    holders: BTreeMap<u64, (usize, Arc<Client>)>,
    evicted_at: Option<Instant>,
    warned_at: Option<Instant>,
}

struct Waiter {
    bytes: usize,
    sender: oneshot::Sender<Reservation>,
}

/// A position in the queue. Dropping it leaves the queue.
struct Ticket {
    pool: &'static Pool,
    id: u64,
}

/// Memory that is returned to its pool on drop. The default holds nothing.
#[derive(Default)]
pub(crate) struct Reservation {
    pool: Option<&'static Pool>,
    id: u64,
    bytes: usize,
}

impl Pool {
    pub(super) const fn new(total_bytes: usize) -> Pool {
        let state = State {
            reserved_bytes: 0,
            last_id: 0,
            waiters: BTreeMap::new(),
            is_newest_next: false,
            holders: BTreeMap::new(),
            evicted_at: None,
            warned_at: None,
        };
        Pool {
            total_bytes,
            state: Mutex::new(state),
        }
    }

    /// Grows a reservation, or moves it to this pool, if `spare_bytes` stay free. Only a reservation that is already in
    /// this pool can overtake waiting requests.
    pub(super) fn try_resize(&'static self, reservation: &mut Reservation, bytes: usize, spare_bytes: usize) -> bool {
        let is_here = reservation.pool.is_some_and(|pool| std::ptr::eq(pool, self));
        let mut state = self.lock();
        let others_bytes = state.reserved_bytes - if is_here { reservation.bytes } else { 0 };
        if others_bytes + bytes + spare_bytes > self.total_bytes || (!is_here && !state.waiters.is_empty()) {
            return false;
        }
        if is_here {
            (state.reserved_bytes, reservation.bytes) = (others_bytes + bytes, bytes);
            state
                .holders
                .entry(reservation.id)
                .and_modify(|holder| holder.0 = bytes);
        } else {
            let moved = state.add(self, bytes);
            drop(state);
            *reservation = moved;
        }
        true
    }

    /// Waits for memory, at most for `limit`. A request for more than the whole pool gets the whole pool.
    pub(super) async fn reserve(&'static self, bytes: usize, limit: Duration) -> Result<Reservation, StoreError> {
        let (bytes, mut reservation) = (bytes.min(self.total_bytes), Reservation::default());
        match self.try_resize(&mut reservation, bytes, 0) {
            true => Ok(reservation),
            false => Box::pin(self.wait(bytes, limit)).await,
        }
    }

    async fn wait(&'static self, bytes: usize, limit: Duration) -> Result<Reservation, StoreError> {
        let (sender, mut receiver) = oneshot::channel();
        // The ticket is dropped before the receiver, so that no reservation is dropped under the pool's lock.
        let _ticket = self.enqueue(Waiter { bytes, sender });
        let (deadline, mut interval) = (now() + limit, EVICTION_DELAY);
        loop {
            match timeout(interval, &mut receiver).await {
                Ok(result) => return result.map_err(|_| StoreError::SlowDown),
                Err(_) if now() >= deadline => return Err(StoreError::SlowDown),
                Err(_) => self.evict_for_waiters(now()),
            }
            interval = (2 * interval).min(EVICTION_INTERVAL_MAX);
        }
    }

    fn enqueue(&'static self, waiter: Waiter) -> Ticket {
        let mut state = self.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.waiters.insert(id, waiter);
        if state.waiters.len() > WAITERS_MAX {
            state.waiters.pop_first();
        }
        state.grant(self);
        Ticket { pool: self, id }
    }

    /// Charges memory that is already allocated, even if the pool is full. New requests then wait until the excess is
    /// gone. If it reaches half of the pool, clients are evicted immediately, whatever their speed.
    pub(super) fn overdraw(&'static self, bytes: usize) -> Reservation {
        let mut state = self.lock();
        let reservation = state.add(self, bytes.min(self.total_bytes));
        let excess_bytes = state.reserved_bytes.saturating_sub(self.total_bytes / 2 * 3);
        if excess_bytes > 0 {
            state.evict(excess_bytes, false, now());
        }
        reservation
    }

    fn evict_for_waiters(&self, now: Instant) {
        let mut state = self.lock();
        if state.evicted_at.is_none_or(|last| now >= last + EVICTION_DELAY) {
            state.evicted_at = Some(now);
            let wanted_bytes: usize = state.waiters.values().map(|waiter| waiter.bytes).sum();
            let missing_bytes = (state.reserved_bytes + wanted_bytes).saturating_sub(self.total_bytes);
            state.evict(missing_bytes, true, now);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn add(&mut self, pool: &'static Pool, bytes: usize) -> Reservation {
        self.reserved_bytes += bytes;
        self.last_id += 1;
        Reservation {
            pool: Some(pool),
            id: self.last_id,
            bytes,
        }
    }

    /// Grants memory to waiting requests, until the next one does not fit.
    fn grant(&mut self, pool: &'static Pool) {
        loop {
            let free_bytes = pool.total_bytes.saturating_sub(self.reserved_bytes);
            let next = match self.is_newest_next {
                true => self.waiters.last_entry(),
                false => self.waiters.first_entry(),
            };
            let Some(next) = next.filter(|next| next.get().bytes <= free_bytes) else {
                return;
            };
            let Waiter { bytes, sender } = next.remove();
            self.is_newest_next = !self.is_newest_next;
            if let Err(mut unwanted) = sender.send(self.add(pool, bytes)) {
                unwanted.pool = None;
                self.reserved_bytes -= bytes;
            }
        }
    }

    /// Evicts clients until `bytes` will be freed. Memory that already evicted clients have yet to release counts too.
    fn evict(&mut self, mut bytes: usize, must_be_slow: bool, now: Instant) {
        let mut candidates = Vec::new();
        for (held_bytes, client) in self.holders.values() {
            if client.is_evicted() {
                bytes = bytes.saturating_sub(*held_bytes);
            } else if let Some(rank) = client.rank(now).filter(|rank| rank.is_slow || !must_be_slow) {
                candidates.push((rank, *held_bytes, client));
            }
        }
        candidates.sort_by_key(|(rank, ..)| Reverse(*rank));
        for (_, held_bytes, client) in candidates {
            if bytes == 0 {
                break;
            }
            if self.warned_at.is_none_or(|last| now >= last + WARNING_INTERVAL) {
                self.warned_at = Some(now);
                warn!(
                    waiting_requests = self.waiters.len(),
                    "memory budget exhausted; closing the connections of slow clients"
                );
            }
            client.evict();
            bytes = bytes.saturating_sub(held_bytes);
        }
    }
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that `client` holds this reservation, so that evicting the client frees the memory.
    pub(crate) fn held_by(self, client: &Arc<Client>) -> Reservation {
        if let Some(pool) = self.pool {
            pool.lock().holders.insert(self.id, (self.bytes, Arc::clone(client)));
        }
        self
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(pool) = self.pool {
            let mut state = pool.lock();
            state.holders.remove(&self.id);
            state.reserved_bytes -= self.bytes;
            state.grant(pool);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.pool.lock();
        if state.waiters.remove(&self.id).is_some() {
            state.grant(self.pool);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;
    use tokio::time::sleep;

    use super::*;
    use crate::http::connection::activity::Activity;

    const LIMIT: Duration = Duration::from_secs(30);
    const SECOND: Duration = Duration::from_secs(1);

    fn pool() -> &'static Pool {
        Box::leak(Box::new(Pool::new(100)))
    }

    /// A client that holds memory, and for which the server is waiting.
    fn holder(pool: &'static Pool, bytes: usize) -> (Arc<Client>, Reservation) {
        let client = Client::new(&Activity::new(1, 1));
        client.start_transfer();
        let reservation = pool.overdraw(bytes).held_by(&client);
        (client, reservation)
    }

    fn transfer(client: &Client, bytes: usize) {
        client.finish_transfer(bytes);
        client.start_transfer();
    }

    #[tokio::test(start_paused = true)]
    async fn memory_goes_alternately_to_the_oldest_and_the_newest_request() {
        let pool = pool();
        let mut current = pool.overdraw(100);
        let mut waiters: Vec<_> = (0..4).map(|_| pool.reserve(60, LIMIT).boxed()).collect();
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        for next in [0, 3, 1, 2] {
            assert!((&mut waiters[next]).now_or_never().is_none());
            drop(current);
            current = (&mut waiters[next]).now_or_never().unwrap().unwrap();
        }
        drop(current);
        assert_eq!(pool.lock().reserved_bytes, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn request_that_fails_or_is_dropped_leaves_nothing_reserved() {
        let pool = pool();
        let held = pool.overdraw(50);
        assert_eq!(pool.reserve(60, LIMIT).await.err(), Some(StoreError::SlowDown));
        let (mut large, mut small) = (pool.reserve(500, LIMIT).boxed(), pool.reserve(10, LIMIT).boxed());
        assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
        drop(large);
        assert_eq!(pool.lock().reserved_bytes, 60);
        drop((small, held));
        assert_eq!(pool.reserve(500, LIMIT).await.unwrap().bytes(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_are_evicted_only_as_far_as_a_request_needs_their_memory() {
        let pool = pool();
        let [fast, advanced, new] = [(); 3].map(|()| holder(pool, 33));
        transfer(&advanced.0, 1 << 30);
        for _ in 0..5 {
            sleep(SECOND).await;
            transfer(&fast.0, 1 << 20);
        }
        let evictions = || [&fast.0, &advanced.0, &new.0].map(|client| client.is_evicted());
        assert_eq!(evictions(), [false; 3]);
        let mut small = pin!(pool.reserve(30, LIMIT));
        assert!(timeout(SECOND, &mut small).await.is_err());
        assert_eq!(evictions(), [false, false, true]);
        transfer(&fast.0, 1 << 20);
        assert!(timeout(SECOND, pool.reserve(100, LIMIT)).await.is_err());
        assert_eq!(evictions(), [false, true, true]);
        drop(new.1);
        assert!(small.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn large_overdraft_evicts_immediately() {
        let pool = pool();
        let holders = [(); 4].map(|()| holder(pool, 50));
        assert_eq!(holders.iter().filter(|(client, _)| client.is_evicted()).count(), 1);
    }
}
