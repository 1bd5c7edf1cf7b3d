//! The limit on the total memory of documents in all requests.
//!
//! Memory is charged as bytes arrive, so announcing a large document costs nothing. No request waits for memory. When
//! it runs out, the transfer with the largest product of size and age is evicted and fails with `SlowDown`. A slow
//! client therefore keeps its memory only until a faster one needs it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::time::Instant;

use crate::http::error::{Code, S3Error};

/// Documents up to this size may also use the last eighth of the budget, which larger ones may not.
const SMALL_MAX_BYTES: usize = 64 << 10;
/// The fixed charge for every document, which accounts for the state of its request.
const OVERHEAD_BYTES: usize = 16 << 10;
/// Short elements take several times their size once parsed; 1,000 keys of DeleteObjects take about this much.
const PARSED_ELEMENTS_BYTES: usize = 192 << 10;

/// The budget of the process. All listeners share it, because the memory limit of the operating system applies to the
/// whole process.
pub(crate) static BUDGET: Budget = Budget::new(128 << 20);

/// A memory limit for documents.
pub(crate) struct Budget {
    total_bytes: usize,
    state: Mutex<State>,
}

struct State {
    /// The total charge of the transfers, and of the complete documents that operations still use.
    charged_bytes: usize,
    next_id: u64,
    /// Documents that are being received. They are stored here so that eviction frees them immediately.
    transfers: BTreeMap<u64, Transfer>,
}

struct Transfer {
    started: Instant,
    bytes: Vec<u8>,
    charge_bytes: usize,
}

/// A handle to a document that is being received. Dropping it frees the document.
pub(crate) struct Buffer {
    budget: &'static Budget,
    id: u64,
    size_max: usize,
}

/// A complete document, which cannot be evicted.
struct CompleteDocument {
    budget: &'static Budget,
    transfer: Transfer,
}

/// The charge for a buffer and for the parsed form of its content.
fn charge_bytes(capacity: usize) -> usize {
    OVERHEAD_BYTES + 2 * capacity + PARSED_ELEMENTS_BYTES.min(6 * capacity)
}

fn exhausted() -> S3Error {
    let text = "Please reduce your request rate. The memory for request documents is exhausted.";
    S3Error::with(Code::SlowDown, text)
}

impl Budget {
    const fn new(total_bytes: usize) -> Budget {
        let state = State {
            charged_bytes: 0,
            next_id: 0,
            transfers: BTreeMap::new(),
        };
        Budget {
            total_bytes,
            state: Mutex::new(state),
        }
    }

    /// Starts the transfer of a document of at most `size_max` bytes.
    pub(crate) fn buffer(&'static self, size_max: usize, now: Instant) -> Buffer {
        let mut state = self.lock();
        let id = state.next_id;
        state.next_id += 1;
        let transfer = Transfer {
            started: now,
            bytes: Vec::new(),
            charge_bytes: 0,
        };
        state.transfers.insert(id, transfer);
        Buffer {
            budget: self,
            id,
            size_max,
        }
    }

    /// The total charge up to which a buffer may grow. One document always fits, whatever size is configured.
    fn ceiling_bytes(&self, capacity: usize) -> usize {
        match capacity {
            ..=SMALL_MAX_BYTES => self.total_bytes,
            _ => (self.total_bytes / 8 * 7).max(charge_bytes(capacity) + self.total_bytes / 8),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn remove(&mut self, id: u64) {
        if let Some(transfer) = self.transfers.remove(&id) {
            self.charged_bytes -= transfer.charge_bytes;
        }
    }

    /// Evicts transfers until the total charge is within `ceiling_bytes`, or until `requester` itself is evicted.
    fn evict(&mut self, ceiling_bytes: usize, requester: u64, now: Instant) {
        let cost = |transfer: &Transfer| {
            let age_ms = now.saturating_duration_since(transfer.started).as_millis();
            (age_ms + 1) * transfer.charge_bytes as u128
        };
        while self.charged_bytes > ceiling_bytes && self.transfers.contains_key(&requester) {
            let costliest = self.transfers.iter().max_by_key(|(_, transfer)| cost(transfer));
            self.remove(costliest.map_or(requester, |(id, _)| *id));
        }
    }
}

impl Buffer {
    /// Appends the next chunk of the document. Fails if this transfer was evicted, now or earlier.
    pub(crate) fn append(&self, chunk: &[u8], now: Instant) -> Result<(), S3Error> {
        let mut state = self.budget.lock();
        let transfer = state.transfers.get_mut(&self.id).ok_or_else(exhausted)?;
        let (size, mut capacity) = (transfer.bytes.len() + chunk.len(), transfer.bytes.capacity());
        if size > capacity {
            capacity = (2 * capacity).min(self.size_max).max(size);
            let previous_charge = std::mem::replace(&mut transfer.charge_bytes, charge_bytes(capacity));
            state.charged_bytes = state.charged_bytes - previous_charge + charge_bytes(capacity);
            state.evict(self.budget.ceiling_bytes(capacity), self.id, now);
        }
        let bytes = &mut state.transfers.get_mut(&self.id).ok_or_else(exhausted)?.bytes;
        bytes.reserve_exact(capacity - bytes.len());
        bytes.extend_from_slice(chunk);
        Ok(())
    }

    /// Returns a received document. It stays charged until the result is dropped, so operations keep it for as long as
    /// they use its parsed form.
    pub(crate) fn into_bytes(self) -> Result<Bytes, S3Error> {
        let transfer = self.budget.lock().transfers.remove(&self.id).ok_or_else(exhausted)?;
        let budget = self.budget;
        Ok(Bytes::from_owner(CompleteDocument { budget, transfer }))
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.budget.lock().remove(self.id);
    }
}

impl AsRef<[u8]> for CompleteDocument {
    fn as_ref(&self) -> &[u8] {
        &self.transfer.bytes
    }
}

impl Drop for CompleteDocument {
    fn drop(&mut self) {
        self.budget.lock().charged_bytes -= self.transfer.charge_bytes;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::http::connection::now;

    const MIB: usize = 1 << 20;

    /// A budget that fits three documents of 1 MiB.
    fn budget() -> &'static Budget {
        Box::leak(Box::new(Budget::new(8 * MIB)))
    }

    fn filled_buffer(budget: &'static Budget, size: usize, now: Instant) -> Result<Buffer, Code> {
        let buffer = budget.buffer(size, now);
        buffer.append(&vec![b'x'; size], now).map_err(|error| error.code)?;
        Ok(buffer)
    }

    #[test]
    fn concurrent_uploads_stay_within_the_budget_and_some_complete() {
        let (budget, start) = (budget(), now());
        let buffers: Vec<Buffer> = (0..100).map(|_| budget.buffer(MIB, start)).collect();
        for round in 0..64_u8 {
            for buffer in &buffers {
                let _ = buffer.append(&[round; MIB / 64], start + Duration::from_millis(round.into()));
                let state = budget.lock();
                let allocated: usize = state.transfers.values().map(|transfer| transfer.bytes.capacity()).sum();
                assert!(2 * allocated <= state.charged_bytes && state.charged_bytes <= 8 * MIB);
            }
        }
        let complete: Vec<Bytes> = buffers
            .into_iter()
            .filter_map(|buffer| buffer.into_bytes().ok())
            .collect();
        let expected: Vec<u8> = (0..64).flat_map(|round| [round; MIB / 64]).collect();
        assert!(!complete.is_empty() && complete.iter().all(|document| *document == expected));
        drop(complete);
        assert_eq!(budget.lock().charged_bytes, 0);
    }

    #[test]
    fn stalled_clients_are_evicted_only_when_another_request_needs_their_memory() {
        let (budget, start) = (budget(), now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let silent: Vec<Buffer> = (0..1000).map(|_| budget.buffer(MIB, start)).collect();
        let [oldest, second, third] = [0, 1, 2].map(|seconds| filled_buffer(budget, MIB, at(seconds)).unwrap());
        assert!(filled_buffer(budget, MIB, at(3)).unwrap().into_bytes().is_ok());
        assert_eq!(oldest.append(b"x", at(3)).unwrap_err().code, Code::SlowDown);
        assert_eq!(oldest.into_bytes().unwrap_err().code, Code::SlowDown);
        assert!(second.into_bytes().is_ok() && third.into_bytes().is_ok());
        assert!(silent.into_iter().all(|buffer| buffer.into_bytes().is_ok()));
    }

    #[test]
    fn documents_in_use_stay_charged_and_leave_memory_for_small_ones() {
        let (budget, now) = (budget(), now());
        let receive = |size| filled_buffer(budget, size, now).map(|buffer| buffer.into_bytes().unwrap());
        let in_use: Vec<Bytes> = (0..100).map_while(|_| receive(2 * SMALL_MAX_BYTES).ok()).collect();
        assert_eq!(receive(2 * SMALL_MAX_BYTES).err(), Some(Code::SlowDown));
        assert!(receive(SMALL_MAX_BYTES).is_ok());
        drop(in_use);
        assert!(
            receive(16 * MIB).is_ok(),
            "one document fits even if it exceeds the budget"
        );
    }
}
