//! The limit on the total memory of all responses, and of the other data that requests hold while they run.
//!
//! The budget belongs to the process, because the memory limit of the operating system does. It has three fixed shares,
//! so that small requests never queue behind large ones, and listings never behind long transfers:
//!
//! | Pool | Holds |
//! |---|---|
//! | [`SMALL`] | Anything of up to [`SMALL_MAX_BYTES`]. |
//! | [`PAGES`] | Larger results while they are read and sent, and the writes of batches. |
//! | [`STREAMS`] | The buffers of downloads, uploads and copies, and other state that lasts as long as a request. |
//!
//! A request waits for its memory ([`pool`]). If it cannot know the amount in advance, it is charged as data arrives
//! ([`meter`]). While requests are waiting, clients that are slow to transfer the memory they hold are disconnected
//! ([`client`], [`transfer`]).
//!
//! A request never waits for a pool in which it already holds memory, so waiting requests cannot deadlock.
//! [Request documents](super::xml::budget) have a separate budget.

pub(crate) mod client;
pub(crate) mod meter;
pub(crate) mod pool;
pub(crate) mod transfer;

use std::time::Duration;

use crate::error::StoreError;
use pool::{Pool, Reservation};

static SMALL: Pool = Pool::new(16 << 20);
static PAGES: Pool = Pool::new(48 << 20);
static STREAMS: Pool = Pool::new(STREAMS_BYTES);

const STREAMS_BYTES: usize = 96 << 20;
const SMALL_MAX_BYTES: usize = 256 << 10;
/// A request may use this much without a reservation. It is comparable to the memory of its connection.
const UNCHARGED_MAX_BYTES: usize = 48 << 10;
/// A request that has waited this long for memory fails with `SlowDown`. SDKs wait for 60 s.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The pools that can hold a short-lived reservation of this size, in order of preference.
fn pools_for(bytes: usize) -> &'static [&'static Pool] {
    static POOLS: [&Pool; 2] = [&SMALL, &PAGES];
    &POOLS[usize::from(bytes > SMALL_MAX_BYTES)..]
}

/// Grows a short-lived reservation, if that is possible without waiting.
fn try_grow(reservation: &mut Reservation, bytes: usize) -> bool {
    bytes <= UNCHARGED_MAX_BYTES.max(reservation.bytes())
        || (pools_for(bytes).iter()).any(|pool| pool.try_resize(reservation, bytes, 0))
}

/// Waits for memory that is needed only for a few round trips.
pub(crate) async fn reserve(bytes: usize) -> Result<Reservation, StoreError> {
    let mut reservation = Reservation::default();
    match try_grow(&mut reservation, bytes) {
        true => Ok(reservation),
        false => pools_for(bytes)[0].reserve(bytes, WAIT_MAX).await,
    }
}

/// Waits for memory that is needed until a long request ends.
pub(crate) async fn reserve_for_stream(bytes: usize) -> Result<Reservation, StoreError> {
    match bytes <= UNCHARGED_MAX_BYTES {
        true => Ok(Reservation::default()),
        false => STREAMS.reserve(bytes, WAIT_MAX).await,
    }
}
