//! The limit on the total memory that requests and their responses hold.
//!
//! The budget belongs to the process, because the memory limit of the operating system does. It has fixed shares, so
//! that small requests never queue behind large ones, and listings never behind long transfers:
//!
//! | Pool | Holds |
//! |---|---|
//! | [`DOCUMENTS`] | Request bodies that are read completely before they are used ([`document`]). |
//! | [`STREAMS`] | The buffers of downloads, uploads and copies, large writes, and other state that lasts long. |
//! | [`PAGES`] | Large results while they are read and sent. |
//! | [`SMALL`] | Results and writes of up to [`SMALL_MAX_BYTES`]. |
//!
//! A request waits for its memory ([`pool`]), which is shared fairly between clients ([`account`]). If it cannot know
//! the amount in advance, it is charged as data arrives ([`meter`]). While requests are waiting, clients that are slow
//! to transfer the memory they hold are disconnected ([`eviction`], [`client`], [`transfer`]).
//!
//! The memory of connections has [its own limit](super::connection::memory).
//!
//! A request waits only for a pool further down in the table than those in which it holds memory, so waiting requests
//! cannot deadlock.

pub(crate) mod account;
pub(crate) mod buffers;
pub(crate) mod client;
pub(crate) mod document;
mod eviction;
pub(crate) mod http2;
pub(crate) mod meter;
pub(crate) mod pool;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;

use std::time::Duration;

use crate::error::StoreError;
use account::{Account, Requester};
use pool::{Pool, Reservation};

static DOCUMENTS: Pool = Pool::new(32 << 20);
static STREAMS: Pool = Pool::new(STREAMS_BYTES);
static PAGES: Pool = Pool::new(32 << 20);
static SMALL: Pool = Pool::new(16 << 20);

/// The size of [`STREAMS`] unless a store needs more for its [`buffers`].
const STREAMS_BYTES: usize = 96 << 20;
const SMALL_MAX_BYTES: usize = 256 << 10;
/// A request may use this much without a reservation. It counts as the memory of its connection.
const UNCHARGED_MAX_BYTES: usize = 48 << 10;
/// A body up to this size is not charged. The limit is lower, because a slow client keeps its body in memory for long.
const UNCHARGED_BODY_MAX_BYTES: usize = 16 << 10;
/// A request that has waited this long for memory fails with `SlowDown`. SDKs wait for 60 s.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The longest wait before a request body is read over HTTP/2. Its unread data fills the window that all streams of its
/// connection share.
const HTTP2_BODY_WAIT_MAX: Duration = Duration::from_secs(1);

/// The pools that can hold a short-lived reservation of this size, in order of preference.
fn pools_for(bytes: usize) -> &'static [&'static Pool] {
    static POOLS: [&Pool; 2] = [&SMALL, &PAGES];
    &POOLS[usize::from(bytes > SMALL_MAX_BYTES)..]
}

/// The longest wait for the memory to receive a request body.
fn body_wait_max(requester: &Requester) -> Duration {
    if requester.connection.is_http2() { HTTP2_BODY_WAIT_MAX } else { WAIT_MAX }
}

/// Grows a short-lived reservation, if that is possible without waiting.
fn try_grow(reservation: &mut Reservation, account: Account, bytes: usize) -> bool {
    bytes <= UNCHARGED_MAX_BYTES.max(reservation.bytes())
        || (pools_for(bytes).iter()).any(|pool| pool.try_resize(reservation, account.with_size(bytes), bytes, 0))
}

/// Waits for memory that is needed only for a few round trips.
async fn reserve(account: Account, bytes: usize) -> Result<Reservation, StoreError> {
    let mut reservation = Reservation::default();
    if try_grow(&mut reservation, account, bytes) {
        return Ok(reservation);
    }
    let pool = pools_for(bytes)[0];
    Box::pin(pool.reserve(account.with_size(bytes), bytes, WAIT_MAX)).await
}

/// Waits for memory that is needed until a long request ends.
pub(crate) async fn reserve_for_stream(account: Account, bytes: usize) -> Result<Reservation, StoreError> {
    if bytes <= UNCHARGED_MAX_BYTES {
        Ok(Reservation::default())
    } else {
        STREAMS.reserve(account.with_size(bytes), bytes, WAIT_MAX).await
    }
}

/// Waits for memory that is needed until a write is durable. On a slow link, a large write takes as long as an upload.
pub(crate) async fn reserve_for_write(account: Account, bytes: usize) -> Result<Reservation, StoreError> {
    if bytes <= SMALL_MAX_BYTES { reserve(account, bytes).await } else { reserve_for_stream(account, bytes).await }
}
