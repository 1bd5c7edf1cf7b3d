//! Fuzzing entry points for the node's decoders, used by `verification/src/fuzz`.
//!
//! For any input, a decoder must return a value or an error, and encoding and decoding that value must reproduce it. An
//! entry point panics otherwise. The entry points are in every build, because a feature would compile the node a second
//! time for the tests that use them.
//!
//! [`Choices`] generates arbitrary values of any type, which can be checked against the same properties.

mod sessions;

use std::fmt::Debug;
use std::path::Path;

use bytes::{Buf, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_cluster::gossip::{LayoutRequest, LayoutResponse};
use trellis_cluster::jobs::scrub::log::ScrubLog;
use trellis_cluster::peers::logs::{self, Greeting};
use trellis_cluster::peers::trust::GreetingReply;
use trellis_cluster::{Dates, assert_encoding_round_trip, decode, encode};
use trellis_config::Config;
use trellis_config::membership::{ContactsReply, ContactsRequest};
use trellis_env::choices::{Choices, assert_json_round_trip};
use trellis_link::Lane;
use trellis_link::frame::{Batch, Frame, HEADER_BYTES, Header};
use trellis_link::handshake::{decode_claims, decode_lane, encode_claims};
use trellis_link::tls::{decode_key, encode_key};
use trellis_spec::peer::{CallReply, Envelope};
use trellis_storage::blocks::packing::Form;
use trellis_storage::disks::claim::{Marker, Record};
use trellis_storage::log::format::{
    GROUP_HEADER_BYTES, GroupHeader, GroupKind, SegmentHeader, decode_payload, encode_batch,
};
use trellis_storage::{BLOCK_MAX_BYTES, Change};

pub use sessions::{sample_tokens, session_tokens, sts_requests};

/// Decodes a stream of frames from a peer connection. The first byte selects the lane: the connection for control
/// messages, or that for bulk data.
pub fn frames(data: &[u8]) {
    let Some((lane, data)) = data.split_first() else {
        return;
    };
    let lane = if lane % 2 == 0 { Lane::Control } else { Lane::Bulk };
    let mut rest = Bytes::copy_from_slice(data);
    while let Some((frame, frame_len)) = next_frame(&rest, lane) {
        let mut batch = Batch::default();
        batch.push(frame);
        let mut batch = batch.seal();
        assert_eq!(batch.copy_to_bytes(batch.len()), rest.split_to(frame_len));
    }
}

fn next_frame(bytes: &Bytes, lane: Lane) -> Option<(Frame, usize)> {
    let header = Header::decode(bytes.first_chunk::<HEADER_BYTES>()?, lane).ok()?;
    let frame_len = HEADER_BYTES + header.payload_bytes();
    let payload = bytes.get(HEADER_BYTES..frame_len)?;
    Some((header.complete(bytes.slice_ref(payload)).ok()?, frame_len))
}

/// Decodes the parts of a peer's handshake: its key, and the lane and the cluster that it states.
pub fn handshakes(data: &[u8]) {
    if let Some(peer) = decode_key(data) {
        assert_eq!(encode_key(peer), data);
    }
    if let Some(claims) = decode_claims(data)
        && let Some(lane) = decode_lane(claims.lane)
    {
        let round_trip = decode_claims(&encode_claims(lane, &claims.cluster)).expect("freshly encoded claims decode");
        assert_eq!((round_trip.lane, round_trip.cluster), (claims.lane, claims.cluster));
    }
}

/// Decodes every kind of request from a peer.
pub fn peer_requests(data: &[u8]) {
    check_round_trip::<Envelope>(data);
    check_round_trip::<LayoutRequest>(data);
    check_round_trip::<Greeting>(data);
    check_round_trip::<ContactsRequest>(data);
}

/// Decodes every kind of reply from a peer.
pub fn peer_replies(data: &[u8]) {
    check_round_trip::<CallReply>(data);
    check_round_trip::<LayoutResponse>(data);
    check_round_trip::<GreetingReply>(data);
    check_round_trip::<Option<trellis_spec::incarnation::Position>>(data);
    check_round_trip::<ContactsReply>(data);
}

/// Decodes a message or a row, and checks that the value survives a round trip.
pub fn check_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(data: &[u8]) {
    if let Ok(value) = decode::<T>(data) {
        assert_encoding_round_trip(&value, data.len());
    }
}

/// Decodes parts of a commit log: a segment header, a group header and a payload. The first byte is the number of
/// batches.
pub fn log(data: &[u8]) {
    if let Ok(header) = SegmentHeader::decode(data) {
        assert_eq!(SegmentHeader::decode(&header.encode()), Ok(header));
    }
    let salt = data.first_chunk().copied().unwrap_or_default();
    for group in data.windows(GROUP_HEADER_BYTES) {
        if let Some(header) = GroupHeader::decode(group, &salt) {
            assert!(header.last() >= header.first.saturating_sub(1));
            assert_eq!(GroupHeader::decode(&header.encode(&salt), &salt), Some(header));
        }
    }
    let Some((batches, payload)) = data.split_first() else {
        return;
    };
    if let Some(rows) = decode_payload(&Bytes::copy_from_slice(payload), (*batches).into()) {
        let batch = rows.into_iter().map(|row| (row.key, row.change)).collect();
        let mut round_trip = Vec::new();
        encode_batch(&batch, &mut round_trip);
        let read = decode_payload(&round_trip.into(), 1).expect("a freshly encoded batch decodes");
        assert_eq!(batch, read.into_iter().map(|row| (row.key, row.change)).collect::<Vec<_>>());
    }
}

/// Decodes the other data that a node stores: the files that identify block directories, the log of checksum scrubs,
/// the node's record of dates, the commit log positions of its peers, and compressed blocks.
pub fn auxiliary_files(data: &[u8]) {
    let _ = check_json_round_trip::<Marker>(data);
    let _ = check_json_round_trip::<Record>(data);
    check_round_trip::<ScrubLog>(data);
    check_round_trip::<Dates>(data);
    for line in String::from_utf8_lossy(data).lines() {
        let _ = logs::parse_line(line);
    }
    let block = Form::Zstd.unpack(data.to_vec());
    assert!(block.is_none_or(|block| block.len() <= BLOCK_MAX_BYTES));
}

/// Decodes JSON, and checks that the value survives a round trip.
pub fn check_json_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(data: &[u8]) -> Option<T> {
    let value = serde_json::from_slice::<T>(data).ok()?;
    assert_json_round_trip(&value, data.len());
    Some(value)
}

/// Parses a configuration file.
pub fn config(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    match Config::parse(&text, Path::new("trellis.toml")) {
        Ok(config) => {
            let layout = config.initial_layout.layout().ok();
            assert!(layout.is_some_and(|layout| layout.check(None).is_ok()));
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Parses a command line with one argument per line.
pub fn arguments(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Err(error) = trellis_cli::check_arguments(std::iter::once("trellis").chain(text.lines())) {
        assert!(!error.to_string().is_empty());
    }
}

/// An arbitrary encoded request about layouts.
pub fn layout_request(choices: &mut Choices) -> Vec<u8> {
    encode(&choices.any::<LayoutRequest>()).to_vec()
}

/// An arbitrary encoded reply about layouts.
pub fn layout_reply(choices: &mut Choices) -> Vec<u8> {
    encode(&choices.any::<LayoutResponse>()).to_vec()
}

/// Valid parts of a commit log, as seed inputs for [`log()`].
pub fn log_samples() -> Vec<Vec<u8>> {
    let salt = [7; 16];
    let header = SegmentHeader { segment: 3, salt, starts: 2, first: 9, previous_bytes: 0 };
    let put = |key: &'static [u8], value: Vec<u8>| (Bytes::from_static(key), Change::Put(value.into()));
    let batch = vec![put(b"a", vec![1; 3]), (Bytes::from_static(b"b"), Change::Remove), put(b"", vec![2; 300])];
    let mut payload = Vec::new();
    encode_batch(&batch, &mut payload);
    let group = GroupHeader {
        first: 9,
        kind: GroupKind::Rows { batches: 1 },
        payload_bytes: payload.len() as u32,
        payload_sum: 0,
        parity_bytes: 0,
    };
    let group = [salt.as_slice(), &group.encode(&salt), &payload].concat();
    vec![header.encode().to_vec(), group, [&[1], payload.as_slice()].concat()]
}
