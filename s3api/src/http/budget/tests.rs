//! Tests of the rules of a [`Pool`], in simulated time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::WAIT_MAX;
use super::account::Account;
use super::buffers::SPARE_BYTES;
use super::client::Client;
use super::pool::{Pool, Reservation, WAITERS_MAX, WAITERS_MAX_IF_SCARCE};
use super::transfer::UPLOAD_MAX_BYTES;
use crate::bucket::{AccessKey, Caller};
use crate::error::StoreError;
use crate::http::connection::activity::Activity;
use crate::http::connection::memory::ConnectionMemory;
use crate::http::connection::now;

const SECOND: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;

fn new_pool(total_bytes: usize) -> &'static Pool {
    Box::leak(Box::new(Pool::new(total_bytes)))
}

fn account(key: &str, host: u8, operation: &str) -> Account {
    let caller = Caller::Key(AccessKey(key.to_owned()));
    Account::new(&caller, Some([192, 0, 2, host].into()), operation)
}

fn key(name: &str) -> Account {
    account(name, 1, "GetObject")
}

/// A client that holds memory, and for which the server is waiting.
fn holder(pool: &'static Pool, account: Account, bytes: usize) -> (Arc<Client>, Reservation) {
    let client = Client::new(&Activity::new(1, 1));
    client.start_transfer();
    let reservation = pool.overdraw(account, bytes).held_by(&client);
    (client, reservation)
}

fn transfer(client: &Client, bytes: usize) {
    client.finish_transfer(bytes);
    client.start_transfer();
}

/// Reserves memory for as many requests as do not have to wait.
fn fill(pool: &'static Pool, account: Account, bytes: usize) -> Vec<Reservation> {
    std::iter::from_fn(|| pool.reserve(account, bytes, WAIT_MAX).now_or_never()?.ok()).collect()
}

/// Repeats an endless transfer at this rate, and reconnects whenever it fails or is evicted.
async fn repeat_transfer(pool: &'static Pool, account: Account, bytes: usize, bytes_per_s: usize) {
    loop {
        let Ok(reservation) = pool.reserve(account, bytes, WAIT_MAX).await else {
            continue;
        };
        assert!(pool.reserved_bytes() <= pool.total_bytes());
        let connection = Activity::new(1, 1);
        let client = Client::new(&connection);
        let _reservation = reservation.held_by(&client);
        client.start_transfer();
        while timeout(SECOND, connection.evicted()).await.is_err() {
            transfer(&client, bytes_per_s);
        }
    }
}

/// The longest wait of a series of brief requests, while each account in `crowd` repeats a transfer of 4 MiB at this rate.
async fn longest_wait(crowd: &[Account], bytes_per_s: usize, account: Account, bytes: usize) -> Duration {
    let pool = new_pool(48 * MIB);
    let transfers = (crowd.iter()).map(|account| repeat_transfer(pool, *account, 4 * MIB, bytes_per_s).boxed_local());
    let probe = async {
        let mut longest = Duration::ZERO;
        for _ in 0..20 {
            sleep(Duration::from_millis(1700)).await;
            let start = now();
            pool.reserve(account, bytes, WAIT_MAX).await.unwrap();
            longest = longest.max(now() - start);
        }
        longest
    };
    tokio::select! {
        biased;
        _ = join_all(transfers) => unreachable!("the transfers are endless"),
        longest = probe => longest,
    }
}

#[tokio::test(start_paused = true)]
async fn crowd_of_slow_connections_delays_other_requests_only_until_one_is_evicted() {
    let crowd = [key("a"); 200];
    for other in [key("b"), account("a", 2, "GetObject"), account("a", 1, "PutObject")] {
        assert_eq!(longest_wait(&crowd, 16 << 10, other, MIB).await, Duration::ZERO);
        assert!(longest_wait(&crowd, 16 << 10, other, 12 * MIB).await < 4 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn key_with_many_addresses_does_not_outweigh_another_key() {
    let crowd: Vec<Account> = (0..200).map(|host| account("a", host, "GetObject")).collect();
    assert!(longest_wait(&crowd, 16 << 10, key("b"), 12 * MIB).await < 4 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn endless_fast_transfers_do_not_starve_another_client() {
    let crowd = [key("a"); 200];
    assert_eq!(longest_wait(&crowd, MIB, key("b"), MIB).await, Duration::ZERO);
    let wait = longest_wait(&crowd, MIB, key("b"), 12 * MIB).await;
    assert!((10 * SECOND..12 * SECOND).contains(&wait), "{wait:?}");
}

#[tokio::test(start_paused = true)]
async fn memory_goes_to_the_lowest_load_and_size_and_then_to_the_oldest_request() {
    let pool = new_pool(100);
    let _held = pool.overdraw(key("a"), 10);
    let mut current = pool.overdraw(key("d"), 90);
    let requests = [("a", 51), ("a", 50), ("b", 70), ("c", 60), ("e", 60)];
    let mut waiters = requests.map(|(name, bytes)| pool.reserve(key(name), bytes, WAIT_MAX).boxed());
    assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
    for next in [3, 4, 2, 0, 1] {
        assert!((&mut waiters[next]).now_or_never().is_none());
        drop(current);
        current = (&mut waiters[next]).now_or_never().unwrap().unwrap();
    }
    drop(current);
    assert_eq!(pool.reserved_bytes(), 10);
}

#[tokio::test(start_paused = true)]
async fn default_limits_admit_140_uploads_of_one_client_and_leave_memory_for_another() {
    let pool = new_pool(SPARE_BYTES + 128 * MIB);
    let uploads = fill(pool, key("a"), UPLOAD_MAX_BYTES);
    assert!(uploads.len() >= 140, "{}", uploads.len());
    assert!(fill(pool, key("b"), UPLOAD_MAX_BYTES).len() >= 5);
}

#[tokio::test(start_paused = true)]
async fn request_that_fails_or_is_dropped_leaves_nothing_reserved() {
    let pool = new_pool(100);
    let held = pool.overdraw(key("a"), 50);
    let reserve = |bytes| pool.reserve(key("b"), bytes, WAIT_MAX).boxed();
    assert_eq!(reserve(60).await.err(), Some(StoreError::SlowDown));
    let mut large = reserve(500);
    let mut small = reserve(10);
    assert!((&mut large).now_or_never().is_none() && (&mut small).now_or_never().is_none());
    drop(large);
    assert_eq!(pool.reserved_bytes(), 60);
    drop((small, held));
    assert_eq!(reserve(500).await.unwrap().bytes(), 75);
    assert_eq!(pool.reserved_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn full_queue_rejects_a_request_of_the_account_with_the_most() {
    let pool = new_pool(100);
    let _held = pool.overdraw(key("a"), 100);
    let enqueue = |name| {
        let mut waiter = pool.reserve(key(name), 10, WAIT_MAX).boxed();
        assert!((&mut waiter).now_or_never().is_none());
        waiter
    };
    let _oldest = enqueue("b");
    let mut crowd: Vec<_> = (1..WAITERS_MAX).map(|_| enqueue("a")).collect();
    let _newest = enqueue("c");
    let result = tokio::task::coop::unconstrained(crowd.pop().unwrap()).now_or_never();
    assert_eq!(result.unwrap().err(), Some(StoreError::SlowDown));
}

#[tokio::test(start_paused = true)]
async fn scarce_connection_memory_shortens_the_longest_queue() {
    static CONNECTIONS: ConnectionMemory = ConnectionMemory::new(MIB);
    static POOL: Pool = Pool::with_connections(100, &CONNECTIONS);
    fn is_waiting(waiter: &mut (impl Future + Unpin)) -> bool {
        tokio::task::coop::unconstrained(waiter).now_or_never().is_none()
    }
    let _held = POOL.overdraw(key("a"), 100);
    let mut crowd: Vec<_> = (0..200).map(|_| POOL.reserve(key("a"), 10, WAIT_MAX).boxed()).collect();
    crowd.retain_mut(is_waiting);
    assert_eq!(crowd.len(), 200);
    let connections = [(); 6].map(|()| Activity::with_memory(1, 1, &CONNECTIONS));
    connections.iter().for_each(Activity::record_blocked);
    crowd.insert(0, POOL.reserve(key("b"), 10, WAIT_MAX).boxed());
    assert!(is_waiting(&mut crowd[0]));
    crowd.retain_mut(is_waiting);
    assert_eq!(crowd.len(), WAITERS_MAX_IF_SCARCE);
}

#[tokio::test(start_paused = true)]
async fn slow_clients_are_evicted_only_if_and_as_far_as_a_request_gets_their_memory() {
    let pool = new_pool(100);
    let [fast, advanced, new] = [(); 3].map(|()| holder(pool, key("a"), 33));
    transfer(&advanced.0, 1 << 30);
    for _ in 0..5 {
        sleep(SECOND).await;
        transfer(&fast.0, MIB);
    }
    let evictions_for = async |bytes| {
        transfer(&fast.0, MIB);
        assert!(timeout(SECOND, pool.reserve(key("b"), bytes, WAIT_MAX)).await.is_err());
        [&fast.0, &advanced.0, &new.0].map(|client| client.is_evicted())
    };
    assert_eq!(evictions_for(70).await, [false; 3]);
    assert_eq!(evictions_for(30).await, [false, false, true]);
    assert_eq!(evictions_for(60).await, [false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn busy_client_evicts_a_modest_one_only_if_that_has_stalled() {
    let pool = new_pool(100);
    let _busy = pool.overdraw(key("a"), 80);
    let (modest, _memory) = holder(pool, key("b"), 20);
    assert!(pool.reserve(key("a"), 10, WAIT_MAX).await.is_err());
    assert!(!modest.is_evicted());
    sleep(WAIT_MAX).await;
    assert!(pool.reserve(key("a"), 10, SECOND).await.is_err());
    assert!(modest.is_evicted());
}

#[tokio::test(start_paused = true)]
async fn large_overdraft_immediately_evicts_the_client_with_the_highest_load() {
    let pool = new_pool(100);
    let holders = [("b", 30), ("a", 90), ("c", 30), ("d", 30)].map(|(name, bytes)| holder(pool, key(name), bytes));
    let evictions = holders.each_ref().map(|(client, _)| client.is_evicted());
    assert_eq!(evictions, [false, true, false, false]);
}
