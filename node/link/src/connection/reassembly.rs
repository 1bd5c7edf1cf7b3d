//! Reassembles a message whose body arrives in fragments.

use bytes::BytesMut;

use crate::frame::{Frame, Violation};
use crate::{Lane, Message};

/// The fragments that have arrived. A sender has at most one fragmented message in progress per connection.
#[derive(Default)]
pub(super) struct Reassembly {
    partial: Option<(u64, BytesMut)>,
}

impl Reassembly {
    /// Whether a message is incomplete.
    pub(super) fn is_partial(&self) -> bool {
        self.partial.is_some()
    }

    /// Whether the frame with this number belongs to the incomplete message.
    pub(super) fn continues(&self, number: u64) -> bool {
        self.partial.as_ref().is_some_and(|(partial, _)| *partial == number)
    }

    /// Stores a fragment and returns `None`, or returns any other frame, with its complete body.
    pub(super) fn add(&mut self, mut frame: Frame, lane: Lane) -> Result<Option<Frame>, Violation> {
        match &mut frame {
            Frame::Fragment { number, data } => {
                // A fragment of another message means that the sender has abandoned the previous one.
                let mut body = self.take(*number).unwrap_or_default();
                check_size(body.len() + data.len(), lane)?;
                body.extend_from_slice(data);
                self.partial = Some((*number, body));
                return Ok(None);
            }
            Frame::Request { number, message } | Frame::Reply { number, message } => {
                self.complete(*number, message, lane)?;
            }
            Frame::Cancel { number } | Frame::Failed { number } => drop(self.take(*number)),
            Frame::TooLarge { .. } | Frame::Ping { .. } | Frame::Pong { .. } | Frame::Reverse { .. } => {}
        }
        Ok(Some(frame))
    }

    fn complete(&mut self, number: u64, message: &mut Message, lane: Lane) -> Result<(), Violation> {
        if let Some(mut body) = self.take(number) {
            check_size(body.len() + message.size_bytes(), lane)?;
            body.extend_from_slice(&message.body);
            message.body = body.freeze();
        }
        Ok(())
    }

    fn take(&mut self, number: u64) -> Option<BytesMut> {
        let partial = self.partial.take_if(|(partial, _)| *partial == number);
        partial.map(|(_, body)| body)
    }
}

fn check_size(bytes: usize, lane: Lane) -> Result<(), Violation> {
    let limit = lane.message_max_bytes();
    if bytes > limit {
        let bytes = bytes as u64;
        return Err(Violation::Oversize { bytes, limit });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn fragment(number: u64, data: impl Into<Bytes>) -> Frame {
        let data = data.into();
        Frame::Fragment { number, data }
    }

    fn reply(number: u64, body: &'static str) -> Frame {
        let head = "head".into();
        let body = body.into();
        let message = Message { head, body };
        Frame::Reply { number, message }
    }

    #[test]
    fn other_frames_pass_between_fragments_and_abandoned_fragments_are_discarded() {
        let mut reassembly = Reassembly::default();
        let mut add = |frame| reassembly.add(frame, Lane::Bulk).unwrap();
        assert_eq!(add(fragment(1, "abandoned")), None);
        assert_eq!(add(fragment(2, "a")), None);
        assert_eq!(add(reply(3, "short")), Some(reply(3, "short")));
        assert_eq!(add(Frame::Ping { number: 2 }), Some(Frame::Ping { number: 2 }));
        assert_eq!(add(fragment(2, "b")), None);
        assert_eq!(add(reply(2, "c")), Some(reply(2, "abc")));
        add(fragment(4, "abandoned"));
        add(Frame::Failed { number: 4 });
        assert!(!reassembly.is_partial());
    }

    #[test]
    fn fragments_cannot_exceed_the_size_limit() {
        for last in [fragment(1, "x"), reply(1, "")] {
            let mut reassembly = Reassembly::default();
            let full = fragment(1, vec![0; Lane::Control.message_max_bytes()]);
            assert_eq!(reassembly.add(full, Lane::Control), Ok(None));
            let result = reassembly.add(last, Lane::Control);
            assert!(matches!(result, Err(Violation::Oversize { .. })));
        }
    }
}
