//! Measures the rate at which a peer receives blocks.
//!
//! A write completes as soon as a buffer has free space, which reveals little about the network. Each batch with block
//! data is therefore followed by a ping, and counts as delivered when the pong arrives.

use std::collections::VecDeque;
use std::time::Duration;

use crate::traffic::RateEstimate;

/// The maximum number of batches that wait for a pong. Further ones are not measured.
const UNCONFIRMED_MAX: usize = 4096;

/// The batches that have been written, but whose pong has not arrived.
#[derive(Default)]
pub(super) struct Deliveries {
    unconfirmed: VecDeque<WrittenBatch>,
}

/// A batch that has been written to the socket.
pub(super) struct WrittenBatch {
    pub(super) bytes: usize,
    pub(super) started_at: Duration,
    /// The number of the ping that follows the batch.
    pub(super) ping: u64,
}

impl Deliveries {
    pub(super) fn push(&mut self, batch: WrittenBatch) {
        if self.unconfirmed.len() < UNCONFIRMED_MAX {
            self.unconfirmed.push_back(batch);
        }
    }

    /// Records all batches that were written before the ping with this number.
    pub(super) fn confirm(&mut self, pong: u64, now: Duration, rate: &mut RateEstimate) {
        let confirmed = self.unconfirmed.partition_point(|batch| batch.ping <= pong);
        let mut confirmed = self.unconfirmed.drain(..confirmed);
        if let Some(first) = confirmed.next() {
            let bytes = first.bytes + confirmed.map(|batch| batch.bytes).sum::<usize>();
            rate.record(bytes, first.started_at, now);
        }
    }
}
