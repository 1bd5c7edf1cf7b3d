//! The send queue, and calls that wait for their replies.

use std::sync::Arc;

use bytes::Buf;
use loom::future::block_on;

use super::calling::Calling;
use super::connection::{Connection, Receive};
use super::frame::{Batch, Frame, HEADER_BYTES, Header};
use super::limits::Window;
use super::queue::Queue;
use super::{Lane, LinkError, Message};
use crate::{explore, spawn};

/// How much of the queue one batch may contain.
const SHARE_BYTES: usize = 1;

/// Decodes a batch, as the peer would.
fn frames(mut batch: Batch) -> Vec<Frame> {
    let mut frames = Vec::new();
    while batch.has_remaining() {
        let mut header = [0; HEADER_BYTES];
        batch.copy_to_slice(&mut header);
        let header = Header::decode(&header, Lane::Control).unwrap();
        let payload = batch.copy_to_bytes(header.payload_bytes());
        frames.push(header.complete(payload).unwrap());
    }
    frames
}

/// This test detects the following bugs: finishing without waking the writer; finishing before the queued frames are
/// written.
#[test]
fn frames_queued_before_finish_are_written_once() {
    explore(3, || {
        let queue = Arc::new(Queue::default());
        let writer = {
            let queue = queue.clone();
            spawn(move || {
                let mut written = Vec::new();
                while let Some(batch) = block_on(queue.next(SHARE_BYTES)) {
                    written.extend(frames(batch));
                }
                written
            })
        };
        let sent = [1, 2].map(|number| Frame::Failed { number });
        for frame in sent.clone() {
            queue.push(|queued| queued.short.push_back((frame, None)));
        }
        queue.finish();
        assert_eq!(writer.join().unwrap(), sent);
    });
}

/// This test detects the following bugs: waking the writer before the frame is queued; sending a request before its
/// call is registered; a close that keeps pending calls, or admits new ones.
#[test]
fn every_call_gets_a_reply_or_a_connection_error() {
    explore(2, || {
        let connection = Connection { lane: Lane::Control, window: Window, queue: Queue::default() };
        let calling = Arc::new(Calling::new(connection, trellis_link::VERSION));
        let callers = [(); 2].map(|()| {
            let calling = calling.clone();
            spawn(move || block_on(calling.call(Message::default())))
        });
        // The peer replies to the first batch, and disconnects.
        for frame in frames(block_on(calling.connection.queue.next(SHARE_BYTES)).unwrap()) {
            let Frame::Request { number, message } = frame else { panic!("{frame:?}") };
            calling.receive(Frame::Reply { number, message }).unwrap();
        }
        calling.connection.queue.close();
        calling.close();
        let results = callers.map(|caller| caller.join().unwrap());
        assert!(results.contains(&Ok(Message::default())), "{results:?}");
        let is_resolved = |result| matches!(result, Ok(_) | Err(LinkError::Lost | LinkError::NotConnected));
        assert!(results.into_iter().all(is_resolved));
    });
}
