//! The framing of all traffic after the handshake.
//!
//! A frame consists of a header of [`HEADER_BYTES`] (kind, number, head length and body length; little-endian), the
//! message's head and its body. The caller chooses a request's number, and the reply repeats it, so replies can arrive
//! in any order.
//!
//! On a slow link, the start of a long body is sent ahead in fragments, so that other frames can pass between them.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Lane, Message};

/// The size of a frame header.
pub const HEADER_BYTES: usize = 1 + 8 + 4 + 4;

/// A head or body up to this size is copied into the batch's buffer. A larger one is sent without copying.
const COPIED_PART_MAX_BYTES: usize = 4 * 1024;
/// The capacity reserved for each frame. Most frames fit, so the buffer need not grow for each of their parts.
const FRAME_RESERVE_BYTES: usize = 1024;

/// One frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// A request, which the serving side replies to under the same number.
    Request { number: u64, message: Message },
    /// The reply to a request.
    Reply { number: u64, message: Message },
    /// The reply to a request exceeds the lane's size limit.
    TooLarge { number: u64, bytes: u64 },
    /// The request failed, and will get no reply.
    Failed { number: u64 },
    /// A heartbeat. The receiver returns the number in a pong.
    Ping { number: u64 },
    /// The reply to a ping.
    Pong { number: u64 },
    /// The serving side cannot dial the calling side, and requests a reversed connection.
    Reverse { lane: Lane },
    /// The next bytes of the body of a request or reply. The frame of that message follows, with the rest of the body.
    Fragment { number: u64, data: Bytes },
    /// The caller has abandoned a request. If the whole request has arrived, it still gets a reply or a failure.
    Cancel { number: u64 },
}

impl Frame {
    /// The number and the message of a request or reply.
    pub fn message(&self) -> Option<(u64, &Message)> {
        match self {
            Frame::Request { number, message } | Frame::Reply { number, message } => Some((*number, message)),
            Frame::TooLarge { .. } | Frame::Failed { .. } | Frame::Ping { .. } | Frame::Pong { .. } => None,
            Frame::Fragment { .. } | Frame::Cancel { .. } | Frame::Reverse { .. } => None,
        }
    }

    /// Removes the first `bytes` of the body of a request or reply, and returns them as a fragment. Returns `None`
    /// unless the body is longer.
    pub fn split_fragment(&mut self, bytes: usize) -> Option<Frame> {
        let (Frame::Request { number, message } | Frame::Reply { number, message }) = self else {
            return None;
        };
        (message.body.len() > bytes).then(|| Frame::Fragment { number: *number, data: message.body.split_to(bytes) })
    }
}

/// A protocol violation by the peer, which closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("a frame of unknown kind {0}")]
    UnknownKind(u8),
    #[error("a frame of {bytes} bytes, over the limit of {limit}")]
    Oversize { bytes: u64, limit: usize },
    #[error("a frame whose fields do not match its kind")]
    Malformed,
    #[error("more requests in flight than the lane allows")]
    WindowExceeded,
    #[error("a reply to an unknown request")]
    UnknownNumber,
    #[error("a frame that is not valid in this direction")]
    WrongDirection,
}

/// A frame header that has been validated against the limits of its lane.
#[derive(Debug, Clone, Copy)]
pub struct Header {
    kind: u8,
    number: u64,
    head_bytes: usize,
    body_bytes: usize,
}

impl Header {
    pub fn decode(bytes: &[u8; HEADER_BYTES], lane: Lane) -> Result<Self, Violation> {
        let mut bytes = bytes.as_slice();
        let kind = bytes.get_u8();
        let number = bytes.get_u64_le();
        let head = bytes.get_u32_le();
        let body = bytes.get_u32_le();
        if !(REQUEST..=CANCEL).contains(&kind) {
            return Err(Violation::UnknownKind(kind));
        }
        let total = u64::from(head) + u64::from(body);
        let limit = lane.message_max_bytes();
        if total > limit as u64 {
            return Err(Violation::Oversize { bytes: total, limit });
        }
        Ok(Self { kind, number, head_bytes: head as usize, body_bytes: body as usize })
    }

    /// The size of the payload that follows the header.
    pub fn payload_bytes(&self) -> usize {
        self.head_bytes + self.body_bytes
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn is_fragment(&self) -> bool {
        self.kind == FRAGMENT
    }

    /// Builds the frame from its payload, without copying.
    pub fn complete(self, mut payload: Bytes) -> Result<Frame, Violation> {
        let Self { kind, number, head_bytes, body_bytes } = self;
        let head = payload.split_to(head_bytes);
        match (kind, head_bytes, body_bytes) {
            (REQUEST, _, _) => Ok(Frame::Request { number, message: Message { head, body: payload } }),
            (REPLY, _, _) => Ok(Frame::Reply { number, message: Message { head, body: payload } }),
            (TOO_LARGE, 8, 0) => Ok(Frame::TooLarge { number, bytes: (&head[..]).get_u64_le() }),
            (FAILED, 0, 0) => Ok(Frame::Failed { number }),
            (PING, 0, 0) => Ok(Frame::Ping { number }),
            (PONG, 0, 0) => Ok(Frame::Pong { number }),
            (FRAGMENT, 0, 1..) => Ok(Frame::Fragment { number, data: payload }),
            (CANCEL, 0, 0) => Ok(Frame::Cancel { number }),
            (REVERSE, 0, 0) if number == 0 => Ok(Frame::Reverse { lane: Lane::Control }),
            (REVERSE, 0, 0) if number == 1 => Ok(Frame::Reverse { lane: Lane::Bulk }),
            (_, _, _) => Err(Violation::Malformed),
        }
    }
}

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const TOO_LARGE: u8 = 3;
const FAILED: u8 = 4;
const PING: u8 = 5;
const PONG: u8 = 6;
const REVERSE: u8 = 7;
const FRAGMENT: u8 = 8;
const CANCEL: u8 = 9;

/// Encoded frames that are ready to be written to the socket.
#[derive(Default)]
pub struct Batch {
    chunks: VecDeque<Bytes>,
    buffer: BytesMut,
    bytes: usize,
    /// Whether the batch has any part of a request or reply.
    pub has_messages: bool,
}

impl Batch {
    /// Appends a frame.
    pub fn push(&mut self, frame: Frame) {
        match frame {
            Frame::Request { number, message } => self.push_message(REQUEST, number, message),
            Frame::Reply { number, message } => self.push_message(REPLY, number, message),
            Frame::TooLarge { number, bytes } => {
                self.push_header(TOO_LARGE, number, 8, 0);
                self.buffer.put_u64_le(bytes);
                self.bytes += 8;
            }
            Frame::Failed { number } => self.push_header(FAILED, number, 0, 0),
            Frame::Ping { number } => self.push_header(PING, number, 0, 0),
            Frame::Pong { number } => self.push_header(PONG, number, 0, 0),
            Frame::Reverse { lane } => self.push_header(REVERSE, u64::from(lane == Lane::Bulk), 0, 0),
            Frame::Fragment { number, data } => {
                let head = Bytes::new();
                self.push_message(FRAGMENT, number, Message { head, body: data });
            }
            Frame::Cancel { number } => self.push_header(CANCEL, number, 0, 0),
        }
    }

    /// Moves the buffered bytes into the chunks. No frame may be added afterwards.
    pub fn seal(mut self) -> Self {
        self.flush_buffer();
        self
    }

    /// The number of bytes that remain to be written.
    pub fn len(&self) -> usize {
        self.bytes
    }

    /// Whether everything has been written.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    fn push_message(&mut self, kind: u8, number: u64, message: Message) {
        self.has_messages = true;
        self.push_header(kind, number, message.head.len(), message.body.len());
        self.push_part(message.head);
        self.push_part(message.body);
    }

    fn push_header(&mut self, kind: u8, number: u64, head_bytes: usize, body_bytes: usize) {
        let length = |bytes| u32::try_from(bytes).expect("the message size has been checked");
        self.buffer.reserve(FRAME_RESERVE_BYTES);
        self.buffer.put_u8(kind);
        self.buffer.put_u64_le(number);
        self.buffer.put_u32_le(length(head_bytes));
        self.buffer.put_u32_le(length(body_bytes));
        self.bytes += HEADER_BYTES;
    }

    fn push_part(&mut self, part: Bytes) {
        self.bytes += part.len();
        if part.len() <= COPIED_PART_MAX_BYTES {
            self.buffer.extend_from_slice(&part);
        } else {
            self.flush_buffer();
            self.chunks.push_back(part);
        }
    }

    fn flush_buffer(&mut self) {
        if !self.buffer.is_empty() {
            self.chunks.push_back(self.buffer.split().freeze());
        }
    }
}

impl Buf for Batch {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |chunk| chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let filled = slices.len().min(self.chunks.len());
        for (slice, chunk) in slices.iter_mut().zip(&self.chunks) {
            *slice = IoSlice::new(chunk);
        }
        filled
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes -= bytes;
        while let Some(chunk) = self.chunks.front_mut() {
            if bytes < chunk.len() {
                chunk.advance(bytes);
                return;
            }
            bytes -= chunk.len();
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use trellis_env::choices::Choices;
    use trellis_strategies::from_choices;

    use super::*;

    /// Generates parts both below and above the size at which they are sent without copying.
    fn message(choices: &mut Choices) -> Message {
        let part = |(byte, length): (u8, u16)| Bytes::from(vec![byte; usize::from(length) / 8]);
        Message { head: part(choices.any()), body: part(choices.any()) }
    }

    fn frame(choices: &mut Choices) -> Frame {
        let number = choices.any();
        choices.one_of(|before, choices| match before {
            None => Some(Frame::Ping { number }),
            Some(Frame::Ping { .. }) => Some(Frame::Pong { number }),
            Some(Frame::Pong { .. }) => Some(Frame::Request { number, message: message(choices) }),
            Some(Frame::Request { .. }) => Some(Frame::Reply { number, message: message(choices) }),
            Some(Frame::Reply { .. }) => Some(Frame::TooLarge { number, bytes: choices.any() }),
            Some(Frame::TooLarge { .. }) => Some(Frame::Failed { number }),
            Some(Frame::Failed { .. }) => {
                Some(Frame::Fragment { number, data: Bytes::from(vec![choices.any::<u8>(); 5_000]) })
            }
            Some(Frame::Fragment { .. }) => Some(Frame::Cancel { number }),
            Some(Frame::Cancel { .. }) => {
                Some(Frame::Reverse { lane: if choices.any() { Lane::Bulk } else { Lane::Control } })
            }
            Some(Frame::Reverse { .. }) => None,
        })
    }

    fn encode(frames: Vec<Frame>) -> Batch {
        let mut batch = Batch::default();
        frames.into_iter().for_each(|frame| batch.push(frame));
        batch.seal()
    }

    fn decode(mut bytes: Bytes) -> Vec<Frame> {
        let mut frames = Vec::new();
        while !bytes.is_empty() {
            let header = bytes.split_to(HEADER_BYTES);
            let header = Header::decode(header.as_ref().try_into().unwrap(), Lane::Control).unwrap();
            frames.push(header.complete(bytes.split_to(header.payload_bytes())).unwrap());
        }
        frames
    }

    proptest! {
        #[test]
        fn frames_round_trip_for_any_write_size(
            frames in from_choices(|choices| choices.list_of(frame)),
            step in 1..10_000_usize,
        ) {
            let mut batch = encode(frames.clone());
            let mut bytes = BytesMut::new();
            while batch.has_remaining() {
                let chunk_len = step.min(batch.chunk().len());
                bytes.put_slice(&batch.chunk()[..chunk_len]);
                batch.advance(chunk_len);
            }
            prop_assert_eq!(&decode(bytes.freeze()), &frames);
            let mut batch = encode(frames.clone());
            prop_assert_eq!(&decode(batch.copy_to_bytes(batch.len())), &frames);
        }
    }

    #[test]
    fn large_body_is_not_copied_and_small_frames_share_a_chunk() {
        let body = Bytes::from(vec![3; 1 << 20]);
        let address = body.as_ptr();
        let request = Frame::Request { number: 1, message: Message { head: Bytes::new(), body } };
        let batch =
            encode(vec![Frame::Ping { number: 1 }, Frame::Ping { number: 2 }, request, Frame::Failed { number: 3 }]);
        let mut slices = [IoSlice::new(&[]); 8];
        assert_eq!(batch.chunks_vectored(&mut slices), 3);
        assert_eq!(slices[0].len(), 3 * HEADER_BYTES);
        assert_eq!(slices[1].as_ptr(), address);
    }

    #[test]
    fn invalid_frames_report_their_violation() {
        let header = |kind: u8, head: u32, body: u32| {
            let mut bytes = [0; HEADER_BYTES];
            bytes[0] = kind;
            bytes[9..13].copy_from_slice(&head.to_le_bytes());
            bytes[13..].copy_from_slice(&body.to_le_bytes());
            Header::decode(&bytes, Lane::Control)
        };
        assert_eq!(header(0, 0, 0).unwrap_err(), Violation::UnknownKind(0));
        assert_eq!(header(10, 0, 0).unwrap_err(), Violation::UnknownKind(10));
        let limit = Lane::Control.message_max_bytes();
        assert_eq!(header(1, 1 << 20, 1).unwrap_err(), Violation::Oversize { bytes: (1 << 20) + 1, limit });
        let greatest = 2 * u64::from(u32::MAX);
        assert_eq!(header(1, u32::MAX, u32::MAX).unwrap_err(), Violation::Oversize { bytes: greatest, limit });
        assert!(header(1, 1 << 19, 1 << 19).is_ok());
        for (kind, head, body) in [
            (TOO_LARGE, 7, 0),
            (TOO_LARGE, 8, 1),
            (FAILED, 1, 0),
            (PING, 0, 1),
            (PONG, 1, 1),
            (REVERSE, 1, 0),
            (FRAGMENT, 0, 0),
            (FRAGMENT, 1, 1),
            (CANCEL, 0, 1),
        ] {
            let header = header(kind, head, body).unwrap();
            let payload = Bytes::from(vec![0; header.payload_bytes()]);
            assert_eq!(header.complete(payload), Err(Violation::Malformed));
        }
    }
}
