//! Batching of outgoing frames.

use std::sync::Arc;

use tokio::task::JoinSet;

use crate::frame::{Frame, HEADER_BYTES};
use crate::queue::Queue;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tasks_that_are_ready_share_a_batch() {
    let (queue, mut outer) = (Arc::new(Queue::default()), JoinSet::new());
    outer.spawn(async move {
        let mut senders = JoinSet::new();
        for number in 0..8 {
            let (queue, frame) = (queue.clone(), Frame::Failed { number });
            senders.spawn(async move { queue.push(|waiting| waiting.frames.push_back((frame, None))) });
        }
        queue.next().await.map(|batch| batch.len())
    });
    assert_eq!(outer.join_all().await, [Some(8 * HEADER_BYTES)]);
}
