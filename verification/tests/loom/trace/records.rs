//! The buffer between the threads that record and the thread that writes the trace.

use std::sync::Arc;
use std::time::Duration;

use trellis_spec::trace::Record;

use super::queue::{Drained, Queue, WAKE_BYTES};
use super::recorder::Recorder;
use crate::{explore, spawn};

/// A timeout that never expires; see [`crate::sync::Condvar`].
const NO_TIMEOUT: Duration = Duration::MAX;

/// Drains the recorder. If records were lost, returns the record with which the trace would resume.
pub(crate) fn resumption_record(recorder: &Recorder) -> Option<Record> {
    let drained = recorder.queue.take();
    (drained.lost > 0).then(|| {
        let framed = recorder.append_preamble(Vec::new(), 0);
        postcard::from_bytes(&framed[4..]).unwrap()
    })
}

/// The placeholder for a lost record. Every other record is one non-zero byte.
const LOST: u8 = 0;

/// Mimics the thread of `TraceFiles`, and returns all that it writes. Its first wait times out immediately.
fn run_writer(queue: &Queue) -> Vec<u8> {
    let mut written = Vec::new();
    let mut timeout = Duration::ZERO;
    loop {
        let Drained { frames, lost, is_last } = queue.take_after(timeout, Vec::new());
        written.extend(frames);
        written.extend((0..lost).map(|_| LOST));
        if is_last {
            return written;
        }
        timeout = NO_TIMEOUT;
    }
}

/// This test detects the following bugs: a count of lost records that is too low, or is delivered with later records;
/// checking for the end after the buffer was drained.
#[test]
fn every_record_is_written_once_and_in_order_or_counted() {
    explore(3, || {
        // The record that exceeds this limit is the last to be accepted.
        let queue = Arc::new(Queue::new(1));
        let writer = {
            let queue = queue.clone();
            spawn(move || run_writer(&queue))
        };
        let record = |queue: &Queue, records: [u8; 2]| {
            for record in records {
                if queue.has_capacity() {
                    queue.append(&[record]);
                }
            }
        };
        let other = {
            let queue = queue.clone();
            spawn(move || record(&queue, [3, 4]))
        };
        record(&queue, [1, 2]);
        other.join().unwrap();
        queue.end(Some(&[5]));
        let written = writer.join().unwrap();
        assert_eq!(written.len(), 5, "{written:?}");
        let position_of = |record| written.iter().position(|byte| *byte == record);
        for (earlier, next) in [(1, 2), (3, 4), (2, 5), (4, 5)] {
            // If a record is lost, a gap must precede the next one.
            let is_in_order = position_of(next)
                .is_none_or(|next| position_of(earlier).or(position_of(LOST)).is_some_and(|before| before < next));
            assert!(is_in_order, "{written:?}");
        }
    });
}

/// This test detects the following bugs: draining the last record before the end is flagged; an end that does not wake
/// the writer.
#[test]
fn no_record_follows_the_last_one() {
    explore(3, || {
        let queue = Arc::new(Queue::new(100));
        let writer = {
            let queue = queue.clone();
            spawn(move || run_writer(&queue))
        };
        let late_recorder = {
            let queue = queue.clone();
            spawn(move || queue.append(&[2]))
        };
        queue.append(&[1]);
        queue.end(Some(&[3]));
        late_recorder.join().unwrap();
        let written = writer.join().unwrap();
        assert!(written.contains(&1) && written.ends_with(&[3]), "{written:?}");
    });
}

/// This test detects the following bugs: a missing wake-up when the threshold is reached; a writer that checks the
/// buffer's size before acquiring the lock under which it sleeps.
#[test]
fn large_backlog_wakes_the_writer_early() {
    static HALF: [u8; WAKE_BYTES / 2] = [0; WAKE_BYTES / 2];
    explore(3, || {
        let queue = Arc::new(Queue::new(usize::MAX));
        let recorders = [1, 2].map(|_| {
            let queue = queue.clone();
            spawn(move || queue.append(&HALF))
        });
        assert_eq!(queue.take_after(NO_TIMEOUT, Vec::new()).frames.len(), WAKE_BYTES);
        recorders.into_iter().for_each(|recorder| recorder.join().unwrap());
    });
}
