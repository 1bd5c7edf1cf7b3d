//! Tests of how the [send queue](crate::queue) batches outgoing frames.

use std::sync::Arc;

use tokio::task::JoinSet;

use crate::frame::{Frame, HEADER_BYTES};
use crate::queue::{Queue, Sent};

const SHARE_BYTES: usize = 1_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tasks_that_are_ready_share_a_batch() {
    let queue = Arc::new(Queue::default());
    let mut outer = JoinSet::new();
    outer.spawn(async move {
        let mut senders = JoinSet::new();
        for number in 0..8 {
            let queue = queue.clone();
            let frame = Frame::Failed { number };
            senders.spawn(async move { queue.push(|waiting| waiting.short.push_back((frame, None))) });
        }
        queue.next(SHARE_BYTES).await.map(|batch| batch.len())
    });
    assert_eq!(outer.join_all().await, [Some(8 * HEADER_BYTES)]);
}

fn request(number: u64, body_bytes: usize) -> Frame {
    let message = super::message("", vec![0; body_bytes]);
    Frame::Request { number, message }
}

#[tokio::test]
async fn short_frames_pass_between_fragments_and_withdrawn_frames_are_not_sent() {
    let queue = Queue::default();
    queue.push(|waiting| waiting.long.extend([1, 2, 3].map(|number| (request(number, 2_500), None))));
    let fragment = HEADER_BYTES + SHARE_BYTES;
    assert_eq!(queue.next(SHARE_BYTES).await.unwrap().len(), fragment);
    queue.push(|waiting| waiting.short.push_back((request(4, 10), None)));
    assert_eq!(queue.next(SHARE_BYTES).await.unwrap().len(), HEADER_BYTES + 10 + fragment);
    let withdrawn = [2, 1, 4].map(|number| queue.withdraw(number));
    assert_eq!(withdrawn, [Sent::Nothing, Sent::Fragments, Sent::Everything]);
    assert_eq!(queue.next(2_500).await.unwrap().len(), HEADER_BYTES + 2_500);
    queue.finish();
    assert!(queue.next(SHARE_BYTES).await.is_none());
}
