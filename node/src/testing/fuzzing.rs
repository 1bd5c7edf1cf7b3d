//! Entry points for those who feed arbitrary bytes to this crate's readers (`verification/src/fuzz`).
//!
//! Whatever the bytes are, a reader gives a value or an error, and a value that is written again is read as the same. An
//! entry point panics if that is not so. They are in every build: behind a feature, the whole node would be compiled once more
//! for the tests that go through them.
//!
//! Values that nobody chose can be made as well, of any type ([`Choices`]), and held against the same laws.

mod choices;

use std::fmt::Debug;
use std::path::Path;

use bytes::{Buf, Bytes};
use clap::Parser;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_cluster::anti_entropy::scrub_log::ScrubLog;
use trellis_cluster::gossip::{Question, Response};
use trellis_cluster::peers::logs::{self, Greeting};
use trellis_cluster::peers::standing::Greeted;
use trellis_cluster::{Dates, decode, encode};
use trellis_config::Config;
use trellis_config::membership::{Asked, Told};
use trellis_link::Lane;
use trellis_link::frame::{Batch, Frame, HEADER_BYTES, Header};
use trellis_link::handshake::{decode_claims, decode_lane, encode_claims};
use trellis_link::tls::{decode_key, encode_key};
use trellis_spec::peer::{Answer, Envelope};
use trellis_storage::blocks::packing::Form;
use trellis_storage::disks::claim::{Marker, Record};
use trellis_storage::log::format::{
    GROUP_HEADER_BYTES, GroupHeader, GroupKind, SegmentHeader, decode_payload, encode_batch,
};
use trellis_storage::{BLOCK_MAX_BYTES, Change};

use crate::cli::Cli;

pub use choices::Choices;
pub use trellis_cluster::is_kept;
pub use trellis_env::choices::is_kept_as_json;

/// Bytes as they come off a connection: one frame behind the other. The first byte chooses the lane.
pub fn frames(data: &[u8]) {
    let Some((lane, data)) = data.split_first() else {
        return;
    };
    let lane = if lane % 2 == 0 { Lane::Control } else { Lane::Bulk };
    let mut rest = Bytes::copy_from_slice(data);
    while let Some((frame, taken)) = next_frame(&rest, lane) {
        let mut batch = Batch::default();
        batch.push(frame);
        let mut batch = batch.seal();
        assert_eq!(batch.copy_to_bytes(batch.len()), rest.split_to(taken));
    }
}

fn next_frame(bytes: &Bytes, lane: Lane) -> Option<(Frame, usize)> {
    let header = Header::decode(bytes.first_chunk::<HEADER_BYTES>()?, lane).ok()?;
    let taken = HEADER_BYTES + header.payload_bytes();
    let payload = bytes.get(HEADER_BYTES..taken)?;
    Some((header.complete(bytes.slice_ref(payload)).ok()?, taken))
}

/// What a peer that connects says first: a key, and what it claims.
pub fn hellos(data: &[u8]) {
    if let Some(peer) = decode_key(data) {
        assert_eq!(encode_key(peer), data);
    }
    if let Some(claims) = decode_claims(data)
        && let Some(lane) = decode_lane(claims.lane)
    {
        let again = decode_claims(&encode_claims(lane, &claims.cluster)).expect("it was just written");
        assert_eq!((again.lane, again.cluster), (claims.lane, claims.cluster));
    }
}

/// What a peer asks: about rows and blocks, or about layouts.
pub fn questions(data: &[u8]) {
    comes_back::<Envelope>(data);
    comes_back::<Question>(data);
    comes_back::<Greeting>(data);
    comes_back::<Asked>(data);
}

/// What a peer answers to either.
pub fn answers(data: &[u8]) {
    comes_back::<Answer>(data);
    comes_back::<Response>(data);
    comes_back::<Greeted>(data);
    comes_back::<Option<trellis_spec::incarnation::Position>>(data);
    comes_back::<Told>(data);
}

/// A value of the wire or of a row.
pub fn comes_back<T: Serialize + DeserializeOwned + PartialEq + Debug>(data: &[u8]) {
    if let Ok(value) = decode::<T>(data) {
        is_kept(&value, data.len());
    }
}

/// A piece of a commit log: the header of a segment, of a group, and a payload. The first byte is the number of batches.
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
        let mut again = Vec::new();
        encode_batch(&batch, &mut again);
        let read = decode_payload(&again.into(), 1).expect("what was just written is read");
        assert_eq!(
            batch,
            read.into_iter().map(|row| (row.key, row.change)).collect::<Vec<_>>()
        );
    }
}

/// What a node left for itself, beside rows and their log: marks of block folders, packed blocks, notes.
pub fn notes(data: &[u8]) {
    let _ = comes_back_as_json::<Marker>(data);
    let _ = comes_back_as_json::<Record>(data);
    comes_back::<ScrubLog>(data);
    comes_back::<Dates>(data);
    for line in String::from_utf8_lossy(data).lines() {
        let _ = logs::parse_line(line);
    }
    let block = Form::Zstd.unpack(data.to_vec());
    assert!(block.is_none_or(|block| block.len() <= BLOCK_MAX_BYTES));
}

/// A value that is written as JSON.
pub fn comes_back_as_json<T: Serialize + DeserializeOwned + PartialEq + Debug>(data: &[u8]) -> Option<T> {
    let value = serde_json::from_slice::<T>(data).ok()?;
    is_kept_as_json(&value, data.len());
    Some(value)
}

/// A configuration file.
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

/// A command line, one word in each line.
pub fn arguments(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Err(error) = Cli::try_parse_from(std::iter::once("trellis").chain(text.lines())) {
        assert!(!error.to_string().is_empty());
    }
}

/// Any question of a peer about layouts, as it is written.
pub fn question_about_layouts(choices: &mut Choices) -> Vec<u8> {
    encode(&choices.any::<Question>()).to_vec()
}

/// Any answer to one.
pub fn answer_about_layouts(choices: &mut Choices) -> Vec<u8> {
    encode(&choices.any::<Response>()).to_vec()
}

/// Pieces of logs as they are written.
pub fn logs() -> Vec<Vec<u8>> {
    let salt = [7; 16];
    let header = SegmentHeader {
        segment: 3,
        salt,
        starts: 2,
        first: 9,
        previous_bytes: 0,
    };
    let put = |key: &'static [u8], value: Vec<u8>| (Bytes::from_static(key), Change::Put(value.into()));
    let batch = vec![
        put(b"a", vec![1; 3]),
        (Bytes::from_static(b"b"), Change::Remove),
        put(b"", vec![2; 300]),
    ];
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
