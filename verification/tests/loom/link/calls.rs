//! Frames on their way to the socket, and calls that wait for their answers.

use std::sync::Arc;

use bytes::Buf;
use loom::future::block_on;

use super::asking::Asking;
use super::connection::{Connection, Receive};
use super::frame::{Batch, Frame, HEADER_BYTES, Header};
use super::limits::Window;
use super::queue::Queue;
use super::{Lane, LinkError, Message};
use crate::{explore, spawn};

/// The frames as the peer reads them.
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

/// Finds: an end that wakes nobody, or comes before what is queued.
#[test]
fn whatever_is_sent_before_the_end_is_written_once() {
    explore(3, || {
        let queue = Arc::new(Queue::default());
        let writer = {
            let queue = queue.clone();
            spawn(move || {
                let mut written = Vec::new();
                while let Some(batch) = block_on(queue.next()) {
                    written.extend(frames(batch));
                }
                written
            })
        };
        let sent = [1, 2].map(|number| Frame::Failed { number });
        for frame in sent.clone() {
            queue.push(|waiting| waiting.frames.push_back((frame, None)));
        }
        queue.finish();
        assert_eq!(writer.join().unwrap(), sent);
    });
}

/// Finds: a wake-up before the frame is there; a request that is sent before its call is in the table; an end that keeps the
/// calls, or lets new ones in.
#[test]
fn every_caller_is_answered_or_told_that_the_connection_was_lost() {
    explore(2, || {
        let connection = Connection {
            lane: Lane::Control,
            window: Window,
            queue: Queue::default(),
        };
        let asking = Arc::new(Asking::new(connection, 8));
        let callers = [(); 2].map(|()| {
            let asking = asking.clone();
            spawn(move || block_on(asking.call(Message::default())))
        });
        // The peer answers what it reads first, and goes.
        for frame in frames(block_on(asking.connection.queue.next()).unwrap()) {
            let Frame::Request { number, message } = frame else {
                panic!("{frame:?}")
            };
            asking.receive(Frame::Reply { number, message }).unwrap();
        }
        asking.connection.queue.close();
        asking.close();
        let answers = callers.map(|caller| caller.join().unwrap());
        assert!(answers.contains(&Ok(Message::default())), "{answers:?}");
        let is_told = |answer| matches!(answer, Ok(_) | Err(LinkError::Lost | LinkError::NotConnected));
        assert!(answers.into_iter().all(is_told));
    });
}
