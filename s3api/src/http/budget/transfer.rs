//! Charges the [budget](super) for bodies until they have been sent or received.
//!
//! The HTTP library keeps a chunk until the socket has accepted it, even after it has dropped the rest of the body. Each
//! chunk therefore shares the reservation of its response, and dropping it reports the client's progress.

use std::sync::Arc;

use bytes::Bytes;
use futures_core::Stream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::Response;
use hyper::body::{Body as _, Frame};
use trellis_locks::Mutex;

use super::account::{Account, Requester};
use super::client::Client;
use super::pool::Reservation;
use super::{
    SMALL_MAX_BYTES, STREAMS, UNCHARGED_BODY_MAX_BYTES, WAIT_MAX, body_wait_max, pools_for, reserve, reserve_for_stream,
};
use crate::body::ByteStream;
use crate::error::StoreError;
use crate::http::response::ResponseBody;

/// The usual size up to which a store keeps a body in its metadata, and so reads and writes it as a whole.
const INLINE_MAX_BYTES: usize = 64 << 10;
/// How much of a larger body a store holds at once. It reserves any more as a [buffer](super::buffers).
const BLOCK_BYTES: usize = 1 << 20;
/// The data that the HTTP library buffers in addition to the latest chunk.
const LIBRARY_BYTES: usize = 64 << 10;
/// The size of the chunks in which a buffered body is sent.
const CHUNK_BYTES: usize = 128 << 10;
/// The amount that every download may read at once.
pub const READ_MIN_BYTES: usize = 64 << 10;
/// The larger amounts that a download may read at once, each with the eighths of the pool that must stay free.
const READ_SIZES: [(usize, usize); 2] = [(usize::MAX, 3), (256 << 10, 2)];
/// The memory of an upload of at least one block.
pub(super) const UPLOAD_MAX_BYTES: usize = BLOCK_BYTES + LIBRARY_BYTES;

/// The memory of a body, and the client that transfers it.
struct Transfer {
    client: Arc<Client>,
    reservation: Mutex<Reservation>,
}

/// A chunk that the HTTP library is sending.
struct Chunk {
    bytes: Bytes,
    transfer: Arc<Transfer>,
}

/// The memory of a request body that is being received.
pub(crate) struct Upload {
    client: Arc<Client>,
    is_waiting: bool,
    _reservation: Reservation,
}

tokio::task_local! {
    /// The download whose body is being polled.
    static DOWNLOAD: Arc<Transfer>;
}

/// How many of the next `wanted_bytes` of a download the store may read at once: all, unless memory is scarce.
pub fn read_size(wanted_bytes: usize) -> usize {
    let permitted = DOWNLOAD.try_with(|transfer| {
        let mut reservation = transfer.reservation.lock();
        for (max_bytes, spare_eighths) in READ_SIZES {
            let bytes = wanted_bytes.min(max_bytes);
            let needed_bytes = bytes + LIBRARY_BYTES;
            if needed_bytes <= reservation.bytes() {
                return bytes;
            }
            // The reservation is in this pool, so it keeps its account.
            let spare_bytes = STREAMS.total_bytes() / 8 * spare_eighths;
            if STREAMS.try_resize(&mut reservation, Account::default(), needed_bytes, spare_bytes) {
                return bytes;
            }
        }
        wanted_bytes.min(READ_MIN_BYTES)
    });
    permitted.unwrap_or(wanted_bytes)
}

/// Waits for the memory to send a body of this length, which the store reads as it is polled.
pub(crate) async fn download(
    mut body: ByteStream,
    length: u64,
    requester: &Requester,
) -> Result<ByteStream, StoreError> {
    let account = requester.account;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    let reservation = if length <= UNCHARGED_BODY_MAX_BYTES {
        return Ok(body);
    } else if length <= INLINE_MAX_BYTES {
        pools_for(length)[0].overdraw(account.with_size(length), length)
    } else if length <= SMALL_MAX_BYTES {
        reserve(account, length).await?
    } else {
        (STREAMS.reserve(account.with_size(length), READ_MIN_BYTES + LIBRARY_BYTES, WAIT_MAX)).await?
    };
    let transfer = Transfer::new(&Client::new(&requester.connection), reservation);
    Ok(Box::pin(stream::poll_fn(move |cx| {
        let next = if length <= SMALL_MAX_BYTES {
            body.poll_next_unpin(cx)
        } else {
            DOWNLOAD.sync_scope(Arc::clone(&transfer), || body.poll_next_unpin(cx))
        };
        next.map_ok(|bytes| transfer.chunk(bytes))
    })))
}

/// Charges data that is already in memory until the client has read it.
pub(crate) fn buffered(
    bytes: Bytes,
    account: Account,
    client: &Arc<Client>,
) -> impl Stream<Item = Result<Bytes, StoreError>> + Send + use<> {
    // The buffer of a document has grown in steps, so it can be larger than its content.
    let (capacity, mut bytes) = match bytes.try_into_mut() {
        Ok(buffer) => (buffer.capacity(), buffer.freeze()),
        Err(shared) => (shared.len(), shared),
    };
    let reservation = pools_for(capacity)[0].overdraw(account.with_size(capacity), capacity);
    let transfer = Transfer::new(client, reservation);
    stream::iter(std::iter::from_fn(move || {
        let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES));
        (!chunk.is_empty()).then(|| Ok(transfer.chunk(chunk)))
    }))
}

/// Charges a response body if it is in memory. A streamed body has no exact size, and is charged where it is created.
pub(crate) fn charge_if_buffered(
    response: Response<ResponseBody>,
    requester: impl FnOnce() -> Requester,
) -> Response<ResponseBody> {
    if response.body().size_hint().exact() <= Some(UNCHARGED_BODY_MAX_BYTES as u64) {
        return response;
    }
    let Requester { account, connection } = requester();
    let client = Client::new(&connection);
    response.map(|body| {
        let chunks = (body.into_data_stream()).map_ok(move |bytes| buffered(bytes, account, &client));
        StreamBody::new(chunks.try_flatten().map_ok(Frame::data)).boxed_unsync()
    })
}

/// Waits for the memory to copy a body within the store, which reads one block while it hashes or writes another.
pub(crate) async fn reserve_for_copy(account: Account, length: u64) -> Result<Reservation, StoreError> {
    reserve_for_stream(account, 3 * usize::try_from(length).unwrap_or(usize::MAX).min(BLOCK_BYTES)).await
}

/// Waits for memory that a long poll holds without transferring anything. Its client counts as slow.
pub(crate) async fn reserve_for_poll(bytes: usize, requester: &Requester) -> Result<Reservation, StoreError> {
    let reservation = reserve_for_stream(requester.account, bytes).await?;
    if reservation.bytes() == 0 {
        return Ok(reservation);
    }
    let client = Client::new(&requester.connection);
    client.start_transfer();
    Ok(reservation.held_by(&client))
}

impl Transfer {
    fn new(client: &Arc<Client>, reservation: Reservation) -> Arc<Transfer> {
        Arc::new(Transfer { client: Arc::clone(client), reservation: Mutex::new(reservation.held_by(client)) })
    }

    fn chunk(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        self.client.start_transfer();
        let transfer = Arc::clone(self);
        Bytes::from_owner(Chunk { bytes, transfer })
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.transfer.client.finish_transfer(self.bytes.len());
    }
}

impl Upload {
    /// Waits for the memory to receive an object of this length. Returns `None` if the object is too small to be
    /// charged.
    pub(crate) async fn start(length: Option<u64>, requester: &Requester) -> Result<Option<Upload>, StoreError> {
        let length = length.and_then(|length| usize::try_from(length).ok());
        let reservation = match length.unwrap_or(usize::MAX) {
            ..=UNCHARGED_BODY_MAX_BYTES => return Ok(None),
            // The store also copies the body into its row, and into the messages to its replicas.
            length @ ..=INLINE_MAX_BYTES => reserve(requester.account, 3 * length).await?,
            length => {
                let bytes = length.saturating_add(LIBRARY_BYTES).min(UPLOAD_MAX_BYTES);
                (STREAMS.reserve(requester.account.with_size(length), bytes, body_wait_max(requester))).await?
            }
        };
        let client = Client::new(&requester.connection);
        Ok(Some(Upload { _reservation: reservation.held_by(&client), client, is_waiting: false }))
    }

    /// Records a poll of the body: the size of the chunk, or `None` if the client has sent nothing.
    pub(crate) fn record(&mut self, received_bytes: Option<usize>) {
        match received_bytes {
            Some(bytes) => self.client.finish_transfer(bytes),
            None if self.is_waiting => {}
            None => self.client.start_transfer(),
        }
        self.is_waiting = received_bytes.is_none();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::http::connection::activity::Activity;
    use crate::http::connection::now;

    #[tokio::test]
    async fn server_waits_for_the_client_while_any_chunk_is_unsent() {
        let client = Client::new(&Activity::new(1, 1));
        let data = Bytes::from(vec![7; CHUNK_BYTES + 1]);
        let mut chunks: Vec<Bytes> = buffered(data.clone(), Account::default(), &client).try_collect().await.unwrap();
        let later = now() + Duration::from_secs(60);
        assert!(chunks.len() == 2 && chunks.concat() == data);
        chunks.pop();
        assert!(client.rank(later).is_slow);
        chunks.pop();
        assert!(!client.rank(later).is_slow);
        assert_eq!(Arc::strong_count(&client), 1, "the reservation has ended");
    }

    #[tokio::test]
    async fn downloads_read_less_at_once_as_memory_becomes_scarce() {
        let requester = Requester::for_test(Account::default());
        let mut downloads = Vec::new();
        let mut sizes = Vec::new();
        for _ in 0..200 {
            let body = stream::repeat_with(|| Ok(Bytes::from(vec![0; read_size(BLOCK_BYTES) >> 10])));
            let mut body = download(Box::pin(body), 1 << 30, &requester).await.unwrap();
            sizes.push(body.next().await.unwrap().unwrap().len());
            downloads.push(body);
        }
        sizes.dedup();
        assert_eq!(sizes, [1024, 256, 64]);
        assert_eq!(read_size(BLOCK_BYTES), BLOCK_BYTES);
    }
}
