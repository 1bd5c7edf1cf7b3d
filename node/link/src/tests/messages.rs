//! Frames, handshakes and requests about relays: `messages.txt` has each, as the previous release sends it.

use bytes::{Buf, Bytes};
use trellis_spec::secret::History;
use trellis_strategies::Recording;

use crate::frame::{Batch, Frame};
use crate::handshake::encode_claims;
use crate::tls::encode_key;
use crate::{Lane, Message, PeerId, relay};

#[test]
fn messages_keep_their_encodings() {
    let mut recording = Recording::read(concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/messages.txt"));
    let number = 0x0102;
    let data = Bytes::from_static(b"body");
    let message = || Message { head: Bytes::from_static(b"h"), body: data.clone() };
    let frames = [
        ("request", Frame::Request { number, message: message() }),
        ("reply", Frame::Reply { number, message: message() }),
        ("too-large", Frame::TooLarge { number, bytes: 0x0304 }),
        ("failed", Frame::Failed { number }),
        ("ping", Frame::Ping { number }),
        ("pong", Frame::Pong { number }),
        ("reverse-control", Frame::Reverse { lane: Lane::Control }),
        ("reverse-bulk", Frame::Reverse { lane: Lane::Bulk }),
        ("fragment", Frame::Fragment { number, data }),
        ("cancel", Frame::Cancel { number }),
    ];
    for (name, frame) in frames {
        let mut batch = Batch::default();
        batch.push(frame);
        let mut batch = batch.seal();
        recording.bytes(&format!("frame/{name}"), &batch.copy_to_bytes(batch.len()));
    }

    recording.bytes("handshake/key", &encode_key(PeerId([1; 32])));
    recording.bytes("handshake/control", &encode_claims(Lane::Control, &[2; 32]));
    recording.bytes("handshake/bulk", &encode_claims(Lane::Bulk, &[2; 32]));
    recording.postcard::<History>("handshake/history");
    recording.postcard::<relay::Request>("relay");
    recording.postcard::<Vec<PeerId>>("relay/query-reply");
    recording.postcard::<relay::Leg>("relay/leg");
    recording.finish();
}
