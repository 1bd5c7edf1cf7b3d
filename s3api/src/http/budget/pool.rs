//! One share of the [budget](super), and the requests that wait for it.
//!
//! Two rules share the memory between [accounts](super::account):
//!
//! - The next request is the one for which the load of its account plus its own size is lowest. The requests of one
//!   account are served in order of arrival.
//! - A request must leave memory free in proportion to the load of its account, as in the dynamic thresholds of a network
//!   switch. A busy client therefore never takes the last bytes, and the request of another usually does not wait at all.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use trellis_locks::{Mutex, MutexGuard};

use super::account::{Account, LEVELS, Ledger};
use super::client::Client;
use super::eviction::{Demand, Holder, Holders};
use crate::error::StoreError;
use crate::http::connection::memory::{CONNECTIONS, ConnectionMemory};
use crate::http::connection::now;

/// A single account can hold this multiple of the memory that stays free.
const HELD_PER_FREE_BYTE: usize = 24;
/// The maximum number of waiting requests. Beyond it, the newest request of the longest queue fails.
pub(super) const WAITERS_MAX: usize = 4096;
/// The maximum while the memory for connections is scarce, because each waiting request occupies some.
pub(super) const WAITERS_MAX_IF_SCARCE: usize = 64;
/// How long a request waits before slow clients are evicted for it.
const EVICTION_DELAY: Duration = Duration::from_millis(200);
/// How long a request waits before clients that hold far more memory are evicted for it, whatever their speed.
const STARVING_AFTER: Duration = Duration::from_secs(10);
/// The longest time between two attempts of a waiting request to evict clients.
const EVICTION_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The time after a search for clients to evict has failed, in which it is not repeated.
const EVICTION_BACKOFF: Duration = Duration::from_millis(100);

/// A limit on the total size of reservations.
pub(super) struct Pool(Mutex<State>);

struct State {
    connections: &'static ConnectionMemory,
    total_bytes: usize,
    reserved_bytes: usize,
    last_id: u64,
    ledger: Ledger,
    /// The waiting requests of each account, by their IDs. No queue is empty.
    queues: BTreeMap<Account, BTreeMap<u64, Waiter>>,
    holders: Holders,
    eviction_failed_at: Option<Instant>,
}

struct Waiter {
    bytes: usize,
    since: Instant,
    sender: oneshot::Sender<Reservation>,
}

/// The first request of a queue. The lowest is served next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The load of the account plus the size of the request.
    cost: usize,
    id: u64,
    account: Account,
    bytes: usize,
    since: Instant,
}

/// A position in a queue. Dropping it leaves the queue.
struct Ticket {
    pool: &'static Pool,
    account: Account,
    id: u64,
}

/// Memory that is returned to its pool on drop. The default holds nothing.
#[derive(Default)]
pub(crate) struct Reservation {
    pool: Option<&'static Pool>,
    account: Account,
    id: u64,
    bytes: usize,
}

impl Pool {
    pub(super) const fn new(total_bytes: usize) -> Pool {
        Pool::with_connections(total_bytes, &CONNECTIONS)
    }

    /// A pool for requests whose connections count against this limit.
    pub(super) const fn with_connections(total_bytes: usize, connections: &'static ConnectionMemory) -> Pool {
        Pool(Mutex::new(State {
            connections,
            total_bytes,
            reserved_bytes: 0,
            last_id: 0,
            ledger: Ledger::new(),
            queues: BTreeMap::new(),
            holders: Holders::new(),
            eviction_failed_at: None,
        }))
    }

    pub(super) fn total_bytes(&self) -> usize {
        self.lock().total_bytes
    }

    pub(super) fn set_total(&'static self, total_bytes: usize) {
        let mut state = self.lock();
        state.total_bytes = total_bytes;
        state.grant(self);
    }

    /// Grows a reservation, or moves it to this pool and `account`, if `spare_bytes` stay free. A reservation that is
    /// already in this pool keeps its account, and can overtake any waiting request.
    pub(super) fn try_resize(
        &'static self,
        reservation: &mut Reservation,
        account: Account,
        bytes: usize,
        spare_bytes: usize,
    ) -> bool {
        let mut state = self.lock();
        if reservation.pool.is_some_and(|pool| std::ptr::eq(pool, self)) {
            return state.try_grow(reservation, bytes, spare_bytes);
        }
        let load = state.ledger.load(account);
        let is_next = !state.queues.contains_key(&account) && state.next().is_none_or(|next| load + bytes < next.cost);
        if !is_next || state.missing_bytes(load, bytes + spare_bytes) > 0 {
            return false;
        }
        let moved = state.add(self, account, bytes);
        drop(state);
        *reservation = moved;
        true
    }

    /// Waits for memory, at most for `limit`. A request gets no more than three quarters of the pool, because it might
    /// never find the pool empty.
    pub(super) async fn reserve(
        &'static self,
        account: Account,
        bytes: usize,
        limit: Duration,
    ) -> Result<Reservation, StoreError> {
        let bytes = bytes.min(self.total_bytes() / 4 * 3);
        let mut reservation = Reservation::default();
        if self.try_resize(&mut reservation, account, bytes, 0) {
            Ok(reservation)
        } else {
            Box::pin(self.wait(account, bytes, limit)).await
        }
    }

    async fn wait(&'static self, account: Account, bytes: usize, limit: Duration) -> Result<Reservation, StoreError> {
        let (sender, mut receiver) = oneshot::channel();
        let since = now();
        // The ticket is dropped before the receiver, so that no reservation is dropped under the pool's lock.
        let _ticket = self.enqueue(account, Waiter { bytes, since, sender });
        let deadline = since + limit;
        let mut interval = EVICTION_DELAY;
        loop {
            match timeout(interval, &mut receiver).await {
                Ok(result) => return result.map_err(|_| StoreError::SlowDown),
                Err(_) if now() >= deadline => return Err(StoreError::SlowDown),
                Err(_) => self.lock().evict_for_next(),
            }
            interval = (2 * interval).min(EVICTION_INTERVAL_MAX);
        }
    }

    fn enqueue(&'static self, account: Account, waiter: Waiter) -> Ticket {
        let mut state = self.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.queues.entry(account).or_default().insert(id, waiter);
        let waiters_max = if state.connections.is_scarce() { WAITERS_MAX_IF_SCARCE } else { WAITERS_MAX };
        let waiters: usize = state.queues.values().map(BTreeMap::len).sum();
        for _ in waiters_max..waiters {
            let queues = state.queues.iter();
            let newest =
                queues.filter_map(|(account, queue)| Some((queue.len(), *queue.last_key_value()?.0, *account)));
            if let Some((_, id, account)) = newest.max() {
                state.dequeue(account, id);
            }
        }
        state.grant(self);
        Ticket { pool: self, account, id }
    }

    /// Charges memory that is already allocated, even if the pool is full. New requests then wait until the excess is
    /// gone. If it reaches half of the pool, clients are evicted immediately, whatever their speed.
    pub(super) fn overdraw(&'static self, account: Account, bytes: usize) -> Reservation {
        let state = &mut *self.lock();
        let reservation = state.add(self, account, bytes.min(state.total_bytes));
        let excess_bytes = state.reserved_bytes.saturating_sub(state.total_bytes / 2 * 3);
        if excess_bytes > 0 {
            (state.holders).evict(&state.ledger, excess_bytes, Demand::Overdraft, now());
        }
        reservation
    }

    #[cfg(test)]
    pub(super) fn reserved_bytes(&self) -> usize {
        self.lock().reserved_bytes
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    /// The memory that must be freed before an account with this load can get `bytes` more.
    fn missing_bytes(&self, load: usize, bytes: usize) -> usize {
        let headroom_bytes = load / (LEVELS * HELD_PER_FREE_BYTE);
        (self.reserved_bytes + bytes + headroom_bytes).saturating_sub(self.total_bytes)
    }

    fn add(&mut self, pool: &'static Pool, account: Account, bytes: usize) -> Reservation {
        self.reserved_bytes += bytes;
        self.ledger.add(account, bytes);
        self.last_id += 1;
        Reservation { pool: Some(pool), account, id: self.last_id, bytes }
    }

    fn remove(&mut self, reservation: &Reservation) {
        self.holders.by_id.remove(&reservation.id);
        self.ledger.remove(reservation.account, reservation.bytes);
        self.reserved_bytes -= reservation.bytes;
    }

    fn try_grow(&mut self, reservation: &mut Reservation, bytes: usize, spare_bytes: usize) -> bool {
        let added_bytes = bytes.saturating_sub(reservation.bytes);
        let load = (self.ledger.load(reservation.account)).saturating_sub(LEVELS * reservation.bytes);
        if self.missing_bytes(load, added_bytes + spare_bytes) > 0 {
            return false;
        }
        self.reserved_bytes += added_bytes;
        self.ledger.add(reservation.account, added_bytes);
        reservation.bytes += added_bytes;
        if let Some(holder) = self.holders.by_id.get_mut(&reservation.id) {
            holder.bytes = reservation.bytes;
        }
        true
    }

    /// The waiting request that is served next.
    fn next(&self) -> Option<Candidate> {
        let candidates = self.queues.iter().filter_map(|(&account, queue)| {
            let (&id, waiter) = queue.first_key_value()?;
            Some(Candidate {
                cost: self.ledger.load(account) + waiter.bytes,
                id,
                account,
                bytes: waiter.bytes,
                since: waiter.since,
            })
        });
        candidates.min()
    }

    fn dequeue(&mut self, account: Account, id: u64) -> Option<Waiter> {
        let queue = self.queues.get_mut(&account)?;
        let waiter = queue.remove(&id);
        if queue.is_empty() {
            self.queues.remove(&account);
        }
        waiter
    }

    /// Grants memory to waiting requests, until the next one does not fit.
    fn grant(&mut self, pool: &'static Pool) {
        while let Some(next) = self.next() {
            if self.missing_bytes(next.cost - next.bytes, next.bytes) > 0 {
                return self.evict_for_next();
            }
            if let Some(waiter) = self.dequeue(next.account, next.id)
                && let Err(mut unwanted) = waiter.sender.send(self.add(pool, next.account, next.bytes))
            {
                unwanted.pool = None;
                self.remove(&unwanted);
            }
        }
    }

    /// Evicts clients for the next request. Their memory is then granted to it, which continues with the one after.
    fn evict_for_next(&mut self) {
        let now = now();
        if (self.eviction_failed_at).is_some_and(|last| now < last + EVICTION_BACKOFF) {
            return;
        }
        let Some(next) = self.next().filter(|next| now >= next.since + EVICTION_DELAY) else {
            return;
        };
        let load = next.cost - next.bytes;
        let bytes = next.bytes;
        let demand = Demand::Request {
            load,
            bytes,
            is_starving: now >= next.since + STARVING_AFTER && !self.ledger.holds_memory(next.account),
        };
        let missing_bytes = self.missing_bytes(load, bytes);
        if !self.holders.evict(&self.ledger, missing_bytes, demand, now) {
            self.eviction_failed_at = Some(now);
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
            let holder = Holder { account: self.account, bytes: self.bytes, client: Arc::clone(client) };
            pool.lock().holders.by_id.insert(self.id, holder);
        }
        self
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(pool) = self.pool {
            let mut state = pool.lock();
            state.remove(self);
            state.grant(pool);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.pool.lock();
        if state.dequeue(self.account, self.id).is_some() {
            state.grant(self.pool);
        }
    }
}
