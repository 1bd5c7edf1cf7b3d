//! Charges the [budget](super) for request bodies that are read completely before they are used.

use std::sync::Arc;

use bytes::Bytes;

use super::account::Requester;
use super::client::Client;
use super::pool::{Pool, Reservation};
use super::{DOCUMENTS, UNCHARGED_BODY_MAX_BYTES, body_wait_max};
use crate::http::error::{Code, S3Error};

/// Short elements take several times their size once parsed; 1,000 keys of DeleteObjects take about this much.
const PARSED_ELEMENTS_BYTES: usize = 192 << 10;

/// What the reservation of a document covers.
#[derive(Clone, Copy)]
pub(crate) enum Coverage {
    /// The text and its parsed form.
    Parsed,
    /// Only the text. The operation reserves the memory for the parsed form.
    Text,
}

/// A document that is being received.
pub(crate) struct Buffer {
    pool: &'static Pool,
    requester: Requester,
    coverage: Coverage,
    /// The client, once the document is large enough to be charged.
    client: Option<Arc<Client>>,
    document: Document,
}

struct Document {
    bytes: Vec<u8>,
    reservation: Reservation,
}

impl Coverage {
    fn charge_bytes(self, capacity: usize) -> usize {
        match self {
            Coverage::Parsed => capacity.saturating_mul(2) + PARSED_ELEMENTS_BYTES.min(capacity.saturating_mul(6)),
            Coverage::Text => capacity,
        }
    }
}

fn exhausted() -> S3Error {
    let text = "Please reduce your request rate. The memory for request documents is exhausted.";
    S3Error::with(Code::SlowDown, text)
}

impl Buffer {
    pub(crate) fn new(requester: Requester, coverage: Coverage) -> Buffer {
        let document = Document { bytes: Vec::new(), reservation: Reservation::default() };
        Buffer { pool: &DOCUMENTS, requester, coverage, client: None, document }
    }

    /// Enlarges the buffer to `capacity` bytes. It waits for its first reservation, but fails if that cannot grow,
    /// because documents that hold memory would otherwise wait for each other.
    pub(crate) async fn grow(&mut self, capacity: usize) -> Result<(), S3Error> {
        let pool = self.pool;
        let bytes = self.coverage.charge_bytes(capacity);
        let account = self.requester.account.with_size(bytes);
        if self.client.is_some() {
            if !pool.try_resize(&mut self.document.reservation, account, bytes, 0) {
                return Err(exhausted());
            }
        } else if bytes > UNCHARGED_BODY_MAX_BYTES {
            let reservation = pool.reserve(account, bytes, body_wait_max(&self.requester)).await;
            let client = Client::new(&self.requester.connection);
            self.document.reservation = reservation.map_err(|_| exhausted())?.held_by(&client);
            client.start_transfer();
            self.client = Some(client);
        }
        let text = &mut self.document.bytes;
        text.reserve_exact(capacity.saturating_sub(text.len()));
        Ok(())
    }

    /// Appends the next chunk of a document of at most `size_max` bytes.
    pub(crate) async fn append(&mut self, chunk: &[u8], size_max: usize) -> Result<(), S3Error> {
        let size = self.document.bytes.len() + chunk.len();
        let capacity = self.document.bytes.capacity();
        if size > capacity {
            self.grow((2 * capacity).min(size_max).max(size)).await?;
        }
        self.document.bytes.extend_from_slice(chunk);
        if let Some(client) = &self.client {
            client.start_transfer();
            client.finish_transfer(chunk.len());
        }
        Ok(())
    }

    /// Returns the received document. It stays charged until the result is dropped, so operations keep it for as long as
    /// they use its parsed form.
    pub(crate) fn into_bytes(self) -> Bytes {
        if let Some(client) = &self.client {
            client.finish_transfer(0);
        }
        Bytes::from_owner(self.document)
    }
}

impl AsRef<[u8]> for Document {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::http::budget::account::Account;

    const MIB: usize = 1 << 20;

    /// A pool that fits three documents of 1 MiB.
    fn pool() -> &'static Pool {
        Box::leak(Box::new(Pool::new(8 * MIB)))
    }

    fn buffer(pool: &'static Pool) -> Buffer {
        let requester = Requester::for_test(Account::default());
        Buffer { pool, ..Buffer::new(requester, Coverage::Parsed) }
    }

    async fn declared(pool: &'static Pool, size: usize) -> Buffer {
        let mut buffer = buffer(pool);
        buffer.grow(size).await.unwrap();
        buffer
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_documents_all_complete_within_the_budget() {
        let pool = pool();
        let receiving = Cell::new(0);
        let receive = async |_| {
            let mut buffer = declared(pool, MIB).await;
            receiving.set(receiving.get() + 1);
            for round in 0..4 {
                sleep(Duration::from_millis(10)).await;
                buffer.append(&vec![round; MIB / 4], MIB).await.unwrap();
            }
            assert!(receiving.replace(receiving.get() - 1) <= 3);
            let document = buffer.into_bytes();
            assert_eq!((document.len(), document[0], document[MIB - 1]), (MIB, 0, 3));
        };
        join_all((0..30).map(receive)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_document_is_evicted_for_another_but_a_complete_one_is_not() {
        let pool = pool();
        let [first, second, stalled] =
            [declared(pool, MIB).await, declared(pool, MIB).await, declared(pool, MIB).await];
        let clients = [&first, &second, &stalled].map(|buffer| buffer.client.clone().unwrap());
        let _in_use = [first.into_bytes(), second.into_bytes()];
        sleep(Duration::from_secs(100)).await;
        assert!(!clients[2].is_evicted());
        assert!(timeout(Duration::from_secs(5), declared(pool, MIB)).await.is_err());
        assert_eq!(clients.map(|client| client.is_evicted()), [false, false, true]);
        drop(declared(pool, 64 << 10).await);
    }

    #[tokio::test(start_paused = true)]
    async fn document_of_unknown_length_grows_until_the_memory_is_exhausted() {
        let mut buffer = buffer(pool());
        let chunk = vec![0; MIB / 2];
        for _ in 0..4 {
            buffer.append(&chunk, 16 * MIB).await.unwrap();
        }
        assert_eq!(buffer.append(&chunk, 16 * MIB).await.unwrap_err().code, Code::SlowDown);
    }

    #[tokio::test(start_paused = true)]
    async fn one_document_fits_even_if_it_exceeds_the_budget() {
        assert!(declared(pool(), 16 * MIB).await.document.bytes.capacity() >= 16 * MIB);
    }
}
