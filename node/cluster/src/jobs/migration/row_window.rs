//! Limits the number of rows that the syncs and repairs of a node request at once.
//!
//! A distant source needs hundreds of concurrent requests to fill its link. A source that must seek for each row would
//! reject most of them, together with the requests of clients. The window therefore follows the time that requests take
//! beyond their round trips.

use std::time::Duration;

use tokio::sync::Semaphore;
use trellis_locks::Mutex;

use super::{PartitionSync, Scope};

const SIZE_MIN: usize = 8;
const SIZE_INITIAL: usize = 32;
const SIZE_MAX: usize = 512;
/// A request that waits for less than this enlarges a full window by one row. One that waits for twice as long, or
/// fails, shrinks it by one.
const WAIT_TARGET: Duration = Duration::from_millis(250);
/// The round trips that a row can need without any wait.
const ROUND_TRIPS: u32 = 3;

/// The window that all syncs of a node share.
#[derive(Debug)]
pub(super) struct RowWindow {
    slots: Semaphore,
    size: Mutex<usize>,
}

impl Default for RowWindow {
    fn default() -> Self {
        RowWindow { slots: Semaphore::new(SIZE_INITIAL), size: Mutex::new(SIZE_INITIAL) }
    }
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Runs the requests for one row when the window has space.
    pub(super) async fn within_window<T>(&self, requests: impl Future<Output = T>, is_success: fn(&T) -> bool) -> T {
        let coordinator = self.coordinator;
        let window = &self.job.rate_limiter.row_window;
        let slot = window.slots.acquire().await.expect("the semaphore is never closed");
        let started = coordinator.env.clock.monotonic();
        let result = requests.await;
        let members = self.place.sets.members().into_iter();
        let round_trip = members.filter_map(|node| coordinator.round_trip_to(node)).max();
        let expected_end = started + round_trip.unwrap_or_default() * ROUND_TRIPS;
        let wait = coordinator.env.clock.monotonic().saturating_sub(expected_end);
        let mut size = window.size.lock();
        if !is_success(&result) || wait > WAIT_TARGET * 2 {
            if *size > SIZE_MIN {
                *size -= 1;
                slot.forget();
            }
        } else if wait < WAIT_TARGET && *size < SIZE_MAX && window.slots.available_permits() == 0 {
            *size += 1;
            window.slots.add_permits(1);
        }
        result
    }
}
